//! Fair sharing of a node between tenants: weights, limits, load shedding and usage accounting.

mod gates;
mod ledger;
mod options;
mod overload;
mod reserve;
mod round_robin;
mod shares;

pub use gates::{BlockedKinds, ClaimFilter, NodeGates};
pub use ledger::{Ledger, Usage};
pub use options::{Limits, OptionsError, Rate, Sharing, TenantOptions, TenantOptionsMap};
pub use overload::Overload;
pub use reserve::Reserve;
pub use round_robin::RoundRobin;
pub use shares::Shares;
