//! Formats driver errors with their causes, and classifies them as transient or permanent.

use std::error::Error as _;
use std::io::{self, ErrorKind};

use tokio_postgres::Error;

/// The reason why a connection attempt failed.
#[derive(Debug)]
pub(in super::super) struct ConnectFailure {
    pub reason: String,
    /// Whether the server is down, starting or full, so that the same settings may work later.
    pub is_transient: bool,
}

impl ConnectFailure {
    pub(in super::super) fn transient(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_transient: true }
    }

    pub(super) fn permanent(reason: String) -> Self {
        Self { reason, is_transient: false }
    }
}

impl From<Error> for ConnectFailure {
    fn from(error: Error) -> Self {
        Self { reason: explain(&error), is_transient: is_transient(&error) }
    }
}

/// Logs that a node failed to open an optional connection.
pub(in super::super) fn report_shortage(error: &str) {
    tracing::warn!(
        error,
        runbook = "docs/runbook/stores.md#few-connections",
        "failed to open a further database connection; sharing those that are open",
    );
}

/// Substrings of PgBouncer messages that mean the server is unavailable. The error code is not
/// enough, because PgBouncer uses the same code for its own errors and for forwarded login errors.
const POOLER_OUTAGES: [&str; 11] = [
    "cannot connect",
    "client connections exceeded",
    "conn crashed",
    "connection slots",
    "is disabled",
    "login has been failing",
    "no more connections",
    "shutting down",
    "the database system is",
    "_timeout",
    "too many",
];
/// Substrings of login rejections, which PgBouncer may quote inside an outage message.
const POOLER_REJECTIONS: [&str; 5] =
    ["authentication", "does not exist", "no such", "parameter", "pg_hba.conf"];

fn is_pooler_outage(message: &str) -> bool {
    let has = |part: &str| message.contains(part);
    POOLER_OUTAGES.into_iter().any(has) && !POOLER_REJECTIONS.into_iter().any(has)
}

pub(super) fn is_transient(error: &Error) -> bool {
    if let Some(error) = error.as_db_error() {
        return match error.code().code() {
            "08P01" => is_pooler_outage(error.message()),
            // These error classes mean a connection exception, a lack of resources, or a server
            // that is starting or stopping.
            code => ["08", "53", "57P"].into_iter().any(|class| code.starts_with(class)),
        };
    }
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    // TLS and SCRAM report a rejected login with the first three of these error kinds.
    let rejections = [
        ErrorKind::InvalidData,
        ErrorKind::InvalidInput,
        ErrorKind::Other,
        ErrorKind::PermissionDenied,
    ];
    error.is_closed() || cause.is_some_and(|cause| !rejections.contains(&cause.kind()))
}

/// Returns the server's message, or else the error with all its causes. The driver's own `Display`
/// output names only the kind of error.
pub(in super::super) fn explain(error: &Error) -> String {
    if let Some(error) = error.as_db_error() {
        let message = error.message();
        return match message.starts_with("permission denied for schema") {
            true => format!(
                "{message}; grant the privileges in docs/operating/postgres.md, which `--no-acl` drops"
            ),
            false => message.to_owned(),
        };
    }
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let more = cause.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        source = cause.source();
    }
    text
}

/// Parts of error messages, each with the setting that fixes the error.
const REMEDIES: [(&str, &str); 7] = [
    ("statement pooling mode", "set the pooler's pool_mode to transaction or session"),
    (
        "unsupported startup parameter",
        "remove `options` from the URL and unset PGOPTIONS, or add the parameter to the pooler's \
         ignore_startup_parameters",
    ),
    ("server does not support TLS", "`sslmode` or PGSSLMODE requires it"),
    ("did not use channel binding", "`channel_binding` or PGCHANNELBINDING requires it"),
    (
        "UnknownIssuer",
        "set `sslrootcert` to the certificate of the server's authority, or to system",
    ),
    ("UnknownRevocationStatus", "`sslcrl` needs a list from each authority in the chain"),
    ("UnsupportedCertVersion", "only X.509 version 3 certificates can be verified; reissue it"),
];

/// Explains a failed login, with the server's detail and the setting to change.
pub(super) fn explain_login(error: &Error) -> String {
    let mut text = explain(error);
    if let Some(detail) = error.as_db_error().and_then(|error| error.detail()) {
        text = format!("{text} ({detail})");
    }
    match REMEDIES.iter().find(|(symptom, _)| text.contains(symptom)) {
        Some((_, remedy)) => format!("{text}; {remedy}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::is_pooler_outage;

    #[test]
    fn pooler_outages_are_distinguished_from_rejections() {
        for (message, expected) in [
            ("query_wait_timeout", true),
            ("server login has been failing, try again later (server_login_retry)", true),
            ("server conn crashed?", true),
            ("client connections exceeded (max_db_client_connections)", true),
            ("client connections exceeded (max_user_client_connections)", true),
            ("database \"app\" is disabled", true),
            ("sorry, too many clients already", true),
            ("the database system is starting up", true),
            ("password authentication failed", false),
            ("no such database: app", false),
            ("unsupported startup parameter: statement_timeout", false),
            ("server login has been failing, cached error: role \"a\" does not exist", false),
        ] {
            assert_eq!(is_pooler_outage(message), expected, "{message}");
        }
    }
}
