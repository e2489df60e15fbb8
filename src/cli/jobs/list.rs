//! Implements `meshwork jobs`, which lists the jobs in a store or shows one in detail.

use std::process::ExitCode;

use meshwork_actors::admin::{Admin, Listed};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::store::Describe;
use meshwork_protocol::store::inspect::bounds::LIST_MAX;

use crate::JobId;
use crate::cli::database::{self, Fallible};
use crate::cli::jobs::args::JobsArgs;
use crate::cli::jobs::{follow, show, tree};
use crate::cli::output;
use crate::cli::text::print;

/// The maximum number of a job's prerequisites in the text output.
const AWAITED_SHOWN: usize = 20;

/// Lists jobs, or shows one.
pub(crate) fn run(args: &JobsArgs) -> ExitCode {
    if let Some(id) = args.id.filter(|_| args.follow) {
        return database::with_client(args.keys.on(args.store.db.as_ref()), async |client| {
            follow::run(client, id, &args.redact, args.store.json).await
        });
    }
    database::with_admin(args.keys.on(args.store.db.as_ref()), async |admin| match args.id {
        Some(id) => show_one(admin, id, args.store.json).await,
        None => list(admin, args).await,
    })
}

async fn show_one(admin: Admin<'_>, job: JobId, json: bool) -> Fallible<ExitCode> {
    // Request no prerequisites for the text output, which lists them separately with their states.
    let found = admin.inspect(job, if json { usize::MAX } else { 0 }).await?;
    let missing = || format!("the store has no job {job}");
    let found = found.ok_or_else(missing)?;
    let status = admin.describe(Describe::Jobs(vec![job])).await?.pop().ok_or_else(missing)?.status;
    let summary = &found.job.summary;
    // Look up the outcome, because the job's details do not say why it was cancelled. Ignore the
    // outcome if the state has changed since the details were read, as it does after a retry.
    let row = admin.lookup(vec![summary.id]).await?.pop();
    let outcome = row.filter(|row| row.state == summary.state).and_then(|row| row.recorded);
    let after =
        admin.prerequisites(summary.id, if json { usize::MAX } else { AWAITED_SHOWN }).await?;
    let traced_job = admin.traced_job(&found).await?;
    let text = if json {
        format!("{}\n", show::record_json(&found, &traced_job, status, outcome.as_ref(), &after))
    } else {
        let tree = tree::read(admin, summary, &traced_job.trace).await?;
        show::record(&found, &traced_job, status, &tree, outcome.as_ref(), &after)
    };
    print(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

async fn list(admin: Admin<'_>, args: &JobsArgs) -> Fallible<ExitCode> {
    let now_ms = unix_ms();
    let mut query = args.filter.query();
    query.newest_first = args.newest_first;
    let limit = if args.limit == 0 { usize::MAX } else { args.limit };
    let mut pages = admin.pages(query);
    let (mut listed, mut is_first) = (Vec::new(), true);
    let mut left = limit;
    while left > 0
        && let Some(jobs) = pages.next(left.min(LIST_MAX)).await?
    {
        left -= jobs.len();
        let jobs = admin.annotate(jobs).await?;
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
fn table_part(jobs: &[Listed], is_first: bool, now_ms: u64) -> String {
    let table = show::table(jobs, now_ms);
    match table.split_once('\n') {
        // The layout for narrow terminals has no header.
        Some((header, rows)) if !is_first && header.trim_start().starts_with("job ") => rows.into(),
        _ => table,
    }
}
