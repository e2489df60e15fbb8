//! Hides users' data in the records that a server sends.
//!
//! A response is a [`Redacted`] value, which [`Redaction::apply`] makes from a type that implements
//! [`Redact`]. Strings and JSON values do not. A record does through [`classify!`](crate::classify), which
//! must name every field, so a new field does not compile until its treatment has been chosen. The same
//! holds for the conditions of a search, in [`Redaction::restrict`].

mod records;
mod redactor;
mod rules;

pub use redactor::{ChildHandlers, Redact, Redacted, Redactor};
pub use rules::{Part, REDACTED, Redaction};
