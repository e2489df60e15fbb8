//! Finds the password for a new connection.
//!
//! The sources are, in order of precedence: a callback, `password_file`, the connection string,
//! `PGPASSWORD`, and libpq's password file.

use std::error::Error;
use std::fs;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio_postgres::Config;

use super::hosts::Host;
use super::keywords::ConnectionParameters;
use crate::platform::files;

type Fetched = Result<String, Box<dyn Error + Send + Sync>>;
type Callback = Arc<dyn Fn() -> BoxFuture<'static, Fetched> + Send + Sync>;

/// The sources of the password.
#[derive(Clone)]
pub(in super::super) struct Password {
    /// `AssertUnwindSafe` keeps `PostgresOptions` unwind safe. The options have no state that a
    /// panic in the callback could corrupt.
    callback: Option<Arc<AssertUnwindSafe<Callback>>>,
    pub(super) file: Option<PathBuf>,
    fixed: Option<Vec<u8>>,
    passfile: Option<PathBuf>,
}

impl Password {
    pub(super) fn new(
        given: Option<Vec<u8>>,
        parameters: &ConnectionParameters,
        home: Option<&Path>,
    ) -> Result<Self, String> {
        let file = parameters.path("password_file");
        if given.is_some() && file.is_some() {
            return Err("give either a password or `password_file`, not both".into());
        }
        let fixed = given.or(parameters.text("password").map(Vec::from));
        Ok(Self {
            callback: None,
            file,
            fixed: fixed.filter(|password| !password.is_empty()),
            passfile: parameters.path("passfile").or(home.map(|home| home.join(".pgpass"))),
        })
    }

    pub(super) fn fixed(&self) -> Option<&[u8]> {
        self.fixed.as_deref()
    }

    pub(super) fn set_callback(&mut self, callback: Callback) {
        self.callback = Some(Arc::new(AssertUnwindSafe(callback)));
    }

    /// Returns the current password from the sources that apply to every host.
    pub(in super::super) async fn current(&self) -> Result<Option<Vec<u8>>, String> {
        if let Some(callback) = &self.callback {
            let password = (callback.0)().await;
            let password = password.map_err(|e| format!("the password callback failed: {e}"))?;
            return Ok(Some(password.into_bytes()));
        }
        let Some(path) = &self.file else { return Ok(self.fixed.clone()) };
        let mut password = fs::read(path)
            .map_err(|e| format!("cannot read password_file {}: {e}", path.display()))?;
        while password.pop_if(|last| matches!(last, b'\n' | b'\r')).is_some() {}
        if password.is_empty() {
            return Err(format!("password_file {} is empty", path.display()));
        }
        Ok(Some(password))
    }

    /// Looks up the password for `host` in libpq's password file.
    ///
    /// # Errors
    ///
    /// The error explains why no password was found. It matters only if the server requests a
    /// password.
    pub(in super::super) fn look_up(
        &self,
        host: &Host,
        config: &Config,
    ) -> Result<Vec<u8>, String> {
        let path = self.passfile.as_ref().ok_or("there is no home folder for .pgpass")?;
        let shown = path.display();
        let unreadable = |e| format!("cannot read {shown}: {e}");
        let mode = files::mode(&fs::metadata(path).map_err(unreadable)?);
        if mode.is_some_and(|mode| mode & 0o077 != 0) {
            return Err(format!(
                "{shown} is ignored because others can access it; chmod it to 600"
            ));
        }
        let user = config.get_user().map(str::to_owned).or_else(|| whoami::username().ok());
        let user = user.unwrap_or_default();
        let name = if host.is_default_socket() { "localhost" } else { &host.name };
        let wanted = [name, &host.port.to_string(), config.get_dbname().unwrap_or(&user), &user];
        let lines = fs::read(path).map_err(unreadable)?;
        let found = lines.split(|byte| *byte == b'\n').find_map(|line| entry(line, wanted));
        found.ok_or_else(|| format!("no line of {shown} matches"))
    }
}

/// Returns the password of a line `host:port:database:user:password`, if the other fields match.
fn entry(line: &[u8], wanted: [&str; 4]) -> Option<Vec<u8>> {
    let mut rest = line.trim_suffix(b"\r");
    if rest.starts_with(b"#") {
        return None;
    }
    for wanted in wanted {
        let is_wildcard = rest.starts_with(b"*:");
        let (value, after) = field(rest);
        if !is_wildcard && value != wanted.as_bytes() {
            return None;
        }
        rest = after?;
    }
    Some(field(rest).0)
}

/// Unescapes the text up to the first colon, and returns it with the text after that colon.
fn field(text: &[u8]) -> (Vec<u8>, Option<&[u8]>) {
    let (mut value, mut bytes) = (Vec::new(), text.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b':' => return (value, Some(bytes.as_slice())),
            b'\\' => value.push(*bytes.next().unwrap_or(byte)),
            _ => value.push(*byte),
        }
    }
    (value, None)
}
