//! Counts the rows that schedulers read and write in a store with many schedules.

use std::collections::VecDeque;
use std::time::Duration;

use meshwork_protocol::machine::Machine;
use meshwork_protocol::schedule::messages::{Effect, Input, ScheduleCall};
use meshwork_protocol::schedule::record::edit;
use meshwork_protocol::schedule::{
    CatchUp, ScheduleDefinition, ScheduleRecord, ScheduleSource, Scheduler,
};
use meshwork_protocol::sim::jobs::{Periodic, Scripts};
use meshwork_protocol::store::clock::StoreTime;
use meshwork_protocol::store::{Apply, JobTable, SwapSchedule, Swapped};
use meshwork_protocol::time::Instant;

const HOUR_MS: u64 = 3_600_000;

/// The time that the store takes for each swap.
const SWAP_MS: u64 = 20;

/// Schedulers that take turns sending one request each to the model.
struct Bench {
    table: JobTable,
    nodes: Vec<(Scheduler<Scripts>, VecDeque<ScheduleCall>)>,
    now_ms: u64,
    reads: usize,
    rows_read: usize,
    lost_swaps: usize,
    /// The tenant of each enqueued tick, and by how many milliseconds the tick was late.
    ticks: Vec<(String, u64)>,
}

impl Bench {
    fn new(nodes: u64) -> Self {
        let node = |n| {
            (
                Scheduler::new(format!("n{n}").parse().unwrap(), Scripts, Vec::new(), n),
                VecDeque::new(),
            )
        };
        let (table, nodes) = (JobTable::default(), (0..nodes).map(node).collect());
        Self { table, nodes, now_ms: 0, reads: 0, rows_read: 0, lost_swaps: 0, ticks: Vec::new() }
    }

    fn time(&self) -> StoreTime {
        StoreTime { unix_ms: self.now_ms, monotonic_ms: self.now_ms }
    }

    fn creation(tenant: &str, name: u64, every_ms: u64) -> SwapSchedule {
        let periodic = Periodic { every_ms, takes_ms: 1, is_unique: false };
        let definition = periodic.define(&name.to_string(), CatchUp::Skip, ScheduleSource::Added);
        let definition = ScheduleDefinition { tenant: tenant.parse().unwrap(), ..definition };
        let record = ScheduleRecord::define(None, &definition, 0);
        edit(definition.key(), None, name as i64, Some(&record), Some(&periodic), Vec::new())
    }

    fn add(&mut self, tenant: &str, name: u64, every_ms: u64) {
        assert_eq!(
            self.table.apply(self.time(), &Self::creation(tenant, name, every_ms)),
            Ok(Swapped::Yes)
        );
    }

    fn serve(&mut self, call: ScheduleCall) -> Input {
        match call {
            ScheduleCall::Read(read) => {
                let response = self.table.apply(self.time(), &read).unwrap();
                self.reads += 1;
                self.rows_read += response.rows.len();
                Input::Read(Ok(response))
            }
            ScheduleCall::Swap(swap) => {
                let response = self.table.apply(self.time(), &swap);
                self.now_ms += SWAP_MS;
                if response == Ok(Swapped::Yes) {
                    for job in swap.insert.iter().flat_map(|it| &it.jobs) {
                        self.ticks.push((
                            job.spec.tenant.to_string(),
                            self.now_ms - job.spec.id.unix_ms(),
                        ));
                    }
                } else {
                    self.lost_swaps += 1;
                }
                Input::Swapped(response)
            }
            ScheduleCall::Leases => unreachable!("no schedule is declared"),
        }
    }

    fn run_until(&mut self, end_ms: u64) {
        while self.now_ms < end_ms {
            for n in 0..self.nodes.len() {
                let response = self.nodes[n].1.pop_front().map(|call| self.serve(call));
                let (now, (node, calls)) =
                    (Instant::ZERO + Duration::from_millis(self.now_ms), &mut self.nodes[n]);
                match response {
                    Some(response) => node.handle(now, response),
                    None => node.handle_timeout(now),
                }
                while let Some(effect) = node.poll_effect() {
                    if let Effect::Store(call) = effect {
                        calls.push_back(call);
                    }
                }
            }
            self.now_ms += u64::from(self.nodes.iter().all(|(_, calls)| calls.is_empty()));
        }
    }

    fn delays_ms(&self, tenant: &str) -> Vec<u64> {
        self.ticks.iter().filter(|(of, _)| of == tenant).map(|(_, late_ms)| *late_ms).collect()
    }
}

#[test]
fn scheduler_reads_only_the_due_rows_of_100_000_schedules() {
    let cost = |idle: u64| {
        let mut bench = Bench::new(1);
        (0..idle).for_each(|n| bench.add(&format!("t{}", n % 5_000), n, HOUR_MS));
        (0..10).for_each(|n| bench.add("busy", n, 10_000));
        bench.run_until(35_000);
        (bench.ticks.len(), bench.rows_read, bench.reads)
    };
    let (ticks, rows_read, reads) = cost(100_000);
    assert_eq!((ticks, rows_read), (30, 30));
    assert_eq!(cost(0), (ticks, rows_read, reads));
}

#[test]
fn backlog_of_one_tenant_delays_other_tenants_by_a_few_pages_and_loses_no_tick() {
    let mut bench = Bench::new(1);
    // The backlog takes 100 s, and has 50 due times.
    (0..5_000).for_each(|n| bench.add("big", n, 200_000 + n % 50));
    bench.add("small", 0, 7_000);
    bench.run_until(390_000);
    let (big, small) = (bench.delays_ms("big"), bench.delays_ms("small"));
    assert_eq!((big.len(), small.len()), (5_000, 55));
    assert!(big.iter().max() > Some(&90_000), "there was no backlog");
    assert!(small.iter().max() < Some(&(4 * 64 * SWAP_MS)), "{small:?}");
    assert!(bench.rows_read < 2 * bench.ticks.len(), "{} rows were read", bench.rows_read);
}

#[test]
fn nodes_do_not_race_each_other_through_a_backlog() {
    let mut bench = Bench::new(3);
    (0..2_000).for_each(|n| bench.add("big", n, 100_000));
    bench.run_until(190_000);
    assert_eq!(bench.ticks.len(), 2_000);
    assert!(bench.lost_swaps < 200, "{} swaps were lost", bench.lost_swaps);
}

#[test]
fn unreadable_schedules_do_not_hide_the_due_ones_behind_them() {
    let mut bench = Bench::new(1);
    for n in 100..300 {
        let swap = SwapSchedule { record: Some("?".into()), ..Bench::creation("acme", n, 10_000) };
        assert_eq!(bench.table.apply(bench.time(), &swap), Ok(Swapped::Yes));
    }
    bench.add("acme", 999, 10_000);
    bench.run_until(35_000);
    assert_eq!(bench.ticks.len(), 3);
}
