//! Decides [`OpenTurns`](super::actors::OpenTurns) and [`CloseTurns`](super::actors::CloseTurns) for the
//! stores that have a single writer. Such a store only provides its [rows](ActorRows).

mod close;
mod open;
mod order;
mod rows;

pub use close::close_turns;
pub use open::open_turns;
pub use rows::{ActorRows, ClaimHolder, StoredMessage, StoredTimer};
