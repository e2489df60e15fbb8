//! Implements `meshwork singletons`, which lists singletons and resumes one.

use std::process::ExitCode;

use clap::Args;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::store::limits::rules::excerpt;

use crate::actors::SingletonStatus;
use crate::cli::database;
use crate::cli::hints;
use crate::cli::jobs::args::StoreArgs;
use crate::cli::jobs::show;
use crate::cli::text::{align, new_table, push};

#[derive(Args, Clone, Debug)]
#[command(
    about = "List the singletons, or resume one",
    long_about = "Lists the singletons that have started at least once, with their nodes, and their \
                  crashes and failures in a row. A singleton is halted once it has used up the crash \
                  budget.",
    after_help = "Examples:\n  \
                  meshwork singletons --db jobs.db\n  \
                  meshwork singletons feed --resume"
)]
pub(crate) struct SingletonsArgs {
    /// Only the singleton with this name
    name: Option<String>,

    /// Forget its crashes and failures, which ends a halt or a backoff
    #[arg(long, requires = "name")]
    resume: bool,

    #[command(flatten)]
    store: StoreArgs,
}

pub(crate) fn run_singletons(SingletonsArgs { name, resume, store }: &SingletonsArgs) -> ExitCode {
    database::with_admin(store.db.as_ref(), async |admin| {
        if let Some(name) = name.as_ref().filter(|_| *resume) {
            let has_changed = admin.resume_singleton(name).await? == Some(true);
            admin.mark(has_changed, format!("singleton {name} is resumed")).await;
        }
        let mut singletons = admin.singletons().await?;
        singletons.retain(|it| name.as_ref().is_none_or(|name| it.name == *name));
        if let Some(name) = name.as_deref().filter(|_| singletons.is_empty()) {
            let shown = excerpt(name);
            let error =
                format!("no singleton called {shown:?} has started; see `meshwork singletons`");
            return Err(hints::explain(admin, name, error).await.into());
        }
        show::list(&singletons, store.json, "no singleton has started", || {
            table(&singletons, unix_ms())
        })
    })
}

fn table(singletons: &[SingletonStatus], now_ms: u64) -> String {
    let mut table = new_table();
    table.set_header([
        "singleton",
        "state",
        "last start",
        "restarts",
        "crashes",
        "failures",
        "last error",
    ]);
    for it in singletons {
        let state = match (&it.node, it.halted_until_ms) {
            (Some(node), _) => format!("running on {node}"),
            (None, Some(until_ms)) => format!("halted for another {}", show::age(until_ms, now_ms)),
            (None, None) if it.failures > 0 => "failing".into(),
            (None, None) => "waiting for a node".into(),
        };
        let error = show::one_line(it.error.as_deref().unwrap_or_default());
        table.add_row([
            it.name.clone(),
            state,
            it.started_ms.map_or_else(String::new, |ms| format!("{} ago", show::age(now_ms, ms))),
            it.restarts.to_string(),
            it.crashes.to_string(),
            it.failures.to_string(),
            error,
        ]);
    }
    align(&mut table, &[3, 4, 5]);
    let mut text = String::new();
    push(&mut text, &table);
    text
}

#[cfg(test)]
mod tests {
    use meshwork_protocol::durable::Holder;

    use super::*;

    #[test]
    fn table_distinguishes_failing_from_waiting_singletons() {
        for (failures, state) in [(0, "waiting for a node"), (1, "failing")] {
            let holder = Holder { failures, ..Holder::default() };
            let text = table(&[SingletonStatus::of("feed".into(), holder, &[])], 0);
            assert!(text.contains(state), "{text}");
        }
    }
}
