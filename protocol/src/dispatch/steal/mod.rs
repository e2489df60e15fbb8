//! Work stealing: an idle node (the thief) takes queued jobs from a busy node (the victim).
//!
//! [`Thief`] chooses a [`victim`], transfers the offered jobs to itself in the store, and reports
//! to the victim which jobs it got. On the victim, [`InTransit`](super::deque::InTransit) tracks
//! each offer until it is settled or taken back, [`Lifelines`](super::deque::Lifelines) remembers
//! the thieves that got nothing, and [`RateLimit`] limits each peer's requests.
//!
//! A claim changes hands through a single compare-and-set in the store. Whichever message is lost,
//! the job has exactly one owner, and one of the two nodes finds out who that owner is.

mod effect;
mod peers;
mod rate_limit;
mod thief;
mod transfer;
pub mod victim;

pub use effect::Effect;
pub use rate_limit::RateLimit;
pub use thief::{AskError, Input, StealConfig, StealCounters, Thief};
pub use transfer::TransferError;
