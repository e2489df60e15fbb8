//! Finds the part of a decoding error that may quote a job's data, so that a server which redacts that
//! data can hide it.

/// The words that precede serde's message in the errors for arguments and step results. They contain no
/// character that is special in a regular expression.
const LEADS: [&str; 3] = [
    "failed to decode the arguments: ",
    "cannot be decoded as ",
    "cannot be read back from its own JSON: ",
];

/// Returns the start of `error`, up to where it may quote data. Returns `None` for other errors.
pub fn before_quotes(error: &str) -> Option<&str> {
    let end = LEADS.iter().filter_map(|lead| Some(error.find(lead)? + lead.len())).min()?;
    Some(&error[..end])
}

/// Returns a PostgreSQL regular expression that matches what [`before_quotes`] returns.
pub fn before_quotes_pattern() -> String {
    format!("^.*?(?:{})", LEADS.join("|"))
}
