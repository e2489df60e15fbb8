//! Access control for the dashboard: tokens, the application's login, and the checks against CSRF and
//! DNS rebinding.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fmt, io};

use actix_web::http::StatusCode;
use actix_web::http::uri::Authority;
use actix_web::{HttpMessage, HttpRequest};
use futures_util::future::LocalBoxFuture;
use meshwork_actors::platform::entropy::random;
use meshwork_actors::runtime::clock::Clock;
use meshwork_protocol::redaction::{REDACTED, Redaction};
use meshwork_protocol::transport::rates::Rates;
use serde_json::Value;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::error::ApiError;
use crate::setup::config::keys::read_secret;
use crate::web::audit;
use crate::web::redaction::JobPart;
use crate::web::user::{Principal, Role, User};

/// The maximum number of wrong tokens per second from one machine. Beyond it, even a correct token
/// is rejected, because the response would otherwise still confirm a guess.
const WRONG_TOKENS_MAX: u32 = 5;
/// The number of recent wrong tokens that are remembered. Repeating one does not count as a new
/// guess, so a client with an outdated token does not lock out other clients behind the same proxy.
const KNOWN_TOKENS_MAX: usize = 64;
/// The headers that mark a request as forwarded by a proxy.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "x-forwarded-for", "x-real-ip", "via"];

type LoginHook = Box<
    dyn Fn(HttpRequest) -> LocalBoxFuture<'static, actix_web::Result<Option<User>>> + Send + Sync,
>;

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
    /// The read-only token equals the token that allows changes.
    #[error(
        "the read-only token is the same as the token that allows changes; generate another one \
         with `meshwork keygen`"
    )]
    SameToken,
}

/// The access policy of a [`Dashboard`](crate::web::Dashboard) and its HTTP API: who may view data, who
/// may make changes, and what is [redacted](Self::redact).
///
/// | Request | [`local`](Self::local) | [`token`](Self::token) | [`login`](Self::login) |
/// |---|---|---|---|
/// | `/healthz`, `/readyz` | anyone | anyone | anyone |
/// | `/metrics` | clients on this machine | requires the token | any [`User`] |
/// | viewing data | requires the generated token | requires the token | any [`User`] |
/// | making changes | requires the generated token | requires the token | a [`Role::Operator`] |
///
/// Each policy can also accept a [read-only token](Self::read_token). Clients send a token in the header
/// `Authorization: Bearer TOKEN`. Changes are logged at level `info`, with the target `meshwork::audit`.
///
/// To prevent cross-site request forgery (CSRF), a request for a change must have the header
/// `Sec-Fetch-Site: same-origin`, or an `Origin` that matches its `Host`. Under `/api/v1`, a
/// request with a token may omit both `Sec-Fetch-Site` and `Origin`. To prevent DNS rebinding,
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
    read_token: Option<Zeroizing<String>>,
    // The login hook. It is unwind safe, because a panicking closure cannot leave the policy half
    // updated.
    login: AssertUnwindSafe<Option<LoginHook>>,
    redaction: AssertUnwindSafe<Redaction>,
    is_local: bool,
    hosts: Vec<String>,
    wrong_tokens: Mutex<WrongTokens>,
}

struct WrongTokens {
    rates: Rates<Option<IpAddr>>,
    /// The recent wrong tokens. Only hashes are kept, because a wrong token may be another
    /// service's secret.
    known: VecDeque<u64>,
    hasher: RandomState,
}

impl Access {
    /// Returns a policy with a random token, for a server on a loopback address.
    ///
    /// Viewing and making changes both require the token, so print a link with its
    /// [`fragment`](Self::fragment). Clients on this machine may read `/metrics` without it.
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
        Ok(Self::new(checked(token)?.into(), false))
    }

    /// Returns the same policy as [`token`](Self::token), with the token read from a file. The file is
    /// read only once.
    ///
    /// # Errors
    /// Returns [`WebError::TokenFile`] if the file cannot be read, is readable by other users, or
    /// contains an invalid token.
    pub fn token_file(path: impl AsRef<Path>) -> Result<Self, WebError> {
        with_token_of(path.as_ref(), Self::token)
    }

    /// Returns a policy that leaves authentication to your application.
    ///
    /// `hook` is called for each request that reads or changes data. It can use the request's cookies,
    /// headers and app data, and the extensions that your middleware has inserted. It returns:
    ///
    /// - `Ok(Some(user))` to admit the request with the user's role.
    /// - `Ok(None)` if nobody is signed in. The response has status 401.
    /// - An error to refuse the request with that error's status. Its message is not sent.
    ///
    /// The dashboard's static files and the health checks are served without the hook. An open event
    /// stream is not checked again. To accept tokens as well, use [`or_login`](Self::or_login).
    ///
    /// # Examples
    ///
    /// ```
    /// use actix_web::{HttpMessage, HttpRequest, error};
    /// use meshwork::web::{Access, Role, User};
    ///
    /// /// Inserted by the application's session middleware.
    /// #[derive(Clone)]
    /// struct Account {
    ///     email: String,
    ///     team: String,
    /// }
    ///
    /// let access = Access::login(|request: HttpRequest| async move {
    ///     let Some(account) = request.extensions().get::<Account>().cloned() else {
    ///         return Ok(None);
    ///     };
    ///     let role = match account.team.as_str() {
    ///         "on-call" => Role::Operator,
    ///         "support" => Role::Viewer,
    ///         _ => return Err(error::ErrorForbidden("not staff")),
    ///     };
    ///     Ok(Some(User::new(account.email, role)))
    /// })
    /// .host("shop.example");
    /// ```
    pub fn login<F>(hook: impl Fn(HttpRequest) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = actix_web::Result<Option<User>>> + 'static,
    {
        Self::local().or_login(hook)
    }

    /// Returns a [`login`](Self::login) policy that admits the [`User`] whom your middleware has
    /// inserted into the request's extensions. A request without one gets status 401.
    ///
    /// This works in actix-web and in tower routers such as axum.
    ///
    /// # Examples
    ///
    /// ```
    /// let access = meshwork::web::Access::middleware().host("shop.example");
    /// ```
    pub fn middleware() -> Self {
        Self::local().or_middleware()
    }

    /// Accepts the users of your [middleware](Self::middleware) in addition to this policy's tokens.
    /// This replaces the hook of [`or_login`](Self::or_login).
    #[must_use]
    pub fn or_middleware(self) -> Self {
        self.or_login(|request| std::future::ready(Ok(request.extensions().get().cloned())))
    }

    /// Accepts the users of your application's [login](Self::login) in addition to this policy's tokens.
    ///
    /// The hook is called first, and tokens are checked if it admits nobody. With a
    /// [`local`](Self::local) policy, `/metrics` then needs a credential too.
    #[must_use]
    pub fn or_login<F>(mut self, hook: impl Fn(HttpRequest) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = actix_web::Result<Option<User>>> + 'static,
    {
        *self.login = Some(Box::new(move |request| Box::pin(hook(request))));
        Self { is_local: false, ..self }
    }

    /// Also accepts `token`, for viewing only. Give it to Prometheus, and to people who must not make
    /// changes.
    ///
    /// # Errors
    /// Returns [`WebError::Token`] unless the token is 16 to 256 visible ASCII characters, and
    /// [`WebError::SameToken`] if it is the token that allows changes.
    pub fn read_token(self, token: &str) -> Result<Self, WebError> {
        if checked(token)? == *self.token {
            return Err(WebError::SameToken);
        }
        Ok(Self { read_token: Some(Zeroizing::new(token.into())), ..self })
    }

    /// Like [`read_token`](Self::read_token), with the token read from a file. The file is read only once.
    ///
    /// # Errors
    /// Returns [`WebError::TokenFile`] if the file cannot be read, is readable by other users, or
    /// contains a token that `read_token` rejects.
    pub fn read_token_file(self, path: impl AsRef<Path>) -> Result<Self, WebError> {
        with_token_of(path.as_ref(), |token| self.read_token(token))
    }

    /// Lets `rule` edit jobs' arguments, results and step results before any route sends them, to any role.
    ///
    /// The closure receives the name of the job's handler, the part of the job, and the value. Several
    /// rules are applied in order. Stored jobs are not changed.
    ///
    /// If any redaction rule is set, searching by arguments is refused, because a search would
    /// reveal hidden values. The details of decoding errors and panics are hidden too, as is a
    /// command's stderr. Other error messages, progress notes and keys are not redacted.
    ///
    /// When a child's result appears among its parent's steps, the rule first receives it as the
    /// child's [`Result`](JobPart::Result). The value is hidden entirely if the child's handler is
    /// not known.
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::web::{Access, JobPart};
    ///
    /// let access = Access::local().redact(|handler, part, value| {
    ///     if handler == "reset-password" && part == JobPart::Arguments {
    ///         *value = "[redacted]".into();
    ///     }
    /// });
    /// ```
    #[must_use]
    pub fn redact(
        mut self,
        rule: impl Fn(&str, JobPart, &mut Value) + Send + Sync + 'static,
    ) -> Self {
        self.redaction.0.add(move |owner, part, value| rule(owner, JobPart::of(part), value));
        self
    }

    /// [Redacts](Self::redact) the JSON fields with these names, at any depth and in any letter case.
    /// Their values become `"[redacted]"`.
    ///
    /// # Examples
    ///
    /// ```
    /// let access = meshwork::web::Access::local().redact_fields(["password", "card_number"]);
    /// ```
    #[must_use]
    pub fn redact_fields(mut self, names: impl IntoIterator<Item: AsRef<str>>) -> Self {
        self.redaction.0.add_fields(names);
        self
    }

    /// [Redacts](Self::redact) all arguments, results and step results. Each becomes `"[redacted]"`, also
    /// for a client that awaits the outcome of its own job.
    #[must_use]
    pub fn redact_all(self) -> Self {
        self.redact(|_, _, value| *value = REDACTED.into())
    }

    fn new(token: String, is_local: bool) -> Self {
        Self {
            token: token.into(),
            read_token: None,
            login: AssertUnwindSafe(None),
            redaction: AssertUnwindSafe::default(),
            is_local,
            hosts: Vec::new(),
            wrong_tokens: Mutex::new(WrongTokens {
                rates: Rates::new(WRONG_TOKENS_MAX),
                known: VecDeque::new(),
                hasher: RandomState::new(),
            }),
        }
    }

    /// Allows requests whose `Host` header is `name`, on any port. IP addresses and `localhost` are
    /// always allowed.
    #[must_use]
    pub fn host(mut self, name: &str) -> Self {
        self.hosts
            .push(name.parse().map_or_else(|_| name.into(), |it: Authority| it.host().into()));
        self
    }

    /// Returns the URL fragment that gives the dashboard page the generated access token.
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

    pub(super) fn redaction(&self) -> &Redaction {
        &self.redaction
    }

    pub(super) fn check_host(&self, request: &HttpRequest) -> Result<(), ApiError> {
        let authority = authority(request);
        let name = authority.as_ref().map_or("", Authority::host);
        let mut known = self.hosts.iter().map(String::as_str).chain(["localhost"]);
        if name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || !name.is_empty() && known.any(|known| known.eq_ignore_ascii_case(name))
        {
            return Ok(());
        }
        let reason = "this Host is not allowed; add it with --http-host or Access::host";
        Err(ApiError::new(StatusCode::MISDIRECTED_REQUEST, reason))
    }

    pub(super) async fn may_view(&self, request: &HttpRequest) -> Result<Principal, ApiError> {
        self.check_host(request)?;
        // Reject cross-origin reads. A page from another origin could not see the response, but
        // could exhaust the limit on concurrent readers.
        if matches!(header(request, "sec-fetch-site"), Some("cross-site" | "same-site"))
            && header(request, "sec-fetch-dest") != Some("document")
        {
            return Err(ApiError::forbidden("cross-origin requests are not allowed"));
        }
        self.authenticate(request).await
    }

    /// Metrics hold no data of jobs, and a scraper cannot know a generated token.
    pub(super) async fn may_scrape(&self, request: &HttpRequest) -> Result<(), ApiError> {
        let is_of_this_machine = peer(request).is_some_and(|peer| peer.is_loopback())
            && !PROXY_HEADERS.iter().any(|name| request.headers().contains_key(*name));
        match self.may_view(request).await {
            Err(error)
                if error.status == StatusCode::UNAUTHORIZED
                    && self.is_local
                    && is_of_this_machine =>
            {
                Ok(())
            }
            checked => checked.map(drop),
        }
    }

    pub(super) async fn may_change(&self, request: &HttpRequest) -> Result<Principal, ApiError> {
        self.check_host(request)?;
        let forgery = || {
            ApiError::forbidden(
                "this request requires the header `Sec-Fetch-Site: same-origin`, or an Origin that \
                 matches its Host",
            )
        };
        let is_same_origin = is_same_origin(request);
        if is_same_origin == Some(false) {
            return Err(forgery());
        }
        let caller = self.authenticate(request).await?;
        audit::identify(request, &caller);
        // Only token clients may omit the origin. A browser automatically adds login cookies to a
        // forged request, but never a token.
        if is_same_origin.is_none() && matches!(caller, Principal::Login(_)) {
            return Err(forgery());
        }
        if caller.role() != Role::Operator {
            let reason = "this token or user may only view; changes require the role `operator`";
            return Err(ApiError::forbidden(reason));
        }
        Ok(caller)
    }

    /// Authenticates a request. The login hook runs first, so that the application's own bearer
    /// tokens do not count as wrong guesses.
    async fn authenticate(&self, request: &HttpRequest) -> Result<Principal, ApiError> {
        let Some(login) = &*self.login else { return self.check_token(request) };
        let refusal = match login(request.clone()).await {
            Ok(Some(user)) => return Ok(Principal::Login(user)),
            Ok(None) => ApiError::new(
                StatusCode::UNAUTHORIZED,
                "sign in to the application, or send a valid token",
            ),
            Err(error) => ApiError::new(
                error.as_response_error().status_code(),
                "the application's login did not admit this request",
            ),
        };
        self.check_token(request)
            .map_err(|wrong| if wrong.status == StatusCode::UNAUTHORIZED { refusal } else { wrong })
    }

    pub(super) fn check_token(&self, request: &HttpRequest) -> Result<Principal, ApiError> {
        let given = header(request, "authorization").and_then(|value| value.split_once(' '));
        let Some((_, given)) = given.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        else {
            let reason = "a token is required; send it as `Authorization: Bearer TOKEN`";
            return Err(ApiError::no_token(reason));
        };
        let (now, machine) = (Clock.now(), peer(request).map(machine));
        let mut wrong = self.wrong_tokens.lock().unwrap_or_else(PoisonError::into_inner);
        if wrong.rates.is_spent(now, &machine) {
            let reason = "too many invalid tokens from this address; retry in one second";
            return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, reason));
        }
        let is_given = |token: &Zeroizing<String>| given.as_bytes().ct_eq(token.as_bytes()).into();
        if is_given(&self.token) {
            return Ok(Principal::Token(Role::Operator));
        }
        if self.read_token.as_ref().is_some_and(is_given) {
            return Ok(Principal::Token(Role::Viewer));
        }
        let hash = wrong.hasher.hash_one(given);
        if !wrong.known.contains(&hash) {
            wrong.known.truncate(KNOWN_TOKENS_MAX - 1);
            wrong.known.push_front(hash);
            wrong.rates.admit(now, machine);
        }
        Err(ApiError::no_token("the token is invalid"))
    }
}

fn checked(token: &str) -> Result<&str, WebError> {
    let is_usable =
        (16..=256).contains(&token.len()) && token.bytes().all(|b| b.is_ascii_graphic());
    is_usable.then_some(token).ok_or(WebError::Token)
}

fn with_token_of(
    path: &Path,
    make: impl FnOnce(&str) -> Result<Access, WebError>,
) -> Result<Access, WebError> {
    let wrong = |reason| WebError::TokenFile { path: path.into(), reason };
    let text = read_secret(path, "create one with `meshwork keygen --out FILE`").map_err(wrong)?;
    make(text.trim()).map_err(|error| wrong(error.to_string()))
}

/// Returns whether the request comes from the dashboard's own origin. Returns `None` if it does not
/// state its origin, as is usual for clients other than browsers.
fn is_same_origin(request: &HttpRequest) -> Option<bool> {
    if let Some(site) = header(request, "sec-fetch-site") {
        return Some(site == "same-origin");
    }
    let origin = header(request, "origin")?.split_once("://");
    Some(origin.zip(authority(request)).is_some_and(|((_, from), to)| to == from))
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

/// Returns the request's host and port. `connection_info` is not used, because it trusts
/// `X-Forwarded-Host`. Any page can send that header to its own origin.
fn authority(request: &HttpRequest) -> Option<Authority> {
    request.uri().authority().cloned().or_else(|| header(request, "host")?.parse().ok())
}

fn peer(request: &HttpRequest) -> Option<IpAddr> {
    request.peer_addr().map(|peer| peer.ip().to_canonical())
}

/// Maps all addresses that one machine can use, such as an IPv6 /64, to a single rate-limit key.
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
    use futures_util::FutureExt;

    use super::*;

    fn from(peer: &str, token: &str) -> HttpRequest {
        TestRequest::default()
            .peer_addr((peer.parse::<IpAddr>().unwrap(), 1).into())
            .insert_header(("host", "127.0.0.1"))
            .insert_header(("authorization", format!("Bearer {token}")))
            .to_http_request()
    }

    fn view(access: &Access, request: &HttpRequest) -> Result<Principal, ApiError> {
        access.may_view(request).now_or_never().unwrap()
    }

    #[test]
    fn local_policy_needs_its_token_except_for_metrics_from_loopback() {
        let access = Access::local();
        let peers = ["127.0.0.9", "::1", "::ffff:127.0.0.1", "192.0.2.1", "2001:db8::1"];
        assert!(peers.iter().all(|peer| view(&access, &from(peer, "")).is_err()));
        assert!(view(&access, &from("127.0.0.1", &access.token)).is_ok());
        let may =
            peers.map(|peer| access.may_scrape(&from(peer, "")).now_or_never().unwrap().is_ok());
        assert_eq!(may, [true, true, true, false, false]);
    }

    #[test]
    fn wrong_tokens_lock_out_only_the_guessing_machine() {
        let access = Access::token("0123456789abcdef").unwrap();
        let guess = |n| {
            view(&access, &from(&format!("2001:db8::{n}"), &format!("guess{n}")))
                .unwrap_err()
                .status
        };
        assert!((1..100).map(guess).any(|status| status == StatusCode::TOO_MANY_REQUESTS));
        assert!(view(&access, &from("2001:db8:0:1::1", "0123456789abcdef")).is_ok());
    }
}
