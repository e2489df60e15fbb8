//! Keeps the order of a gate's waiting jobs across lanes that different nodes serve.
//!
//! A *rival* of a claim is a job that waits at the same gate, in a lane that the claim cannot take
//! from. Before the claim takes a job, it leaves one permit for each rival that sorts before that
//! job. The claim also reports the rival's lane, so that the claiming node can notify the nodes
//! that serve that lane.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;

use super::meter::{GateRows, GateUsage};
use super::order::{JobSortKey, ParkedJob};
use crate::fair::ClaimFilter;
use crate::id::Tenant;
use crate::job::queue::{HandlerQueue, queue_name};
use crate::sort::OrderBy;
use crate::store::jobs::affinity::Rival;
use crate::store::jobs::claims::{AffinityFilter, DueJobs};
use crate::store::limits::bounds::RIVALS_MAX;
use crate::store::limits::rules::LimitScope;

/// The waiting jobs of all nodes, in queues that are not paused.
#[allow(clippy::missing_errors_doc, reason = "every error is the store's")]
pub trait WaitingJobs: GateRows {
    /// Lists the lanes with parked jobs of `key`, or the lanes with queued jobs if `key` is `None`.
    /// Each lane is paired with whether the claiming node serves it.
    fn waiting_lanes(&self, key: Option<&str>) -> Result<Vec<(HandlerQueue, bool)>, Self::Error>;

    /// Returns the first `max` parked jobs of a limit key in a lane, by priority, tenant and age. With
    /// `after`, only the jobs of that priority and of later tenants count. The list stays
    /// [within](ParkedJob::within) `tokens`.
    fn parked(
        &self,
        lane: &HandlerQueue,
        key: &str,
        after: Option<(i16, &Tenant)>,
        max: usize,
        tokens: u64,
    ) -> Result<Vec<ParkedJob>, Self::Error>;

    /// Returns the result of [`first_queued`] for a lane.
    fn queued(
        &self,
        lane: &HandlerQueue,
        tenant: Option<&Tenant>,
        max: usize,
    ) -> Result<Vec<JobSortKey>, Self::Error>;
}

/// Returns up to `max` queued jobs of `tenant` in a lane, highest priority first. Without a
/// `tenant`, uses the first tenant of each priority.
///
/// # Errors
/// Returns any error from `due`.
pub fn first_queued<D: DueJobs>(
    due: &mut D,
    lane: D::Handler,
    tenant: Option<&Tenant>,
    max: usize,
) -> Result<Vec<JobSortKey>, D::Error> {
    let (mut sort_keys, mut level) = (Vec::new(), Some(i16::MAX));
    while let Some(priority) = level.filter(|_| sort_keys.len() < max) {
        let tenant = match tenant {
            Some(tenant) => Some(tenant.clone()),
            None => due.head(lane, priority, None)?.map(|job| job.tenant),
        };
        if let Some(tenant) = tenant {
            let jobs =
                due.jobs(AffinityFilter::Any, lane, priority, &tenant, max - sort_keys.len())?;
            sort_keys.extend(jobs.iter().map(|job| (Reverse(priority), job.due_ms, job.seq)));
        }
        level = due.level(lane, priority)?;
    }
    Ok(sort_keys)
}

/// The jobs of other nodes that compete with one claim for permits. Gates are identified by their
/// indexes in `Meter::readings`.
#[derive(Debug, Default)]
pub(super) struct Rivals {
    /// The sorted rivals at each gate checked so far.
    at_gate: IndexMap<usize, Vec<(JobSortKey, HandlerQueue)>>,
    /// The gates at which the claim has left a permit for a rival.
    pub(super) contested: BTreeSet<usize>,
    /// The lanes for which the claim has left permits, each with its first job.
    pub(super) lanes: BTreeMap<HandlerQueue, Rival>,
}

impl Rivals {
    /// Returns `true` if all free permits of a gate must be left for rivals that sort before
    /// `sort_key`.
    pub(super) fn fill<S: WaitingJobs>(
        &mut self,
        store: &S,
        except: &ClaimFilter,
        (gate, reading): (usize, &GateUsage),
        sort_key: JobSortKey,
    ) -> Result<bool, S::Error> {
        let room = usize::try_from(reading.room()).unwrap_or(usize::MAX);
        let Some(overtaken) = except.yields_except.as_ref().filter(|_| room <= RIVALS_MAX) else {
            return Ok(false);
        };
        let rivals = match self.at_gate.get(&gate) {
            Some(known) => known,
            None => {
                self.at_gate.entry(gate).or_insert(find(store, except, overtaken, reading, room)?)
            }
        };
        let is_filled = rivals.partition_point(|(rival, _)| *rival < sort_key) >= room;
        for &((Reverse(priority), _, seq), ref lane) in
            rivals.iter().take(room).filter(|_| is_filled)
        {
            self.contested.insert(gate);
            self.lanes.entry(lane.clone()).or_insert(Rival { priority, seq });
        }
        Ok(is_filled)
    }
}

fn find<S: WaitingJobs>(
    store: &S,
    except: &ClaimFilter,
    overtaken: &BTreeSet<HandlerQueue>,
    GateUsage { gate: (scope, name), .. }: &GateUsage,
    max: usize,
) -> Result<Vec<(JobSortKey, HandlerQueue)>, S::Error> {
    let mut rivals = Vec::new();
    for (lane, is_served) in store.waiting_lanes((*scope == LimitScope::Key).then_some(name))? {
        let is_excluded =
            except.handlers.contains(&lane.handler) || except.queues.contains(&lane.queue);
        let sort_keys = match scope {
            _ if (is_served && !is_excluded) || overtaken.contains(&lane) => continue,
            LimitScope::Key => store
                .parked(&lane, name, None, max, u64::MAX)?
                .into_iter()
                .map(|it| it.job)
                .collect(),
            LimitScope::Tenant => store.queued(&lane, Tenant::new(name).ok().as_ref(), max)?,
            LimitScope::Queue if queue_name(lane.queue.as_ref()) != &**name => continue,
            LimitScope::Handler if lane.handler.as_str() != &**name => continue,
            LimitScope::Queue | LimitScope::Handler => store.queued(&lane, None, max)?,
        };
        rivals.extend(sort_keys.into_iter().map(|sort_key| (sort_key, lane.clone())));
    }
    rivals.order_by(Ord::cmp);
    Ok(rivals)
}
