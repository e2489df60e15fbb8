//! Tests how a node survives faults, with one module for each kind of fault.

mod arbiters;
mod away;
#[cfg(target_os = "linux")]
mod child;
mod clock;
mod common;
mod elsewhere;
#[cfg(unix)]
mod files;
mod identity;
#[cfg(target_os = "linux")]
mod output;
mod panics;
mod replicas;
#[cfg(target_os = "linux")]
mod signals;
#[cfg(target_os = "linux")]
mod starts;
#[cfg(target_os = "linux")]
mod terms;
