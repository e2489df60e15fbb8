//! Passes: small calls between processes on one host, made through shared memory.
//!
//! The rules are in [`meshwork_protocol::passes`]. [`memory`] applies them to a mapped file, and
//! its `map` and `bytes` modules are the only ones with unsafe code.
//!
//! A process opens a pass directory through a [`PassHost`](directory::host::PassHost), and joins it
//! as a [`client`], as a set of [`worker`]s, or as both. [`directory::recovery`] reclaims the
//! passes of dead processes, and [`directory::snapshot`] inspects a directory without joining it.
//! The actors `PassSubmitter`, `PassWorker`, `HeartbeatWriter` and `Watchdog` wrap these parts.

pub mod awaits;
pub mod client;
pub mod directory;
pub mod heartbeat_writer;
pub mod memory;
pub mod messages;
pub mod pass_submitter;
pub mod pass_worker;
pub mod watchdog;
pub mod worker;
