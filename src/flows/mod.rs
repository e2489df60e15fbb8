//! Durable workflows: steps, signals, children and compensation.
//!
//! A *flow* is a job whose handler takes a [`FlowContext`], which lists the rules. After a crash or a
//! long wait, the handler runs again from its start, and each finished step returns its stored result.
//! Code outside steps is repeated, so put every side effect into a step.
//!
//! | To | Use |
//! |---|---|
//! | Do some work, with retries, and store its result | [`FlowContext::step`] |
//! | Call a durable actor exactly once | [`FlowContext::call`] |
//! | Wait for a [`Signal`] | [`FlowContext::receive`] |
//! | Wait for the first of several events | [`FirstOf`] |
//! | Start a job that is cancelled with the flow | [`FlowContext::start_child`] |
//! | Start a job that is independent of the flow | [`FlowContext::start_detached`] |
//! | Undo work if the flow fails | [`FlowContext::compensate`] |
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
//! async fn order(Order(id): Order, cx: FlowContext) -> Result<bool, JobError> {
//!     cx.step("invoice", async move |_| send_invoice(id).await).await?;
//!     let paid: Option<Paid> = cx.receive("payment", Duration::from_secs(3_600)).await?;
//!     Ok(paid.is_some())
//! }
//! ```

pub(crate) mod children;
pub(crate) mod context;
pub(crate) mod engine;
pub(crate) mod events;
mod family;
mod handle;
mod step;
mod step_context;
#[cfg(feature = "postgres-no-provider")]
mod transaction;
mod waits;

pub use meshwork_actors::admin::RewindError;
pub use meshwork_protocol::store::flows::steps::StepRecord;

pub use self::context::FlowContext;
#[cfg(feature = "postgres-no-provider")]
pub use self::engine::transaction::{StepRecorder, StepStatement};
pub use self::step::Step;
pub use self::step_context::StepContext;
#[doc(no_inline)]
pub use crate::{Child, Children, FirstOf, SendSignal, Signal, SignalError};
