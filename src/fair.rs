//! Fair cooperative scheduling for any actix program.
//!
//! These types limit how long an actor or a group of futures runs before it yields, so that one
//! busy actor cannot starve the others on its thread. A node's own actors use them too.

pub use meshwork_actors::runtime::fair::{
    BlockingPool, Budget, Charged, ChargedExt, ExecutorOptions, FairContext, FairExecutor,
    FairHandle, FairLife, Gone, Refused, Restarts, StartFair, TenantKey, TenantSet, TurnStats,
    give_way,
};
pub use meshwork_protocol::fair::{Ledger, Usage};
