//! SWIM membership, implemented as two state machines that exchange messages.
//!
//! [`Detector`] sends probes, handles their timeouts, gossips updates and answers pings. It holds
//! only what it needs to choose a target. [`Members`] owns the member table and handles precedence,
//! refutation, joins and state exchange.
//!
//! Neither calls the other. Their messages ([`ReceivedGossip`], [`ProbeVerdict`], [`ChangedRecords`]) are queued and may
//! be delayed. In production each machine runs in its own actor, and the simulator connects them in
//! the same way.
//!
//! Sources: Das, Gupta, Motivala, *SWIM* (DSN 2002); Dadgar, Phillips, Currey, *Lifeguard* (DSN-W
//! 2018).

pub mod bounds;
pub mod config;
pub mod detector;
mod discovery;
pub mod dissemination;
mod event;
pub mod hash_ring;
pub mod health;
pub mod members;
mod messages;
pub mod parts;
pub mod records;
pub mod ring_members;
pub mod round_trip;
pub mod suspicion;
mod sync;
mod table;

pub use self::config::{ConfigError, SwimConfig};
pub use self::detector::Detector;
pub use self::event::{Change, MembershipEvent, MembershipSnapshot};
pub use self::health::LocalHealth;
pub use self::members::Members;
pub use self::messages::{ChangedRecords, ProbeVerdict, ReceivedGossip};
