//! Delivers the schedulers' requests to the store, and lets a test act as an operator of schedules.

use super::{Swap, World};
use crate::dispatch::deque::PendingInserts;
use crate::dispatch::notice::Notice;
use crate::id::JobId;
use crate::schedule::messages::{Input, ScheduleCall};
use crate::schedule::{ScheduleDefinition, ScheduleRecord, Timetable, record};
use crate::sim::host::HostIx;
use crate::sim::jobs::{self, Message, Periodic};
use crate::sim::machines;
use crate::sim::state::{Event, JobsEvent};
use crate::sim::store::Applied;
use crate::store::{
    Apply, JobTable, Leases, ReadSchedules, Request, ScheduleRow, StoreError, StoreResult,
    SwapSchedule, Swapped,
};
use crate::wire::nudge::Nudge;

fn unavailable() -> StoreError {
    StoreError::Failed("the store is unavailable (simulated failure)".into())
}

impl World {
    /// Makes a host run a scheduler with these declarations in its settings, now and after restarts.
    pub fn declare(&mut self, host: HostIx, declared: Vec<ScheduleDefinition>) {
        let (seed, now) = (self.rng.u64(..), self.now());
        let it = &mut self.hosts[host];
        it.schedules = Some(declared.clone());
        if let Some(jobs) = it.machines.as_mut().and_then(|machines| machines.jobs.as_mut()) {
            jobs.declare(it.clock.at(now), declared, seed);
            self.deliver(host, machines::Input::Jobs(Message::Schedules(Input::Sweep)));
        }
    }

    /// Returns the stored state of a schedule.
    pub fn schedule_record(&mut self, key: &str) -> Option<ScheduleRecord> {
        ScheduleRecord::decode(&self.schedule_row(key)?)
    }

    /// Changes a schedule in the store, as an operator's command does. `change` receives the record
    /// and the store's time.
    pub fn edit_schedule(
        &mut self,
        key: &str,
        change: impl FnOnce(Option<ScheduleRecord>, u64) -> Option<ScheduleRecord>,
    ) {
        let row = self.schedule_row(key);
        let record =
            change(row.as_ref().and_then(ScheduleRecord::decode), self.store_time().unix_ms);
        let timetable = record.as_ref().and_then(|it| Periodic::of(&it.definition));
        let (timetable, version) =
            (timetable.as_ref().map(|it| it as &dyn Timetable), self.rng.i64(1..));
        let edit =
            record::edit(key.into(), row.as_ref(), version, record.as_ref(), timetable, Vec::new());
        self.apply_now(&edit).expect("the model does not fail");
    }

    fn apply_now<R: Request>(&mut self, request: &R) -> StoreResult<R::Response>
    where
        JobTable: Apply<R>,
    {
        let now = self.store_time();
        self.with_jobs_mut().store.table.apply(now, request)
    }

    fn schedule_row(&mut self, key: &str) -> Option<ScheduleRow> {
        self.apply_now(&ReadSchedules::one(key)).ok()?.rows.pop()
    }

    pub(super) fn ask_of_schedules(&mut self, host: HostIx, call: ScheduleCall) {
        let (after, process) = (self.store_delay(), self.hosts[host].process);
        self.schedule_jobs(after, JobsEvent::Schedules { host, process, call: Box::new(call) });
    }

    /// Applies a request, even if the process that sent it has died since.
    pub(super) fn serve_schedule_request(
        &mut self,
        host: HostIx,
        process: u64,
        call: &ScheduleCall,
    ) {
        let store = &self.with_jobs().store;
        let (is_unreachable, faults) = (store.unreachable.contains(&host), store.faults.clone());
        let is_refused = is_unreachable || self.rng.f64() < faults.failing;
        let has_failed = is_refused || self.rng.f64() < faults.losing + faults.doubting;
        let input = match call {
            ScheduleCall::Read(_) if has_failed => Input::Read(Err(unavailable())),
            ScheduleCall::Read(read) => Input::Read(self.apply_now(read)),
            ScheduleCall::Leases if has_failed => Input::Leases(Err(unavailable())),
            ScheduleCall::Leases => Input::Leases(self.apply_now(&Leases)),
            ScheduleCall::Swap(_) if is_refused => Input::Swapped(Err(unavailable())),
            ScheduleCall::Swap(swap) => {
                let response = self.swap(host, swap);
                Input::Swapped(if has_failed { Err(unavailable()) } else { response })
            }
        };
        let (after, input) = (self.store_delay(), machines::Input::Jobs(Message::Schedules(input)));
        self.schedule(after, Event::Input { host, process, input });
    }

    fn swap(&mut self, host: HostIx, swap: &SwapSchedule) -> StoreResult<Swapped> {
        let (now, before) = (self.store_time(), self.schedule_record(&swap.key));
        // The job invariants treat a schedule's compare-and-swap as an insert. First submit that
        // insert with a forced failure, so that the simulated store starts tracking the new jobs
        // without creating them.
        let insert = swap.insert.clone().map(|insert| {
            let mut pending = PendingInserts::default();
            pending.push(Vec::new(), insert.jobs[0].spec.id);
            let batch = pending.take().into_iter().next().expect("a batch was pushed");
            let call = jobs::SimStoreCall::Insert(batch, insert);
            self.with_jobs_mut().store.apply(now, call, Some(unavailable()), None).1
        });
        let response = self.apply_now(swap);
        let mut created: Vec<JobId> = Vec::new();
        if let Some(insert) = insert {
            let applied = Applied { changes: self.with_jobs_mut().store.take_changes(), ..insert };
            created.extend(applied.inserted().iter().map(|spec| spec.id));
            self.check_store(host, &applied);
        }
        if let (Ok(Swapped::Yes), Some(after)) = (&response, self.schedule_record(&swap.key)) {
            let jobs = swap.insert.iter().flat_map(|insert| &insert.jobs);
            let jobs = jobs.map(|job| (job.spec.id, created.contains(&job.spec.id))).collect();
            let swap = Swap { before, after, jobs };
            self.check_invariants(host, |world, invariant| invariant.check_swap(world, &swap));
        }
        if let Some(priority) = self.with_jobs_mut().store.table.take_released() {
            for host in 0..self.hosts.len() {
                self.notify(host, Notice::Nudge(Nudge::now(priority)));
            }
        }
        response
    }
}
