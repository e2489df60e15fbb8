//! Stores under test, and the two suites that every store must pass.

pub mod conformance;
pub mod json_cases;
pub mod model;
mod requests;
mod subject;
pub mod turn_requests;

pub use requests::*;
pub use subject::*;
