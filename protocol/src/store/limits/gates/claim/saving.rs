//! The part of a claim that keeps and ends [savings](super::super::savings).

use std::sync::Arc;

use super::{GatedClaim, GatedJobs, Wake};
use crate::id::Tenant;
use crate::job::queue::HandlerQueue;
use crate::store::limits::bounds::WAKE_FALLBACK_MS;
use crate::store::limits::gates::meter::Charge;
use crate::store::limits::gates::order::JobSortKey;
use crate::store::limits::gates::savings::Saving;
use crate::store::limits::rules::LimitScope;

impl<S: GatedJobs> GatedClaim<'_, S> {
    /// Decides what one of a job's keys saves for it, now that the key `next` has refused the job. A key
    /// begins to keep a saving only for a job that has had its turn there.
    pub(super) fn leave_key(
        &mut self,
        Charge { gate, cost }: Charge,
        lane: &HandlerQueue,
        job: JobSortKey,
        next: &str,
    ) -> Result<(), S::Error> {
        let reading = &self.meter.readings[gate];
        let (key, tokens, has_room) =
            (reading.gate.1.clone(), reading.need(cost), reading.room() > 0);
        let kept = reading.savings.iter().find(|it| it.is_kept && it.job.2 == job.2);
        let (was_kept, job) =
            (kept.is_some(), (job.0, kept.map_or(self.now_ms, |it| it.job.1), job.2));
        self.end_savings(gate, |saving| saving.job.2 == job.2)?;
        if !self.meter.readings[gate].keeps_saving(lane)
            && let Some((tenant, from)) = self.store.waiting_at(lane, job.2)?
            && (was_kept || from == key)
            && self.may_keep(&key, next, &tenant)?
        {
            // The wake is gone if this was its last job.
            let at_ms = self.now_ms + if has_room { WAKE_FALLBACK_MS } else { 0 };
            self.store.set_wake(&Wake { lane: lane.clone(), key, at_ms })?;
            let until_ms = self.now_ms + 2 * WAKE_FALLBACK_MS;
            self.set_saving(
                gate,
                Saving { lane: lane.clone(), job, tokens, until_ms, is_kept: true },
            )?;
        }
        Ok(())
    }

    /// Renews or ends the saving that the wake's key keeps. An expired one is renewed too, because a
    /// node without a free slot does not claim.
    pub(super) fn renew_kept(&mut self, wake: &Wake, gate: usize) -> Result<(), S::Error> {
        let is_its = |it: &Saving| it.is_kept && it.lane == wake.lane;
        let reading = &self.meter.readings[gate];
        let mut savings = reading.savings.iter().chain(&reading.expired);
        let Some(saving) = savings.find(|it| is_its(it)).cloned() else { return Ok(()) };
        let next_ms = self.now_ms + WAKE_FALLBACK_MS;
        match self.store.waiting_at(&wake.lane, saving.job.2)? {
            Some((tenant, next)) if self.may_keep(&wake.key, &next, &tenant)? => {
                if saving.until_ms > next_ms {
                    return Ok(());
                }
                self.set_saving(gate, Saving { until_ms: next_ms + WAKE_FALLBACK_MS, ..saving })
            }
            _ => self.end_savings(gate, is_its),
        }
    }

    /// Returns `true` if `next` is shared more widely than `key`, and no pause holds a job of `tenant`
    /// there. Names decide between keys that are alike.
    fn may_keep(&self, key: &str, next: &str, tenant: &Tenant) -> Result<bool, S::Error> {
        let rules = self.meter.rules;
        let rank = |key| Ok((self.has_other_tenants(key, tenant)?, rules.width(key), key));
        Ok(rules.pause_end(LimitScope::Key, next).is_none()
            && rules.pause_end(LimitScope::Tenant, tenant.as_str()).is_none()
            && rank(key)? < rank(next)?)
    }

    /// Returns `true` if `tenant` is not alone in the highest priority that is parked at `key` in some lane.
    fn has_other_tenants(&self, key: &str, tenant: &Tenant) -> Result<bool, S::Error> {
        for (lane, _) in self.store.waiting_lanes(Some(key))? {
            let Some(first) = self.store.parked(&lane, key, None, 1, u64::MAX)?.pop() else {
                continue;
            };
            let wake = Wake { lane, key: Arc::from(key), at_ms: 0 };
            if first.tenant != *tenant
                || self.store.last_parked(&wake, first.job.0.0)?.as_ref() != Some(tenant)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Replaces the saving of a gate in one lane.
    pub(super) fn set_saving(&mut self, gate: usize, saving: Saving) -> Result<(), S::Error> {
        let reading = &mut self.meter.readings[gate];
        self.store.save(&reading.gate.1, &saving.lane, Some(&saving))?;
        reading.savings.retain(|it| it.lane != saving.lane);
        reading.expired.retain(|it| it.lane != saving.lane);
        reading.savings.push(saving);
        Ok(())
    }

    /// Ends those savings of a gate for which `is_over` returns `true`.
    pub(super) fn end_savings(
        &mut self,
        gate: usize,
        is_over: impl Fn(&Saving) -> bool,
    ) -> Result<(), S::Error> {
        let reading = &mut self.meter.readings[gate];
        for savings in [&mut reading.savings, &mut reading.expired] {
            for Saving { lane, .. } in savings.extract_if(.., |it| is_over(it)) {
                self.store.save(&reading.gate.1, &lane, None)?;
            }
        }
        Ok(())
    }
}
