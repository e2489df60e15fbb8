//! Encryption of *payloads*: arguments, results, steps, signals, output and actors' states.
//!
//! A process with [`PayloadKeys`] replaces each payload by an [envelope](crate::envelope) on its way to
//! the store, and restores it on the way back. Every store request implements [`Payloads`], which
//! says where its payloads are. Stores need no key, because they only copy envelopes.
//!
//! An envelope that a process cannot decrypt stays in place, and is called
//! [`Locked`](crate::envelope::Locked). No decoder accepts it, and it can be written back unchanged.

mod frames;
mod keys;
mod notices;
mod requests;
mod round_trip;
mod tenants;

pub use self::keys::{PayloadKeys, Salt};
pub use self::notices::MessageNotices;
pub use self::requests::Payloads;
pub use self::round_trip::RoundTrip;
pub use self::tenants::JobTenants;

#[cfg(test)]
mod tests;
