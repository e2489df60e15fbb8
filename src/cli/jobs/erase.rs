//! Implements `meshwork erase`, which deletes all data of a tenant.

use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use actix_rt::time::timeout;
use clap::Args;
use meshwork_protocol::store::erasure::Erased;
use serde_json::json;

use crate::Tenant;
use crate::cli::jobs::args::StoreArgs;
use crate::cli::{database, output};

/// How long the command runs before it explains what it may be waiting for.
const QUIET_FOR: Duration = Duration::from_secs(5);

#[derive(Args, Clone, Debug)]
#[command(
    about = "Delete all jobs, actors and schedules of a tenant",
    long_about = "Deletes a tenant's jobs with their steps and output, its actors and timers, its \
                  schedules, its mesh-wide limit, its weight and its pause. Unfinished jobs are \
                  cancelled, and no compensation runs. This cannot be undone.\n\n\
                  The command ends when nothing is left. If it is interrupted, a node continues.",
    after_help = "Examples:\n  meshwork erase --db jobs.db --tenant acme"
)]
pub(crate) struct EraseArgs {
    /// The tenant to erase
    #[arg(long, value_name = "NAME")]
    tenant: Tenant,

    #[command(flatten)]
    store: StoreArgs,
}

/// Runs the command.
pub(crate) fn run(EraseArgs { tenant, store }: &EraseArgs) -> ExitCode {
    database::with_client(store.db.as_ref().into(), async |client| {
        let mut erasure = pin!(client.erase_tenant(tenant));
        let erased = match timeout(QUIET_FOR, &mut erasure).await {
            Ok(erased) => erased?,
            Err(_) => {
                output::err(&format!(
                    "still erasing; `meshwork jobs --tenant {tenant}` lists what is left. A running job \
                     stays until a node ends it, and a prerequisite until its dependants have finished"
                ));
                erasure.await?
            }
        };
        let Erased { jobs, actors, schedules, .. } = erased;
        output::out(&if store.json {
            json!({ "tenant": tenant, "erased": erased }).to_string()
        } else {
            format!(
                "nothing is left of the tenant {tenant}; deleted jobs: {jobs}, actors: {actors}, \
                 schedules: {schedules}"
            )
        });
        Ok(ExitCode::SUCCESS)
    })
}
