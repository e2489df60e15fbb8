//! Tests of whole nodes: clusters, hostile peers, failures, and what a node serves over HTTP.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod cluster;
mod hostile;
mod nodes;
mod outlive;
mod overview;
mod retention;
mod spans;
mod web;
