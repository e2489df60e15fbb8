//! Fair sharing of a node between tenants: weights, limits, load shedding and usage accounting.

pub mod bounds;
mod contention;
mod gates;
mod ledger;
mod options;
mod overload;
mod round_robin;
mod shares;
mod weights;

pub use self::contention::Contention;
pub use self::gates::{BlockedKinds, ClaimFilter, ClaimProgress, NodeGate, NodeGates, Reserve};
pub use self::ledger::{Ledger, Usage};
pub use self::options::{Limits, OptionsError, Rate, Sharing, TenantOptions, TenantOptionsMap};
pub use self::overload::Overload;
pub use self::round_robin::RoundRobin;
pub use self::shares::Shares;
pub use self::weights::{StoredWeights, TenantWeight};
