//! Takes a census of a store, in the bounded requests that [`Count`] plans.
//!
//! The requests are sent one at a time, so job traffic can run between any two of them. They only
//! read, and do not share a snapshot: a job that changes its status meanwhile may be missed or
//! counted twice.

use std::collections::BTreeMap;

use meshwork_protocol::durable::Holder;
use meshwork_protocol::durable::inspect::bounds::{ACTORS_PER_REQUEST, BYTES_PER_REQUEST};
use meshwork_protocol::id::{HandlerName, QueueName, Tenant};
use meshwork_protocol::overview::actors::{add_singletons, add_unreadable};
use meshwork_protocol::overview::count::{CensusBudget, CensusFindings, Count};
use meshwork_protocol::overview::sample::{cells, landmarks, recent};
use meshwork_protocol::overview::stuck;
use meshwork_protocol::sort::OrderBy;
use meshwork_protocol::store::inspect::actors::{ListKeys, ReadActors, after};
use meshwork_protocol::store::inspect::census::{
    CensusPart, LANES_MAX, Lane, ListLanes, ReadBasis, SampleArrivals, SampleJobs, Sampled,
    ScanJobs,
};
use meshwork_protocol::store::inspect::stuck::StuckCandidate;
use meshwork_protocol::store::{Describe, HandlersOf, Leases, ReadJob, ReadWaits, StoreResult};

use super::messages::{StoreHandle, StoreRequest};

/// The maximum number of singletons listed. Each is declared in code, so programs have far fewer.
const SINGLETONS_MAX: usize = 1_000;

/// The most jobs that one request samples. Each may have to be read from disk.
const SAMPLE_STEP: usize = 200;

/// Counts the jobs of `store`. The queues in `paused` and `known` are listed even if they are empty.
///
/// # Errors
///
/// Returns the error of the first request that fails.
pub async fn take_census(
    store: &StoreHandle,
    budget: CensusBudget,
    paused: &[(QueueName, u64)],
    known: &[QueueName],
) -> StoreResult<CensusFindings> {
    // The lanes are listed first, because on SQLite that request waits until the jobs in the inbox
    // table have been imported.
    let lanes = lanes(store).await?;
    let mut suspects = Vec::new();
    for request in stuck::requests(budget, &lanes) {
        suspects.extend(store.call(request).await?);
    }
    let basis = store.call(ReadBasis).await?;
    let mut sets = Vec::new();
    for &digest in &basis.sets {
        sets.extend(store.call(HandlersOf { digest }).await?);
    }
    let all = basis.seqs.clone();
    let mut count = Count::new(budget, basis, lanes);
    while let Some(scan) = count.next_scan() {
        let tallies = store.call(scan.clone()).await?;
        count.scanned(&scan, tallies);
    }
    let sample = count.cells();
    count.sampled(&sample, read(store, SampleJobs, sample.keys().copied().collect()).await?);

    if let Some(all) = all {
        let marks = read(store, SampleArrivals, landmarks(&all)).await?;
        let marks = marks.into_iter().filter(|(_, (_, accepted_ms))| count.is_recent(*accepted_ms));
        if let Some(oldest) = marks.map(|(seq, _)| seq).min() {
            let sample = cells(&recent(&all, oldest), &[], budget.arrivals);
            let found = read(store, SampleArrivals, sample.keys().copied().collect()).await?;
            count.arrived(&sample, found);
        }
    }
    let mut findings = count.finish(&sets, paused, known);
    add_unreadable(&mut findings, &suspects);
    examine(store, &mut findings, &suspects).await?;
    let singletons = read_singletons(store).await?;
    if !singletons.is_empty() {
        add_singletons(&mut findings, &singletons, &store.call(Leases).await?);
    }
    Ok(findings)
}

/// Reads the details of a few jobs that may be stuck, and adds the stuck ones to `findings`.
async fn examine(
    store: &StoreHandle,
    findings: &mut CensusFindings,
    suspects: &[StuckCandidate],
) -> StoreResult<()> {
    for job in stuck::failing(suspects) {
        if let Some(record) = unless_damaged(store.call(ReadJob { job }).await)? {
            stuck::add_failing(findings, &record);
        }
    }
    for (job, stop) in stuck::stopped(suspects) {
        if let Some(record) = unless_damaged(store.call(ReadJob { job }).await)? {
            stuck::add_stopped(findings, &record, stop);
        }
    }
    let jobs = stuck::behind(suspects);
    if !jobs.is_empty() {
        let fronts = stuck::fronts(unless_damaged(store.call(ReadWaits { jobs }).await)?);
        let mut fronts = unless_damaged(store.call(Describe::Jobs(fronts)).await)?;
        // Sorting makes every census report the same job for a lane.
        fronts.order_by_key(|it| it.id);
        for front in fronts {
            stuck::add_blocking(findings, front);
        }
    }
    Ok(())
}

/// Replaces a permanent error with an empty result, so that one unreadable job does not make every
/// census fail.
fn unless_damaged<T: Default>(read: StoreResult<T>) -> StoreResult<T> {
    read.or_else(|error| if error.is_retryable() { Err(error) } else { Ok(T::default()) })
}

/// Reads the records of the singletons, by name. A damaged record is skipped.
pub(crate) async fn read_singletons(store: &StoreHandle) -> StoreResult<Vec<(String, Holder)>> {
    let (tenant, mut singletons) = (Tenant::default_tenant().to_string(), Vec::new());
    let mut from = (tenant.clone(), Holder::KEY_PREFIX.to_owned());
    for _ in 0..SINGLETONS_MAX.div_ceil(ACTORS_PER_REQUEST) {
        let listed = store.call(ListKeys { from, max: ACTORS_PER_REQUEST }).await?;
        let names = listed.iter().map_while(|((of, key), _)| {
            key.strip_prefix(Holder::KEY_PREFIX).filter(|_| *of == tenant)
        });
        let names: Vec<_> = names.collect();
        if names.is_empty() {
            break;
        }
        let keys = names.iter().copied().map(Holder::key).collect();
        let rows =
            store.call(ReadActors { keys, messages_max: 1, bytes_max: BYTES_PER_REQUEST }).await?;
        for (name, row) in names.iter().zip(&rows).filter(|(_, row)| row.state.record.is_some()) {
            singletons
                .extend(Holder::decode(&row.state).map(|holder| ((*name).to_owned(), holder)));
        }
        if names.len() < ACTORS_PER_REQUEST {
            break;
        }
        from = after(&listed[ACTORS_PER_REQUEST - 1].0);
    }
    Ok(singletons)
}

/// Counts the halted flows of each handler exactly, without reading other flows.
pub(crate) async fn count_halted(store: &StoreHandle) -> StoreResult<BTreeMap<HandlerName, u64>> {
    let (mut lanes, mut halted) = (lanes(store).await?, BTreeMap::new());
    lanes.retain(|lane| lane.has_later);
    for lanes in lanes.chunks(LANES_MAX).map(<[Lane]>::to_vec) {
        let scan =
            ScanJobs { part: CensusPart::Distant, lanes, max: i32::MAX as usize, by_tenant: false };
        for tally in store.call(scan).await? {
            if tally.is_halted()
                && let Some(handler) = tally.handler
            {
                *halted.entry(handler).or_default() += tally.jobs;
            }
        }
    }
    Ok(halted)
}

async fn lanes(store: &StoreHandle) -> StoreResult<Vec<Lane>> {
    let mut lanes: Vec<Lane> = Vec::new();
    loop {
        let page = store.call(ListLanes { after: lanes.last().map(|lane| lane.id) }).await?;
        if page.is_empty() {
            return Ok(lanes);
        }
        lanes.extend(page);
    }
}

async fn read<T: Send + 'static, R: StoreRequest<Response = Sampled<T>>>(
    store: &StoreHandle,
    request: fn(Vec<u64>) -> R,
    seqs: Vec<u64>,
) -> StoreResult<Vec<(u64, T)>> {
    let (mut rest, mut all) = (&seqs[..], Vec::new());
    while !rest.is_empty() {
        let step = &rest[..rest.len().min(SAMPLE_STEP)];
        let Sampled { tried, found } = store.call(request(step.to_vec())).await?;
        rest = &rest[tried.clamp(1, step.len())..];
        all.extend(found);
    }
    Ok(all)
}
