//! Turns the driver's errors into text that keeps their causes, and decides which may pass by themselves.

use std::error::Error as _;
use std::io::{self, ErrorKind};

use tokio_postgres::Error;

/// Why no connection was made.
#[derive(Debug)]
pub(in super::super) struct Failure {
    pub reason: String,
    /// Whether the server is down, starting or full, so that the same settings may work later.
    pub is_transient: bool,
}

impl Failure {
    pub(in super::super) fn transient(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_transient: true }
    }

    pub(super) fn permanent(reason: String) -> Self {
        Self { reason, is_transient: false }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { reason: explain(&error), is_transient: is_transient(&error) }
    }
}

/// Parts of PgBouncer's messages about an unavailable server. They have the code of a wrong password.
const POOLER_OUTAGES: [&str; 5] = [
    "cannot connect",
    "login has been failing",
    "_timeout",
    "no more connections",
    "shutting down",
];

pub(super) fn is_transient(error: &Error) -> bool {
    if let Some(error) = error.as_db_error() {
        return match error.code().code() {
            "08P01" => {
                let has = |part: &str| error.message().contains(part);
                POOLER_OUTAGES.into_iter().any(has) && !has("authentication") && !has("parameter")
            }
            // A connection exception, a lack of resources, or a server that starts or stops.
            code => ["08", "53", "57P"].into_iter().any(|class| code.starts_with(class)),
        };
    }
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    // TLS and SCRAM report their rejections with the first three kinds.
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
