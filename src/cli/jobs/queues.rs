//! Implements `meshwork queues`, `pause` and `resume`. A pause affects every node of the mesh.

use std::collections::BTreeMap;
use std::process::ExitCode;

use comfy_table::CellAlignment;
use meshwork_actors::admin::Admin;
use meshwork_actors::store::census::take_census;
use meshwork_protocol::overview::compose;
use meshwork_protocol::overview::count::CensusBudget;
use meshwork_protocol::sort::CollectOrdered;
use meshwork_protocol::store::limits::pauses::{PauseChange, PauseGate};
use meshwork_protocol::store::restore::PAUSED_BY_RESTORE;
use meshwork_protocol::store::{JobStatus, StoreResult};
use serde::Serialize;
use serde_json::json;

use crate::cli::database::{self, Fallible};
use crate::cli::jobs::args::{GateArgs, PauseArgs, QueuesArgs, ResumeArgs, StoreArgs};
use crate::cli::jobs::show;
use crate::cli::text::{new_table, push};
use crate::cli::{hints, output};
use crate::jobs::QueueName;
use crate::monitoring::{QueueOverview, Workload};

/// One queue in the output.
#[derive(Serialize)]
struct QueueLine {
    #[serde(flatten)]
    row: QueueOverview,
    waiting: u64,
}

impl QueueLine {
    fn is_waiting(&self) -> bool {
        self.waiting > 0 || self.row.paused_ms.is_some()
    }

    fn has_jobs(&self) -> bool {
        Workload::STATUSES.into_iter().any(|status| self.row.jobs.of(status) > Some(0))
    }
}

/// Counts the jobs of each queue. Takes a fresh census instead of using the shared one, so the
/// counts are current and no write access is needed.
async fn count(admin: Admin<'_>) -> StoreResult<(Vec<QueueLine>, u64)> {
    let listed = admin.queues().await?;
    let paused = listed.iter().filter_map(|it| Some((it.queue.clone(), it.paused_ms?)));
    let paused: Vec<_> = paused.collect();
    let names: Vec<_> = listed.iter().map(|it| it.queue.clone()).collect();
    let found = take_census(admin.store(), CensusBudget::default(), &paused, &names).await?;
    let rows = compose::queues(&found.queues, &paused, &admin.nodes().await?, true);
    let waiting: BTreeMap<_, _> =
        listed.into_iter().map(|it| (it.queue, it.waiting)).collect_ordered();
    let line =
        |row: QueueOverview| QueueLine { waiting: *waiting.get(&row.queue).unwrap_or(&0), row };
    Ok((rows.into_iter().map(line).collect(), found.counted_ms))
}

/// Shows the queues.
pub(crate) fn run_queues(args: &QueuesArgs) -> ExitCode {
    database::with_admin(args.store.db.as_ref(), async |admin| {
        let (mut lines, now_ms) = count(admin).await?;
        if !admin.restored_queues().await?.is_empty() {
            output::err(&format!("warning: {PAUSED_BY_RESTORE}"));
            output::flush();
        }
        // By default, the JSON output lists only paused queues and those with waiting jobs, because
        // scripts may treat an empty list as an empty backlog.
        lines.retain(|it| args.all || it.is_waiting() || !args.store.json && it.has_jobs());
        let none = "no queue is paused or has waiting jobs";
        show::list(&lines, args.store.json, none, || table(&lines, now_ms))
    })
}

/// Pauses a queue, a tenant, a limit key or a restored store.
pub(crate) fn run_pause(args: &PauseArgs) -> ExitCode {
    if let Some(queue) = &args.queue {
        return set_paused(queue, true, &args.store);
    }
    if let Some(request) = gate_request(&args.gate, PauseChange::pause(args.time)) {
        return pause_gate(&request, &args.store);
    }
    database::with_admin(args.store.db.as_ref(), async |admin| {
        let is_paused = admin.pause_restored().await?;
        output::out(&match is_paused {
            _ if args.store.json => json!({ "paused": is_paused }).to_string(),
            true => PAUSED_BY_RESTORE.into(),
            false => "the store has no unfinished job and no schedule, and is not paused".into(),
        });
        Ok(ExitCode::SUCCESS)
    })
}

/// Resumes a queue, a tenant, a limit key or a restored store.
pub(crate) fn run_resume(args: &ResumeArgs) -> ExitCode {
    if let Some(queue) = &args.queue {
        return set_paused(queue, false, &args.store);
    }
    if let Some(request) = gate_request(&args.gate, PauseChange::Resume) {
        return pause_gate(&request, &args.store);
    }
    database::with_admin(args.store.db.as_ref(), async |admin| {
        let queues = admin.resume_restored().await?;
        admin.mark(!queues.is_empty(), "the restored store is resumed").await;
        output::out(&match queues.len() {
            _ if args.store.json => json!({ "resumed": queues }).to_string(),
            0 => "no queue is paused by a restore".into(),
            count => format!("resumed queues: {count}"),
        });
        Ok(ExitCode::SUCCESS)
    })
}

fn set_paused(queue: &QueueName, is_paused: bool, args: &StoreArgs) -> ExitCode {
    database::with_admin(args.db.as_ref(), async |admin| {
        refuse_job(admin, queue).await?;
        let (has_changed, is_unknown) = admin.set_paused_checked(queue.clone(), is_paused).await?;
        let state = if is_paused { "paused" } else { "resumed" };
        admin.mark(has_changed, format!("queue {queue} is {state}")).await;
        output::out(&if args.json {
            json!({ "queue": queue, "paused": is_paused, "changed": has_changed }).to_string()
        } else {
            let note = if has_changed { "" } else { " (no change)" };
            format!("{queue} is {state}{note}")
        });
        if is_unknown {
            let warning = format!(
                "warning: the database knows of no job in the queue `{queue}`; check the name with \
                 `meshwork queues`"
            );
            output::err(&hints::explain(admin, queue.as_str(), warning).await);
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn gate_request(GateArgs { tenant, limit }: &GateArgs, change: PauseChange) -> Option<PauseGate> {
    let of_tenant = tenant.as_ref().map(|tenant| PauseGate::tenant(tenant, change));
    of_tenant.or_else(|| limit.as_ref().map(|key| PauseGate::key(key, change)))
}

fn pause_gate(request: &PauseGate, args: &StoreArgs) -> ExitCode {
    if let Err(error) = request.check() {
        output::err(&format!("error: {error}"));
        return ExitCode::from(2);
    }
    database::with_admin(args.db.as_ref(), async |admin| {
        let has_changed = admin.pause_gate(request.clone()).await?;
        admin.mark(has_changed, request.outcome()).await;
        output::out(&if args.json {
            let ((scope, name), is_paused) = (&request.gate, request.change != PauseChange::Resume);
            json!({ "scope": scope, "name": name, "paused": is_paused, "changed": has_changed })
                .to_string()
        } else {
            request.outcome() + if has_changed { "" } else { " (no change)" }
        });
        Ok(ExitCode::SUCCESS)
    })
}

/// Fails if `name` is the id of a stored job, unless a queue has that name too.
async fn refuse_job(admin: Admin<'_>, name: &QueueName) -> Fallible<()> {
    if let Ok(id) = name.as_str().parse()
        && !admin.lookup(vec![id]).await?.is_empty()
        && !admin.was_queue_used(name.clone()).await?
        && admin.queues().await?.iter().all(|it| it.queue != *name)
    {
        return Err(format!("`{name}` is a job, not a queue; {}", hints::for_job(id)).into());
    }
    Ok(())
}

fn table(lines: &[QueueLine], now_ms: u64) -> String {
    let statuses = Workload::STATUSES.map(JobStatus::name);
    let rest = ["oldest", "in/s", "ok/s", "fail/s", "paused"];
    let mut table = new_table();
    table.set_header(["queue", "waiting"].into_iter().chain(statuses).chain(rest));
    for QueueLine { row, waiting } in lines {
        let jobs = &row.jobs;
        let mut cells = vec![row.queue.to_string(), waiting.to_string()];
        cells.extend(Workload::STATUSES.map(|status| {
            let mark = if jobs.estimated.contains(&status) { "~" } else { "" };
            format!("{mark}{}", jobs.of(status).unwrap_or(0))
        }));
        cells.push(row.oldest_due_age_ms.map_or_default(|ms| show::age(ms, 0)));
        let rates = [jobs.enqueued_per_s, jobs.succeeded_per_s, jobs.failed_per_s];
        cells.extend(rates.map(|rate| format!("{rate:.*}", if rate < 10.0 { 2 } else { 0 })));
        cells.extend(row.paused_ms.map(|since| format!("{} ago", show::age(now_ms, since))));
        table.add_row(cells);
    }
    for column in table.column_iter_mut().skip(1).take(statuses.len() + rest.len()) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    let mut text = String::new();
    push(&mut text, &table);
    text
}
