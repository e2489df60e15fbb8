//! Searches the in-memory table.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::id::{NodeId, QueueName};
use crate::job::JobState;
use crate::sort::{CollectOrdered, OrderBy};
use crate::store::clock::StoreTime;
use crate::store::error::StoreResult;
use crate::store::inspect::search::{
    Describe, FoundJob, Hit, Horizon, IndexPosition, JobLifecycle, ReadHorizon, Scan, ScanBody,
    ScanHead, Scanned, Scanner, SearchIndex, flow_version, preview,
};
use crate::store::inspect::status::{JobStatus, Readiness};
use crate::store::model::{Apply, JobTable, TableRow};

impl TableRow {
    pub(crate) fn readiness(&self, now: StoreTime) -> Readiness {
        if self.waits_for_others() {
            Readiness::Blocked
        } else if self.is_parked || now.until(self.due) == 0 {
            Readiness::Ready
        } else {
            Readiness::Early
        }
    }

    fn is_in(&self, source: SearchIndex) -> bool {
        use JobState::{Cancelled, Claimed, Dead, Failed, Queued, Running, Scheduled};
        match source {
            SearchIndex::Accepted => true,
            SearchIndex::SetAside => matches!(self.state, Failed | Dead | Cancelled),
            SearchIndex::Later => matches!(self.state, Scheduled | Failed),
            SearchIndex::Queued => self.state == Queued,
            SearchIndex::Held => matches!(self.state, Claimed | Running),
            SearchIndex::Keyed => !self.state.is_final() && self.spec.terms.unique.is_some(),
            SearchIndex::Finished => self.state.is_final(),
        }
    }

    fn hit(&self, now: StoreTime, has_preview: bool) -> Hit {
        Hit {
            summary: self.summary(now),
            queue: self.spec.terms.queue.clone().unwrap_or_else(QueueName::default_queue),
            readiness: self.readiness(now),
            due_ms: now.wall_ms(self.due),
            failed_on: self.errors.last().map(|(error, _)| error.node.clone()),
            preview: has_preview.then(|| preview(self.spec.arguments.as_bytes())),
            snooze: self.error.clone().filter(|_| self.state == JobState::Scheduled),
            postponement: self.postponement,
            progress: self.progress.clone(),
        }
    }

    fn matches(
        &self,
        now: StoreTime,
        seq: i64,
        has_parent: bool,
        scanner: &mut Scanner<'_>,
    ) -> bool {
        let spec = &self.spec;
        let head = ScanHead {
            seq,
            state: self.state,
            readiness: self.readiness(now),
            due_in: Duration::from_millis(now.until(self.due)),
            handler: spec.handler.as_str(),
            queue: spec.terms.queue.as_ref().map_or("default", QueueName::as_str),
            tenant: spec.tenant.as_str(),
            error: self.error.as_deref(),
            postponement: self.postponement,
        };
        if !scanner.matches_head(&head) {
            return false;
        }
        let sources = self.steps.iter().flat_map(|step| &step.awaits);
        let awaits = sources.map(|it| it.0.as_str()).collect::<Vec<_>>().join("\n");
        let lifecycle = JobLifecycle {
            state: self.state,
            is_scheduled: JobStatus::of(self.state, head.readiness) == JobStatus::Scheduled,
            finished_ms: self.state.is_final().then_some(self.finished_ms),
            failed_ms: self.errors.iter().map(|(error, _)| error.at_ms).collect(),
        };
        let body = ScanBody {
            key: spec.key.as_deref(),
            accepted_ms: spec.enqueued_ms,
            owner: self.owner.as_ref().map(NodeId::as_str),
            failed_on: self.errors.last().map(|(error, _)| error.node.as_str()),
            arguments: &spec.arguments,
            version: flow_version(self.version, !self.steps.is_empty(), self.run > self.fresh_run),
            unique: spec.terms.unique.as_deref(),
            metadata: spec.terms.metadata.as_ref(),
            awaits: &awaits,
            lifecycle: Some(&lifecycle),
            is_top_level: !has_parent && !spec.is_message() && !spec.is_timer(),
        };
        scanner.matches_body(&body)
    }
}

/// Whichever `SearchIndex` is requested, the table returns its jobs in order of acceptance. The
/// table has no real index for that, so each scan visits all rows to find its entries. Only the
/// work on those entries is bounded.
impl Apply<Scan> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Scan) -> StoreResult<Scanned> {
        let source = m.from.source;
        let is_ascending = m.is_oldest_first && source == SearchIndex::SetAside;
        let follows =
            |seq| if is_ascending { seq > m.from.seq_ascending() } else { seq < m.from.seq };
        let has_status =
            |row: &TableRow| m.has_status(JobStatus::of(row.state, row.readiness(now)));
        let entries = self.rows.iter().map(|(seq, row)| (seq.cast_signed(), &**row));
        let mut entries: Vec<(i64, &TableRow)> = entries
            .filter(|(seq, row)| follows(*seq) && row.is_in(source) && has_status(row))
            .collect();
        let order = |(seq, _): &(i64, &TableRow)| if is_ascending { *seq } else { -*seq };
        if let Some(rows) = usize::try_from(m.rows).ok().filter(|rows| *rows < entries.len()) {
            entries.select_nth_unstable_by_key(rows, order);
            entries.truncate(rows + 1);
        }
        entries.order_by_key(order);
        let mut scanner = Scanner::new(m, now);
        for (seq, row) in entries {
            if scanner.is_spent() {
                return Ok(scanner.finish(false));
            }
            scanner.reach(IndexPosition { seq, ..IndexPosition::start(source) }, 1);
            let has_step_after = |ms| row.steps.iter().any(|step| scanner.is_since(step.at_ms, ms));
            let has_parent = row.parent.is_some_and(|(parent, _)| self.rows.contains_key(&parent));
            if !m.steps_until_ms.is_some_and(has_step_after)
                && row.matches(now, seq, has_parent, &mut scanner)
            {
                scanner.add(row.hit(now, m.has_previews));
            }
        }
        Ok(scanner.finish(true))
    }
}

impl Apply<ReadHorizon> for JobTable {
    fn apply(&mut self, now: StoreTime, ReadHorizon: &ReadHorizon) -> StoreResult<Horizon> {
        let (seq, at_ms) = (self.next_seq.cast_signed() - 1, now.unix_ms.cast_signed());
        Ok(Horizon { seq, at_ms, ..Horizon::NONE })
    }
}

impl Apply<Describe> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &Describe) -> StoreResult<Vec<FoundJob>> {
        let seqs: Vec<u64> = match m {
            Describe::Jobs(jobs) => {
                jobs.iter().filter_map(|job| self.seqs.get(job)).copied().collect()
            }
            Describe::Prerequisites { of, max } => {
                let waits = self.seqs.get(of).and_then(|seq| self.edges.of.get(seq));
                let edges = waits.into_iter().flat_map(|waits| waits.edges.values());
                edges.map(|edge| edge.job).take(*max).collect()
            }
            Describe::Dependants { of, max } => {
                let dependants = self.seqs.get(of).and_then(|seq| self.edges.awaited_by.get(seq));
                let seqs = dependants.into_iter().flatten().map(|(seq, _)| *seq).take(*max);
                seqs.collect_ordered::<BTreeSet<_>>().into_iter().collect()
            }
        };
        let rows = seqs.iter().filter_map(|seq| self.rows.get(seq));
        Ok(rows.map(|row| row.hit(now, true).into()).collect())
    }
}
