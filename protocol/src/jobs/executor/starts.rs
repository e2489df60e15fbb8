//! The executor's handling of a job from its arrival until its start is committed.

use std::sync::Arc;
use std::time::Duration;

use super::solitude::First;
use super::{Effect, Executor, Held, Serial, Stage};
use crate::id::Generation;
use crate::job::ClaimedJob;
use crate::time::Instant;

impl Executor {
    pub(super) fn run(
        &mut self,
        now: Instant,
        job: ClaimedJob,
        generation: Generation,
        waited: Duration,
        stolen: bool,
    ) {
        let runs = !self.closed && self.config.policies.contains_key(&job.spec.handler);
        if !runs && job.started_in.is_none() {
            // Nobody who looks for work brings a job without a handler: a victim with old knowledge of
            // this node's handlers may. It costs no attempt, and no claim here takes it again.
            self.effects.push_back(Effect::Release { claim: job.claim(), generation });
            self.left.push(job.spec);
            self.take_back_credits(1);
            return;
        }
        let serial = Serial(self.next_serial);
        self.next_serial += 1;
        self.in_hand += 1;
        let (is_started, generation) =
            (job.started_in.is_some(), job.started_in.unwrap_or(generation));
        let job = Arc::new(job);
        let stage =
            if is_started { Stage::Ready { since: now } } else { Stage::Waiting { since: now } };
        let (is_repaid, is_cancelled) = (false, false);
        let held = Held { job, generation, waited, stolen, is_repaid, is_cancelled, stage };
        self.jobs.insert(serial, held);
        if !is_started {
            self.waiting.push_back(serial);
        } else if runs && self.solitude.leaves_room(now, serial, &self.shards) {
            self.ready.push_back(serial);
            self.fill_slots(now);
        } else {
            self.give_back([serial]);
        }
    }

    /// Asks for the starts of those whose turn has come.
    pub(super) fn start_waiting(&mut self, now: Instant) {
        self.solitude.follow(self.jobs.first_key_value().map(|(serial, _)| *serial));
        while let (Some(&serial), Some(&last)) = (self.waiting.front(), self.waiting.back()) {
            let is_any_here = self.jobs.len() > self.waiting.len();
            if let Some(Held { job, stage: Stage::Waiting { since }, .. }) = self.jobs.get(&serial)
            {
                let first =
                    First { serial, since: *since, is_suspect: job.is_suspect, is_any_here };
                if !self.solitude.admits(now, first, last, &self.shards) {
                    return;
                }
                self.ask_start(now, serial);
            }
            self.waiting.pop_front();
        }
    }

    /// The token fences it, so it can be asked for again.
    pub(super) fn ask_start(&mut self, now: Instant, serial: Serial) {
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        let is_again = matches!(held.stage, Stage::Starting { .. });
        held.stage = Stage::Starting { since: now, is_again };
        let (generation, claim) = (held.generation, held.job.claim());
        self.effects.push_back(Effect::Start { serial, generation, claim });
    }

    pub(super) fn start_answered(&mut self, now: Instant, serial: Serial, may_run: bool) {
        let Some(held) = self.jobs.get_mut(&serial) else { return };
        let Stage::Starting { since, is_again } = held.stage else { return };
        self.credits.observe_start(now.saturating_since(since));
        if may_run && held.is_cancelled {
            self.end_unbegun(serial);
        } else if may_run && self.closed {
            self.unstart(serial);
        } else if may_run {
            held.stage = Stage::Ready { since: now };
            self.ready.push_back(serial);
            self.fill_slots(now);
        } else if is_again {
            // It may have been started before, by a commit whose answer was lost. Then nobody else would end it.
            self.give_back([serial]);
        } else {
            self.left.push(held.job.spec.clone());
            self.in_hand -= 1;
            self.forget(serial);
            self.take_back_credits(1);
        }
    }
}
