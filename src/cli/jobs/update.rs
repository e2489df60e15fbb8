//! Implements `meshwork update`, which changes the priority, queue or start time of waiting jobs.

use std::process::ExitCode;

use meshwork_actors::admin::Admin;
use meshwork_protocol::store::inspect::search::SkippedJob;
use meshwork_protocol::store::{BulkAction, JobUpdate};
use serde_json::json;

use crate::cli::database::{self, Fallible};
use crate::cli::jobs::args::UpdateArgs;
use crate::cli::jobs::change;
use crate::cli::output;

/// The maximum number of skipped jobs that an update by filter explains.
const REASONS_SHOWN: usize = 20;

pub(crate) fn run(args: &UpdateArgs) -> ExitCode {
    let queue = args.set_queue.clone();
    let update = JobUpdate::of(args.set_priority, queue, args.set_delay, args.set_at);
    database::with_admin(args.store.db.as_ref(), async |admin| {
        if args.all {
            return update_matching(admin, args, &update).await;
        }
        let action = BulkAction::Update(&update);
        let done = admin.apply_all(action, args.ids.clone()).await?;
        change::report(admin, action, &args.ids, &done, args.store.json).await
    })
}

async fn update_matching(
    admin: Admin<'_>,
    args: &UpdateArgs,
    update: &JobUpdate,
) -> Fallible<ExitCode> {
    let query = args.filter.query();
    let (mut updated, mut skipped, mut shown, mut cursor) = (0, 0, Vec::new(), None);
    let result = loop {
        let part = match admin.update_matching(&query, update, cursor).await {
            Ok(part) => part,
            Err(error) => break Err(error),
        };
        (updated, skipped, cursor) = (updated + part.changed, skipped + part.skipped, part.next);
        shown.extend(part.skipped_jobs.into_iter().take(REASONS_SHOWN - shown.len()));
        if cursor.is_none() {
            break Ok(());
        }
    };
    admin.mark_job(updated > 0, BulkAction::Update(update).mark(&[])).await;
    result.map_err(|error| format!("{error}; {updated} jobs were updated before this error"))?;
    output::out(&if args.store.json {
        json!({ "updated": updated, "left": skipped }).to_string()
    } else {
        format!("updated: {updated}")
    });
    for SkippedJob { id, reason, .. } in &shown {
        let reason = reason.as_deref().unwrap_or("the reason could not be read");
        output::err(&format!("{id} cannot be updated: {reason}"));
    }
    let further = skipped - shown.len() as u64;
    if further > 0 {
        output::err(&format!("further jobs that were not updated: {further}"));
    }
    Ok(if skipped == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
