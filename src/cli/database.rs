//! Parses `--db`, and opens the database for commands that work on it without starting a node.

use std::error::Error;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;

use actix_rt::System;
use meshwork_actors::admin::Admin;
use meshwork_actors::store::postgres::{PASSWORD_VARIABLE, is_connection_string};
use serde::{Deserialize, Serialize};

use crate::cli::output;
use crate::encryption::{PayloadKeys, read_payload_key_file};
use crate::stores::{PostgresOptions, SqliteOptions};
use crate::{Client, Store};

/// The environment variable that names the database of a node or command. A flag overrides it.
const VARIABLE: &str = "MESHWORK_STORE";
/// The environment variable for the setting `password_file`, which applies to both commands and
/// nodes.
const PASSWORD_FILE_VARIABLE: &str = "MESHWORK_PASSWORD_FILE";
/// The environment variable for the setting `payload_key_file`, which applies to both commands and
/// nodes.
pub(crate) const PAYLOAD_KEY_FILE_VARIABLE: &str = "MESHWORK_PAYLOAD_KEY_FILE";

/// The default SQLite file of nodes and commands.
pub(crate) const FILE_DEFAULT: &str = "meshwork.db";

/// The result of a command's work, whose error is shown to the user.
pub(crate) type Fallible<T> = Result<T, Box<dyn Error>>;

/// The database that `--db` names. Its displayed and serialized forms omit the password.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) enum Database {
    /// A SQLite file.
    Sqlite(PathBuf),
    /// A PostgreSQL database.
    Postgres(Box<PostgresOptions>),
}

/// The flag of the commands that write or show payloads.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct PayloadKeyArgs {
    /// File with the keys that encrypt payloads, as on the nodes [default: the value of
    /// MESHWORK_PAYLOAD_KEY_FILE if set, otherwise none]
    #[arg(long, global = true, value_name = "FILE")]
    payload_key_file: Option<PathBuf>,
}

impl PayloadKeyArgs {
    /// Combines the flag with `--db`.
    pub(crate) fn on<'a>(&'a self, db: Option<&'a Database>) -> DatabaseFlags<'a> {
        DatabaseFlags { db, payload_key_file: self.payload_key_file.as_deref() }
    }
}

/// The flags with which a command opens its database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DatabaseFlags<'a> {
    db: Option<&'a Database>,
    payload_key_file: Option<&'a Path>,
}

impl<'a> From<Option<&'a Database>> for DatabaseFlags<'a> {
    fn from(db: Option<&'a Database>) -> Self {
        Self { db, payload_key_file: None }
    }
}

impl DatabaseFlags<'_> {
    /// Reads the key file that the flag names, or else the one that the environment names.
    fn payload_keys(self) -> Result<Option<PayloadKeys>, String> {
        let (source, file) = match self.payload_key_file {
            Some(file) => ("--payload-key-file", Some(file.into())),
            None => {
                let file = std::env::var_os(PAYLOAD_KEY_FILE_VARIABLE);
                (PAYLOAD_KEY_FILE_VARIABLE, file.filter(|file| !file.is_empty()))
            }
        };
        let keys = file.filter(|file| file != "none").map(read_payload_key_file).transpose();
        keys.map_err(|error| error.to_string().replacen("payload_key_file", source, 1))
    }
}

/// Whether opening a database may create it or upgrade its tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AutoMigrate {
    /// Create or upgrade the database. Used by commands that run nodes on it.
    Yes,
    /// Use the database as it is, so that a misspelled name does not create an empty database, and
    /// an upgrade does not lock out older nodes.
    No,
}

impl Default for Database {
    fn default() -> Self {
        Self::Sqlite(FILE_DEFAULT.into())
    }
}

impl FromStr for Database {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if is_connection_string(text) {
            let options = PostgresOptions::new(text).map_err(|e| e.to_string())?;
            return Ok(Self::Postgres(Box::new(options)));
        }
        if text == "memory" {
            return Err(
                "an in-memory store is only visible to its own node; use a SQLite file, or a \
                 PostgreSQL URL such as postgres://user@host/database"
                    .into(),
            );
        }
        // Parse as a `Store`, so that an invalid value gets the same error as in a node's settings.
        text.parse::<Store>().map(|_| Self::Sqlite(text.into()))
    }
}

impl TryFrom<String> for Database {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Database> for String {
    fn from(database: Database) -> Self {
        match database {
            Database::Sqlite(path) => path.to_string_lossy().into_owned(),
            Database::Postgres(options) => options.url().to_owned(),
        }
    }
}

impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sqlite(path) => path.display().fmt(f),
            Self::Postgres(options) => options.fmt(f),
        }
    }
}

impl Database {
    /// Returns the database that a command's flag names, or else the one that the environment names.
    pub(crate) fn named(flag: Option<&Self>) -> Result<Option<Self>, String> {
        let database = match (flag, std::env::var_os(VARIABLE)) {
            (Some(database), _) => database.clone(),
            (None, None) => return Ok(None),
            (None, Some(text)) => {
                let text =
                    text.into_string().map_err(|_| "the value is not valid UTF-8".to_owned());
                text.and_then(|text| text.parse())
                    .map_err(|error| format!("{VARIABLE}: {error}"))?
            }
        };
        let file = std::env::var_os(PASSWORD_FILE_VARIABLE);
        Ok(Some(match (database, file.filter(|file| !file.is_empty() && file != "none")) {
            (Self::Postgres(options), Some(file)) => {
                Self::Postgres(Box::new(options.with_password_file(file)))
            }
            (database, _) => database,
        }))
    }

    /// Returns the [`Store`] for a node that uses this database.
    pub(crate) fn store(&self) -> Store {
        match self {
            Self::Sqlite(path) => Store::sqlite(path),
            Self::Postgres(options) => Store::postgres_with(PostgresOptions::clone(options)),
        }
    }

    /// Returns the environment variable that passes the database's password to another process.
    pub(crate) fn secret(&self) -> Option<(&'static str, String)> {
        match self {
            Self::Sqlite(_) => None,
            Self::Postgres(options) => Some((PASSWORD_VARIABLE, options.password()?)),
        }
    }

    /// Returns the path of a SQLite database.
    pub(crate) fn file(&self) -> Option<&Path> {
        match self {
            Self::Sqlite(path) => Some(path),
            Self::Postgres(_) => None,
        }
    }

    /// Makes a SQLite path absolute, for a process with another working directory.
    pub(crate) fn absolute(self) -> std::io::Result<Self> {
        Ok(match self {
            Self::Sqlite(path) => Self::Sqlite(std::path::absolute(path)?),
            server => server,
        })
    }

    /// Opens the database without a node.
    pub(crate) async fn open(&self, make: AutoMigrate) -> Result<Client, String> {
        self.open_with(make, None).await
    }

    async fn open_with(
        &self,
        make: AutoMigrate,
        keys: Option<PayloadKeys>,
    ) -> Result<Client, String> {
        let upgrade = make == AutoMigrate::Yes;
        let store = match self {
            Self::Sqlite(path) if !upgrade && !path.exists() => {
                return Err(format!(
                    "--db: database {self} does not exist; pass the database that your nodes use, or \
                 create it by starting a node: meshwork node --id NAME --db {self}"
                ));
            }
            Self::Sqlite(path) => {
                Store::sqlite_with(path, SqliteOptions { upgrade, ..SqliteOptions::default() })
            }
            Self::Postgres(options) => {
                let mut options = PostgresOptions::clone(options);
                options.upgrade = upgrade;
                Store::postgres_with(options)
            }
        };
        Client::open(Store(store.0, keys), upgrade).await.map_err(|e| format!("--db: {e}"))
    }
}

/// Opens the command's database, runs `work` on it, and closes it.
///
/// Errors are printed. The exit status is then 1, or 2 if `MESHWORK_STORE` or the key file is
/// invalid.
pub(crate) fn with_admin<'a, F>(flags: impl Into<DatabaseFlags<'a>>, work: F) -> ExitCode
where
    F: AsyncFnOnce(Admin<'_>) -> Fallible<ExitCode>,
{
    with_client(flags.into(), async move |client| work(Admin::new(client.store(), None)).await)
}

/// Does the same as [`with_admin`] for a command that needs the whole client.
pub(crate) fn with_client<F>(flags: DatabaseFlags<'_>, work: F) -> ExitCode
where
    F: AsyncFnOnce(&Client) -> Fallible<ExitCode>,
{
    let named = Database::named(flags.db).and_then(|it| Ok((it, flags.payload_keys()?)));
    let (database, keys) = match named {
        Ok((database, keys)) => (database.unwrap_or_default(), keys),
        Err(error) => {
            output::err(&format!("error: {error}"));
            return ExitCode::from(2);
        }
    };
    let done = System::new().block_on(async {
        let client = database.open_with(AutoMigrate::No, keys).await?;
        let done = work(&client).await.map_err(|e| e.to_string());
        // No request is still in flight here, unless a signal interrupted the work.
        client.close().await;
        done
    });
    done.unwrap_or_else(|error| {
        // Errors name `--db`. Name the environment variable instead if the database came from
        // there.
        let error = match error.strip_prefix("--db: ") {
            Some(rest) if flags.db.is_none() && std::env::var_os(VARIABLE).is_some() => {
                format!("{VARIABLE}: {rest}")
            }
            _ => error,
        };
        output::err(&format!("error: {error}"));
        ExitCode::FAILURE
    })
}
