//! Remembers the last acknowledged writes, to detect that the database has lost commits.
//!
//! An asynchronous failover or a restore loses the newest commits. So after every reconnection, and
//! whenever the server reports a new epoch, the store checks that these writes are still there. If
//! one is missing, `meshwork.resume` voids all leases, and every node registers a new generation.
//!
//! The check can miss a loss if other nodes have since advanced the same jobs. Safety does not
//! depend on the check: fencing tokens jump ahead at every change of server, and each node compares
//! its claims with the store.

use std::collections::VecDeque;
use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::id::Owner;
use meshwork_protocol::job::Claim;

use super::query::{Query, query};
use super::rows::{millis, number, uuid};

/// The number of recent commits that are checked after a reconnection. One is not enough, because
/// other nodes may since have changed the job of the last commit.
const MARKS_MAX: usize = 16;

/// The maximum age of a commit that is checked after a reconnection. It is below the shortest
/// retention period, so a pruned job is not mistaken for a lost one.
///
/// If an operator deletes a job within 45 s of its completion, `meshwork.resume` does not check the
/// commits that were made before the deletion. This value must stay below those 45 s.
const MARKS_KEPT: Duration = Duration::from_secs(30);

/// The phase that a job has reached under one fencing token. The numbers match `meshwork.resume`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reached {
    Stored = 0,
    Started = 1,
    Finished = 2,
}

/// The last server epoch that this process has seen, and a record of the process's latest commits.
#[derive(Default)]
pub(super) struct CommitHistory {
    epoch: Option<i64>,
    /// The last lease that was registered or renewed, with its number of renewals.
    lease: Option<(Owner, i64)>,
    marks: VecDeque<(Instant, Claim, Reached)>,
}

impl CommitHistory {
    pub(super) fn epoch(&self) -> Option<i64> {
        self.epoch
    }

    pub(super) fn note_lease(&mut self, owner: &Owner, renewals: i64) {
        self.lease = Some((owner.clone(), renewals));
    }

    pub(super) fn note_job(&mut self, claim: Claim, reached: Reached) {
        if self.marks.len() == MARKS_MAX {
            self.marks.pop_front();
        }
        self.marks.push_back((Instant::now(), claim, reached));
    }

    /// Returns the statement that checks whether the store with the id `store` still has the
    /// recorded commits.
    pub(super) fn resume(&self, store: i64) -> Query<'static> {
        let now = Instant::now();
        let marks = || self.marks.iter().filter(|(at, ..)| now - *at < MARKS_KEPT);
        let lease = self.lease.as_ref();
        query!(
            "SELECT id, oldest, epoch, rewound FROM meshwork.resume($1, $2, $3, $4, $5, $6, $7, $8, $9)",
            store,
            self.epoch,
            lease.map(|(owner, _)| owner.node.to_string()),
            lease.map(|(owner, _)| number(owner.generation.0)),
            lease.map(|(_, renewals)| *renewals),
            marks().map(|(_, claim, _)| uuid(&claim.job)).collect::<Vec<_>>(),
            marks().map(|(_, claim, _)| number(claim.token.0)).collect::<Vec<_>>(),
            marks().map(|(.., reached)| *reached as i16).collect::<Vec<_>>(),
            marks().map(|(at, ..)| millis(now - *at)).collect::<Vec<_>>(),
        )
    }

    /// Adopts the server's epoch. Returns `true` if the server has lost commits since the
    /// previously known epoch.
    pub(super) fn resumed(&mut self, epoch: i64, rewound: i64) -> bool {
        let has_lost = self.epoch.is_some_and(|known| known < rewound);
        if has_lost {
            *self = Self::default();
        }
        self.epoch = self.epoch.max(Some(epoch));
        has_lost
    }
}
