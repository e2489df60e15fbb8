//! Tests whole meshes in the simulator, on virtual time.

mod actor_costs;
mod actors;
mod affinity;
mod bad_nodes;
mod chaos;
mod chunks;
mod common;
mod debounce;
mod deploys;
mod digests;
mod failover;
mod flows;
mod jobs;
mod jobs_common;
mod leases;
mod lifeguard;
mod liveness;
mod load;
mod membership;
mod mesh_limits;
mod queues;
mod scenarios;
mod schedules;
mod steals;
mod tenants;
mod unlinked;
