//! For the tests of a program that embeds a node.
//!
//! | to test | use |
//! |---|---|
//! | one attempt of a handler | [`context`] and [`run`]: no node, no store |
//! | what is enqueued, retries, delays, chains of jobs | [`TestMesh`]: jobs run when the test says so, by a clock that it moves |
//! | several nodes on a bad network | [`LinkTable`] |

mod context;
mod links;
mod mesh;

pub use context::{ContextBuilder, context, run, run_blocking};
pub use links::{Link, LinkTable};
pub use mesh::{Drained, Enqueued, TestMesh};
