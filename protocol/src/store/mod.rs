//! The rules of the store, which is the source of truth for jobs and leases.
//!
//! - [`requests`] defines the requests that nodes send to a store, for any database backend.
//! - [`operator`], [`replay`], [`waits`] and [`queues`] define the administrative requests.
//! - [`rules`] holds the decisions that all backends share.
//! - [`JobTable`] is the in-memory reference model. It answers each request immediately, and every
//!   backend must give the same answers.
//!
//! Invariant: a job has one owner. Every write to a job carries the claim (job, token) under which
//! it is made. Every write that relies on a node's lease carries the owner (node, generation), and
//! the same transaction checks that the lease exists and has not been reaped. A stale writer
//! changes nothing, and the response says so. All requests are idempotent or fenced, so it is safe
//! to repeat one after a lost response.

pub mod actors;
pub mod affinity;
pub mod attempts;
pub mod batch;
pub mod bulk;
pub mod census;
pub mod claims;
pub mod clock;
pub mod debounce;
pub mod defaults;
mod error;
pub mod gates;
pub mod hosting;
mod json;
pub mod kin;
pub mod limits;
pub mod mailbox;
pub mod mesh_limits;
pub mod nodes;
pub mod operator;
pub mod output;
pub mod prerequisites;
pub mod queues;
pub mod relay;
pub mod replay;
pub mod requests;
pub mod resume;
pub mod retention;
pub mod retention_policy;
pub mod retention_rules;
pub mod roster;
pub mod rules;
pub mod runs;
pub mod schedules;
pub mod search;
pub mod status;
pub mod steps;
pub mod stuck;
mod table;
pub mod trace;
pub mod turns;
pub mod unwinding;
pub mod waits;

pub use affinity::{ClaimAndReport, FinishAndClaim, Route};
pub use bulk::{BulkAction, CancelUnstarted, Delete, RunNow};
pub use clock::StoreTime;
pub use error::{StoreError, StoreResult};
pub use mesh_limits::{ListLimits, SetLimit};
pub use nodes::{
    ForgetNodes, ListCrashed, ListNodes, NodeRow, NodeState, NodeStatus, QueueRates, RequestDrain,
    WriteReport,
};
pub use operator::*;
pub use prerequisites::{PrerequisitePage, ReadPrerequisites};
pub use queues::*;
pub use replay::{CancelledDependants, CheckRetry, RetryJobs};
pub use requests::*;
pub use rules::CrashRule;
pub use schedules::{ReadSchedules, ScheduleRow, Schedules, SwapSchedule, Swapped};
pub use search::{
    BadCursor, BulkProgress, Describe, ErrorGroup, ErrorGroups, FoundJob, JobCount, JobQuery,
    ReadHorizon, Scan, SearchCursor, SearchPage,
};
pub use status::{JobStatus, Readiness, UnknownStatus};
pub use steps::{ReadSteps, SaveStep, Saved, StepRecord, StepValue};
pub use table::{Apply, ClaimStatus, JobTable};
pub use waits::ReadWaits;
