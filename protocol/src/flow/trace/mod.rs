//! Arranges a flow's stored history as bars on a time axis, for operators.
//!
//! The dashboard draws a [`Trace`], and `meshwork jobs ID` prints it. Neither interprets stored steps.

mod bars;
mod family;
mod steps;

pub use self::bars::{Bar, BarKind, BarStatus, ChildPage, Rewinding, Shown, StopPoint, Trace};
pub use self::family::Family;
pub use self::steps::Recording;
