//! Implements `meshwork retry`, which requeues dead and cancelled jobs, and resumes and rewinds flows.

use std::process::ExitCode;

use meshwork_actors::admin::Rerun;
use meshwork_actors::admin::{Admin, Retried, RetrySelection, Skipped};
use meshwork_protocol::flow::notes::Amendment;
use meshwork_protocol::store::jobs::retry::RetryRefusal;
use meshwork_protocol::store::{BulkAction, StoreError};
use serde_json::json;

use crate::JobId;
use crate::admin::JobState;
use crate::cli::database::{self, Fallible};
use crate::cli::jobs::args::RetryArgs;
use crate::cli::jobs::change;
use crate::cli::output;
use crate::cli::text::print;

/// The maximum number of refused retries that are explained. Each job that the user named by id
/// raises this maximum by one.
const REFUSALS_SHOWN: usize = 20;
/// The maximum number of cancelled dependants that are counted when suggesting `--dependants`.
const OFFERED_MAX: usize = 1_000;

pub(crate) fn run(args: &RetryArgs) -> ExitCode {
    database::with_admin(args.keys.on(args.store.db.as_ref()), async |admin| {
        if args.now {
            let due = admin.apply_all(BulkAction::RunNow, args.ids.clone()).await?;
            return change::report(admin, BulkAction::RunNow, &args.ids, &due, args.store.json)
                .await;
        }
        let amendment = args.accept_changes.then_some(Amendment::AcceptChanges);
        let amendment = args.step.as_deref().map(Amendment::Reopen).or(amendment);
        if let Some(how) = args.from.as_deref().map(Rerun::From).or(amendment.map(Rerun::Amended)) {
            return rewind(admin, args, how).await;
        }
        let mut done = Retried::default();
        let change = async |jobs| admin.apply(BulkAction::Retry, jobs).await;
        let result = admin.retry(selection(args), &mut done, change).await;
        let Retried { mut queued, left } = done;
        let count = queued.len();
        let failed = |error: StoreError| match count {
            0 => error.to_string(),
            _ => format!("{error}; {count} jobs were requeued before this error"),
        };
        admin.mark_job(count > 0, BulkAction::Retry.mark(&queued)).await;
        result.map_err(failed)?;
        let of = if args.dependants { &[] } else { &queued[..] };
        let offered = admin.cancelled_because_of(of, OFFERED_MAX).await.map_err(failed)?;
        if !args.ids.is_empty() {
            queued = admin.with_bursts(queued).await.map_err(failed)?;
        }
        let (complaints, replaced) = explain(args, left);
        report(args, &queued, &complaints, offered.len())?;
        if replaced > 0 {
            output::err(&format!(
                "debounced jobs that were skipped, because newer ones replaced them: {replaced}"
            ));
        }
        Ok(if complaints.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    })
}

async fn rewind(admin: Admin<'_>, args: &RetryArgs, how: Rerun<'_>) -> Fallible<ExitCode> {
    let mut left = Vec::new();
    let jobs = admin.batches(selection(args), &mut left).await?.concat();
    let (mut queued, mut complaints) = (Vec::new(), explain(args, left).0);
    let result = admin.rewind_all(jobs, how, args.ids.is_empty(), |job, result| match result {
        Ok(()) => queued.push(job),
        Err(refusal) => complaints.push(refusal.to_string()),
    });
    let result = result.await;
    admin.mark_job(!queued.is_empty(), BulkAction::Retry.mark(&queued)).await;
    let failed =
        |e: StoreError| format!("{e}; {} flows were rewound before this error", queued.len());
    result.map_err(failed)?;
    let offered = admin.cancelled_because_of(&queued, OFFERED_MAX).await.map_err(failed)?;
    report(args, &queued, &complaints, offered.len())?;
    Ok(if complaints.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn selection(args: &RetryArgs) -> RetrySelection {
    let (query, with_dependants) = (args.of.query(&[]), args.dependants);
    match args.ids[..] {
        [] if args.dead => RetrySelection::Dead { query, with_dependants },
        [] if args.halted => RetrySelection::Halted(query),
        [] => RetrySelection::Dependants(query),
        _ => RetrySelection::Jobs { jobs: args.ids.clone(), with_dependants },
    }
}

/// Returns an explanation for each job in `left` that the user expected to be requeued. Also
/// returns the number of debounced jobs that were replaced by newer jobs. A replaced job gets an
/// explanation only if the user named it.
fn explain(args: &RetryArgs, left: Vec<(JobId, Option<Skipped>)>) -> (Vec<String>, usize) {
    let mut replaced = 0;
    let is_sweep = args.ids.is_empty() && !args.dead;
    let line = |(id, skipped)| {
        let is_named = args.ids.contains(&id);
        let Some(Skipped { state, is_halted, refusal, reason }) = skipped else {
            return is_named.then(|| format!("{id} was not found"));
        };
        let is_expected = match refusal {
            Some(RetryRefusal::Replaced(_)) if !is_named => {
                replaced += 1;
                false
            }
            Some(RetryRefusal::PrerequisiteFailed(..) | RetryRefusal::PrerequisiteMissing) => {
                !is_sweep
            }
            Some(_) => true,
            None => {
                matches!(state, JobState::Dead | JobState::Cancelled)
                    || is_halted
                    || is_named && !args.dependants
            }
        };
        let state = if is_halted { "halted" } else { state.name() };
        is_expected.then(|| format!("{id} is {state}: {reason}"))
    };
    (left.into_iter().filter_map(line).collect(), replaced)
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
        let command = if args.dead || args.halted || args.from.is_some() {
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
