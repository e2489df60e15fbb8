//! Implements `meshwork retry`, which requeues dead and cancelled jobs.

use std::collections::{HashMap, HashSet};
use std::process::ExitCode;

use meshwork::{JobId, JobState, Recorded};
use meshwork_actors::store::dependants::cancelled_because_of;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::limits::LIST_MAX;
use meshwork_protocol::store::replay::Refusal;
use meshwork_protocol::store::{CheckReplay, Lookup, Replay};
use serde_json::json;

use crate::cli::jobs::args::RetryArgs;
use crate::cli::jobs::list::Pages;
use crate::cli::jobs::run_now;
use crate::cli::text::print;
use crate::cli::{database, output};

/// The number of refusals that are explained for jobs that the user did not name.
const REFUSALS_SHOWN: usize = 20;
/// The number of dependants that are counted for the offer to requeue them.
const OFFERED_MAX: usize = 1_000;

pub(crate) fn run(args: &RetryArgs) -> ExitCode {
    database::ask(args.store.db.as_ref(), async |store| {
        if args.now {
            return run_now::run(store, &args.ids, args.store.json).await;
        }
        let (mut queued, mut complaints, mut replaced) = (Vec::new(), Vec::new(), 0);
        for jobs in batches(store, args).await? {
            let replayed = store.call(Replay { jobs: jobs.clone() }).await.map_err(|error| {
                match queued.len() {
                    0 => error.to_string(),
                    count => format!("{error}; {count} jobs were requeued before this error"),
                }
            })?;
            let done: HashSet<&JobId> = replayed.iter().collect();
            let left = jobs.into_iter().filter(|job| !done.contains(job)).collect();
            complaints.extend(explain(store, args, left, &mut replaced).await?);
            queued.extend(replayed);
        }
        let of = if args.dependants { &[] } else { &queued[..] };
        let offered = cancelled_because_of(store, of, OFFERED_MAX).await;
        let offered = offered.map_err(|e| format!("{e}; {} jobs were requeued", queued.len()))?;
        report(args, &queued, &complaints, offered.len())?;
        if replaced > 0 {
            output::err(&format!(
                "debounced jobs that were skipped, because newer ones replaced them: {replaced}"
            ));
        }
        Ok(if complaints.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    })
}

/// Returns the jobs to requeue, in batches such that no job precedes the batch of its prerequisite.
async fn batches(store: &StoreHandle, args: &RetryArgs) -> Result<Vec<Vec<JobId>>, String> {
    let mut batches =
        if args.ids.is_empty() { listed(store, args).await? } else { vec![args.ids.clone()] };
    if args.dependants && (args.dead || !args.ids.is_empty()) {
        let dependants = cancelled_because_of(store, &batches.concat(), usize::MAX).await;
        let mut dependants = dependants.map_err(|e| e.to_string())?;
        // A named job may depend on one of the dependants, and then has to follow it.
        let found: HashSet<&JobId> = dependants.iter().collect();
        batches.iter_mut().for_each(|batch| batch.retain(|job| !found.contains(job)));
        if let Some(last) = batches.last_mut() {
            last.extend(dependants.drain(..dependants.len().min(LIST_MAX)));
        }
        batches.extend(dependants.chunks(LIST_MAX).map(<[JobId]>::to_vec));
    }
    Ok(batches)
}

/// Lists the dead jobs, or else the jobs that a prerequisite cancelled, with the oldest page first.
async fn listed(store: &StoreHandle, args: &RetryArgs) -> Result<Vec<Vec<JobId>>, String> {
    let query = args.of.query(&[if args.dead { JobState::Dead } else { JobState::Cancelled }]);
    let (mut pages, mut batches) = (Pages::new(store, query), Vec::new());
    while let Some(page) = pages.next(LIST_MAX).await? {
        let mut jobs: Vec<JobId> = page.into_iter().map(|job| job.id).collect();
        if !args.dead {
            let mut rows = store.call(Lookup { jobs }).await.map_err(|e| e.to_string())?;
            rows.retain(|row| row.recorded == Some(Recorded::DependencyFailed));
            jobs = rows.into_iter().map(|row| row.id).collect();
        }
        batches.push(jobs);
    }
    batches.reverse();
    Ok(batches)
}

/// Returns a line for each job of `left` that the user expected to be requeued. Debounced jobs
/// with outdated arguments are only counted in `replaced`, unless the user named them.
async fn explain(
    store: &StoreHandle,
    args: &RetryArgs,
    mut left: Vec<JobId>,
    replaced: &mut usize,
) -> Result<Vec<String>, String> {
    if left.is_empty() {
        return Ok(Vec::new());
    }
    let refusals = store.call(CheckReplay { jobs: left.clone() }).await;
    let refusals: HashMap<_, _> = refusals.map_err(|e| e.to_string())?.into_iter().collect();
    let is_outdated = |id: &mut JobId| {
        matches!(refusals.get(id), Some(Refusal::Replaced(_))) && !args.ids.contains(id)
    };
    *replaced += left.extract_if(.., is_outdated).count();
    let rows = store.call(Lookup { jobs: left.clone() }).await.map_err(|e| e.to_string())?;
    let states: HashMap<_, _> = rows.into_iter().map(|row| (row.id, row.state)).collect();
    let is_sweep = args.ids.is_empty() && !args.dead;
    let line = |id: JobId| {
        let is_named = args.ids.contains(&id);
        let Some(state) = states.get(&id) else {
            return is_named.then(|| format!("{id} was not found"));
        };
        let reason = match refusals.get(&id) {
            Some(Refusal::PrerequisiteFailed(..) | Refusal::PrerequisiteMissing) if is_sweep => {
                return None;
            }
            Some(refusal) => refusal.to_string(),
            None if matches!(state, JobState::Dead | JobState::Cancelled) => {
                "it changed while this command ran; try again".to_owned()
            }
            None if is_named && !args.dependants => {
                "only dead or cancelled jobs can be retried".to_owned()
            }
            None => return None,
        };
        Some(format!("{id} is {state}: {reason}"))
    };
    Ok(left.into_iter().filter_map(line).collect())
}

fn report(
    args: &RetryArgs,
    queued: &[JobId],
    complaints: &[String],
    offered: usize,
) -> Result<(), String> {
    let mut result = if args.ids.is_empty() {
        json!({ "queued": queued.len(), "left": complaints.len() })
    } else {
        json!({ "queued": queued.len(), "ids": queued })
    };
    if offered > 0 {
        result["dependants"] = offered.into();
    }
    let result =
        if args.store.json { format!("{result}\n") } else { format!("queued: {}\n", queued.len()) };
    print(result.as_bytes())?;
    let shown = args.ids.len() + REFUSALS_SHOWN;
    complaints.iter().take(shown).for_each(|line| output::err(line));
    if complaints.len() > shown {
        output::err(&format!("further jobs that were not requeued: {}", complaints.len() - shown));
    }
    if offered > 0 {
        let count = if offered < OFFERED_MAX { "" } else { " or more" };
        let command = if args.dead {
            "run `meshwork retry --dependants`"
        } else {
            "run this command again with --dependants"
        };
        output::err(&format!(
            "jobs that were cancelled because of the requeued jobs: {offered}{count}; to requeue \
             them too, {command}"
        ));
    }
    Ok(())
}
