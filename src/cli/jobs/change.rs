//! Implements `meshwork cancel`, `retry --now` and `prune`.

use std::cell::Cell;
use std::collections::HashSet;
use std::path::Path;
use std::process::ExitCode;

use meshwork_actors::admin::{Admin, PruneOptions, Pruned};
use meshwork_actors::store::sqlite::bounds::REWRITE_BYTES_MAX;
use meshwork_actors::store::sqlite::{Rewrite, make_shrinkable};
use meshwork_protocol::store::BulkAction;
use serde_json::json;

use crate::JobId;
use crate::cli::database::{self, Database, Fallible};
use crate::cli::jobs::args::{CancelArgs, PruneArgs};
use crate::cli::output;
use crate::cli::signals::{self, ShutdownSignals};
use crate::cli::text::print;

/// Cancels jobs.
pub(crate) fn run_cancel(args: &CancelArgs) -> ExitCode {
    database::with_admin(args.store.db.as_ref(), async |admin| {
        let cancel = async |jobs: Vec<JobId>| {
            if args.no_compensation {
                admin.drop_compensations(jobs.clone()).await?;
            }
            admin.apply(BulkAction::Cancel, jobs).await
        };
        if !args.all {
            let done = cancel(args.ids.clone()).await?;
            return report(admin, BulkAction::Cancel, &args.ids, &done, args.store.json).await;
        }
        let (query, mut count, mut cursor) = (args.filter.query(), 0, None);
        let result = loop {
            match admin.apply_to_query(BulkAction::Cancel, &query, cursor, &cancel).await {
                Ok(part) => (count, cursor) = (count + part.changed, part.next),
                Err(error) => break Err(error),
            }
            if cursor.is_none() {
                break Ok(());
            }
        };
        admin.mark_job(count > 0, BulkAction::Cancel.mark(&[])).await;
        result
            .map_err(|error| format!("{error}; {count} jobs were cancelled before this error"))?;
        output::out(&match args.store.json {
            true => json!({ "cancelled": count }).to_string(),
            false => format!("cancelled: {count}"),
        });
        Ok(ExitCode::SUCCESS)
    })
}

/// Prints the result of cancelling the jobs `ids`, updating them or running them now, and the reason
/// for each skipped job.
pub(super) async fn report(
    admin: Admin<'_>,
    action: BulkAction<'_>,
    ids: &[JobId],
    done: &[JobId],
    json: bool,
) -> Fallible<ExitCode> {
    admin.mark_job(!done.is_empty(), action.mark(done)).await;
    let (is_cancel, mut changed) = (action == BulkAction::Cancel, done.to_vec());
    if is_cancel {
        let failed = |e| format!("{e}; {} jobs were cancelled before this error", done.len());
        changed = admin.with_bursts(changed).await.map_err(failed)?;
    }
    let count = changed.len();
    let (verb, wish) = match action {
        BulkAction::Cancel => ("cancelled", "cancelled"),
        BulkAction::Update(_) => ("updated", "updated"),
        _ => ("queued", "run now"),
    };
    let result = if json {
        json!({ verb: count, "ids": changed }).to_string()
    } else {
        format!("{verb}: {count}")
    };
    // Unlike `output::out`, this does not truncate a long list of ids.
    print(format!("{result}\n").as_bytes())?;
    let mut seen: HashSet<&JobId> = done.iter().collect();
    let mut left: Vec<JobId> = ids.iter().filter(|id| seen.insert(id)).copied().collect();
    // A requested id may belong to a duplicate job from the store's inbox. In place of the
    // duplicate, `done` then lists the job that holds the unique key.
    for (id, _) in admin.resolve(&left).await?.iter().filter(|(_, job)| done.contains(&job.id)) {
        left.retain(|it| it != id);
    }
    if left.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    let skipped = admin.explain(action, &left).await?;
    for id in left {
        output::err(&match skipped.get(&id) {
            Some(job) if is_cancel => format!("{id} is {}: {}", job.state, job.reason),
            Some(job) => format!("{id} cannot be {wish}: {}", job.reason),
            None => format!("{id} was not found"),
        });
    }
    Ok(ExitCode::FAILURE)
}

fn print_pruned(args: &PruneArgs, Pruned { removed, kept }: Pruned, nodes: Option<usize>) {
    let (mut object, mut text) = if args.dry_run {
        (
            json!({ "removed": 0, "would_remove": removed }),
            format!("would remove at most: {removed}"),
        )
    } else {
        (json!({ "removed": removed }), format!("removed: {removed}"))
    };
    object["kept_forever"] = kept.into();
    if kept > 0 {
        text += &format!("\nkept forever: {kept} (--include-forever deletes them)");
    }
    if let Some(nodes) = nodes {
        object["removed_nodes"] = nodes.into();
        text += &format!("\nremoved nodes: {nodes}");
    }
    if args.store.json {
        text = object.to_string();
    }
    text.lines().for_each(output::out);
}

/// Deletes old jobs and frees their disk space.
pub(crate) fn run_prune(args: &PruneArgs) -> ExitCode {
    let has_pruned = Cell::new(false);
    let status = database::with_admin(args.store.db.as_ref(), async |admin| {
        let mut signals = ShutdownSignals::new()
            .map_err(|e| format!("failed to install signal handlers: {e}"))?;
        let pruning = PruneOptions {
            states: &args.status,
            age: args.older_than,
            includes_kept: args.include_forever,
            is_dry_run: args.dry_run,
        };
        let mut counts = Pruned::default();
        let signal = admin.prune(pruning, &mut counts, signals.next()).await;
        let removed = if args.dry_run { 0 } else { counts.removed };
        let failed = |e| format!("{e}; {removed} jobs were removed before this error");
        let signal = signal.map_err(failed)?;
        let nodes = match signal {
            None if args.nodes => Some(admin.prune_nodes().await.map_err(failed)?),
            _ => None,
        };
        print_pruned(args, counts, nodes);
        if let Some(signal) = signal {
            return Ok(ExitCode::from(signals::exit_status(signal)));
        }
        has_pruned.set(removed > 0);
        admin.mark(removed > 0, "old jobs were pruned").await;
        Ok(ExitCode::SUCCESS)
    });
    if has_pruned.get()
        && let Ok(database) = Database::named(args.store.db.as_ref())
        && let Some(path) = database.unwrap_or_default().file()
    {
        shrink_older_file(path);
    }
    status
}

/// Rewrites a SQLite file that was created without the ability to shrink, unless the file is too
/// large to rewrite quickly.
fn shrink_older_file(path: &Path) {
    match make_shrinkable(path, REWRITE_BYTES_MAX) {
        Ok(Rewrite::NotNeeded | Rewrite::Done) => {}
        Ok(Rewrite::InUse | Rewrite::TooLarge) => output::err(&format!(
            "{} reuses the freed space but cannot shrink; to change that, run `meshwork migrate` \
             once while all nodes are stopped",
            path.display()
        )),
        Err(error) => output::err(&format!("the file was not shrunk: {error}")),
    }
}
