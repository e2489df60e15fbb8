//! Renders schedules as a table.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::Tenant;
use crate::cli::text::{new_table, push};
use crate::periodic::cron::time_zone;
use crate::periodic::{ScheduleSource, ScheduleStatus};

/// Returns the table, followed by a line for each schedule that needs attention.
pub(super) fn render(schedules: &[ScheduleStatus]) -> String {
    let (mut table, mut notes) = (new_table(), Vec::new());
    table.set_header([
        "schedule", "tenant", "handler", "cron", "catch-up", "from", "last run", "next run",
    ]);
    for it in schedules {
        let zone = time_zone(&it.zone).unwrap_or(TimeZone::UTC);
        let (name, time) = (it.name.escape_debug().to_string(), |ms| local(ms, &zone));
        let is_default = it.tenant == Tenant::default_tenant();
        let of = if is_default { name.clone() } else { format!("tenant {}, {name}", it.tenant) };
        if let Some(error) = &it.error {
            notes.push(format!("{of}: cannot tick: {}", error.escape_debug()));
        }
        if let Some(warning) = &it.warning {
            notes.push(format!("{of}: warning: {warning}"));
        }
        if it.undeclared {
            notes.push(format!("{of}: no running node declares it"));
        }
        if let Some(ms) = it.overdue_ms {
            notes.push(format!("{of}: overdue since {}", time(ms)));
        }
        if let Some(ms) = it.last_skipped_ms {
            notes.push(format!("{of}: last skipped the tick of {}", time(ms)));
        }
        if let Some(ms) = it.duplicate_ms {
            let reason = "an unfinished job had its unique key";
            notes.push(format!("{of}: enqueued nothing at {}, because {reason}", time(ms)));
        }
        if it.triggered_ms.is_some() {
            notes.push(format!("{of}: triggered, and waiting for a node to enqueue the job"));
        }
        let source = match it.source {
            ScheduleSource::Code => "code",
            ScheduleSource::Settings => "settings",
            _ => "added",
        };
        let no_next = if it.paused_ms.is_some() { "paused" } else { "none" };
        table.add_row([
            name,
            it.tenant.to_string(),
            it.handler.to_string(),
            if it.zone == "UTC" { it.cron.clone() } else { format!("{} ({})", it.cron, it.zone) },
            it.catch_up.to_string(),
            source.into(),
            it.last_run_ms.map_or_else(|| "never".into(), time),
            it.next_run_ms.map_or_else(|| no_next.into(), time),
        ]);
    }
    let mut text = String::new();
    push(&mut text, &table);
    notes.iter().fold(text, |text, note| text + note + "\n")
}

fn local(unix_ms: u64, zone: &TimeZone) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let time = time.unwrap_or(Timestamp::MAX).to_zoned_datetime(zone.clone());
    time.strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
}
