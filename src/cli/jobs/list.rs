//! Implements `meshwork jobs`, which lists the jobs in a store or shows one in detail.

use std::process::ExitCode;

use meshwork::{JobId, JobState};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::limits::{LIST_MAX, PREREQUISITES_PAGE_MAX};
use meshwork_protocol::store::search::Walk;
use meshwork_protocol::store::{
    JobQuery, JobSummary, Lookup, ReadJob, ReadPrerequisites, ReadSteps,
};

use crate::cli::database;
use crate::cli::jobs::args::JobsArgs;
use crate::cli::jobs::{show, waits};
use crate::cli::output;
use crate::cli::text::print;

/// Most jobs that people are shown of those that one waits for.
const AWAITED_SHOWN: usize = 20;
/// Bounds the search for one more job than `--limit`, which only decides about a hint.
const SCANS_PER_PAGE: usize = 50;

/// Lists jobs, or shows one.
pub(crate) fn run(args: &JobsArgs) -> ExitCode {
    database::ask(args.store.db.as_ref(), async |store| match args.id {
        Some(id) => one(store, id, args.store.json).await,
        None => list(store, args).await,
    })
}

async fn one(store: &StoreHandle, job: JobId, json: bool) -> Result<ExitCode, String> {
    let record = store.call(ReadJob { job }).await.map_err(|e| e.to_string())?;
    let record = record.ok_or_else(|| format!("the store has no job {job}"))?;
    // The id of a duplicate from the inbox stands for another job.
    let job = record.spec.id;
    // The record does not say why a job was cancelled; another life may have begun since it was read.
    let row = store.call(Lookup { jobs: vec![job] }).await.map_err(|e| e.to_string())?.pop();
    let row = row.filter(|row| row.state == record.summary.state);
    let outcome = row.and_then(|row| row.recorded);
    let after = awaited(store, job, if json { usize::MAX } else { AWAITED_SHOWN }).await?;
    let waits = waits::of(store, &record.summary).await?;
    let steps = store.call(ReadSteps { job }).await.map_err(|e| e.to_string())?;
    let text = if json {
        format!("{}\n", show::record_json(&record, outcome.as_ref(), &after, &waits, &steps))
    } else {
        show::record(&record, outcome.as_ref(), &after, &waits, &steps)
    };
    print(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// The first `max` jobs that one waits for, or has, without their results: there may be many.
async fn awaited(
    store: &StoreHandle,
    job: JobId,
    max: usize,
) -> Result<Vec<(JobId, JobState)>, String> {
    let (mut jobs, mut from) = (Vec::new(), Some(0));
    while let Some(next) = from.filter(|_| jobs.len() < max) {
        let max = (max - jobs.len()).min(PREREQUISITES_PAGE_MAX);
        let page = store.call(ReadPrerequisites { job, from: next, max }).await;
        let page = page.map_err(|e| e.to_string())?;
        jobs.extend(page.jobs.into_iter().map(|job| (job.id, job.state)));
        from = page.next;
    }
    Ok(jobs)
}

async fn list(store: &StoreHandle, args: &JobsArgs) -> Result<ExitCode, String> {
    let now_ms = unix_ms();
    let mut query = args.of.query(&args.state);
    query.statuses.clone_from(&args.status);
    query.key.clone_from(&args.key);
    query.accepted_from_ms = args.since.map(|past| past.unix_ms(now_ms));
    query.accepted_before_ms = args.older_than.map(|past| past.unix_ms(now_ms));
    let limit = if args.limit == 0 { usize::MAX } else { args.limit };
    let mut pages = Pages::new(store, query);
    let (mut listed, mut is_first) = (Vec::new(), true);
    let mut left = limit;
    while left > 0
        && let Some(jobs) = pages.next(left.min(LIST_MAX)).await?
    {
        left -= jobs.len();
        let jobs = waits::explain(store, jobs).await?;
        let text = if args.store.json {
            jobs.iter().map(|job| format!("{}\n", show::to_json(job))).collect()
        } else {
            listed.extend(jobs);
            if listed.len() < LIST_MAX {
                continue;
            }
            table_part(&std::mem::take(&mut listed), std::mem::take(&mut is_first), now_ms)
        };
        if !print(text.as_bytes())? {
            return Ok(ExitCode::SUCCESS);
        }
    }
    if !listed.is_empty() {
        print(table_part(&listed, is_first, now_ms).as_bytes())?;
    } else if is_first && !args.store.json {
        print(b"no jobs\n")?;
    }
    if left == 0 && pages.next(1).await?.is_some_and(|jobs| !jobs.is_empty()) {
        output::err(&format!("more jobs match than the {limit} shown; use --limit 0 to list all"));
    }
    Ok(ExitCode::SUCCESS)
}

/// Formats one part of a listing. Columns are aligned within the part, and only the first part has
/// a header.
fn table_part(jobs: &[waits::Listed], is_first: bool, now_ms: u64) -> String {
    let table = show::table(jobs, now_ms);
    match table.split_once('\n') {
        // The layout for narrow terminals has no header.
        Some((header, rows)) if !is_first && header.trim_start().starts_with("job ") => rows.into(),
        _ => table,
    }
}

/// The jobs of a query, page by page.
pub(super) struct Pages<'a> {
    store: &'a StoreHandle,
    walk: Walk,
}

impl<'a> Pages<'a> {
    pub(super) fn new(store: &'a StoreHandle, query: JobQuery) -> Self {
        Self { store, walk: Walk::new(query, None) }
    }

    /// Returns the next page, of at most `max` jobs. A short or empty one may be followed by others.
    pub(super) async fn next(&mut self, max: usize) -> Result<Option<Vec<JobSummary>>, String> {
        let (mut jobs, mut scans) = (Vec::new(), 0);
        while jobs.len() < max
            && scans < SCANS_PER_PAGE
            && let Some(scan) = self.walk.scan(max - jobs.len())
        {
            let scanned = self.store.call(scan).await.map_err(|e| e.to_string())?;
            jobs.extend(scanned.hits.into_iter().map(|(_, hit)| hit.summary));
            self.walk.advance(scanned.next);
            scans += 1;
        }
        Ok((scans > 0).then_some(jobs))
    }
}
