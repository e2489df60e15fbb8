//! The rules by which operators list, inspect and change actors and singletons.

mod edits;
pub mod limits;
mod listing;
mod query;
mod singletons;
mod version;
mod views;

pub use edits::{ActorError, checked_key, replacement};
pub use listing::Listing;
pub use query::{ActorCursor, ActorQuery, BadActorCursor};
pub use singletons::SingletonStatus;
pub use version::{ActorVersion, BadActorVersion};
pub use views::{ActorDetails, ActorPage, ActorSummary, ActorTimer};
