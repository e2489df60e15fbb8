//! Access control for the dashboard: token authentication, and the checks against CSRF and DNS
//! rebinding.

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

/// The error returned when the dashboard cannot be configured or started. Nothing is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WebError {
    /// The token is not 16 to 256 visible ASCII characters.
    #[error(
        "the token must be 16 to 256 visible ASCII characters; generate one with `meshwork keygen`"
    )]
    Token,
    /// The token file cannot be read, is readable by other users, or contains an invalid token.
    #[error("{path}: {reason}")]
    TokenFile {
        /// The path of the token file.
        path: PathBuf,
        /// A description of the problem.
        reason: String,
    },
    /// [`Access::local`] was used with an address that other machines can reach. To listen on such
    /// an address, use an access policy that requires a token.
    #[error("{0} is not a loopback address, so serving on it requires a token")]
    NotLoopback(IpAddr),
    /// The listen address is invalid or cannot be bound.
    #[error(
        "cannot serve the dashboard on {address}: {error}; use a free HOST:PORT on this machine, \
         such as 127.0.0.1:0"
    )]
    Bind {
        /// The address as it was given.
        address: String,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// An operating system call failed, for example to spawn a thread.
    #[error("failed to start the dashboard: {0}")]
    Io(#[from] io::Error),
}

/// The access policy of a [`Dashboard`](crate::web::Dashboard): who may view it, and who may modify
/// jobs.
///
/// | Request | [`local`](Self::local) | [`token`](Self::token) |
/// |---|---|---|
/// | `/healthz`, `/readyz` | anyone | anyone |
/// | viewing data, `/metrics` | clients on this machine | requires the token |
/// | retrying or cancelling jobs | requires the generated token | requires the token |
///
/// Clients send the token in the header `Authorization: Bearer TOKEN`.
///
/// To prevent cross-site request forgery (CSRF), a request that modifies jobs must also have the header
/// `Sec-Fetch-Site: same-origin`, or an `Origin` that matches its `Host`. To prevent DNS rebinding,
/// `Host` must be an IP address, `localhost`, or a name allowed with [`host`](Self::host).
///
/// # Examples
///
/// ```no_run
/// use meshwork::web::Access;
///
/// let access = Access::token_file("/etc/shop/page.token")?.host("shop.example");
/// # Ok::<(), meshwork::web::WebError>(())
/// ```
#[doc(alias = "auth")]
pub struct Access {
    token: Zeroizing<String>,
    is_local: bool,
    hosts: Vec<String>,
    wrong_tokens: Mutex<Rates<Option<IpAddr>>>,
}

impl Access {
    /// Returns a policy that lets every user of this machine view the dashboard, including job
    /// arguments.
    ///
    /// Modifying jobs requires a randomly generated token; see [`fragment`](Self::fragment). Do not use
    /// this policy behind a reverse proxy on the same machine, because proxied requests may appear to be
    /// local.
    pub fn local() -> Self {
        Self::new(format!("{:032x}", u128::from_le_bytes(*random())), true)
    }

    /// Returns a policy that requires `token` for viewing and for modifying, from any address.
    ///
    /// The token is sent over plain HTTP. Outside a trusted network, put a TLS proxy in front of the
    /// server.
    ///
    /// # Errors
    /// Returns [`WebError::Token`] unless the token is 16 to 256 visible ASCII characters.
    pub fn token(token: &str) -> Result<Self, WebError> {
        let is_usable =
            (16..=256).contains(&token.len()) && token.bytes().all(|b| b.is_ascii_graphic());
        is_usable.then(|| Self::new(token.into(), false)).ok_or(WebError::Token)
    }

    /// Returns the same policy as [`token`](Self::token), with the token read from a file. The file is
    /// read only once.
    ///
    /// # Errors
    /// Returns [`WebError::TokenFile`] if the file cannot be read, is readable by other users, or
    /// contains an invalid token.
    pub fn token_file(path: impl AsRef<Path>) -> Result<Self, WebError> {
        let path = path.as_ref();
        let wrong = |reason| WebError::TokenFile { path: path.into(), reason };
        let text =
            read_secret(path, "create one with `meshwork keygen --out FILE`").map_err(wrong)?;
        Self::token(text.trim()).map_err(|error| wrong(error.to_string()))
    }

    fn new(token: String, is_local: bool) -> Self {
        let wrong_tokens = Mutex::new(Rates::new(WRONG_TOKENS_MAX));
        Self { token: token.into(), is_local, hosts: Vec::new(), wrong_tokens }
    }

    /// Allows requests whose `Host` header is `name`, on any port. IP addresses and `localhost` are
    /// always allowed.
    #[must_use]
    pub fn host(mut self, name: &str) -> Self {
        self.hosts
            .push(name.parse().map_or_else(|_| name.into(), |it: Authority| it.host().into()));
        self
    }

    /// Returns the URL fragment that gives the dashboard page the generated access token. The page
    /// needs the token to retry or cancel jobs.
    ///
    /// For a [`local`](Self::local) policy this is `#token=..`, to be appended to the dashboard's URL.
    /// Browsers do not send fragments to servers. For other policies the string is empty, and the
    /// dashboard prompts for the token.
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
        let reason = "this Host is not allowed; add it with --http-host or Access::host";
        Err(Refusal(StatusCode::MISDIRECTED_REQUEST, reason.into()))
    }

    pub(super) fn may_look(&self, request: &HttpRequest) -> Result<(), Refusal> {
        self.check_host(request)?;
        // Another page could not read the answer, but could take up the places of readers.
        if matches!(header(request, "sec-fetch-site"), Some("cross-site" | "same-site"))
            && header(request, "sec-fetch-dest") != Some("document")
        {
            return Err(Refusal(
                StatusCode::FORBIDDEN,
                "cross-origin requests are not allowed".into(),
            ));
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
            let reason = "this request requires the header `Sec-Fetch-Site: same-origin`, or an Origin that matches its Host";
            return Err(Refusal(StatusCode::FORBIDDEN, reason.into()));
        }
        self.check_token(request)
    }

    fn check_token(&self, request: &HttpRequest) -> Result<(), Refusal> {
        let given = header(request, "authorization").and_then(|value| value.split_once(' '));
        let Some((_, given)) = given.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        else {
            let reason = "a token is required; send it as `Authorization: Bearer TOKEN`";
            return Err(Refusal(StatusCode::UNAUTHORIZED, reason.into()));
        };
        let (now, machine) = (Clock.now(), peer(request).map(machine));
        let mut wrong = self.wrong_tokens.lock().unwrap_or_else(PoisonError::into_inner);
        if wrong.is_spent(now, &machine) {
            let reason = "too many invalid tokens from this address; retry in one second";
            return Err(Refusal(StatusCode::TOO_MANY_REQUESTS, reason.into()));
        }
        if given.as_bytes().ct_eq(self.token.as_bytes()).into() {
            return Ok(());
        }
        wrong.admit(now, machine);
        Err(Refusal(StatusCode::UNAUTHORIZED, "the token is invalid".into()))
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
