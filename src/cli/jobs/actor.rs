//! Implements `meshwork actor`.

use std::process::ExitCode;

use clap::Args;
use meshwork::Tenant;
use meshwork_protocol::store::mesh_limits::excerpt;

use crate::cli::database;
use crate::cli::jobs::args::StoreArgs;
use crate::cli::text::print;

#[derive(Args, Clone, Debug)]
#[command(
    about = "Show the committed state of a durable actor",
    long_about = "Prints the committed state of a durable actor as JSON, without sending it a message. \
                  With --json, the output also has its format number and timers.",
    after_help = "Examples:\n  \
                  meshwork actor account/42 --db jobs.db\n  \
                  meshwork enqueue deposit 100 --serial account/42 --key account/42 --pinned"
)]
pub(crate) struct ActorArgs {
    /// Address of the actor, as NAME/KEY
    address: String,

    /// Tenant of the actor
    #[arg(long, value_name = "NAME", default_value = "default")]
    tenant: Tenant,

    #[command(flatten)]
    store: StoreArgs,
}

pub(crate) fn run_actor(ActorArgs { address, tenant, store }: &ActorArgs) -> ExitCode {
    database::ask(store.db.as_ref(), async |admin| {
        let record = admin.actor(tenant.clone(), address).await?.ok_or_else(|| {
            let address = excerpt(address);
            format!("tenant {tenant} has no actor {address:?} with a state; an address is NAME/KEY")
        })?;
        let json =
            if store.json { serde_json::to_string(&record)? } else { record.state.to_string() };
        print(format!("{json}\n").as_bytes())?;
        Ok(ExitCode::SUCCESS)
    })
}
