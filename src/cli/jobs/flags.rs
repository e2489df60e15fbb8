//! Generates the flags that set a job's options from the table of options.

use clap::builder::{TypedValueParser, ValueParser};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};
use meshwork_protocol::options::{Fields, JobOption, OPTIONS, OptionKind};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::JobId;

/// The job options of `meshwork enqueue`, or of `meshwork schedules add` if `OF_SCHEDULE` is set.
/// They serialize to the fields of a job's JSON form.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct JobFlags<const OF_SCHEDULE: bool>(Map<String, Value>);

impl<const OF_SCHEDULE: bool> JobFlags<OF_SCHEDULE> {
    fn options() -> impl Iterator<Item = &'static JobOption> {
        OPTIONS.iter().filter(|option| option.suits_schedule || !OF_SCHEDULE)
    }

    fn flag(option: &'static JobOption) -> Arg {
        let excluded = Self::options().filter(|other| option.excludes == Some(other.name));
        let flag = Arg::new(option.name)
            .long(option.name.replace('_', "-"))
            .help(option.help.trim_start().trim_end_matches('.'))
            .conflicts_with_all(excluded.map(|other| other.name))
            .conflicts_with_all((option.identifies_job && !OF_SCHEDULE).then_some("from"));
        let text = move |text: &str| match option.kind {
            // Do not validate here: `schedules add` reports an invalid duration together with the
            // schedule's other errors, and exits with status 1.
            OptionKind::Duration if OF_SCHEDULE => Ok(text.into()),
            _ => checked(option.name, text),
        };
        match option.kind {
            OptionKind::Id => flag.value_name("UUID").value_parser(text),
            OptionKind::Name => flag.value_name("NAME").value_parser(text),
            OptionKind::Text => flag.value_name("TEXT").value_parser(text),
            OptionKind::Duration | OptionKind::Time => flag.value_name("TIME").value_parser(text),
            OptionKind::Integer { min, max } => flag
                .value_name("N")
                .allow_negative_numbers(min < 0)
                .value_parser(value_parser!(i64).range(min..=max).map(Value::from)),
            OptionKind::Map => flag.value_name("JSON").value_parser(|text: &str| {
                let example = r#"expected an object of strings, such as {"locale": "de"}"#;
                let map = serde_json::from_str::<crate::jobs::Metadata>(text);
                map.map(|map| json!(map)).map_err(|error| format!("{error}; {example}"))
            }),
            OptionKind::Costs => flag.value_name("JSON").value_parser(|text: &str| {
                let example = r#"expected limit keys with costs, such as {"llm/tokens": 3000}"#;
                let costs = serde_json::from_str::<crate::limits::LimitCosts>(text);
                costs.map(|costs| json!(costs)).map_err(|error| format!("{error}; {example}"))
            }),
            OptionKind::Switch => flag.action(ArgAction::SetTrue),
            OptionKind::Jobs => flag
                .value_name("UUID")
                .action(ArgAction::Append)
                .value_delimiter(',')
                .value_parser(ValueParser::new(str::parse::<JobId>)),
        }
    }
}

/// Validates `text` as the value of the job option `name`, and returns it as JSON.
fn checked(name: &str, text: &str) -> Result<Value, String> {
    let object = json!({ name: text });
    let options = Fields::deserialize(&object).map_err(|e| e.to_string())?.into_options();
    options.map(|_| text.into()).map_err(|error| error.replacen(&format!("{name}: "), "", 1))
}

impl<const OF_SCHEDULE: bool> Args for JobFlags<OF_SCHEDULE> {
    fn augment_args(command: Command) -> Command {
        command.args(Self::options().map(Self::flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const OF_SCHEDULE: bool> FromArgMatches for JobFlags<OF_SCHEDULE> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let field = |&JobOption { name, kind, .. }| {
            let value = match kind {
                OptionKind::Switch => matches.get_flag(name).then_some(true)?.into(),
                OptionKind::Jobs => {
                    matches.get_many::<JobId>(name)?.map(|job| json!(job)).collect()
                }
                _ => matches.get_one::<Value>(name)?.clone(),
            };
            Some((name.to_owned(), value))
        };
        Ok(Self(Self::options().filter_map(field).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|Self(fields)| self.0.extend(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_needs_a_utc_offset() {
        for text in ["2030-01-01T06:00:00Z", "2030-01-01T08:00+02:00"] {
            assert_eq!(checked("at", text), Ok(text.into()));
        }
        for text in ["", "2030-01-01", "2030-01-01T06:00", "1960-01-01T06:00:00Z", "tomorrow"] {
            assert!(checked("at", text).unwrap_err().starts_with("expected a timestamp"), "{text}");
        }
    }
}
