//! Durable workflows: steps, signals, children and compensation.
//!
//! A *flow* is an ordinary job whose handler records named steps. After a crash, a retry or a long
//! wait, the handler runs again from its start, and each finished step returns its stored result.
//! Code outside steps is repeated, so put every side effect into a step.
//!
//! | To | Use |
//! |---|---|
//! | Store the result of some work | [`JobContext::step`](crate::JobContext::step) |
//! | Wait for a [`Signal`] | [`JobContext::receive`](crate::JobContext::receive) |
//! | Wait for the first of several events | [`FirstOf`] |
//! | Start a job that is cancelled with the flow | [`JobContext::start_child`](crate::JobContext::start_child) |
//! | Start a job that is independent of the flow | [`JobContext::enqueue_detached`](crate::JobContext::enqueue_detached) |
//! | Undo work if the flow fails | [`JobContext::compensate`](crate::JobContext::compensate) |
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use meshwork::prelude::*;
//! # #[derive(serde::Serialize, serde::Deserialize)]
//! # struct Order(u64);
//! # impl Job for Order { const NAME: &'static str = "order"; type Output = bool; }
//! # async fn send_invoice(_: u64) -> Result<(), JobError> { Ok(()) }
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Paid;
//!
//! impl Signal for Paid {
//!     const NAME: &'static str = "paid";
//! }
//!
//! async fn order(Order(id): Order, cx: JobContext) -> Result<bool, JobError> {
//!     cx.step("invoice", send_invoice(id)).await?;
//!     let paid: Option<Paid> = cx.receive("payment", Duration::from_secs(3_600)).await?;
//!     Ok(paid.is_some())
//! }
//! ```

pub use meshwork_actors::admin::RewindError;
pub use meshwork_protocol::store::flows::steps::StepRecord;

#[cfg(feature = "postgres")]
pub use crate::handler::steps::transaction::{StepRecorder, StepStatement};
pub use crate::handler::steps::waits::SendFirstOf;
#[doc(no_inline)]
pub use crate::{Child, Children, FirstOf, SendSignal, Signal, SignalError};
