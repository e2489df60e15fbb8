//! Hides users' data in the records that a server sends.
//!
//! A response is a [`Redacted`] value, which [`Redaction::apply`] makes from a type that implements
//! [`Redact`]. Strings and JSON values do not implement it. Records implement it with
//! [`classify!`](crate::classify), which must name every field, so a new field does not compile
//! until it is classified. [`Redaction::restrict`] likewise names every search condition.

mod edits;
mod records;
mod redactor;
mod rules;

pub use edits::EditError;
pub use redactor::{ChildHandlers, Redact, Redacted, Redactor};
pub use rules::{DataKind, REDACTED, Redaction};
