//! Tests of the `meshwork` binary, through real processes and a SQLite file.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod commands;
mod demo;
#[cfg(target_os = "linux")]
mod doctor;
mod erase;
mod failure_log;
mod hints;
mod import;
mod jobs;
mod json_keys;
#[cfg(target_os = "linux")]
mod metrics;
mod node;
mod passes;
mod payloads;
mod reference;
mod restore;
mod schedules;
mod secrets;
mod settings;
mod sim;
#[cfg(target_os = "linux")]
mod steps;
mod terminal;
mod workers;
