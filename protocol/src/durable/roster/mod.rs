//! The rules by which operators list, inspect and change actors and singletons.

mod edits;
pub mod limits;
mod listing;
mod query;
mod singletons;
mod types;
mod version;
mod views;

pub use edits::{ActorError, checked_key, replacement};
pub use listing::ActorListing;
pub use query::{ActorCursor, ActorQuery, BadActorCursor};
pub use singletons::SingletonStatus;
pub use types::{ActorTypes, TypeSearch};
pub use version::{ActorVersion, BadActorVersion};
pub use views::{ActorDetails, ActorMailbox, ActorPage, ActorSummary, ActorTimer};
