//! The job types that the node enqueues and its worker processes run.

use meshwork::prelude::*;
use serde::{Deserialize, Serialize};

/// Returns the square, and the id of the process that computed it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Square(pub u64);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Squared {
    pub(crate) square: u64,
    pub(crate) pid: u32,
}

impl Job for Square {
    const NAME: &'static str = "square";
    type Output = Squared;
}

/// Aborts its process in the first `times` attempts, and then returns the attempt number.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Abort {
    pub(crate) times: u32,
}

impl Job for Abort {
    const NAME: &'static str = "abort";
    type Output = u32;
}

/// Hangs in its first attempt. Later attempts return the worker's process id.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Hang;

impl Job for Hang {
    const NAME: &'static str = "hang";
    type Output = u32;
}

/// Panics in its handler.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Panics;

impl Job for Panics {
    const NAME: &'static str = "panics";
    type Output = ();
}

/// Fails with a retryable error in its first attempt, and permanently in the second.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Fails;

impl Job for Fails {
    const NAME: &'static str = "fails";
    type Output = ();
}

/// Returns a string of length `bytes`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Fill {
    pub(crate) bytes: usize,
}

impl Job for Fill {
    const NAME: &'static str = "fill";
    type Output = String;
}

/// Reports its attempt number and trace context as progress, and then hangs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Reports;

impl Job for Reports {
    const NAME: &'static str = "reports";
    type Output = ();
}
