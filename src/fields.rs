//! Declarations that let a type drop stored fields.
//!
//! A node never reads a job's arguments, a signal, a step's result or an actor's state if its type
//! would drop a field that is not null. It leaves the work to nodes whose code has the field. If
//! there are none, the job dies, the flow halts or the actor waits, and the error names the field.
//!
//! | To | Declare |
//! |---|---|
//! | Add a field that older code can read while it is unset | `amount: Option<u64>` |
//! | Remove a field, and erase its values | `phone:` [`Removed`] |
//! | Read only a part of another system's data | `#[serde(flatten)] rest:` [`IgnoreUnknown`] |
//!
//! The declarations work in any struct or struct variant, at any depth.
//!
//! # Examples
//!
//! ```
//! use meshwork::fields::Removed;
//! use meshwork::prelude::*;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Refund {
//!     order: u64,
//!     /// Added in this release. Older nodes run the job only if this is `None`.
//!     cents: Option<u64>,
//!     /// Stored jobs may still have a coupon.
//!     coupon: Removed,
//! }
//!
//! impl Job for Refund {
//!     const NAME: &'static str = "refund";
//!     type Output = ();
//! }
//!
//! let job = Enqueue::new(&Refund { order: 7, cents: Some(500), coupon: Removed });
//! ```

pub use meshwork_protocol::job::fields::{IgnoreUnknown, Removed};
