//! Implements `meshwork actor`, which shows, replaces or deletes one durable actor.

use std::io::{self, Read};
use std::process::ExitCode;

use clap::Args;
use meshwork_actors::admin::Admin;
use meshwork_protocol::durable::bounds::STATE_BYTES_MAX;
use meshwork_protocol::store::limits::rules::excerpt;
use serde_json::json;
use serde_json::value::RawValue;

use crate::Tenant;
use crate::actors::ActorVersion;
use crate::cli::database::PayloadKeyArgs;
use crate::cli::database::{self, Fallible};
use crate::cli::hints;
use crate::cli::jobs::args::StoreArgs;
use crate::cli::jobs::spec::compact;
use crate::cli::text::print;

/// The maximum size of the input to `--replace`. It fits the largest actor state, even as indented
/// JSON.
const INPUT_BYTES_MAX: usize = 16 * STATE_BYTES_MAX;

#[derive(Args, Clone, Debug)]
#[command(
    about = "Show, replace or delete the state of a durable actor",
    long_about = "Prints the committed state of a durable actor as JSON, without sending it a message. \
                  With --json, the output also has its version, format number, timers and waiting \
                  messages.\n\n\
                  --replace and --delete need the version that you have read. If the state has changed \
                  since, they change nothing and the exit status is 1. Waiting messages are kept.",
    after_help = "Examples:\n  \
                  meshwork actor account/42 --json --db jobs.db\n  \
                  meshwork actor account/42 --replace '{\"balance\":0}' --if-version 8143\n  \
                  meshwork actor account/42 --delete --if-version 8143\n  \
                  meshwork enqueue deposit 100 --serial account/42 --key account/42 --pinned"
)]
pub(crate) struct ActorArgs {
    /// Address of the actor, as NAME/KEY
    address: String,

    /// Tenant of the actor
    #[arg(long, value_name = "NAME", default_value = "default")]
    tenant: Tenant,

    /// Replace the state and keep the timers; `-` reads the state from stdin
    #[arg(
        long,
        value_name = "JSON",
        group = "change",
        requires = "if_version",
        allow_negative_numbers = true
    )]
    replace: Option<String>,

    /// Format number of the new state [default: the stored one]
    #[arg(long, value_name = "N", requires = "replace", conflicts_with = "delete")]
    format: Option<u32>,

    /// Delete the state and the timers
    #[arg(long, group = "change", requires = "if_version")]
    delete: bool,

    /// Version that the state must have, or 0 to create a state
    #[arg(long, value_name = "VERSION", requires = "change")]
    if_version: Option<ActorVersion>,

    #[command(flatten)]
    store: StoreArgs,

    #[command(flatten)]
    keys: PayloadKeyArgs,
}

pub(crate) fn run_actor(args: &ActorArgs) -> ExitCode {
    database::with_admin(args.keys.on(args.store.db.as_ref()), async |admin| {
        let text = match args.if_version {
            Some(expected) => change(admin, args, expected).await?,
            None => show(admin, args).await?,
        };
        print(format!("{text}\n").as_bytes())?;
        Ok(ExitCode::SUCCESS)
    })
}

async fn show(
    admin: Admin<'_>,
    ActorArgs { address, tenant, store, .. }: &ActorArgs,
) -> Fallible<String> {
    let Some(actor) = admin.actor(tenant, address).await? else {
        let shown = excerpt(address);
        let error = format!(
            "tenant {tenant} has no actor {shown:?} with a state; an address is NAME/KEY, as \
             `meshwork actors` lists it"
        );
        return Err(hints::explain(admin, address, error).await.into());
    };
    Ok(if store.json { serde_json::to_string(&actor)? } else { actor.state.to_string() })
}

async fn change(admin: Admin<'_>, args: &ActorArgs, expected: ActorVersion) -> Fallible<String> {
    let ActorArgs { address, tenant, format, .. } = args;
    let (version, done) = if let Some(state) = &args.replace {
        let state = read_state(state).map_err(|error| format!("--replace: {error}"))?;
        let version = admin.replace_actor(tenant, address, expected, *format, &state).await?;
        (version, format!("the state of actor {address:?} was replaced"))
    } else {
        admin.delete_actor(tenant, address, expected).await?;
        (ActorVersion::NONE, format!("actor {address:?} was deleted"))
    };
    admin.mark_job(version != expected, &done).await;
    Ok(match version {
        _ if args.store.json => json!({ "version": version }).to_string(),
        _ if version == expected => format!("actor {address:?} has no state"),
        ActorVersion::NONE => done,
        _ => format!("{done}, and has version {version}"),
    })
}

fn read_state(argument: &str) -> Fallible<Box<RawValue>> {
    let text = match argument {
        "-" => io::read_to_string(io::stdin().take(INPUT_BYTES_MAX as u64 + 1))?,
        _ => argument.into(),
    };
    if text.len() > INPUT_BYTES_MAX {
        return Err(
            format!("the input is too large; a state has at most {STATE_BYTES_MAX} bytes").into()
        );
    }
    let state = serde_json::from_str(text.trim_start_matches('\u{feff}'));
    Ok(compact(state.map_err(|error| format!("the state is not valid JSON: {error}"))?))
}
