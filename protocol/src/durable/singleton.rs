//! The rules of singletons: actix actors that run on one node of the mesh at a time.
//!
//! The store has one [`Holder`] record per singleton. The record names the lease under which the
//! singleton runs. Every node that registers the singleton has a
//! [`Candidate`](candidate::SingletonCandidate), which replaces that record by compare-and-set.
//! [`Calls`](calls::SingletonCalls) routes messages to the node in the record.

pub mod calls;
pub mod candidate;
mod record;
#[cfg(test)]
mod tests;
pub mod wire;

pub use self::record::Holder;
