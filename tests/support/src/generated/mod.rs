//! Generates flows from seeds, runs them, and checks their effects.

pub mod handler;
pub mod harness;
mod ledger;
pub mod program;
pub mod reference;
mod tries;
pub mod world;
