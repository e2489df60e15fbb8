//! Concurrency limits, rate limits and the shares of tenants.
//!
//! | To limit | Use |
//! |---|---|
//! | Jobs on all nodes together, such as the calls to a partner's API | [`Limit`] |
//! | One job type on each node | [`JobOptions`](crate::JobOptions) |
//! | One tenant on each node, or to set its weight | [`TenantOptions`], [`MeshHandle::set_tenant_weight`](crate::MeshHandle::set_tenant_weight) |
//! | A limit key or tenant, to no jobs at all for a time | [`MeshHandle::pause_limit_key`](crate::MeshHandle::pause_limit_key), [`MeshHandle::pause_tenant`](crate::MeshHandle::pause_tenant) |
//!
//! # Examples
//!
//! ```
//! use meshwork::{Limit, Mesh, limits::TenantOptions};
//!
//! let node = Mesh::builder("worker-1")
//!     .limit("partner/*", Limit::new().concurrency(2))
//!     .tenant("acme", TenantOptions::new().weight(3));
//! ```

mod handle;
mod pauses;
mod weights;

pub use meshwork_actors::admin::{LimitError, WeightError};
pub use meshwork_protocol::fair::{
    Limits as TenantLimits, OptionsError, Rate, TenantOptions, TenantWeight,
};
pub use meshwork_protocol::job::costs::{CostError, LimitCosts};
pub use meshwork_protocol::store::limits::pauses::Pause;
pub use meshwork_protocol::store::limits::rules::{
    InvalidLimit, LimitScope, LimitStatus, LimitTarget, LimitUse,
};

#[doc(no_inline)]
pub use crate::{Limit, Tenant};
