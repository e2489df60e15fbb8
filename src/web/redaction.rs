//! Hides parts of jobs' arguments and results before they leave the server.

use std::sync::Arc;

use meshwork_actors::admin::Inspection;
use meshwork_protocol::metadata::Metadata;
use meshwork_protocol::options::EnqueueOptions;
use meshwork_protocol::store::search::before_quotes;
use serde_json::Value;

/// The value that stands for a hidden one.
pub(super) const REDACTED: &str = "[redacted]";

/// The part of a job that the closure of [`Access::redact`](crate::web::Access::redact) is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobPart {
    /// The arguments that the job was enqueued with.
    Arguments,
    /// The result that the handler returned.
    Result,
    /// The result of one of the job's [steps](crate::JobContext::step).
    Step,
    /// The job's [metadata](crate::Enqueue::metadata). It is left out unless it remains an object of strings.
    Metadata,
    /// The state of a [durable actor](crate::DurableActor), whose name is given instead of a handler's.
    ActorState,
    /// The log of a failed attempt: an array of events, each with an object `fields` of strings. It is
    /// hidden as a whole if anything was hidden in another part of the job.
    Log,
}

pub(super) type Rule = Box<dyn Fn(&str, JobPart, &mut Value) + Send + Sync>;

/// The rules of a dashboard, which are applied in order.
#[derive(Default)]
pub(super) struct Redaction(pub(super) Vec<Rule>);

impl Redaction {
    pub(super) fn is_active(&self) -> bool {
        !self.0.is_empty()
    }

    /// Redacts a JSON text in place. Returns whether anything was hidden.
    pub(super) fn apply(&self, handler: &str, part: JobPart, json: &mut Arc<str>) -> bool {
        if !self.is_active() {
            return false;
        }
        // The rules cannot inspect a text that is nested too deeply to parse.
        let Ok(original) = serde_json::from_str::<Value>(json) else {
            *json = Value::from(REDACTED).to_string().into();
            return true;
        };
        let mut value = original.clone();
        self.0.iter().for_each(|rule| rule(handler, part, &mut value));
        // Even an unchanged value is written anew, because the rules saw only the last of repeated keys.
        *json = value.to_string().into();
        value != original
    }

    /// Hides the end of decoding errors, where serde quotes the value that it rejected, and a command's stderr.
    pub(super) fn apply_to_errors<'a>(&self, errors: impl IntoIterator<Item = &'a mut String>) {
        for error in errors.into_iter().filter(|_| self.is_active()) {
            if let Some(start) = before_quotes(error) {
                *error = format!("{start}{REDACTED}");
            }
        }
    }

    /// Redacts the metadata among a job's options. Returns whether any was hidden.
    pub(super) fn apply_to_options(&self, handler: &str, options: &mut EnqueueOptions) -> bool {
        let Some(metadata) = options.metadata.take_if(|_| self.is_active()) else { return false };
        let mut json = metadata.to_json().into();
        let is_hidden = self.apply(handler, JobPart::Metadata, &mut json);
        options.metadata = Metadata::from_json(&json);
        is_hidden
    }

    /// Redacts a job and its steps in place. Returns whether any data was hidden.
    pub(super) fn apply_to_job(
        &self,
        Inspection { job, steps, started_attempts, .. }: &mut Inspection,
    ) -> bool {
        if !self.is_active() {
            return false;
        }
        self.apply_to_errors(&mut job.summary.error);
        self.apply_to_errors(job.errors.iter_mut().map(|it| &mut it.error));
        self.apply_to_errors(steps.iter_mut().filter_map(|it| it.error.as_mut()));
        let handler = &job.summary.handler;
        let steps = steps.iter_mut().filter_map(|step| step.result.as_mut());
        let hidden = self.apply_to_options(handler.as_str(), &mut job.options);
        let parts = [(JobPart::Arguments, &mut job.arguments)]
            .into_iter()
            .chain(job.result.as_mut().map(|result| (JobPart::Result, result)))
            .chain(steps.map(|result| (JobPart::Step, result)));
        let hidden = parts
            .fold(hidden, |hidden, (part, json)| self.apply(handler.as_str(), part, json) | hidden);
        // An event may quote the hidden data in any form.
        let logs = started_attempts.iter_mut().filter_map(|it| it.log.as_mut());
        logs.fold(hidden, |any, log| {
            if hidden {
                *log = Value::from(REDACTED).to_string().into();
            }
            self.apply(handler.as_str(), JobPart::Log, log) | any
        })
    }

    /// Redacts the start of a job's arguments. Returns `None` if the preview is only a fragment, which the
    /// rules cannot inspect.
    pub(super) fn preview(&self, handler: &str, preview: &str) -> Option<Arc<str>> {
        if self.is_active() && serde_json::from_str::<Value>(preview).is_err() {
            return None;
        }
        let mut preview = preview.into();
        self.apply(handler, JobPart::Arguments, &mut preview);
        Some(preview)
    }
}

/// Hides the values in a log that mention one of these lowercase names, as a job's `Debug` output does.
pub(super) fn hide_mentions(names: &[String], log: &mut Value) {
    let events = log.as_array_mut().into_iter().flatten();
    for (field, value) in events.filter_map(|it| it.get_mut("fields")?.as_object_mut()).flatten() {
        let text = format!("{field} {}", value.as_str().unwrap_or_default()).to_lowercase();
        if names.iter().any(|name| text.contains(name)) {
            *value = REDACTED.into();
        }
    }
}

/// Hides the values of the fields with these lowercase names, at any depth.
pub(super) fn hide_fields(names: &[String], value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| hide_fields(names, item)),
        Value::Object(fields) => {
            for (name, value) in fields {
                if names.contains(&name.to_lowercase()) {
                    *value = REDACTED.into();
                } else {
                    hide_fields(names, value);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hiding_pins() -> Redaction {
        Redaction(vec![Box::new(|_, _, value| hide_fields(&["pin".into()], value))])
    }

    #[test]
    fn no_spelling_of_a_field_escapes() {
        let deep = format!("{}{{\"pin\":1}}{}", "[".repeat(200), "]".repeat(200));
        for (json, expected, is_hidden) in [
            (r#"[{"a":{"PIN":[1]}},2]"#, r#"[{"a":{"PIN":"[redacted]"}},2]"#, true),
            (r#"{"\u0070in":1}"#, r#"{"pin":"[redacted]"}"#, true),
            (r#"{"a":{"pin":1},"a":2}"#, r#"{"a":2}"#, false),
            (&deep, r#""[redacted]""#, true),
            (r#"{"pins":"pin"}"#, r#"{"pins":"pin"}"#, false),
        ] {
            let mut json = json.into();
            assert_eq!(hiding_pins().apply("h", JobPart::Arguments, &mut json), is_hidden);
            assert_eq!(&*json, expected);
        }
    }

    #[test]
    fn a_fragment_is_shown_only_without_rules() {
        assert_eq!(hiding_pins().preview("h", r#"{"pin":"12"#), None);
        assert_eq!(Redaction::default().preview("h", "{\"pin").as_deref(), Some("{\"pin"));
    }
}
