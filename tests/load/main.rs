//! Tests that keep every CPU busy. They have a binary of their own, so that they disturb no other test.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

#[cfg(target_os = "linux")]
mod flood;
mod saturation;
mod scenarios;
