//! The state that the connections of one store share.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix_rt::time::Instant;
use meshwork_protocol::id::NodeId;
use meshwork_protocol::payload::MessageNotices;
use meshwork_protocol::store::jobs::claims::ClaimPlanner;
use meshwork_protocol::store::{StoreError, StoreResult};
use tokio::sync::watch;

use super::notices::NoticeListener;
use super::options::PostgresOptions;
use super::schema::MIGRATIONS;
use super::stamps::CommitHistory;

/// A database whose schema has been checked. Clones share their state.
#[derive(Clone)]
pub(super) struct PgDatabase(Arc<Inner>);

struct Inner {
    options: PostgresOptions,
    /// The id of the store that was opened. A store with another id is never written to.
    id: i64,
    message_notices: MessageNotices,
    /// `Ok` while the connection that carries job requests is open, or else the connection error.
    jobs_connection: watch::Sender<StoreResult<()>>,
    /// `Ok` while the connection that carries leases is open, or else the connection error.
    leases_connection: watch::Sender<StoreResult<()>>,
    state: Mutex<DatabaseState>,
}

/// When a node vacuums next.
#[derive(Debug, Default)]
pub(super) struct NextVacuum {
    /// Since when every claim has kept floors.
    pub(super) needed_since: Option<Instant>,
    pub(super) rests_until: Option<Instant>,
}

pub(super) struct DatabaseState {
    pub(super) history: CommitHistory,
    /// Increases when the primary may have moved. Connections from an earlier era are replaced.
    pub(super) era: u64,
    pub(super) planner: ClaimPlanner,
    pub(super) vacuum: NextVacuum,
    /// Opaque JSON that the server returns with each claim, and that is passed back with the next
    /// claim.
    pub(super) claim_memo: Option<String>,
    /// The stamps of exchanges whose outcome is unknown, and which still have to be undone.
    pub(super) stamps_in_doubt: Vec<(NodeId, RangeInclusive<i64>)>,
    /// Whether a turn or a serial chunk has released the next job of a serial key since the last
    /// claim.
    pub(super) has_advanced: bool,
    /// Whether the last exchange found any mesh-wide limits.
    pub(super) is_limited: bool,
    /// The receiver of notifications, if a node uses this store.
    pub(super) listener: Option<NoticeListener>,
    /// The receiver of notifications, if a client uses this store.
    pub(super) client: Option<NoticeListener>,
    /// The stamp of the next registration. It changes only after a registration is confirmed, so
    /// that a retry does not mistake its own earlier attempt for another process's registration.
    pub(super) registration: i64,
    /// When the server last refused a write for lack of space.
    pub(super) disk_full_at: Option<Instant>,
    /// Whether a starting node is waiting for its essential connections.
    pub(super) is_starting: bool,
    last_stamp: i64,
}

impl PgDatabase {
    pub(super) fn new(options: PostgresOptions, id: i64) -> Self {
        // Start at a random stamp, so that two processes never use the same stamps.
        let last_stamp = fastrand::i64(0..1 << 62);
        let state = DatabaseState {
            has_advanced: false,
            is_limited: false,
            history: CommitHistory::default(),
            era: 0,
            planner: ClaimPlanner::default(),
            vacuum: NextVacuum::default(),
            claim_memo: None,
            stamps_in_doubt: Vec::new(),
            listener: None,
            client: None,
            registration: last_stamp,
            disk_full_at: None,
            is_starting: false,
            last_stamp,
        };
        let jobs_connection = watch::Sender::new(Ok(()));
        let leases_connection = watch::Sender::new(Ok(()));
        Self(Arc::new(Inner {
            options,
            id,
            message_notices: MessageNotices::new(id),
            jobs_connection,
            leases_connection,
            state: Mutex::new(state),
        }))
    }

    pub(super) fn options(&self) -> &PostgresOptions {
        &self.0.options
    }

    pub(super) fn id(&self) -> i64 {
        self.0.id
    }

    pub(super) fn message_notices(&self) -> &MessageNotices {
        &self.0.message_notices
    }

    pub(super) fn jobs_connection(&self) -> &watch::Sender<StoreResult<()>> {
        &self.0.jobs_connection
    }

    pub(super) fn leases_connection(&self) -> &watch::Sender<StoreResult<()>> {
        &self.0.leases_connection
    }

    /// Returns an error if a node lacks its connection for jobs or for leases.
    pub(super) fn essential_connections(&self) -> StoreResult<()> {
        self.jobs_connection().borrow().clone()?;
        self.leases_connection().borrow().clone()
    }

    /// Locks the state. The guard is never held across an `await`.
    pub(super) fn state(&self) -> MutexGuard<'_, DatabaseState> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the last known epoch, which is sent with each write.
    pub(super) fn epoch(&self) -> Option<i64> {
        self.state().history.epoch()
    }

    pub(super) fn claim_memo(&self) -> Option<String> {
        self.state().claim_memo.clone()
    }

    /// Reserves `count` stamps, which are higher than all earlier ones.
    pub(super) fn stamps(&self, count: usize) -> RangeInclusive<i64> {
        let mut state = self.state();
        let first = state.last_stamp + 1;
        state.last_stamp += count as i64;
        first..=state.last_stamp
    }

    /// Checks that the server still has the store that was opened, in a usable version.
    pub(super) fn check(&self, id: i64, oldest: i32) -> StoreResult<()> {
        let database = self.options();
        if id != self.id() {
            Err(StoreError::Gone(format!(
                "{database} now holds a different store than the one this node opened"
            )))
        } else if usize::try_from(oldest).is_ok_and(|oldest| oldest > MIGRATIONS.len()) {
            Err(StoreError::Gone(format!(
                "a newer version of meshwork has upgraded the schema of {database}"
            )))
        } else {
            Ok(())
        }
    }

    /// Returns the error to report until a connection's first login attempt has finished.
    pub(super) fn unconnected(&self) -> StoreError {
        self.failed("no connection has been made yet")
    }

    /// Returns a transient error that names the database.
    pub(super) fn failed(&self, reason: impl Display) -> StoreError {
        StoreError::Failed(format!("{}: {reason}", self.options()))
    }
}
