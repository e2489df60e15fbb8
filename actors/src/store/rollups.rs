//! Reads and adds to the rollups of the [history](meshwork_protocol::history).

use std::collections::VecDeque;

use futures_util::future::try_join_all;
use meshwork_protocol::history::{History, HistoryFilter, Period, Rollup};
use meshwork_protocol::store::inspect::census::ReadClock;
use meshwork_protocol::store::jobs::serial_chunks::{
    CommitSerialChunk, Committed, ReadSerialChunk,
};
use meshwork_protocol::store::{StoreError, StoreResult};

use super::messages::StoreHandle;

/// The maximum number of additions buffered during an outage. This covers half an hour.
const UNWRITTEN_MAX: usize = 120;
/// How many compare-and-swap conflicts a write tolerates before it is deferred to the next flush.
const CONFLICTS_MAX: usize = 8;
/// The number of rollups read per round trip. Job traffic has to wait for each round trip.
const READ_STEP: usize = 12;

/// Reads the history of a period that ends now.
pub async fn read(
    store: &StoreHandle,
    period: Period,
    selection: &HistoryFilter,
) -> StoreResult<History> {
    let (now_ms, mut rollups) = (store.call(ReadClock).await?, Vec::new());
    for starts in period.starts(now_ms).collect::<Vec<_>>().chunks(READ_STEP) {
        let rows = try_join_all(
            starts.iter().map(|at| store.call(ReadSerialChunk::state(period.key(*at)))),
        )
        .await?;
        rollups.extend(
            rows.iter().zip(starts).map(|(row, at)| Rollup::read(row.0.record.as_deref(), *at)),
        );
    }
    Ok(History::new(now_ms, period, &rollups, selection))
}

/// Buffers one process's additions to the rollups until they are known to be stored.
#[derive(Debug)]
pub struct RollupWriter {
    id: u64,
    added: u64,
    unwritten: VecDeque<(u64, Rollup)>,
}

impl Default for RollupWriter {
    fn default() -> Self {
        Self { id: fastrand::u64(..), added: 0, unwritten: VecDeque::new() }
    }
}

impl RollupWriter {
    /// Queues an addition. If too many are queued, the oldest is dropped.
    pub fn add(&mut self, addition: Rollup) {
        if self.unwritten.len() == UNWRITTEN_MAX {
            self.unwritten.pop_front();
        }
        self.added += 1;
        self.unwritten.push_back((self.added, addition));
    }

    /// Writes the queued additions. It is safe to repeat after an error or a cancellation.
    pub async fn flush(&mut self, store: &StoreHandle, now_ms: u64) -> StoreResult<()> {
        while let Some((nth, addition)) = self.unwritten.front() {
            // The periods are written one at a time, so that no two nodes lock their rows in
            // different orders.
            for period in Period::ALL {
                swap(store, addition, period, (self.id, *nth), now_ms).await?;
            }
            self.unwritten.pop_front();
        }
        Ok(())
    }
}

async fn swap(
    store: &StoreHandle,
    addition: &Rollup,
    period: Period,
    id: (u64, u64),
    now_ms: u64,
) -> StoreResult<()> {
    let key = period.key(addition.at_ms);
    for _ in 0..CONFLICTS_MAX {
        let (old, _) = store.call(ReadSerialChunk::state(key.clone())).await?;
        let Some(sum) = addition.added_to(old.record.as_deref(), period, id, now_ms) else {
            return Ok(());
        };
        let change =
            Some((key.clone(), old.version, old.with(Some(sum.into()), fastrand::i64(..))));
        if store.call(CommitSerialChunk { change, ..CommitSerialChunk::default() }).await?
            != Committed::Conflict
        {
            return Ok(());
        }
    }
    Err(StoreError::Busy("other nodes keep changing the history".into()))
}
