//! The shared bounds of fair scheduling, each with the reason for its value.

use std::time::Duration;

/// The maximum weight of a tenant. Next to such a tenant, a tenant of weight 1 still gets about a
/// thousandth of the time.
pub const TENANT_WEIGHT_MAX: u32 = 1_000;

/// How long a tenant counts as active on a node after its last job or request there. For an active
/// tenant, other tenants leave a slot free and keep their commits small. A longer time would waste
/// capacity after the tenant has left.
pub const TENANT_ACTIVE_FOR: Duration = Duration::from_secs(30);

/// The time that a tenant of weight 1 gets per round. A hundred busy tenants are all served within
/// 10 ms, and the cost of switching stays small compared with the work in a time slice.
pub const TENANT_QUANTUM: Duration = Duration::from_micros(100);

/// The maximum number of idle tenants whose balance of unused or overdrawn time is remembered. That
/// many take about 400 KB. Most are remembered for only one round.
pub const TENANTS_IDLE_MAX: usize = 4_096;

/// The maximum number of tenants whose rate-limit state is tracked, which takes about 1 MB. Beyond
/// this, the tenants that have used the least are forgotten. The number must be bounded because
/// every claim has to skip each tenant that is at its limit.
pub const GATES_MAX: usize = 4_096;

/// The maximum run time for batching: up to this run time, jobs' starts and completions are written
/// to the store in batches. For longer jobs the store would save little, and a job whose start was
/// recorded early would wait long for its slot. One batch also holds at most this much work.
pub const BATCH_SERVICE_MAX: Duration = Duration::from_millis(400);
