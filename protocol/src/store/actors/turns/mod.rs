//! Implements [`OpenTurns`] and [`CloseTurns`] for the
//! stores that have a single writer. Such a store only has to provide access to its
//! [rows](ActorRows).

mod close;
mod open;
mod order;
pub mod requests;
mod rows;

pub use self::close::close_turns;
pub use self::open::open_turns;
pub use self::requests::*;
pub use self::rows::{ActorRows, ClaimHolder, StoredMessage, StoredTimer};
