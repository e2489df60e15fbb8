//! The weights of tenants that are set at run time, and the store requests that change and list them.
//!
//! The store counts the changes, and reports the count with each [lease renewal](crate::store::Renewal). A node
//! lists the weights only if the count has changed, so a mesh without stored weights reads none.

use crate::fair::TenantWeight;
use crate::id::Tenant;
use crate::store::fair_queue::TrafficClass;
use crate::store::request::Request;

/// Stores or removes a tenant's weight. The caller has checked its range.
#[derive(Clone, Debug)]
pub struct SetWeight {
    /// The tenant.
    pub tenant: Tenant,
    /// The weight, or `None` to remove it.
    pub weight: Option<u32>,
}

impl Request for SetWeight {
    /// Whether anything has changed.
    type Response = bool;
    const CLASS: TrafficClass = TrafficClass::Control;
}

/// Lists stored weights in the order of the tenants' names.
#[derive(Clone, Debug)]
pub struct ListWeights {
    /// The name after which the list begins.
    pub after: Option<Tenant>,
    /// The maximum length of the list.
    pub max: u32,
}

impl ListWeights {
    /// Lists all weights.
    pub const ALL: Self = Self { after: None, max: u32::MAX };
}

impl Request for ListWeights {
    type Response = Vec<TenantWeight>;
}
