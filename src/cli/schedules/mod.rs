//! Implements `meshwork schedules`, which lists and changes schedules directly in the store.

pub(crate) mod args;
mod table;

use std::process::ExitCode;

use meshwork_actors::admin::Admin;
use serde_json::json;

use self::args::{ScheduleCommand, SchedulesArgs};
use crate::cli::database::{self, Fallible};
use crate::cli::jobs::show;
use crate::cli::{hints, output};
use crate::periodic::admin::{ScheduleAdmin, Triggered};
use crate::periodic::template::Template;
use crate::periodic::{ScheduleChangeError, ScheduleName};

/// Lists the schedules, or applies the change that the arguments name.
pub(crate) fn run(args: &SchedulesArgs) -> ExitCode {
    database::with_admin(args.keys.on(args.db.as_ref()), async |admin| {
        let schedules = ScheduleAdmin(admin.store());
        if let Some(change) = &args.change {
            if args.tenant.is_some() {
                return Err(
                    "put --tenant after the command, as in `schedules pause NAME --tenant acme`"
                        .into(),
                );
            }
            let Err(error) = apply(schedules, change, args.json).await else {
                return Ok(ExitCode::SUCCESS);
            };
            return Err(match error.downcast_ref() {
                Some(ScheduleChangeError::Unknown(name)) => {
                    hints::explain(admin, name, error.to_string()).await.into()
                }
                Some(ScheduleChangeError::Ambiguous { .. }) => {
                    format!("{error} with --tenant").into()
                }
                _ => error,
            });
        }
        let all = schedules.list(args.tenant.as_ref()).await?;
        show::list(&all, args.json, "there are no schedules", || table::render(&all))
    })
}

async fn apply(admin: ScheduleAdmin<'_>, change: &ScheduleCommand, json: bool) -> Fallible<()> {
    let mut rest = String::new();
    let (name, state, has_changed) = match change {
        ScheduleCommand::Add(add) => {
            let schedule =
                add.cron.clone().in_zone(&add.zone).map_err(|e| format!("--zone: {e}"))?;
            let job = Template::parse(&serde_json::to_string(&add.job)?);
            let job = job.map_err(ScheduleChangeError::BadJob)?;
            (
                ScheduleName::of(&job.tenant, &add.name),
                "added",
                admin.add(&add.name, &schedule.catch_up(add.catch_up)?, job).await?,
            )
        }
        ScheduleCommand::Pause(it) => {
            (it.schedule(), "paused", admin.set_paused(&it.schedule(), true).await?)
        }
        ScheduleCommand::Resume(it) => {
            (it.schedule(), "resumed", admin.set_paused(&it.schedule(), false).await?)
        }
        ScheduleCommand::Remove(it) => {
            let name = it.schedule();
            if !admin.remove(&name).await? {
                return Err(ScheduleChangeError::Unknown(name.name).into());
            }
            // The removal is committed, so a failure of this check is not a failure of the command.
            let (_, kept, _) = admin.named(&name).await.unwrap_or_default();
            let kept = kept.iter().map(|it| it.definition.handler.as_str());
            let kept = kept.collect::<Vec<_>>().join(", ");
            if !kept.is_empty() {
                rest = format!(", except for the handler {kept}, which a running node declares");
            }
            (name, "removed", true)
        }
        ScheduleCommand::Trigger(it) => return trigger(admin, &it.schedule(), json).await,
    };
    Admin::new(admin.0, None).mark(has_changed, format!("schedule {name} is {state}")).await;
    output::out(&if json {
        json!({ "name": name.name, "changed": has_changed }).to_string()
    } else {
        format!("{name} is {state}{}", if has_changed { &rest } else { " (no change)" })
    });
    Ok(())
}

async fn trigger(admin: ScheduleAdmin<'_>, name: &ScheduleName, json: bool) -> Fallible<()> {
    let triggered = admin.trigger(name, async {}).await?;
    Admin::new(admin.0, None).mark_job(true, format!("schedule {name} was triggered")).await;
    let id = triggered.job();
    let outcome = triggered.outcome();
    output::out(&if json {
        json!({ "name": name.name, "id": id, "outcome": outcome }).to_string()
    } else {
        id.to_string()
    });
    match triggered {
        Triggered::Enqueued(_) => {}
        Triggered::Duplicate(_) => {
            output::err(
                "note: nothing was enqueued, because this unfinished job has the unique key",
            );
        }
        Triggered::Pending(_) => output::err(&format!(
            "warning: this job does not exist yet; it is enqueued once a node that declares \
             `{name}` in its code is running"
        )),
    }
    Ok(())
}
