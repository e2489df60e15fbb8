//! Arranges a flow's stored history as bars on a time axis, for operators.
//!
//! The dashboard draws a [`Trace`], and `meshwork jobs ID` prints it. Neither interprets stored steps.

mod bars;
mod family;
mod steps;

pub use self::bars::{
    Bar, BarKind, BarStatus, ChildPage, Rewinding, StopPoint, Trace, TracedValue,
};
pub use self::family::FamilyBars;
pub use self::steps::Recording;
