//! SWIM membership as two machines joined by their messages.
//!
//! [`Detector`] probes, times out, spreads updates and answers pings; it holds only what it needs to
//! choose a target. [`Members`] holds the table: precedence, refutation, joins, state exchange.
//! Neither calls the other. What one tells the other ([`Heard`], [`Verdict`], [`Changed`]) is queued
//! and delayed like any message: two actors carry them, and the simulator joins them as
//! actors would.
//!
//! Sources: Das, Gupta, Motivala, *SWIM* (DSN 2002); Dadgar, Phillips, Currey, *Lifeguard* (DSN-W
//! 2018).

pub mod config;
pub mod detector;
pub mod dissemination;
mod event;
pub mod hash_ring;
pub mod health;
pub mod members;
mod messages;
pub mod parts;
pub mod records;
pub mod round_trip;
pub mod suspicion;
mod sync;
mod table;

pub use config::{ConfigError, SwimConfig};
pub use detector::Detector;
pub use event::{Change, MembershipEvent, MembershipSnapshot};
pub use health::LocalHealth;
pub use members::Members;
pub use messages::{Changed, Heard, Verdict};
