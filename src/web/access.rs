//! Who may look, and who may change.

use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fmt, io};

use actix_web::HttpRequest;
use actix_web::http::StatusCode;
use actix_web::http::uri::Authority;
use meshwork_actors::runtime::clock::Clock;
use meshwork_actors::transport::entropy::random;
use meshwork_protocol::transport::rates::Rates;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::node::read_secret;
use crate::web::refusal::Refusal;

/// Wrong tokens a second that are compared for one machine. Past it no token of that machine is, a right one neither:
/// the answer would tell them apart.
const WRONG_TOKENS_MAX: u32 = 5;
/// Headers by which a proxy says that a request is not its own.
const OF_PROXIES: [&str; 4] = ["forwarded", "x-forwarded-for", "x-real-ip", "via"];

/// Why there is no page. Nothing was started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WebError {
    /// The token is too short, or no header can carry it.
    #[error("a token is 16 to 256 visible ASCII characters; `meshwork keygen` makes one")]
    Token,
    /// The file of the token cannot be used.
    #[error("{path}: {reason}")]
    TokenFile {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// Other machines could look without a token.
    #[error("{0} is no loopback address, and needs a token")]
    NotLoopback(IpAddr),
    /// The address is none, or cannot be bound.
    #[error("{address}: {error}; give a free HOST:PORT of this machine, such as 127.0.0.1:0")]
    Bind {
        /// As it was given.
        address: String,
        /// The system's error.
        error: io::Error,
    },
    /// The system gives no thread.
    #[error("the page cannot be served: {0}")]
    Io(#[from] io::Error),
}

/// Who may look, and who may change.
///
/// | | [`local`](Self::local) | with a [`token`](Self::token) |
/// |---|---|---|
/// | `/healthz`, `/readyz` | anybody | anybody |
/// | looking, `/metrics` | programs of this machine | who has the token |
/// | retrying, cancelling | who has the token that was made | who has the token |
///
/// The token goes in `Authorization: Bearer ..`. A change also needs `Sec-Fetch-Site: same-origin`, or an `Origin` that
/// is the `Host`, which no other web page can make a browser send. `Host` must be an IP address, `localhost`, or
/// [named](Self::host): a page cannot read by pointing its own name at this machine (DNS rebinding).
pub struct Access {
    token: Zeroizing<String>,
    is_local: bool,
    hosts: Vec<String>,
    wrong_tokens: Mutex<Rates<Option<IpAddr>>>,
}

impl Access {
    /// Every user of this machine may look, at the arguments of jobs too. Not for a server behind a proxy of the same
    /// machine, whose requests may seem local. The token for changes is random: see [`fragment`](Self::fragment).
    pub fn local() -> Self {
        Self::new(format!("{:032x}", u128::from_le_bytes(*random())), true)
    }

    /// Only with this token, from anywhere. It travels as HTTP does: beyond a trusted network, put TLS in front.
    ///
    /// # Errors
    /// [`WebError::Token`].
    pub fn token(token: &str) -> Result<Self, WebError> {
        let is_usable =
            (16..=256).contains(&token.len()) && token.bytes().all(|b| b.is_ascii_graphic());
        is_usable.then(|| Self::new(token.into(), false)).ok_or(WebError::Token)
    }

    /// The same with the text of a file that other users cannot read. It is read once.
    ///
    /// # Errors
    /// [`WebError::TokenFile`].
    pub fn token_file(path: impl AsRef<Path>) -> Result<Self, WebError> {
        let path = path.as_ref();
        let wrong = |reason| WebError::TokenFile { path: path.into(), reason };
        let text = read_secret(path, "`meshwork keygen --out FILE` makes one").map_err(wrong)?;
        Self::token(text.trim()).map_err(|error| wrong(error.to_string()))
    }

    fn new(token: String, is_local: bool) -> Self {
        let wrong_tokens = Mutex::new(Rates::new(WRONG_TOKENS_MAX));
        Self { token: token.into(), is_local, hosts: Vec::new(), wrong_tokens }
    }

    /// Also answers to this name, at any port.
    #[must_use]
    pub fn host(mut self, name: &str) -> Self {
        self.hosts
            .push(name.parse().map_or_else(|_| name.into(), |it: Authority| it.host().into()));
        self
    }

    /// What to put after the page's address so that its buttons work: `#token=..` where the token was made by
    /// [`local`](Self::local). Empty otherwise: the page asks for it. Browsers send no fragment to anybody.
    pub fn fragment(&self) -> String {
        if self.is_local { format!("#token={}", *self.token) } else { String::new() }
    }

    pub(super) fn is_local(&self) -> bool {
        self.is_local
    }

    pub(super) fn check_host(&self, request: &HttpRequest) -> Result<(), Refusal> {
        let authority = authority(request);
        let name = authority.as_ref().map_or("", Authority::host);
        let mut known = self.hosts.iter().map(String::as_str).chain(["localhost"]);
        if name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || !name.is_empty() && known.any(|known| known.eq_ignore_ascii_case(name))
        {
            return Ok(());
        }
        let reason = "this Host is not served: name it by --http-host, or by Access::host";
        Err(Refusal(StatusCode::MISDIRECTED_REQUEST, reason.into()))
    }

    pub(super) fn may_look(&self, request: &HttpRequest) -> Result<(), Refusal> {
        self.check_host(request)?;
        // Another page could not read the answer, but could take up the places of readers.
        if matches!(header(request, "sec-fetch-site"), Some("cross-site" | "same-site"))
            && header(request, "sec-fetch-dest") != Some("document")
        {
            return Err(Refusal(StatusCode::FORBIDDEN, "other pages may not load this".into()));
        }
        let is_of_this_machine = peer(request).is_some_and(|peer| peer.is_loopback())
            && !OF_PROXIES.iter().any(|name| request.headers().contains_key(*name));
        if self.is_local && is_of_this_machine { Ok(()) } else { self.check_token(request) }
    }

    pub(super) fn may_change(&self, request: &HttpRequest) -> Result<(), Refusal> {
        self.check_host(request)?;
        let origin = header(request, "origin").and_then(|origin| origin.split_once("://"));
        let is_same_origin = match header(request, "sec-fetch-site") {
            Some(site) => site == "same-origin",
            None => origin.zip(authority(request)).is_some_and(|((_, from), to)| to == from),
        };
        if !is_same_origin {
            let reason = "a change needs the header `Sec-Fetch-Site: same-origin`, or this Origin";
            return Err(Refusal(StatusCode::FORBIDDEN, reason.into()));
        }
        self.check_token(request)
    }

    fn check_token(&self, request: &HttpRequest) -> Result<(), Refusal> {
        let given = header(request, "authorization").and_then(|value| value.split_once(' '));
        let Some((_, given)) = given.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        else {
            let reason = "this needs the token, as `Authorization: Bearer TOKEN`";
            return Err(Refusal(StatusCode::UNAUTHORIZED, reason.into()));
        };
        let (now, machine) = (Clock.now(), peer(request).map(machine));
        let mut wrong = self.wrong_tokens.lock().unwrap_or_else(PoisonError::into_inner);
        if wrong.is_spent(now, &machine) {
            let reason = "too many wrong tokens came from this address; wait a second";
            return Err(Refusal(StatusCode::TOO_MANY_REQUESTS, reason.into()));
        }
        if given.as_bytes().ct_eq(self.token.as_bytes()).into() {
            return Ok(());
        }
        wrong.admit(now, machine);
        Err(Refusal(StatusCode::UNAUTHORIZED, "the token is wrong".into()))
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("is_local", &self.is_local)
            .field("hosts", &self.hosts)
            .finish()
    }
}

pub(super) fn header<'a>(request: &'a HttpRequest, name: &str) -> Option<&'a str> {
    request.headers().get(name)?.to_str().ok()
}

/// Not by `connection_info`, which believes `X-Forwarded-Host`: any page can send that to its own origin.
fn authority(request: &HttpRequest) -> Option<Authority> {
    request.uri().authority().cloned().or_else(|| header(request, "host")?.parse().ok())
}

fn peer(request: &HttpRequest) -> Option<IpAddr> {
    request.peer_addr().map(|peer| peer.ip().to_canonical())
}

/// One address for all that a machine has to choose from.
fn machine(address: IpAddr) -> IpAddr {
    match address {
        _ if address.is_loopback() => Ipv6Addr::LOCALHOST.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    fn from(peer: &str, token: &str) -> HttpRequest {
        TestRequest::default()
            .peer_addr((peer.parse::<IpAddr>().unwrap(), 1).into())
            .insert_header(("host", "127.0.0.1"))
            .insert_header(("authorization", format!("Bearer {token}")))
            .to_http_request()
    }

    #[test]
    fn in_an_app_that_others_reach_only_this_machine_looks_without_the_token() {
        let access = Access::local();
        let peers = ["127.0.0.9", "::1", "::ffff:127.0.0.1", "192.0.2.1", "2001:db8::1"];
        let may = peers.map(|peer| access.may_look(&from(peer, "")).is_ok());
        assert_eq!(may, [true, true, true, false, false]);
    }

    #[test]
    fn a_machine_that_guesses_locks_out_its_own_addresses_and_no_others() {
        let access = Access::token("0123456789abcdef").unwrap();
        let guess = |n| access.may_look(&from(&format!("2001:db8::{n}"), "guess")).unwrap_err().0;
        assert!((1..100).map(guess).any(|status| status == StatusCode::TOO_MANY_REQUESTS));
        assert!(access.may_look(&from("2001:db8:0:1::1", "0123456789abcdef")).is_ok());
    }
}
