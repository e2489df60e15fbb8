//! The part of a claim that takes [held flows](super::super::resuming).

use super::{GatedClaim, GatedJobs, TakenJob};
use crate::fair::ClaimFilter;
use crate::id::Tenant;
use crate::job::queue::HandlerQueue;
use crate::sort::OrderBy;
use crate::store::limits::bounds::{
    RESUMING_LEVELS_MAX, RESUMING_SKIPPED_MAX, RESUMING_VISITS_MAX,
};
use crate::store::limits::gates::resuming::ResumingFlow;

impl<S: GatedJobs> GatedClaim<'_, S> {
    /// Takes jobs and held flows, down to the lowest priority that has resuming flows. `filter` is
    /// the request's own.
    pub(super) fn fill_with_flows(&mut self, filter: &ClaimFilter) -> Result<(), S::Error> {
        let mut below = i32::MAX;
        for _ in 0..RESUMING_LEVELS_MAX {
            if self.taken.len() == self.max {
                break;
            }
            let mut lanes = self.store.resuming_lanes(below)?;
            lanes.retain(|(lane, _)| !filter.skips_lane(lane));
            let Some(priority) = lanes.iter().map(|(_, highest)| *highest).max() else { break };
            let lanes = lanes.into_iter().filter(|(_, highest)| *highest == priority);
            let lanes: Vec<_> = lanes.map(|(lane, _)| lane).collect();
            below = priority.into();
            self.fill(below + 1, self.max)?;
            for most in [self.taken.len().midpoint(self.max), self.max] {
                self.fill(below, most)?;
                self.take_held(filter, &lanes, priority)?;
            }
        }
        Ok(())
    }

    /// Visits the tenants in turn. Each gets one flow in the first round, and twice as many in each
    /// further one. The next call begins after the tenant that got the last flow, or after the last one
    /// visited if this call has given up.
    fn take_held(
        &mut self,
        filter: &ClaimFilter,
        lanes: &[HandlerQueue],
        priority: i16,
    ) -> Result<(), S::Error> {
        let mut served = self.store.replace_resumed(None);
        let (mut last, mut visits_left) = (served.clone(), RESUMING_VISITS_MAX);
        let (mut quota, mut goes_on) = (1, last.is_some());
        while self.taken.len() < self.max && visits_left > 0 {
            let flows = self.next_flows(lanes, priority, last.as_ref(), quota)?;
            last = flows.first().map(|flow| flow.job.tenant.clone());
            if last.is_none() {
                if !std::mem::take(&mut goes_on) {
                    break;
                }
                quota = (2 * quota).min(self.max);
                continue;
            }
            let before = self.taken.len();
            for flow in flows.into_iter().filter(|flow| !flow.is_skipped_by(filter)) {
                if self.taken.len() < self.max.min(before + quota) {
                    self.take_if_held(&flow)?;
                }
            }
            if self.taken.len() > before {
                (served, goes_on) = (last.clone(), true);
            } else {
                visits_left -= 1;
            }
        }
        self.store.replace_resumed(if visits_left == 0 { last } else { served });
        Ok(())
    }

    /// Lists the oldest resuming flows of the next tenant after `last`.
    fn next_flows(
        &self,
        lanes: &[HandlerQueue],
        priority: i16,
        last: Option<&Tenant>,
        quota: usize,
    ) -> Result<Vec<ResumingFlow>, S::Error> {
        let mut flows = Vec::new();
        for lane in lanes {
            flows.extend(self.store.resuming(
                lane,
                priority,
                last,
                quota + RESUMING_SKIPPED_MAX,
            )?);
        }
        let next = flows.iter().map(|flow| flow.job.tenant.clone()).min();
        flows.retain(|flow| Some(&flow.job.tenant) == next.as_ref());
        flows.order_by(|a, b| a.job.cmp(&b.job));
        Ok(flows)
    }

    fn take_if_held(&mut self, flow: &ResumingFlow) -> Result<(), S::Error> {
        let (seq, gates) = (flow.job.seq, self.meter.read(self.store, flow.names())?);
        if gates.iter().all(|it| self.meter.readings[it.gate].free_permits() > 0)
            && gates.iter().any(|it| !self.meter.readings[it.gate].fits(it.cost))
            && let Some(job) = self.store.read(seq)?
        {
            self.take(TakenJob { seq, job, gates, needs_token: false })?;
        }
        Ok(())
    }
}
