//! Implements `meshwork queues`, `pause` and `resume`. Pausing a queue affects every node of the mesh.

use std::process::ExitCode;

use comfy_table::CellAlignment;
use meshwork::{QueueName, QueueStatus};
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::store::{ListQueues, SetPaused, WasQueueUsed};
use serde_json::json;

use crate::cli::database;
use crate::cli::jobs::args::{PauseArgs, QueuesArgs, ResumeArgs, StoreArgs};
use crate::cli::jobs::show;
use crate::cli::output;
use crate::cli::text::{new_table, print, push};

/// Shows the queues.
pub(crate) fn run_queues(args: &QueuesArgs) -> ExitCode {
    database::ask(args.store.db.as_ref(), async |store| {
        let queues = store.call(ListQueues).await.map_err(|e| e.to_string())?;
        let text = if args.store.json {
            let line = |it: &QueueStatus| json!({ "queue": it.queue, "paused_ms": it.paused_ms, "waiting": it.waiting });
            queues.iter().map(|queue| format!("{}\n", line(queue))).collect()
        } else if queues.is_empty() {
            "no queue is paused or has waiting jobs\n".into()
        } else {
            table(&queues, unix_ms())
        };
        print(text.as_bytes())?;
        Ok(ExitCode::SUCCESS)
    })
}

/// Pauses a queue.
pub(crate) fn run_pause(args: &PauseArgs) -> ExitCode {
    set_paused(&args.queue, true, &args.store)
}

/// Resumes it.
pub(crate) fn run_resume(args: &ResumeArgs) -> ExitCode {
    set_paused(&args.queue, false, &args.store)
}

fn set_paused(queue: &QueueName, is_paused: bool, args: &StoreArgs) -> ExitCode {
    database::ask(args.db.as_ref(), async |store| {
        let set = SetPaused { queue: queue.clone(), is_paused };
        let has_changed = store.call(set).await.map_err(|e| e.to_string())?;
        output::out(&if args.json {
            json!({ "queue": queue, "paused": is_paused, "changed": has_changed }).to_string()
        } else {
            let note = if has_changed { "" } else { " (no change)" };
            format!("{queue} is {}{note}", if is_paused { "paused" } else { "resumed" })
        });
        // The change is committed, so a failure of this check is not a failure of the command.
        if (is_paused || !has_changed)
            && store.call(WasQueueUsed { queue: queue.clone() }).await == Ok(false)
        {
            output::err(&format!(
                "warning: the database knows of no job in the queue `{queue}`; check the name with \
                 `meshwork queues`"
            ));
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn table(queues: &[QueueStatus], now_ms: u64) -> String {
    let mut table = new_table();
    table.set_header(["queue", "waiting", "paused"]);
    for QueueStatus { queue, paused_ms, waiting } in queues {
        let paused = paused_ms.map(|since| format!("{} ago", show::age(now_ms, since)));
        table.add_row([queue.to_string(), waiting.to_string(), paused.unwrap_or_default()]);
    }
    if let Some(waiting) = table.column_mut(1) {
        waiting.set_cell_alignment(CellAlignment::Right);
    }
    let mut text = String::new();
    push(&mut text, &table);
    text
}
