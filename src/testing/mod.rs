//! Utilities for testing programs that use meshwork.
//!
//! | To test | Use |
//! |---|---|
//! | one attempt of a handler | [`context`] and [`run`], which need no node or store |
//! | enqueuing, retries, delays and dependencies | [`TestMesh`], which runs jobs on demand with a simulated clock |
//! | transactions with your own tables | [`TestMesh::start_on`], which uses the database of the test |
//! | several nodes on an unreliable network | [`LinkTable`] |

mod actors;
mod clock;
mod context;
mod driver;
mod links;
mod mesh;
mod runtime;

pub use context::{ContextBuilder, context, run, run_blocking};
pub use links::{Link, LinkTable};
pub use mesh::{Drained, Enqueued, TestMesh};

pub use crate::wiring::links::Links;
#[doc(hidden)]
pub use crate::wiring::record::WiringRecord;
