//! Finds the part of an error that may quote a job's data, so that a server can redact it.

use crate::job::encoding::phrases::{COMMAND_LEADS, LEADS};

/// Returns the start of `error`, up to the point where it may quote data. Returns `None` if no
/// phrase in `error` introduces such a quote.
pub fn before_quotes(error: &str) -> Option<&str> {
    let ends = |lead: &'static str| error.match_indices(lead).map(|(at, lead)| at + lead.len());
    let colons =
        COMMAND_LEADS.into_iter().flat_map(ends).filter_map(|at| Some(at + error[at..].find(':')?));
    let stderr = colons.filter(|at| error[*at..].starts_with(": ")).map(|at| at + 2);
    Some(&error[..LEADS.into_iter().flat_map(ends).chain(stderr).min()?])
}

/// Returns a PostgreSQL regular expression that matches what [`before_quotes`] returns.
pub fn before_quotes_pattern() -> String {
    format!("^.*?(?:{}|(?:{})[^:]*: )", LEADS.join("|"), COMMAND_LEADS.join("|"))
}
