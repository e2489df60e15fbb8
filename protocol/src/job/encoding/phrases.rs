//! The phrases after which an error may quote users' data.
//!
//! Redaction cuts an error off after the first of them. Our own messages are built from these
//! constants, so that rewording a message cannot expose data. A phrase must contain no regular
//! expression metacharacters.

/// Precedes a panic's message.
pub const PANICKED: &str = "panicked: ";
/// Precedes a step's name and the database's error.
pub const STEP_COMMIT_FAILED: &str = "failed to commit the step ";
/// Precedes the database's error for a handler's transaction.
pub const COMMIT_FAILED: &str = "failed to commit the transaction: ";
/// Precedes a serializer's error.
pub const AS_JSON: &str = " as JSON: ";
/// Precedes the error from decoding a job's result.
pub const AS_OUTPUT_TYPE: &str = "as the output type of this job: ";
/// Precedes the error from decoding a pass worker's reply.
pub const AS_JOB_RESULT: &str = "as a job result: ";
/// Precedes the error for a singleton's message.
pub const SINGLETON_MESSAGE_INVALID: &str = "the message for the singleton is invalid: ";
/// Precedes the error for a singleton's reply.
pub const ITS_REPLY_IS_INVALID: &str = "its reply is invalid: ";
/// Ends the description of an actor whose state no node can read.
pub const STATE_UNREADABLE: &str = "its messages wait for a node that can: ";
/// Precedes the error from decoding a job's arguments.
pub const ARGUMENTS_UNDECODABLE: &str = "failed to decode the arguments: ";
/// Precedes a type's name and its deserializer's error.
pub const CANNOT_BE_DECODED_AS: &str = "cannot be decoded as ";
/// Precedes a deserializer's error.
pub const CANNOT_BE_DECODED: &str = "cannot be decoded: ";
/// Precedes the error from decoding a value that a flow has just encoded.
pub const CANNOT_BE_READ_BACK: &str = "cannot be read back from its own JSON: ";
/// Precedes the error from encoding and then decoding an actor's state.
pub const CANNOT_ROUND_TRIP: &str = "cannot be written as JSON and read back: ";
/// Precedes a handler's timeout, and the stderr of a command.
pub const HANDLER_TIMED_OUT_AFTER: &str = "handler timed out after ";
/// Precedes the reason for stopping a command, and its stderr.
pub const COMMAND_STOPPED: &str = "the command was stopped ";

/// The phrases after which an error may quote data. Matching on text is necessary because errors
/// are stored as text.
pub(crate) const LEADS: [&str; 21] = [
    // Phrases from serde's messages, which may be embedded in any other error, such as a handler's.
    "invalid type: ",
    "invalid value: ",
    "unknown variant ",
    "unknown field ",
    // `unwrap`, assertions and slicing print the values that they reject.
    PANICKED,
    // PostgreSQL quotes the values and rows that it rejects, and a trigger can raise any text at a commit.
    "DETAIL: ",
    "invalid input syntax for ",
    "invalid input value for ",
    STEP_COMMIT_FAILED,
    COMMIT_FAILED,
    // The words before a message from a type's `Serialize` or `Deserialize`, which can be any text.
    AS_JSON,
    AS_OUTPUT_TYPE,
    AS_JOB_RESULT,
    SINGLETON_MESSAGE_INVALID,
    ITS_REPLY_IS_INVALID,
    ARGUMENTS_UNDECODABLE,
    CANNOT_BE_DECODED_AS,
    CANNOT_BE_DECODED,
    CANNOT_BE_READ_BACK,
    STATE_UNREADABLE,
    CANNOT_ROUND_TRIP,
];

/// The phrases that describe how a command exited. The command's stderr follows the next colon.
pub(crate) const COMMAND_LEADS: [&str; 5] =
    ["exit status: ", "exit code: ", "signal: ", HANDLER_TIMED_OUT_AFTER, COMMAND_STOPPED];
