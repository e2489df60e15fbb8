//! Reads the reasons why jobs are waiting, from the in-memory table.

use crate::id::{JobId, QueueName};
use crate::job::JobState;
use crate::job::handlers::HandlerSet;
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::inspect::waits::{ReadWaits, WaitReason, WaitReasons};
use crate::store::limits::gates::{Names, closed_gate};
use crate::store::limits::rules::LimitScope;
use crate::store::model::{Apply, JobTable};

impl JobTable {
    fn waits(
        &self,
        now: StoreTime,
        job: &JobId,
        closed_gate: impl FnOnce(Names<'_>) -> Option<(LimitScope, String)>,
    ) -> Option<WaitReasons> {
        let seq = self.seqs.get(job)?;
        let row = self.rows.get(seq)?;
        if !matches!(row.state, JobState::Scheduled | JobState::Queued | JobState::Failed) {
            return None;
        }
        let id = |seq: u64| self.rows.get(&seq).map(|row| row.spec.id);
        let prerequisites = self.edges.of.get(seq).filter(|_| row.is_after);
        let open = prerequisites
            .and_then(|prerequisites| prerequisites.edges.values().find(|edge| !edge.has_ended));
        let serial = row.serial_key().filter(|_| row.is_behind);
        let (handler, queue) = (&row.spec.handler, row.spec.terms.queue.as_ref());
        let has_handler = self.any_live(|set| set.contains(handler));
        Some(WaitReasons {
            prerequisite: open.and_then(|edge| id(edge.job)),
            serial_key: serial.and_then(|key| {
                let first = self.rows.get(&self.serial.get(&key)?.first()?.1)?;
                if first.is_behind { self.unwindings.ahead(&key) } else { Some(first.spec.id) }
            }),
            debounce: self.debounced_behind(*seq),
            paused_queue: self
                .is_paused(queue)
                .then(|| queue.cloned().unwrap_or_else(QueueName::default_queue)),
            pauses: self.gates.rules.paused_gates(Names::of(&row.spec)),
            handler: (!has_handler).then(|| handler.clone()),
            unserved_queue: (has_handler && !self.any_live(|set| set.runs(&row.spec)))
                .then(|| queue.cloned().unwrap_or_else(QueueName::default_queue)),
            snooze: row.error.clone().filter(|_| row.state == JobState::Scheduled),
            failure: row
                .error
                .clone()
                .filter(|_| row.state == JobState::Failed && now.until(row.due) > 0),
            postponement: row.postponement,
            limit: match row.parking_key() {
                Some(key) if row.is_parked => Some((LimitScope::Key, key.to_string())),
                _ if row.state == JobState::Queued => closed_gate(Names::of(&row.spec)),
                _ => None,
            },
        })
    }

    fn any_live(&self, is_so: impl Fn(&HandlerSet) -> bool) -> bool {
        let live = self.nodes.iter().filter(|(_, lease)| !lease.reaped);
        live.filter_map(|(node, _)| self.handlers.get(node)).any(is_so)
    }
}

impl Apply<ReadWaits> for JobTable {
    fn apply(
        &mut self,
        now: StoreTime,
        m: &ReadWaits,
    ) -> StoreResult<Vec<(JobId, Vec<WaitReason>)>> {
        self.gates.rules.end_pauses(now.monotonic_ms);
        let mut closed = closed_gate(&self.gates.rules, self, now.monotonic_ms);
        let entry = |job: &JobId| self.waits(now, job, |names| closed(names).ok()?)?.entry(*job);
        Ok(m.jobs.iter().filter_map(entry).collect())
    }
}
