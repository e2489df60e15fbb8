//! Implements `meshwork retry --now`, which ends the delay or backoff of jobs.

use std::collections::HashSet;
use std::process::ExitCode;

use meshwork::JobId;
use meshwork_actors::store::bulk;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::BulkAction;
use serde_json::json;

use crate::cli::output;
use crate::cli::text::print;

pub(super) async fn run(
    store: &StoreHandle,
    ids: &[JobId],
    json: bool,
) -> Result<ExitCode, String> {
    let due = bulk::apply_all(store, BulkAction::RunNow, ids.to_vec()).await;
    let due = due.map_err(|e| e.to_string())?;
    let result = if json {
        json!({ "queued": due.len(), "ids": due }).to_string()
    } else {
        format!("queued: {}", due.len())
    };
    print(format!("{result}\n").as_bytes())?;
    let (mut reported, mut status) = (HashSet::<JobId>::from_iter(due), ExitCode::SUCCESS);
    for &id in ids.iter().filter(|id| reported.insert(**id)) {
        let reason = bulk::explain(store, BulkAction::RunNow, id).await;
        output::err(&match reason.map_err(|e| e.to_string())? {
            Some(reason) => format!("{id} cannot be run now: {reason}"),
            None => format!("{id} was not found"),
        });
        status = ExitCode::FAILURE;
    }
    Ok(status)
}
