//! Describes how to reach a PostgreSQL database, and holds the options of the PostgreSQL store.

pub(super) mod hosts;
mod keywords;
pub(super) mod password;
pub(super) mod security;
mod syntax;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt};

use meshwork_protocol::store::CrashRule;
use tokio_postgres::Config;

use self::hosts::{Host, Hosts};
use self::keywords::ConnectionParameters;
use self::password::Password;
use self::security::Security;
pub use self::syntax::is_connection_string;
use super::bounds::CONNECT_WAIT;
use crate::store::bounds::{BUSY_WAIT, CONNECTION_IDLE_TIMEOUT, CONNECTIONS_MAX};

/// How long sent data may stay unacknowledged before a PostgreSQL connection counts as broken.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// How long a connection may be idle before a keepalive probe is sent. Middleboxes may drop an idle
/// connection within minutes.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The environment variable that supplies the password if the URL has none, as in libpq.
pub const PASSWORD_VARIABLE: &str = "PGPASSWORD";

/// The schema that holds the tables unless another one is set.
pub const SCHEMA_DEFAULT: &str = "meshwork";

/// The maximum length of a schema name. It leaves room for a suffix within PostgreSQL's limit of 63
/// bytes for a name.
const SCHEMA_BYTES_MAX: usize = 40;

/// The key words that cannot name a schema without quotes. Appendix C of PostgreSQL's manual lists
/// them as "reserved" or "reserved (can be function or type)".
const RESERVED_WORDS: &str = "
    all analyse analyze and any array as asc asymmetric authorization binary both case cast check
    collate collation column concurrently constraint create cross current_catalog current_date
    current_role current_schema current_time current_timestamp current_user default deferrable desc
    distinct do else end except false fetch for foreign freeze from full grant group having ilike in
    initially inner intersect into is isnull join lateral leading left like limit localtime
    localtimestamp natural not notnull null offset on only or order outer overlaps placing primary
    references returning right select session_user similar some symmetric system_user table
    tablesample then to trailing true union unique user using variadic verbose when where window with";

/// The address and options of a PostgreSQL store.
///
/// The address is a connection string as accepted by `psql`: a URL such as
/// `postgres://user:password@host:port/database`, or pairs such as `host=db dbname=app`. The `PG*`
/// environment variables and `~/.pgpass` supply what it omits. A libpq parameter that affects
/// security and is not supported is an error.
///
/// There are two parameters that libpq does not have: `schema` (see
/// [`with_schema`](Self::with_schema)) and `password_file` (see
/// [`with_password_file`](Self::with_password_file)).
/// `docs/reference/connection-strings.md` lists all parameters.
///
/// The `Display` and `Debug` output never includes the password.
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
    schema: String,
    /// The driver's settings, except the host, the password and the TLS mode. Each connection
    /// attempt sets those three.
    pub(super) config: Config,
    /// Shared by all clones, so that they all learn which host is available.
    pub(super) hosts: Arc<Hosts>,
    pub(super) security: Security,
    pub(super) password: Password,
    /// How long a request waits for a slow or unavailable server before it fails. Defaults to 10
    /// seconds.
    pub busy_wait: Duration,
    /// The maximum number of handlers that can hold a transaction at once. Further handlers wait.
    /// Defaults to 8.
    ///
    /// In addition to these connections, a node uses up to four for the store.
    pub connections: usize,
    /// How long an unused connection stays open. Defaults to 30 seconds.
    ///
    /// The connections for jobs and leases always stay open, and so does the last one for handlers'
    /// transactions.
    pub connection_idle_timeout: Duration,
    /// Whether to create a missing schema and migrate an older one. Defaults to `true`.
    ///
    /// Set this to `false` in a read-only tool, or if migrations are applied separately with
    /// `meshwork migrate`.
    pub upgrade: bool,
    /// How many node crashes and lease expiries a running job survives before it is marked as dead.
    pub crash_rule: CrashRule,
}

/// The error returned when a PostgreSQL connection string or one of its parameters is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct UrlError {
    reason: String,
}

impl PostgresOptions {
    /// Parses a connection string and returns the default options for that database. This reads the
    /// `PG*` environment variables, and does not connect.
    ///
    /// # Errors
    ///
    /// Returns a [`UrlError`] if the string or a variable is invalid, or asks for a security feature
    /// that is not supported. The error does not include the string, which may contain a password.
    pub fn new(url: &str) -> Result<Self, UrlError> {
        let variable = |name: &str| Some(env::var_os(name)?.to_string_lossy().into_owned());
        Self::parse(url, &variable, env::home_dir().as_deref())
            .map_err(|reason| UrlError { reason })
    }

    fn parse(
        text: &str,
        variable: &dyn Fn(&str) -> Option<String>,
        home: Option<&Path>,
    ) -> Result<Self, String> {
        let parsed = syntax::parse(text)?;
        let parameters = ConnectionParameters::new(parsed.pairs, variable)?;
        let schema = parameters.text("schema").unwrap_or(SCHEMA_DEFAULT);
        check_schema(schema)?;
        Ok(Self {
            url: parsed.public,
            schema: schema.to_owned(),
            config: config(&parameters)?,
            hosts: Arc::new(Hosts::new(&parameters)?),
            security: Security::new(&parameters, home)?,
            password: Password::new(parsed.password, &parameters, home)?,
            busy_wait: BUSY_WAIT,
            connections: CONNECTIONS_MAX,
            connection_idle_timeout: CONNECTION_IDLE_TIMEOUT,
            upgrade: true,
            crash_rule: CrashRule::default(),
        })
    }

    /// Returns the connection string as a URL, without its password.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the password from the connection string or from [`PASSWORD_VARIABLE`], for example to
    /// pass it to another process. This does not read a password file or call a callback.
    pub fn password(&self) -> Option<String> {
        self.password.fixed().map(|password| String::from_utf8_lossy(password).into_owned())
    }

    /// Returns the name of the schema that holds the tables. Defaults to `meshwork`.
    pub fn schema(&self) -> &str {
        &self.schema
    }

    /// Sets the schema that holds the tables. Meshes with different schemas can share a database.
    ///
    /// # Errors
    ///
    /// Returns a [`UrlError`] if the name is invalid. A valid name has 1 to 40 lowercase ASCII
    /// letters, digits and underscores. It must not start with a digit or `pg_`, and must not be a
    /// reserved SQL word such as `user`.
    pub fn with_schema(mut self, schema: &str) -> Result<Self, UrlError> {
        check_schema(schema).map_err(|reason| UrlError { reason })?;
        let named = Some(schema).filter(|schema| *schema != SCHEMA_DEFAULT);
        self.url = syntax::with_parameter(&self.url, "schema", named);
        schema.clone_into(&mut self.schema);
        Ok(self)
    }

    /// Selects another database on the same server, such as the one that a test has created.
    #[must_use]
    pub fn with_database(mut self, name: &str) -> Self {
        self.url = syntax::with_parameter(&self.url, "dbname", Some(name));
        self.config.dbname(name);
        self
    }

    /// Reads the password from a file for each new connection, so that the password can be rotated
    /// without a restart. The file holds only the password, and a final line break is ignored.
    ///
    /// The file takes precedence over a password in the connection string.
    #[must_use]
    pub fn with_password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.password.file = Some(path.into());
        self
    }

    /// Calls `password` for each new connection, for example to get a short-lived access token.
    ///
    /// The callback takes precedence over every other source of the password. If it fails, or takes
    /// longer than [`busy_wait`](Self::busy_wait), the connection attempt fails.
    ///
    /// # Examples
    ///
    /// ```
    /// # use meshwork_actors::store::postgres::PostgresOptions;
    /// # async fn fetch_token() -> std::io::Result<String> { Ok(String::new()) }
    /// let options = PostgresOptions::new("postgres://app@localhost/jobs")?
    ///     .password_with(|| async { Ok(fetch_token().await?) });
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn password_with<F, P>(mut self, password: F) -> Self
    where
        F: Fn() -> P + Send + Sync + 'static,
        P: Future<Output = Result<String, Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        self.password.set_callback(Arc::new(move || Box::pin(password())));
        self
    }
}

/// Checks that `schema` is a valid name for the schema of a store.
///
/// # Errors
///
/// Returns a message that states the naming rule.
pub fn check_schema(schema: &str) -> Result<(), String> {
    if RESERVED_WORDS.split_whitespace().any(|word| word == schema) {
        return Err(format!(
            "`schema` cannot be `{schema}`, which is a reserved word in PostgreSQL; choose another \
             name, such as `{schema}_jobs`"
        ));
    }
    let is_valid = schema.starts_with(|c: char| !c.is_ascii_digit())
        && schema.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        && schema.len() <= SCHEMA_BYTES_MAX
        && !schema.starts_with("pg_");
    if is_valid {
        return Ok(());
    }
    Err(format!(
        "`schema` must have 1 to {SCHEMA_BYTES_MAX} lowercase letters, digits and underscores, and \
         must not start with a digit or with pg_"
    ))
}

/// Returns the driver's settings that are the same for every host.
fn config(parameters: &ConnectionParameters) -> Result<Config, String> {
    let mut config = Config::new();
    if let Some(user) = parameters.text("user") {
        config.user(user);
    }
    if let Some(database) = parameters.text("dbname") {
        config.dbname(database);
    }
    if let Some(options) = parameters.text("options") {
        config.options(options);
    }
    let name = parameters.text("application_name").or(parameters.text("fallback_application_name"));
    config.application_name(name.unwrap_or("meshwork"));

    let seconds =
        |key| parameters.positive(key).map(|it| it.map(|s| Duration::from_secs(s.into())));
    config.connect_timeout(seconds("connect_timeout")?.unwrap_or(CONNECT_WAIT));
    let silence_ms = parameters.positive("tcp_user_timeout")?;
    config.tcp_user_timeout(silence_ms.map_or(SILENCE_MAX, |ms| Duration::from_millis(ms.into())));
    if parameters.text("keepalives").is_some() {
        config.keepalives(parameters.positive("keepalives")?.is_some());
    }
    config.keepalives_idle(seconds("keepalives_idle")?.map_or(KEEPALIVE, |it| it.min(KEEPALIVE)));
    if let Some(interval) = seconds("keepalives_interval")? {
        config.keepalives_interval(interval);
    }
    let count = parameters.positive("keepalives_count")?;
    if let Some(count) = count.or(parameters.positive("keepalives_retries")?) {
        config.keepalives_retries(count);
    }
    Ok(config)
}

impl fmt::Display for PostgresOptions {
    /// Names the user, the hosts, the database and the schema, in the form of a URL.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("postgres://")?;
        if let Some(user) = self.config.get_user() {
            write!(f, "{user}@")?;
        }
        let (sockets, remote): (Vec<&Host>, Vec<&Host>) =
            self.hosts.all.iter().partition(|host| host.is_socket());
        let remote: Vec<String> = remote.iter().map(ToString::to_string).collect();
        let database = self.config.get_dbname().or(self.config.get_user()).unwrap_or_default();
        write!(f, "{}/{database}", remote.join(","))?;
        let mut separator = '?';
        for Host { name, port, .. } in sockets {
            write!(f, "{separator}host={name}&port={port}")?;
            separator = '&';
        }
        if self.schema != SCHEMA_DEFAULT {
            write!(f, "{separator}schema={}", self.schema)?;
        }
        Ok(())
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
