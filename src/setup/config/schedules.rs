//! Reads and renders the `[schedule.NAME]` tables of a settings file.

use meshwork_protocol::id::HandlerName;
use serde_json::{Map, Value};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::periodic::cron::Schedule;
use crate::periodic::declaration::ScheduleDeclaration;
use crate::periodic::template::Template;

/// The TOML keys that say when a schedule ticks. All other keys describe its job.
const TIMETABLE: [&str; 3] = ["cron", "zone", "catch_up"];

/// The offset of an error in the file, and its reason.
type ErrorAt = (usize, String);

/// A valid `[schedule.NAME]` table.
#[derive(Clone)]
pub(crate) struct ScheduleSetting {
    name: String,
    schedule: Schedule,
    job: Template,
    values: Map<String, Value>,
}

impl ScheduleSetting {
    pub(crate) fn declaration(&self) -> ScheduleDeclaration {
        ScheduleDeclaration::in_settings(self.name.clone(), &self.schedule, self.job.clone())
    }

    pub(super) fn to_toml(&self) -> String {
        let lines = self.values.iter().map(|(key, value)| format!("{key} = {}\n", toml(value)));
        format!("\n[schedule.{}]\n{}", toml(&self.name.as_str().into()), lines.collect::<String>())
    }
}

/// Reads the value of the top-level key `schedule`. Its tables replace earlier ones of the same name.
pub(super) fn read(
    settings: &mut Vec<ScheduleSetting>,
    tables: &Spanned<DeValue<'_>>,
) -> Result<(), ErrorAt> {
    let no_table = |at| (at, "write each schedule as a table, such as [schedule.nightly]".into());
    let DeValue::Table(all) = tables.get_ref() else { return Err(no_table(tables.span().start)) };
    for (name, table) in all {
        let (at, name) = (name.span().start, name.get_ref().as_ref());
        let DeValue::Table(table) = table.get_ref() else { return Err(no_table(at)) };
        let setting = read_one(name, at, table);
        settings.retain(|other| other.name != name);
        settings
            .push(setting.map_err(|(at, reason)| (at, format!("schedule `{name}`: {reason}")))?);
    }
    Ok(())
}

fn read_one(name: &str, start: usize, table: &DeTable<'_>) -> Result<ScheduleSetting, ErrorAt> {
    HandlerName::new(name).map_err(|error| (start, error.to_string()))?;
    let (mut values, mut offsets) = (Map::new(), Vec::new());
    for (key, value) in table {
        let (at, key) = (key.span().start, key.get_ref().as_ref());
        let value = json(value.get_ref()).map_err(|reason| (at, format!("{key}: {reason}")))?;
        if TIMETABLE.contains(&key) && !value.is_string() {
            return Err((at, format!("{key} takes a string")));
        }
        values.insert(key.into(), value);
        offsets.push((key, at));
    }
    let failed = |key: &str, reason: String| {
        let at = offsets.iter().find(|(other, _)| *other == key).map_or(start, |(_, at)| *at);
        (at, about(key, &reason))
    };
    let text = |key| values.get(key).and_then(Value::as_str);
    let missing = |key, example| (start, format!("`{key}` is missing; add {key} = \"{example}\""));
    let cron = text("cron").ok_or_else(|| missing("cron", "30 2 * * *"))?;
    text("handler").ok_or_else(|| missing("handler", "KIND"))?;
    let catch_up = text("catch_up").unwrap_or("latest");
    let catch_up =
        catch_up.parse().map_err(|e| failed("catch_up", format!("`{catch_up}`: {e}")))?;
    let schedule = Schedule::cron(cron).map_err(|e| failed("cron", e.to_string()))?;
    let schedule = schedule.in_zone(text("zone").unwrap_or("UTC"));
    let schedule = schedule.map_err(|e| failed("zone", e.to_string()))?.catch_up(catch_up);
    let schedule = schedule.map_err(|e| failed("catch_up", e.to_string()))?;
    let mut job = values.clone();
    job.retain(|key, _| !TIMETABLE.contains(&key.as_str()));
    let parse = |job: Map<String, Value>| Template::parse(&Value::from(job).to_string());
    let job = parse(job.clone()).map_err(|reason| {
        // If a single option reproduces the error, report that option's line.
        let is_cause = |(key, value): &(String, Value)| {
            let alone = [("handler".to_owned(), "any".into()), (key.clone(), value.clone())];
            parse(Map::from_iter(alone)).is_err_and(|other| other == reason)
        };
        match job.into_iter().find(is_cause) {
            Some((key, _)) => failed(&key, reason),
            None => (start, reason),
        }
    })?;
    Ok(ScheduleSetting { name: name.into(), schedule, job, values })
}

/// Prefixes the error message `reason` with the TOML key that it concerns.
fn about(key: &str, reason: &str) -> String {
    if reason.contains("unknown field") {
        let timetable = TIMETABLE.join(", ");
        format!(
            "unknown key `{key}`; expected {timetable}, or a job option from docs/jobs/periodic.md"
        )
    } else if reason.starts_with(key) {
        reason.into()
    } else {
        format!("{key}: {reason}")
    }
}

fn json(value: &DeValue<'_>) -> Result<Value, String> {
    let no_number = |number: &str| format!("{number} is out of range; write it as a string");
    Ok(match value {
        DeValue::String(text) => text.as_ref().into(),
        DeValue::Boolean(is) => (*is).into(),
        DeValue::Datetime(time) => time.to_string().into(),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map_err(|_| no_number(number.as_str()))?
            .into(),
        DeValue::Float(number) => {
            let finite = number.as_str().parse::<f64>().ok().filter(|it| it.is_finite());
            finite.ok_or_else(|| no_number(number.as_str()))?.into()
        }
        DeValue::Array(items) => {
            items.iter().map(|item| json(item.get_ref())).collect::<Result<_, _>>()?
        }
        DeValue::Table(table) => {
            let pairs = table.iter().map(|(key, it)| Ok((key.to_string(), json(it.get_ref())?)));
            Value::Object(pairs.collect::<Result<_, String>>()?)
        }
    })
}

/// Converts a value that [`json`] has returned back to TOML.
fn toml(value: &Value) -> String {
    let pair = |(key, it): (&String, _)| format!("{} = {}", toml(&key.as_str().into()), toml(it));
    match value {
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(toml)).join(", ")),
        Value::Object(pairs) => {
            format!("{{ {} }}", Vec::from_iter(pairs.iter().map(pair)).join(", "))
        }
        // Scalars are the same in JSON and TOML, except that TOML also escapes DEL.
        scalar => scalar.to_string().replace('\u{7f}', "\\u007F"),
    }
}
