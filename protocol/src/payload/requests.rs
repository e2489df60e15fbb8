//! Where each store request and its response have payloads.
//!
//! A request that writes payloads is destructured without `..`, so that a new field has to be
//! classified here.

use std::sync::Arc;

use super::round_trip::{Binding, RoundTrip};
use crate::durable::inspect::is_address;
use crate::envelope::PayloadKind;
use crate::flow::notes::holds_payload;
use crate::job::{ClaimedJob, Disposition, Recorded};
use crate::store::actors::state::State;
use crate::store::actors::turns::{CloseTurn, CloseTurns, NextWork, OpenTurns};
use crate::store::flows::mailbox::ChildKind;
use crate::store::flows::resume::ResumeFlow;
use crate::store::flows::runs::{AddNotes, Continue, ReadFlow};
use crate::store::flows::signals::{PeekSignals, PostSignal, Receiver};
use crate::store::flows::wake::SignalAndClaim;
use crate::store::inspect::actors::ReadActors;
use crate::store::jobs::output::{AppendOutput, ReadOutput};
use crate::store::jobs::serial_chunks::{CommitSerialChunk, ReadSerialChunk};
use crate::store::nodes::relay::SwapParcels;
use crate::store::{
    self, ClaimAndReport, ClaimDue, Finish, FinishAndClaim, FinishedAttempt, Insert, JobRow,
    Lookup, ReadIdentities, ReadJob, ReadPrerequisites, ReadSchedules, ReadSteps, Readopt, Request,
    SaveStep, Saved, StepRecord, StepValue, SwapSchedule, Transfer, flows, inspect, jobs, nodes,
};

/// A store request whose payloads can be encrypted. A store accepts no other request.
///
/// Both methods are repeated if `trip` has [skipped](RoundTrip::take_unknown) a payload.
pub trait Payloads: Request {
    /// Whether the request or its response has a payload.
    const HAS_PAYLOADS: bool = true;

    /// Encrypts the request's payloads, and notes in `trip` whose payloads the response will have.
    fn encrypt(&mut self, _trip: &mut RoundTrip) {}

    /// Decrypts the response's payloads.
    fn decrypt(_response: &mut Self::Response, _trip: &mut RoundTrip) {}
}

macro_rules! without_payloads {
    ($($request:ty),* $(,)?) => {
        $(impl Payloads for $request {
            const HAS_PAYLOADS: bool = false;
        })*
    };
}

// A listing has only the start of each job's arguments, which cannot be decrypted.
without_payloads! {
    store::Scan, store::Describe, store::ReadHorizon, store::ReadOptions, store::ReadWaits,
    store::Route, store::Start, store::Unstart, store::NoteProgress, store::Retake, store::Release,
    store::Cancel, store::RunNow, store::CancelUnstarted, store::Delete,
    store::UpdateJobs, store::CheckUpdate,
    store::RetryJobs, store::CheckRetry, store::CancelledDependants, store::ReadBursts,
    store::NextDue, store::Unserved, store::CountJobs, store::Prune, store::Shrink,
    store::SetPaused, store::WasQueueUsed, store::ListQueues, store::SetLimit, store::ListLimits,
    store::PauseGate, store::ListPauses, store::SetWeight, store::ListWeights, store::CheckCosts,
    store::Identify, store::Register, store::LeaseOf, store::Renew, store::Leases, store::Reap,
    store::DeclareLeaseEnd, store::Retire, store::ClaimsOf, store::HandlersOf,
    store::WriteReport, store::ListNodes, store::ListCrashed, store::ForgetNodes, store::RequestDrain,
    nodes::reports::CheckWrites, nodes::relay::SendHints, nodes::subscribers::ListSubscribers,
    jobs::output::ReadOutputEnds, jobs::output::ReadRevisions,
    jobs::retention::requests::ListEnded, jobs::retention::requests::PruneListed,
    flows::compensation::DropCompensations, flows::compensation::IsKeyUnwinding,
    flows::family::ReadAncestry, flows::mailbox::ReadMailbox, flows::resume::ReadEvents,
    flows::runs::Rewind,
    inspect::actors::ListKeys, inspect::actors::ReadVersions, inspect::stuck::FindStuck,
    inspect::census::ClaimCensus, inspect::census::ListLanes, inspect::census::ReadBasis,
    inspect::census::ReadCensus, inspect::census::ReadClock, inspect::census::SampleArrivals,
    inspect::census::SampleJobs, inspect::census::ScanJobs, inspect::census::WriteCensus,
    inspect::trace::FindBusySteps, inspect::trace::FindCompensated,
    inspect::trace::ReadChildEntries, inspect::trace::ReadStepTimes,
}

// Jobs.

impl Payloads for Insert {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { owner: _, jobs } = self;
        trip.encrypt_inserts(jobs);
    }

    fn decrypt(outcomes: &mut Self::Response, trip: &mut RoundTrip) {
        trip.inserted(outcomes);
    }
}

fn decrypt_claims(jobs: &mut [ClaimedJob], trip: &RoundTrip) {
    jobs.iter_mut().for_each(|job| trip.decrypt_job(&mut job.spec));
}

impl Payloads for ClaimDue {
    fn decrypt(jobs: &mut Self::Response, trip: &mut RoundTrip) {
        decrypt_claims(jobs, trip);
    }
}

impl Payloads for ClaimAndReport {
    fn decrypt(claimed: &mut Self::Response, trip: &mut RoundTrip) {
        decrypt_claims(&mut claimed.jobs, trip);
    }
}

impl Payloads for Readopt {
    fn decrypt(jobs: &mut Self::Response, trip: &mut RoundTrip) {
        decrypt_claims(jobs, trip);
    }
}

impl Payloads for Transfer {
    fn decrypt(transferred: &mut Self::Response, trip: &mut RoundTrip) {
        transferred.iter_mut().for_each(|it| decrypt_claims(it.job.as_mut_slice(), trip));
    }
}

impl Payloads for Finish {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { ended, reassigned: _, runs: _ } = self;
        for FinishedAttempt { claim, disposition } in ended {
            if let Disposition::Succeeded(result) = disposition {
                trip.encrypt(PayloadKind::Result, Binding::Job(claim.job), result);
            }
        }
    }
}

impl Payloads for FinishAndClaim {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        self.0.encrypt(trip);
    }

    fn decrypt((_, claimed): &mut Self::Response, trip: &mut RoundTrip) {
        claimed.iter_mut().for_each(|claimed| ClaimAndReport::decrypt(claimed, trip));
    }
}

fn decrypt_rows(rows: &mut [JobRow], trip: &mut RoundTrip) {
    for row in rows {
        if let Some(Recorded::Succeeded(result)) = &mut row.recorded {
            trip.decrypt(PayloadKind::Result, Binding::Job(row.id), result);
        }
    }
}

impl Payloads for Lookup {
    fn decrypt(rows: &mut Self::Response, trip: &mut RoundTrip) {
        decrypt_rows(rows, trip);
    }
}

impl Payloads for ReadPrerequisites {
    fn decrypt(page: &mut Self::Response, trip: &mut RoundTrip) {
        decrypt_rows(&mut page.jobs, trip);
    }
}

impl Payloads for ReadJob {
    fn decrypt(record: &mut Self::Response, trip: &mut RoundTrip) {
        let Some(record) = record else { return };
        trip.decrypt_job(&mut record.spec);
        if let Some(result) = &mut record.result {
            trip.decrypt(PayloadKind::Result, Binding::Tenant(&record.spec.tenant), result);
        }
    }
}

impl Payloads for ReadIdentities {
    fn decrypt(jobs: &mut Self::Response, trip: &mut RoundTrip) {
        for job in jobs {
            if let Some(arguments) = &mut job.arguments {
                trip.decrypt(PayloadKind::Arguments, Binding::Tenant(&job.tenant), arguments);
            }
        }
    }
}

impl Payloads for AppendOutput {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { chunks } = self;
        for (claim, chunk, _) in chunks {
            trip.encrypt(PayloadKind::Output, Binding::Job(claim.job), &mut chunk.body);
        }
    }
}

impl Payloads for ReadOutput {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        trip.job = Some(self.job);
    }

    fn decrypt(chunks: &mut Self::Response, trip: &mut RoundTrip) {
        for chunk in chunks {
            trip.decrypt(PayloadKind::Output, trip.of_job(), &mut chunk.body);
        }
    }
}

impl Payloads for SwapSchedule {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { key: _, expected: _, version: _, record, index: _, is_edit: _, insert } = self;
        record.iter_mut().for_each(|record| trip.encrypt_schedule(record));
        insert.iter_mut().for_each(|insert| insert.encrypt(trip));
    }
}

impl Payloads for ReadSchedules {
    fn decrypt(schedules: &mut Self::Response, trip: &mut RoundTrip) {
        schedules.rows.iter_mut().for_each(|row| trip.decrypt_schedule(&mut row.record));
    }
}

// Flows.

impl Payloads for SaveStep {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self {
            claim,
            name,
            value,
            jobs,
            child_kind,
            owner: _,
            renews_attempts: _,
            version: _,
            forgets: _,
            withdraws: _,
            ran_ms: _,
        } = self;
        trip.job = Some(claim.job);
        match value {
            StepValue::Result(result) if holds_payload(name, result) => {
                trip.encrypt(PayloadKind::Step, trip.of_job(), result);
            }
            // The state of a backoff has only an error and counts.
            StepValue::Result(_)
            | StepValue::Backoff { .. }
            | StepValue::SleepMs(_)
            | StepValue::Wait { .. } => {}
        }
        if *child_kind == ChildKind::Undo {
            jobs.iter_mut().for_each(|it| trip.encrypt_compensation(claim.job, name, &mut it.spec));
        } else {
            trip.encrypt_inserts(jobs);
        }
    }

    fn decrypt(saved: &mut Self::Response, trip: &mut RoundTrip) {
        match saved {
            Saved::Answered(answer) => trip.decrypt_step(answer),
            Saved::Claimed(children) => trip.inserted(children),
            _ => {}
        }
    }
}

impl Payloads for AddNotes {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { job, run: _, name, notes } = self;
        if holds_payload(name, notes) {
            trip.encrypt(PayloadKind::Step, Binding::Job(*job), notes);
        }
    }
}

fn decrypt_steps(steps: &mut [StepRecord], trip: &mut RoundTrip) {
    steps.iter_mut().filter_map(|it| it.result.as_mut()).for_each(|it| trip.decrypt_step(it));
}

impl Payloads for ReadSteps {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        trip.job = Some(self.job);
    }

    fn decrypt(steps: &mut Self::Response, trip: &mut RoundTrip) {
        decrypt_steps(steps, trip);
    }
}

impl Payloads for ReadFlow {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        trip.job = Some(self.job);
    }

    fn decrypt(flow: &mut Self::Response, trip: &mut RoundTrip) {
        decrypt_steps(&mut flow.steps, trip);
    }
}

impl Payloads for ResumeFlow {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        trip.job = Some(self.job);
    }

    fn decrypt(changes: &mut Self::Response, trip: &mut RoundTrip) {
        decrypt_steps(&mut changes.flow.steps, trip);
    }
}

impl Payloads for Continue {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { claim, run: _, arguments, unseen: _ } = self;
        trip.encrypt(PayloadKind::Arguments, Binding::Job(claim.job), arguments);
    }
}

impl Payloads for PostSignal {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { to, signal: _, id: _, payload, start, successor } = self;
        let to = match to {
            Receiver::Job { job } => Binding::Receiver(*job),
            Receiver::Holder { tenant, .. } => Binding::Tenant(tenant),
        };
        trip.encrypt(PayloadKind::Signal, to, payload);
        start.iter_mut().chain(successor).for_each(|job| trip.encrypt_job(&mut job.spec));
    }
}

impl Payloads for SignalAndClaim {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { signal, claim: _, known: _ } = self;
        signal.encrypt(trip);
    }

    fn decrypt(answer: &mut Self::Response, trip: &mut RoundTrip) {
        answer.claimed.iter_mut().for_each(|claimed| ClaimAndReport::decrypt(claimed, trip));
        trip.job = answer.started();
        answer.steps.iter_mut().for_each(|steps| ResumeFlow::decrypt(steps, trip));
    }
}

impl Payloads for PeekSignals {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        trip.job = Some(self.job);
    }

    fn decrypt(signals: &mut Self::Response, trip: &mut RoundTrip) {
        for signal in signals {
            if let Some(plain) = trip.decrypted(PayloadKind::Signal, trip.of_job(), signal) {
                *signal = plain;
            }
        }
    }
}

// Actors and serial chunks.

/// Decrypts the state that a request has read as its `nth`.
fn decrypt_state(state: &mut State, nth: usize, trip: &mut RoundTrip) {
    if let (Some(record), Some(tenant)) = (&mut state.record, trip.tenants.get(nth).cloned()) {
        trip.decrypt(PayloadKind::State, Binding::Tenant(&tenant), record);
    }
}

impl Payloads for ReadSerialChunk {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        trip.tenants = vec![self.key.tenant.clone()];
    }

    fn decrypt((state, followers): &mut Self::Response, trip: &mut RoundTrip) {
        decrypt_state(state, 0, trip);
        followers.iter_mut().for_each(|job| trip.decrypt_job(job));
    }
}

impl Payloads for CommitSerialChunk {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { leader, followers, change } = self;
        let leader = leader.iter_mut().map(|(claim, result)| (claim.job, result));
        for (job, result) in leader.chain(followers.iter_mut().map(|(job, it)| (*job, it))) {
            trip.encrypt(PayloadKind::Result, Binding::Job(job), result);
        }
        // The other keyed states are meshwork's own, and processes without the key need them.
        if let Some((key, _, State { record: Some(record), .. })) = change
            && is_address(&key.key)
        {
            trip.encrypt_state(&key.tenant, record);
        }
    }
}

impl Payloads for ReadActors {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        trip.tenants = self.keys.iter().map(|key| key.tenant.clone()).collect();
    }

    fn decrypt(rows: &mut Self::Response, trip: &mut RoundTrip) {
        rows.iter_mut().enumerate().for_each(|(nth, row)| decrypt_state(&mut row.state, nth, trip));
    }
}

impl Payloads for OpenTurns {
    // Stores do not read the arguments of a turn's probe.
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        trip.tenants = self.turns.iter().map(|turn| turn.key.tenant.clone()).collect();
    }

    fn decrypt(turns: &mut Self::Response, trip: &mut RoundTrip) {
        for (nth, turn) in turns.iter_mut().enumerate() {
            decrypt_state(&mut turn.state, nth, trip);
            match &mut turn.next {
                NextWork::Message(ClaimedJob { spec, .. }) | NextWork::Timer { spec, .. } => {
                    trip.decrypt_job(spec);
                }
                NextWork::Nothing | NextWork::Held | NextWork::Blocked => {}
            }
            turn.followers.iter_mut().for_each(|job| trip.decrypt_job(job));
        }
    }
}

impl Payloads for CloseTurns {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { owner: _, turns } = self;
        turns.iter_mut().for_each(|turn| encrypt_turn(Arc::make_mut(turn), trip));
    }
}

fn encrypt_turn(turn: &mut CloseTurn, trip: &mut RoundTrip) {
    let CloseTurn {
        key,
        known: _,
        state,
        leader,
        followers,
        calls,
        unread: _,
        waited_ms: _,
        fires,
        previous: _,
        deleted_timers: _,
        jobs,
        signals,
    } = turn;
    if let Some(State { record: Some(record), .. }) = state {
        trip.encrypt_state(&key.tenant, record);
    }
    let outcomes = leader.iter_mut().map(|it| &mut it.1);
    let outcomes = outcomes.chain(followers.iter_mut().map(|it| &mut it.1));
    for outcome in outcomes.chain(calls.iter_mut().map(|it| &mut it.1)) {
        trip.encrypt(PayloadKind::Result, Binding::Tenant(&key.tenant), &mut outcome.result);
    }
    calls.iter_mut().for_each(|(job, _)| trip.encrypt_job(job));
    for job in jobs.iter_mut().chain(fires.iter_mut().map(|it| &mut it.1)) {
        trip.encrypt_job(&mut job.spec);
    }
    signals.iter_mut().for_each(|signal| signal.encrypt(trip));
}

// Nodes.

impl Payloads for SwapParcels {
    fn encrypt(&mut self, trip: &mut RoundTrip) {
        let Self { node: _, first: _, outgoing } = self;
        outgoing.iter_mut().for_each(|(_, parcel)| trip.encrypt_parcel(parcel));
    }

    fn decrypt(parcels: &mut Self::Response, trip: &mut RoundTrip) {
        parcels.iter_mut().for_each(|parcel| trip.decrypt_parcel(&mut parcel.payload));
    }
}
