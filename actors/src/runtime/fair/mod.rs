//! Cooperative scheduling that keeps one busy actor, or a large set of futures, from starving its
//! thread.
//!
//! actix yields only after 256 messages, however long they take, and the runtime may poll the actor
//! many more times before it checks timers and sockets. A set of futures polls every ready future.
//! The types here work in time slices instead. Each slice has a [`Budget`] of steps and time. When
//! the budget is spent, the task yields to the runtime and continues in its next slice.
//!
//! - [`FairContext`] is an actor context with a budget, and [`StartFair`] starts actors that use
//!   it.
//! - [`TenantSet`] polls a set of futures within one budget.
//! - [`FairExecutor`] runs the futures of many tenants, and shares the thread's time among them.
//! - [`BlockingPool`] runs blocking work on threads that tenants share.
//! - [`Charged`] makes a future or stream consume tokio's cooperative budget, as a socket does.
//! - [`give_way`] is a one-line workaround for an actor that uses the standard actix context.
//!
//! None of these can preempt a single step. A slow handler or poll blocks the thread until it
//! returns.

mod budget;
mod charged;
mod context;
mod control;
mod executor;
mod future_set;
mod life;
mod pool;
mod set;
mod start;
mod timers;

pub use self::budget::Budget;
pub use self::charged::{Charged, ChargedExt};
pub use self::context::{FairContext, give_way};
pub use self::control::{FairHandle, Gone, SliceRecorder, TurnStats};
pub use self::executor::{ExecutorOptions, FairExecutor, Refused, TenantKey};
pub use self::life::{FairLife, Restarts};
pub use self::pool::BlockingPool;
pub use self::set::TenantSet;
pub use self::start::StartFair;
