//! Finds the part of an error that may quote a job's data, so that a server can redact it. The
//! phrases below must contain no regular expression metacharacters.

/// The phrases after which an error may quote data. Matching on text is necessary because errors
/// are stored as text, including by older nodes.
const LEADS: [&str; 21] = [
    // Phrases from serde's messages, which may be embedded in any other error, such as a handler's.
    "invalid type: ",
    "invalid value: ",
    "unknown variant ",
    "unknown field ",
    // `unwrap`, assertions and slicing print the values that they reject.
    "panicked: ",
    // PostgreSQL quotes the values and rows that it rejects, and a trigger can raise any text at a commit.
    "DETAIL: ",
    "invalid input syntax for ",
    "invalid input value for ",
    "failed to commit the step ",
    "failed to commit the transaction: ",
    // The words before a message from a type's `Serialize` or `Deserialize`, which can be any text.
    " as JSON: ",
    "as the output type of this job: ",
    "as a job result: ",
    "the message for the singleton is invalid: ",
    "its reply is invalid: ",
    "failed to decode the arguments: ",
    "cannot be decoded as ",
    "cannot be decoded: ",
    "cannot be read back from its own JSON: ",
    "its messages wait for a node that can: ",
    "cannot be written as JSON and read back: ",
];

/// The phrases that describe how a command exited. The command's stderr follows the next colon.
const COMMAND_LEADS: [&str; 5] = [
    "exit status: ",
    "exit code: ",
    "signal: ",
    "handler timed out after ",
    "the command was stopped ",
];

/// Returns the start of `error`, up to where it may quote data. Returns `None` if it has no phrase
/// that introduces such a quote.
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
