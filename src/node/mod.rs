//! One node: how it is configured, started, used and ended.

pub(crate) mod builder;
mod check;
pub(crate) mod config;
mod context;
pub mod control;
pub(crate) mod diagnose;
pub(crate) mod drain;
pub(crate) mod error;
pub(crate) mod handle;
mod handlers;
pub(crate) mod health;
mod jobs;
pub(crate) mod keys;
mod machines;
mod membership;
#[cfg(feature = "periodic")]
pub(crate) mod periodic;
mod progress;
mod pulse;
pub(crate) mod queues;
#[cfg(feature = "web")]
pub(crate) mod reading;
mod registrations;
mod retention;
pub(crate) mod sample;
mod serve;
mod set;
pub(crate) mod settings;
#[cfg(feature = "settings")]
pub(crate) mod sources;
pub(crate) mod start;
pub(crate) mod store;
mod system;
