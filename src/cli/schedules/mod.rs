//! Implements `meshwork schedules`, which lists and changes schedules directly in the store.

pub(crate) mod args;
mod table;

use std::error::Error;
use std::process::ExitCode;

use meshwork::ScheduleChangeError;
use meshwork::commands::{ScheduleAdmin, Template};
use serde_json::json;

use self::args::{Change, Named, SchedulesArgs};
use crate::cli::text::print;
use crate::cli::{database, output};

/// Lists the schedules, or applies the change that the arguments name.
pub(crate) fn run(args: &SchedulesArgs) -> ExitCode {
    database::ask(args.db.as_ref(), async |store| {
        let done = match &args.change {
            Some(change) => apply(ScheduleAdmin(store), change, args.json).await,
            None => list(ScheduleAdmin(store), args.json).await,
        };
        done.map(|()| ExitCode::SUCCESS).map_err(|error| error.to_string())
    })
}

async fn list(admin: ScheduleAdmin<'_>, json: bool) -> Result<(), Box<dyn Error>> {
    let schedules = admin.list().await?;
    let text = if json {
        schedules.iter().map(|schedule| format!("{}\n", json!(schedule))).collect()
    } else if schedules.is_empty() {
        "there are no schedules\n".into()
    } else {
        table::render(&schedules)
    };
    print(text.as_bytes())?;
    Ok(())
}

async fn apply(
    admin: ScheduleAdmin<'_>,
    change: &Change,
    json: bool,
) -> Result<(), Box<dyn Error>> {
    let (name, state, has_changed) = match change {
        Change::Add(add) => {
            let schedule =
                add.cron.clone().in_zone(&add.zone).map_err(|e| format!("--zone: {e}"))?;
            let job = Template::parse(&serde_json::to_string(&add.job)?);
            let job = job.map_err(ScheduleChangeError::BadJob)?;
            (
                &add.name,
                "added",
                admin.add(&add.name, &schedule.catch_up(add.catch_up)?, job).await?,
            )
        }
        Change::Pause(Named { name }) => (name, "paused", admin.set_paused(name, true).await?),
        Change::Resume(Named { name }) => (name, "resumed", admin.set_paused(name, false).await?),
        Change::Remove(Named { name }) => {
            if !admin.remove(name).await? {
                return Err(ScheduleChangeError::Unknown(name.clone()).into());
            }
            (name, "removed", true)
        }
        Change::Trigger(Named { name }) => return trigger(admin, name, json).await,
    };
    output::out(&if json {
        json!({ "name": name, "changed": has_changed }).to_string()
    } else {
        format!("{name} is {state}{}", if has_changed { "" } else { " (no change)" })
    });
    Ok(())
}

async fn trigger(admin: ScheduleAdmin<'_>, name: &str, json: bool) -> Result<(), Box<dyn Error>> {
    let id = admin.trigger(name).await?;
    output::out(&if json { json!({ "name": name, "id": id }).to_string() } else { id.to_string() });
    // The trigger is committed, so a failure of this check is not a failure of the command.
    if admin.list().await.is_ok_and(|all| all.iter().any(|it| it.name == name && it.undeclared)) {
        output::err(&format!(
            "warning: no running node declares `{name}`; the job is enqueued when one does"
        ));
    }
    Ok(())
}
