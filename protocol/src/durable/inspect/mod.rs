//! The rules by which operators list, inspect and change actors and singletons.

pub mod bounds;
mod edits;
mod listing;
mod query;
mod singletons;
mod types;
mod views;

pub use self::edits::{ActorError, checked_key, replacement};
pub use self::listing::ActorListing;
pub(crate) use self::query::is_address;
pub use self::query::{ActorCursor, ActorQuery, BadActorCursor};
pub use self::singletons::SingletonStatus;
pub use self::types::{ActorTypes, TypeSearch};
pub use self::views::{
    ActorDetails, ActorMailbox, ActorPage, ActorSummary, ActorTimer, ActorVersion, BadActorVersion,
};
