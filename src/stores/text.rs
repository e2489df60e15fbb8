//! Parses the path or URL of a [`Store`].

#[cfg(feature = "postgres-no-provider")]
use meshwork_actors::store::postgres::{UrlError, is_connection_string};

use super::store::Store;

const FORMS: &str =
    "use a SQLite file such as jobs.db, or a PostgreSQL URL such as postgres://user@host/database";

/// The reason why [`Store::parse`] failed. It does not include the text, which may contain a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseStoreError {
    /// The text is empty.
    #[error("the value is empty; {FORMS}")]
    Empty,
    /// The text has a placeholder such as `${DATABASE_URL}`, and no such file exists.
    #[error(
        "the value contains a variable that was not expanded, and meshwork does not expand \
         variables; write the value itself, or pass it in MESHWORK_STORE"
    )]
    UnexpandedVariable,
    /// The text is an invalid PostgreSQL connection string.
    #[cfg(feature = "postgres-no-provider")]
    #[error(transparent)]
    Postgres(#[from] UrlError),
    /// The text is the URL of a SQLite database, and not its path.
    #[error(
        "give a SQLite database as a plain file path, such as jobs.db, not as a URL; for your \
         application's own file, use Store::shared_file or the setting shared_file"
    )]
    SqliteUrl,
    /// The text is a path, but the feature `sqlite` is off.
    #[error("this program was built without SQLite")]
    SqliteDisabled,
    /// The text is a URL with this scheme, for which the program has no store.
    #[error("this build of meshwork does not support {0} databases; {FORMS}")]
    UnsupportedScheme(String),
    /// The text resembles a connection string, but is not one.
    #[error("the value is neither a file path nor a URL; {FORMS}")]
    Malformed,
}

impl Store {
    /// Parses a SQLite file path, a PostgreSQL URL or `key=value` string, or `memory`.
    ///
    /// # Errors
    ///
    /// Returns a [`ParseStoreError`] if `text` is none of these, or if the store's feature is off.
    /// A SQLite URL such as `sqlite:app.db` is an error, unless a file has exactly that name.
    ///
    /// # Examples
    ///
    /// ```
    /// use meshwork::Store;
    ///
    /// fn store() -> anyhow::Result<Store> {
    ///     Ok(Store::parse(&std::env::var("DATABASE_URL")?)?)
    /// }
    /// ```
    pub fn parse(text: &str) -> Result<Self, ParseStoreError> {
        if Self::is_sqlite_url(text) && !std::path::Path::new(text).exists() {
            return Err(ParseStoreError::SqliteUrl);
        }
        Self::parse_leniently(text)
    }

    /// Returns `true` if a SQLite driver would read `text` as a URL, such as `sqlite:app.db`.
    pub(crate) fn is_sqlite_url(text: &str) -> bool {
        matches!(text.split_once(':'), Some(("sqlite" | "sqlite3" | "file", _)))
    }

    /// Parses a store's path or URL, but treats text such as `sqlite:app.db` as a file name.
    fn parse_leniently(text: &str) -> Result<Self, ParseStoreError> {
        #[cfg(feature = "postgres-no-provider")]
        if is_connection_string(text) {
            return Ok(Self::postgres(text)?);
        }
        if has_placeholder(text) && !std::path::Path::new(text).exists() {
            return Err(ParseStoreError::UnexpandedVariable);
        }
        let scheme = text.split_once("://").map(|(scheme, _)| scheme);
        // Do not treat a malformed connection string as a path. Its password would appear in the
        // file name and in error messages.
        let is_no_file = text.split_once(':').is_some_and(|(kind, _)| kind.starts_with("postgres"))
            || text.split_once('@').is_some_and(|(user, _)| user.contains(':'))
            || text.to_lowercase().replace(char::is_whitespace, "").contains("password=");
        match scheme {
            Some("sqlite" | "sqlite3" | "file") => Err(ParseStoreError::SqliteUrl),
            Some(kind) if kind.chars().all(char::is_alphanumeric) => {
                Err(ParseStoreError::UnsupportedScheme(kind.into()))
            }
            None if text == "memory" => Ok(Self::memory()),
            None if text.is_empty() => Err(ParseStoreError::Empty),
            #[cfg(feature = "sqlite")]
            None if !is_no_file => Ok(Self::sqlite(text)),
            #[cfg(not(feature = "sqlite"))]
            None if !is_no_file => Err(ParseStoreError::SqliteDisabled),
            _ => Err(ParseStoreError::Malformed),
        }
    }
}

/// Parses like [`Store::parse`], but returns only the error's message, and always takes text such as
/// `sqlite:app.db` as a file name.
impl std::str::FromStr for Store {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse_leniently(text).map_err(|error| error.to_string())
    }
}

/// Returns `true` if `text` contains a placeholder of a shell or a template: `${NAME}`, `$(NAME)`,
/// `{{NAME}}`, `%NAME%`, or `$NAME` in capitals or at the start of a path component.
fn has_placeholder(text: &str) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let is_variable = |(at, _)| {
        let (before, after): (&str, &str) = text.split_at(at);
        let is_first = before.is_empty() || before.ends_with('/');
        after[1..].starts_with(|c: char| {
            matches!(c, '{' | '(' | 'A'..='Z') || is_first && (c.is_ascii_lowercase() || c == '_')
        })
    };
    // Only the parts between two percent signs can be names.
    let mut enclosed = text.rsplit_once('%').map_or("", |(rest, _)| rest).split('%').skip(1);
    text.contains("{{") || text.match_indices('$').any(is_variable) || enclosed.any(is_name)
}
