//! The rules of the store, which is the source of truth for jobs and leases.
//!
//! The requests and their shared rules are grouped by feature: [`jobs`], [`flows`], [`actors`],
//! [`limits`], [`nodes`] and [`inspect`]. Each store has the same folders, and implements a request
//! at the same relative path at which it is defined here.
//!
//! [`JobTable`], in `model`, is the in-memory reference model. It answers each request immediately,
//! and every SQL store must give the same answers.
//!
//! Invariant: a job has one owner. Every write to a job carries the claim (job, token) under which
//! it is made. Every write that relies on a node's lease carries the owner (node, generation), and
//! the same transaction checks that the lease exists and has not been reaped. A stale writer
//! changes nothing, and the response says so. All requests are idempotent or fenced, so it is safe
//! to repeat one after a lost response.

pub mod actors;
pub mod batch;
pub mod bounds;
pub mod clock;
pub mod erasure;
mod error;
pub mod fair_queue;
pub mod flows;
pub mod inspect;
pub mod jobs;
pub mod limits;
mod model;
pub mod nodes;
pub mod request;
pub mod restore;

pub use self::clock::StoreTime;
pub use self::error::{StoreError, StoreResult};
pub use self::flows::steps::{ReadSteps, SaveStep, Saved, StepRecord, StepValue};
pub use self::inspect::census::{CountJobs, Counts};
pub use self::inspect::jobs::{
    AttemptError, JobDetails, JobRecord, JobSummary, ReadJob, ReadOptions,
};
pub use self::inspect::search::{
    BadCursor, BulkProgress, Describe, ErrorGroup, ErrorGroups, FoundJob, JobCount, JobQuery,
    ReadHorizon, Scan, SearchCursor, SearchPage,
};
pub use self::inspect::status::{JobStatus, Readiness, UnknownStatus};
pub use self::inspect::waits::ReadWaits;
pub use self::jobs::affinity::Route;
pub use self::jobs::attempts::{
    AttemptDetails, Finish, FinishedAttempt, NoteProgress, Start, Unstart,
};
pub use self::jobs::bulk::{BulkAction, CancelUnstarted, Delete, RunNow};
pub use self::jobs::cancel::{Cancel, Cancelled};
pub use self::jobs::claims::{ClaimAndReport, ClaimDue, FinishAndClaim};
pub use self::jobs::identity::JobIdentity;
pub use self::jobs::insert::{Insert, Inserted, NewJob};
pub use self::jobs::lookup::ReadIdentities;
pub use self::jobs::lookup::{JobRow, Lookup};
pub use self::jobs::polls::{NextDue, Unserved, UnservedHandler, Upcoming};
pub use self::jobs::prerequisites::{PrerequisitePage, ReadPrerequisites};
pub use self::jobs::queues::*;
pub use self::jobs::retention::requests::{Prune, Shrink};
pub use self::jobs::retry::{CancelledDependants, CheckRetry, ReadBursts, RetryJobs};
pub use self::jobs::schedules::{
    ReadSchedules, ScheduleIndex, ScheduleRow, ScheduleSelection, Schedules, SwapSchedule, Swapped,
};
pub use self::jobs::transfer::{Readopt, Release, Retake, Transfer, Transferred};
pub use self::jobs::update::{CheckUpdate, JobUpdate, UpdateJobs};
pub use self::limits::pauses::{ListPauses, PauseGate};
pub use self::limits::rules::{CheckCosts, ListLimits, SetLimit};
pub use self::limits::weights::{ListWeights, SetWeight};
pub use self::model::{Apply, ClaimStatus, JobTable};
pub use self::nodes::leases::{
    ClaimsOf, DeclareLeaseEnd, HandlersOf, Holdings, Identify, LeaseOf, LeaseRow, Leases, Reap,
    Reaped, Register, Registered, Renew, Renewal, Retire, RunningClaim,
};
pub use self::nodes::recovery::CrashRule;
pub use self::nodes::reports::{
    ForgetNodes, ListCrashed, ListNodes, NodeRow, NodeState, NodeStatus, QueueRates, RequestDrain,
    WriteReport,
};
pub use self::request::Request;
