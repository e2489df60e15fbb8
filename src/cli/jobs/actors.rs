//! Implements `meshwork actors`, which lists durable actors.

use std::process::ExitCode;

use clap::Args;
use meshwork_actors::runtime::clock::unix_ms;
use meshwork_protocol::durable::inspect::bounds::MESSAGES_COUNTED_MAX;

use crate::Tenant;
use crate::actors::{ActorCursor, ActorQuery, ActorSummary, ActorTimer};
use crate::cli::database::PayloadKeyArgs;
use crate::cli::jobs::args::StoreArgs;
use crate::cli::jobs::show;
use crate::cli::text::{align, new_table, print, push};
use crate::cli::{database, output};

#[derive(Args, Clone, Debug)]
#[command(
    about = "List durable actors, with their timers and waiting messages",
    long_about = "Lists the durable actors that have a state or waiting messages, by tenant and \
                  address. The table shows each actor's next timer and first message. With --json, the \
                  output has all timers and the names of shelved fields.",
    after_help = "Examples:\n  \
                  meshwork actors --db jobs.db\n  \
                  meshwork actors account --tenant acme --prefix eu-\n  \
                  meshwork actors account --limit 0 --json"
)]
pub(crate) struct ActorsArgs {
    /// Only actors of the type with this name
    #[arg(value_parser = type_name)]
    name: Option<String>,

    /// Only actors of this tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<Tenant>,

    /// Only actors whose key starts with this text
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,

    /// Maximum number of actors, or 0 for all
    #[arg(long, value_name = "N", default_value_t = 50)]
    limit: usize,

    /// Continue an earlier list, with the cursor that it printed
    #[arg(long)]
    cursor: Option<ActorCursor>,

    #[command(flatten)]
    store: StoreArgs,

    #[command(flatten)]
    keys: PayloadKeyArgs,
}

fn type_name(text: &str) -> Result<String, &'static str> {
    let remedy = "the name of a type has no `/`; use --prefix, or `meshwork actor NAME/KEY`";
    if text.contains('/') { Err(remedy) } else { Ok(text.into()) }
}

pub(crate) fn run_actors(args: &ActorsArgs) -> ExitCode {
    let mut query = ActorQuery::new().key_prefix(args.prefix.clone().unwrap_or_default());
    (query.name, query.tenant) = (args.name.clone(), args.tenant.clone());
    let limit = if args.limit == 0 { usize::MAX } else { args.limit };
    database::with_admin(args.keys.on(args.store.db.as_ref()), async |admin| {
        let (mut cursor, mut listed) = (args.cursor.clone(), 0);
        while listed < limit {
            let page = admin.actors(&query, cursor, limit - listed).await?;
            (cursor, listed) = (page.next, listed + page.actors.len());
            let text: String = match &page.actors[..] {
                actors if args.store.json => {
                    actors.iter().map(|it| show::to_json(it) + "\n").collect()
                }
                [] if listed == 0 && cursor.is_none() => "no actor matches\n".into(),
                [] => String::new(),
                actors => table(actors, unix_ms()),
            };
            if !print(text.as_bytes())? || cursor.is_none() {
                return Ok(ExitCode::SUCCESS);
            }
        }
        if let Some(cursor) = cursor {
            output::err(&format!("more actors may match; use --limit 0, or --cursor {cursor}"));
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn next_timer(timers: &[ActorTimer], now_ms: u64) -> Option<String> {
    let ActorTimer { name, due_ms, .. } = timers.first()?;
    let when = if *due_ms > now_ms {
        format!("in {}", show::age(*due_ms, now_ms))
    } else {
        "is due".into()
    };
    let others =
        if timers.len() > 1 { format!(", {} more", timers.len() - 1) } else { String::new() };
    Some(format!("{} {when}{others}", show::one_line(name)))
}

fn table(actors: &[ActorSummary], now_ms: u64) -> String {
    let mut table = new_table();
    table.set_header([
        "tenant",
        "actor",
        "version",
        "format",
        "bytes",
        "timers",
        "messages",
        "first message",
    ]);
    for actor in actors {
        let first = actor.first_message.as_ref().map(|job| {
            let error = job.error.as_deref().map(|error| format!(": {}", show::one_line(error)));
            format!("{} is {}{}", job.handler, job.status, error.unwrap_or_default())
        });
        table.add_row([
            actor.tenant.to_string(),
            actor.address().replace(char::is_control, " "),
            actor.version.to_string(),
            actor.format.map_or_default(|format| format.to_string()),
            actor.bytes.to_string(),
            next_timer(&actor.live_timers, now_ms).unwrap_or_default(),
            format!(
                "{}{}",
                actor.messages,
                if actor.messages < MESSAGES_COUNTED_MAX { "" } else { "+" }
            ),
            first.unwrap_or_default(),
        ]);
    }
    align(&mut table, &[2, 3, 4, 6]);
    let mut text = String::new();
    push(&mut text, &table);
    text
}
