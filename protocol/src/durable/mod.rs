//! The rules of durable actors and singletons.
//!
//! A node's [`Host`] decides which messages each actor handles next, and commits the results. A
//! [`Turn`] applies those messages to the decoded state. The hash ring chooses an actor's node only
//! for speed: every commit checks the state's version, so a turn on the wrong node is slow but
//! safe.
//!
//! `docs/internals/actors.md` explains the design.

pub mod bounds;
mod cache;
pub mod deadlock;
mod decoded;
mod frame;
pub mod host;
pub mod inspect;
mod intake;
mod outbox;
mod readers;
mod record;
mod shards;
mod shelf;
pub mod singleton;
pub mod stall;
mod stranded;
mod turn;
mod turn_slots;

pub use self::cache::Cache;
pub use self::decoded::{Codec, Decoded};
pub use self::frame::{HostFrame, Reply};
pub use self::host::{Host, HostConfig};
pub use self::record::{
    HANDED_OVER, StoredActor, TimerEntry, Timers, address, message_of_timer, type_of,
};
pub use self::shards::shard_of;
pub use self::singleton::Holder;
pub use self::turn::{Action, MessageFailure, Turn, TurnData, TurnEffects, TurnOutcome, TurnTask};
