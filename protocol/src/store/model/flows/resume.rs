//! Executes the requests that read what changed while a flow was suspended.

use crate::job::JobState;
use crate::sort::OrderBy;
use crate::store::clock::{ClockKind, DueTime, StoreTime};
use crate::store::error::StoreResult;
use crate::store::flows::resume::{FlowChanges, FlowEventTimes, ReadEvents, ResumeFlow};
use crate::store::flows::runs::StoredFlow;
use crate::store::model::{Apply, JobTable};

impl Apply<ReadEvents> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ReadEvents) -> StoreResult<FlowEventTimes> {
        let Some(row) = self.seqs.get(&m.job).map(|seq| &self.rows[seq]) else {
            return Ok(FlowEventTimes::default());
        };
        let mut arrivals = Vec::new();
        for source in &m.sources {
            arrivals.extend(row.mail.arrivals(source).into_iter().map(|it| (it, source)));
        }
        arrivals.order_by(Ord::cmp);
        let wall_ms = |ms| now.wall_ms(DueTime { clock: ClockKind::Monotonic, ms });
        let arrivals = arrivals.into_iter().map(|((ms, _), it)| (it.clone(), wall_ms(ms)));
        let deadlines = m.steps.iter().filter_map(|name| {
            let deadline = row.steps.get(name)?.wakes.filter(|it| now.until(*it) == 0)?;
            Some((name.clone(), now.wall_ms(deadline)))
        });
        Ok(FlowEventTimes { arrivals: arrivals.collect(), deadlines: deadlines.collect() })
    }
}

impl Apply<ResumeFlow> for JobTable {
    fn apply(&mut self, now: StoreTime, m: &ResumeFlow) -> StoreResult<FlowChanges> {
        let Some(row) = self.seqs.get(&m.job).map(|seq| &self.rows[seq]) else {
            return Ok(FlowChanges::default());
        };
        let since = m.since(row.run);
        let steps = row.steps.iter().filter(|step| Some(step.token) >= since);
        let flow = StoredFlow {
            run: row.run,
            fresh_run: row.fresh_run,
            version: row.version,
            has_output: !row.output.is_empty(),
            has_compensations: row.mail.registered().next().is_some(),
            is_cancelled: row.is_cancelled && row.state == JobState::Running,
            steps: steps.clone().map(|step| step.record(now)).collect(),
        };
        let quiet = steps.filter(|step| step.is_quiet).map(|step| step.name.clone()).collect();
        Ok(FlowChanges { flow, is_partial: since.is_some(), now_ms: now.monotonic_ms, quiet })
    }
}
