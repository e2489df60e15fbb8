//! Implements `meshwork enqueue`, which stores one job from the command line, or many from a file or stdin.

use std::process::ExitCode;

use meshwork_actors::request::json::JobJson;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::{Insert, Inserted, JobIdentity, Leases, ReadIdentities};
use serde_json::json;

use crate::cli::command::or_running_tenant;
use crate::cli::database;
use crate::cli::jobs::args::EnqueueArgs;
use crate::cli::jobs::import;
use crate::cli::jobs::spec::JobFactory;
use crate::cli::output;

/// Runs `meshwork enqueue`.
pub(crate) fn run(args: &EnqueueArgs) -> ExitCode {
    database::with_admin(args.keys.on(args.store.db.as_ref()), async |admin| {
        let store = admin.store();
        let flags = JobJson::parse(&serde_json::to_vec(&args.options)?)?;
        let mut flags = JobJson { handler: args.handler.clone(), ..flags };
        flags.options.tenant = or_running_tenant(flags.options.tenant)?;
        let may_have_costs = flags.options.limit_costs.is_some() || args.from.is_some();
        let mut maker = JobFactory::new(flags, store.call(Leases).await?);
        if may_have_costs {
            maker.rules = admin.limit_rules().await?;
        }
        Ok(match &args.from {
            None => {
                let arguments = args.arguments.as_deref().unwrap_or("null");
                enqueue_one(store, &maker, arguments, args.store.json).await?
            }
            Some(from) => import::run(store, maker, from, args).await?,
        })
    })
}

/// Stores one job, and prints its id.
async fn enqueue_one(
    store: &StoreHandle,
    maker: &JobFactory,
    arguments: &str,
    json: bool,
) -> Result<ExitCode, String> {
    let job = maker.of_flags(arguments)?;
    let (owner, id, identity) = (maker.owner(), job.spec.id, JobIdentity::of(&job.spec));
    let inserted = store.call(Insert { owner, jobs: vec![job] }).await;
    let inserted = inserted.map_err(|e| {
        format!("{e}; the job may still have been stored; check with `meshwork jobs {id}`")
    })?;
    let (id, there_before) = match inserted.first() {
        Some(Inserted::Duplicate) => {
            let stored = store.call(ReadIdentities { jobs: vec![id] }).await;
            let stored = stored.map_err(|e| e.to_string())?;
            stored
                .iter()
                .try_for_each(|it| identity.check_repeats(it))
                .map_err(|e| e.to_string())?;
            (id, Some("id"))
        }
        Some(Inserted::Another(other)) => (*other, Some("unique key")),
        _ => (id, None),
    };
    if json {
        output::out(&json!({ "id": id, "duplicate": there_before.is_some() }).to_string());
    } else {
        output::out(&id.to_string());
        if let Some(what) = there_before {
            output::err(&format!("a job with this {what} already exists; nothing was stored"));
        }
    }
    Ok(ExitCode::SUCCESS)
}
