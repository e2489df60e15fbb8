//! Parses PostgreSQL URLs, and holds the options of the PostgreSQL store.

use std::env;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use meshwork_protocol::store::CrashRule;
use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};

use crate::store::limits::{BUSY_WAIT, CONNECT_WAIT, CONNECTIONS_MAX, KEEPALIVE, SILENCE_MAX};

/// The address and options of a PostgreSQL store.
///
/// The address is a URL as accepted by `psql`: `postgres://user:password@host:port/database`, or
/// `postgres:///database?host=/run/postgresql` for a Unix socket. The query string may contain
/// `sslrootcert` and any libpq parameter that [`tokio_postgres::Config`] supports.
///
/// `sslmode` has the same meaning as in libpq. `prefer` (the default) and `require` encrypt the
/// connection without verifying the server's certificate. `verify-full` verifies it against
/// `sslrootcert`, or against the system's root certificates if that is not set.
///
/// If the URL has no password, the `PGPASSWORD` environment variable is used. The `Display` and
/// `Debug` output never includes the password.
///
/// # Examples
///
/// ```
/// # use meshwork_actors::store::postgres::PostgresOptions;
/// let mut options = PostgresOptions::new("postgres://app@localhost/jobs?sslmode=verify-full")?;
/// options.connections = 16;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct PostgresOptions {
    url: String,
    pub(super) config: Config,
    pub(super) verify: Option<Verify>,
    /// How long a request waits for a slow or unavailable server before it fails. Defaults to 10
    /// seconds.
    pub busy_wait: Duration,
    /// The maximum number of handlers that can hold a transaction at once. Further handlers wait.
    /// Defaults to 8.
    ///
    /// In addition to these connections, a node uses four for the store, one for notifications, and
    /// up to four for reads.
    pub connections: usize,
    /// Whether to create a missing schema and migrate an older one. Defaults to `true`.
    ///
    /// Set this to `false` in a read-only tool, because nodes that run an older version of meshwork
    /// cannot use the database after a migration.
    pub upgrade: bool,
    /// How many node crashes and lease expiries a running job survives before it is marked as dead.
    pub crash_rule: CrashRule,
}

/// Whose certificates are believed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Verify {
    /// A file in PEM; without one, those of the system.
    pub(super) roots: Option<PathBuf>,
}

/// The error returned when a string is not a valid PostgreSQL URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{reason}; expected postgres://user:password@host:port/database, or \
     postgres:///database?host=/run/postgresql for a Unix socket"
)]
pub struct UrlError {
    reason: String,
}

impl PostgresOptions {
    /// Parses `url` and returns the default options for that database. This does not connect.
    ///
    /// # Errors
    ///
    /// Returns a [`UrlError`] if the URL is invalid. The error does not include the URL, which may
    /// contain a password.
    pub fn new(url: &str) -> Result<Self, UrlError> {
        let failed = |reason: &str| UrlError { reason: reason.to_owned() };
        if !["postgres://", "postgresql://"].iter().any(|scheme| url.starts_with(scheme)) {
            return Err(failed("the URL does not begin with postgres://"));
        }
        let (address, settings) = url.split_once('?').unwrap_or((url, ""));
        if address.matches('@').count() > 1 {
            return Err(failed("an @ in the user name or password must be written as %40"));
        }
        // The driver takes all before the first @ for the user and the password, wherever that stands.
        if settings.contains('@') {
            return Err(failed(
                "a ? in the password must be written as %3F, and an @ in a parameter as %40",
            ));
        }
        // It would be shown as a part of the database's name, or of another setting.
        let public = without_password(url);
        if percent_decode_str(&public).decode_utf8_lossy().to_lowercase().contains("password=") {
            return Err(failed("a password parameter must be written as ?password= or &password="));
        }
        let (mut rest, mut roots, mut is_verified) = (Vec::new(), None, false);
        for setting in settings.split('&').filter(|setting| !setting.is_empty()) {
            match setting.split_once('=') {
                Some(("sslrootcert", path)) => {
                    let path = percent_decode_str(path).decode_utf8();
                    roots = Some(PathBuf::from(
                        &*path.map_err(|_| failed("sslrootcert is not valid UTF-8"))?,
                    ));
                }
                Some(("sslmode", "verify-full")) => {
                    is_verified = true;
                    rest.push("sslmode=require");
                }
                Some(("sslmode", "verify-ca")) => {
                    return Err(failed("sslmode=verify-ca is not supported; use verify-full"));
                }
                _ => rest.push(setting),
            }
        }
        let plain = format!("{address}?{}", rest.join("&"));
        let mut config = Config::from_str(&plain).map_err(|e| {
            // What follows a password may be the rest of it.
            if rest.iter().rev().skip(1).any(|setting| setting.starts_with("password=")) {
                return failed(
                    "a parameter is invalid, or an & in the password is not written as %26",
                );
            }
            // Its cause names the setting; the text in between says only that it is wrong.
            let cause =
                std::error::Error::source(&e).map_or_else(|| e.to_string(), ToString::to_string);
            failed(&without(cause, &password_of(address)))
        })?;
        if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
            return Err(failed("the URL names no host"));
        }
        if roots.is_some() && !is_verified {
            return Err(failed("sslrootcert needs sslmode=verify-full"));
        }
        if config.get_password().is_none()
            && let Ok(password) = env::var(PASSWORD_VARIABLE)
        {
            config.password(password);
        }
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_WAIT);
        }
        if config.get_tcp_user_timeout().is_none() {
            config.tcp_user_timeout(SILENCE_MAX);
        }
        if config.get_keepalives_idle() > KEEPALIVE {
            config.keepalives_idle(KEEPALIVE);
        }
        if config.get_hosts().len() > 1
            && config.get_target_session_attrs() == TargetSessionAttrs::Any
        {
            // Of several the one that takes writes.
            config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        if config.get_application_name().is_none() {
            config.application_name("meshwork");
        }
        Ok(Self {
            url: public,
            config,
            verify: is_verified.then_some(Verify { roots }),
            busy_wait: BUSY_WAIT,
            connections: CONNECTIONS_MAX,
            upgrade: true,
            crash_rule: CrashRule::default(),
        })
    }

    /// Returns the original URL without its password.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the password, for example to pass it to another process in [`PASSWORD_VARIABLE`].
    pub fn password(&self) -> Option<String> {
        self.config.get_password().map(|password| String::from_utf8_lossy(password).into_owned())
    }

    pub(super) fn is_encrypted(&self) -> bool {
        let is_remote = |host: &Host| matches!(host, Host::Tcp(_));
        self.config.get_ssl_mode() != SslMode::Disable
            && (self.config.get_hosts().iter().any(is_remote)
                || !self.config.get_hostaddrs().is_empty())
    }
}

/// The environment's variable for the password of a URL that has none, as libpq has it.
pub const PASSWORD_VARIABLE: &str = "PGPASSWORD";

fn without_password(url: &str) -> String {
    let (address, settings) = url.split_once('?').unwrap_or((url, ""));
    let secret = format!(":{}@", password_of(address));
    let address = address.replacen(&secret, "@", 1);
    let settings = settings.split('&').filter(|setting| !setting.starts_with("password="));
    let settings = settings.collect::<Vec<_>>().join("&");
    if settings.is_empty() { address } else { format!("{address}?{settings}") }
}

/// What stands between the user and the host of an address.
fn password_of(address: &str) -> String {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let user = rest.rsplit_once('@').map_or("", |(user, _)| user);
    user.split_once(':').map_or_else(String::new, |(_, password)| password.to_owned())
}

/// A message without a secret that it may repeat.
fn without(text: String, secret: &str) -> String {
    if secret.is_empty() { text } else { text.replace(secret, "***") }
}

impl fmt::Display for PostgresOptions {
    /// As a URL, without the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("postgres://")?;
        if let Some(user) = self.config.get_user() {
            write!(f, "{user}@")?;
        }
        let mut socket = None;
        for (n, host) in self.config.get_hosts().iter().enumerate() {
            let port = self.config.get_ports().get(n).or(self.config.get_ports().first());
            let port = port.copied().unwrap_or(5432);
            match host {
                Host::Tcp(host) => {
                    let comma = if n > 0 { "," } else { "" };
                    write!(f, "{comma}{host}:{port}")?;
                }
                #[cfg(unix)]
                Host::Unix(path) => socket = Some((path, port)),
            }
        }
        write!(f, "/{}", self.config.get_dbname().or(self.config.get_user()).unwrap_or_default())?;
        match socket {
            Some((path, port)) => write!(f, "?host={}&port={port}", path.display()),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for PostgresOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresOptions")
            .field("database", &self.to_string())
            .field("busy_wait", &self.busy_wait)
            .field("connections", &self.connections)
            .field("crash_rule", &self.crash_rule)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(url: &str) -> String {
        match PostgresOptions::new(url) {
            Ok(options) => options.to_string(),
            Err(error) => error.reason,
        }
    }

    #[test]
    fn a_database_is_named_without_its_password() {
        for (url, text) in [
            ("postgres://ann:s3cret@db.example:6432/app", "postgres://ann@db.example:6432/app"),
            ("postgresql://ann:s3cret@db.example", "postgres://ann@db.example:5432/ann"),
            (
                "postgres:///app?host=/run/postgresql&user=ann",
                "postgres://ann@/app?host=/run/postgresql&port=5432",
            ),
            ("postgres://ann:s3cret@a,b:7000/app", "postgres://ann@a:5432,b:7000/app"),
        ] {
            assert_eq!(shown(url), text);
            let options = PostgresOptions::new(url).unwrap();
            assert!(!format!("{options:?} {}", options.url()).contains("s3cret"));
        }
    }

    #[test]
    fn a_password_travels_apart_from_its_url() {
        for (url, without) in [
            (
                "postgres://ann:s3cret@db/app?sslmode=disable",
                "postgres://ann@db/app?sslmode=disable",
            ),
            ("postgres://db/app?user=ann&password=s3cret", "postgres://db/app?user=ann"),
        ] {
            let options = PostgresOptions::new(url).unwrap();
            assert_eq!((options.url(), options.password().as_deref()), (without, Some("s3cret")));
        }
    }

    #[test]
    fn what_is_wrong_with_a_url_is_told_without_its_password() {
        for (url, text) in [
            ("mysql://ann:s3cret@db/app", "the URL does not begin with postgres://"),
            ("postgres://ann:s3cret@db/app?port=x", "invalid value for option `port`"),
            ("postgres://ann:s3cret@db:s3cret/app", "invalid value for option `port`"),
            ("postgres://ann:s3cret@db/app?colour=red", "unknown option `colour`"),
            (
                "postgres://ann:s3@cret@db/app",
                "an @ in the user name or password must be written as %40",
            ),
            ("postgres:///app", "the URL names no host"),
            (
                "postgres://db/app?sslmode=verify-ca",
                "sslmode=verify-ca is not supported; use verify-full",
            ),
            ("postgres://db/app?sslrootcert=/ca.pem", "sslrootcert needs sslmode=verify-full"),
        ] {
            assert_eq!(shown(url), text);
        }
    }

    #[test]
    fn certificates_are_checked_where_that_is_asked_for() {
        let options = |url| PostgresOptions::new(url).unwrap();
        let verified = options("postgres://db/app?sslmode=verify-full&sslrootcert=/my%20ca.pem");
        assert_eq!(verified.verify, Some(Verify { roots: Some("/my ca.pem".into()) }));
        assert_eq!(verified.config.get_ssl_mode(), SslMode::Require);
        assert_eq!(options("postgres://db/app?sslmode=require").verify, None);
        assert!(!options("postgres://db/app?sslmode=disable").is_encrypted());
        assert!(!options("postgres:///app?host=/run").is_encrypted());
    }
}
