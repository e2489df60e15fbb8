//! Commands as jobs, the doctor, and what a person reads at a terminal.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod commands;
mod doctor;
mod place;
#[path = "../../actors/tests/postgres_server/mod.rs"]
mod postgres_server;
mod terminal;
