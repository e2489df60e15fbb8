//! Applies the rules to each form in which users' data is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::rules::{Part, REDACTED, Redaction};
use crate::id::HandlerName;
use crate::job::Recorded;
use crate::metadata::Metadata;
use crate::options::EnqueueOptions;
use crate::store::StepRecord;
use crate::store::attempts::AttemptRecord;
use crate::store::mailbox::{Arrival, Source, outcome_json, read_outcome};
use crate::store::search::before_quotes;

/// The handler of each known child of a flow, by the step that started it.
pub type ChildHandlers = BTreeMap<Source, Vec<HandlerName>>;

/// A record that can hide the users' data in it. Implement it with [`classify!`](crate::classify).
pub trait Redact {
    /// Passes each field with users' data to `redactor`.
    fn redact(&mut self, redactor: &mut Redactor<'_>);
}

/// A value that may be sent to a client.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct Redacted<T>(T);

impl<T> Redacted<T> {
    /// Declares that `value` has only figures, names and the server's own words.
    pub fn public(value: T) -> Self {
        Self(value)
    }

    /// Rearranges the value. `arrange` cannot capture anything, so it cannot add unredacted data.
    pub fn view<'a, U>(&'a self, arrange: fn(&'a T) -> U) -> Redacted<U> {
        Redacted(arrange(&self.0))
    }
}

impl Redaction {
    /// Hides the users' data in `record`. Without rules, the record is not visited.
    pub fn apply<T: Redact>(&self, mut record: T) -> Redacted<T> {
        if self.is_active() {
            record.redact(&mut Redactor { rules: self, has_hidden: false });
        }
        Redacted(record)
    }
}

/// Redacts the fields of one response in place. `owner` is the handler or actor that a value came from.
pub struct Redactor<'a> {
    rules: &'a Redaction,
    has_hidden: bool,
}

impl Redactor<'_> {
    /// Redacts a record, or a collection of records.
    pub fn nested(&mut self, record: &mut impl Redact) {
        record.redact(self);
    }

    /// Sets `flag` to whether the rules have hidden anything so far.
    pub fn report(&self, flag: &mut bool) {
        *flag = self.has_hidden;
    }

    /// Hides the rest of a text from where an error in it may quote data.
    pub fn error<'t>(&self, text: impl Into<Option<&'t mut String>>) {
        let text: Option<&mut String> = text.into();
        if let Some(text) = text
            && let Some(start) = before_quotes(text)
        {
            *text = format!("{start}{REDACTED}");
        }
    }

    /// Redacts a JSON text.
    pub fn json<'t>(&mut self, json: impl Into<Option<&'t mut Arc<str>>>, owner: &str, part: Part) {
        let json: Option<&mut Arc<str>> = json.into();
        if let Some(json) = json {
            *json = self.rewritten(json, Some(owner), part).into();
        }
    }

    /// Redacts an embedded JSON value.
    pub fn raw<'t>(
        &mut self,
        json: impl Into<Option<&'t mut Box<RawValue>>>,
        owner: &str,
        part: Part,
    ) {
        let json: Option<&mut Box<RawValue>> = json.into();
        if let Some(json) = json {
            let text = self.rewritten(json.get(), Some(owner), part);
            *json = RawValue::from_string(text).unwrap_or_default();
        }
    }

    /// Redacts the start of a job's arguments. A fragment is removed, because the rules cannot inspect it.
    pub fn preview(&mut self, preview: &mut Option<String>, owner: &str) {
        let whole = preview.take().filter(|it| serde_json::from_str::<Value>(it).is_ok());
        *preview = whole.map(|json| self.rewritten(&json, Some(owner), Part::Arguments));
    }

    /// Redacts the metadata among a job's options.
    pub fn options(&mut self, options: &mut EnqueueOptions, owner: &str) {
        if let Some(metadata) = options.metadata.take() {
            let json = self.rewritten(&metadata.to_json(), Some(owner), Part::Metadata);
            options.metadata = Metadata::from_json(&json);
        }
    }

    /// Redacts a child's outcome. The owner is unknown if the child has been deleted.
    fn outcome(&mut self, outcome: &mut Recorded, owner: Option<&str>) {
        match outcome {
            Recorded::Succeeded(json) => *json = self.rewritten(json, owner, Part::Result).into(),
            Recorded::Dead { error, .. } | Recorded::Interrupted { error, .. } => self.error(error),
            Recorded::Cancelled | Recorded::Expired | Recorded::DependencyFailed => {}
        }
    }

    /// Redacts the result of a step. The outcomes of children first pass the rules of their own handlers.
    pub fn step(&mut self, result: &mut Arc<str>, owner: &str, children: &ChildHandlers) {
        if let Some(json) = self.outcomes(result, children) {
            *result = json;
        }
        self.json(result, owner, Part::Step);
    }

    /// Redacts the results and errors of a flow's steps.
    pub fn steps(&mut self, steps: &mut [StepRecord], owner: &str, children: &ChildHandlers) {
        for step in steps {
            let StepRecord { name: _, attempt: _, at_ms: _, wakes_in: _, awaits: _, result, error } =
                step;
            if let Some(result) = result {
                self.step(result, owner, children);
            }
            self.error(error);
        }
    }

    /// Redacts the logs of attempts. Call it last: a log may quote data in any form, so it is hidden whole
    /// if anything else was.
    pub fn attempts(&mut self, attempts: &mut [AttemptRecord], owner: &str) {
        let hides_all = self.has_hidden;
        for attempt in attempts {
            let AttemptRecord {
                attempt: _,
                node: _,
                status: _,
                started_ms: _,
                duration_ms: _,
                ended_ms: _,
                log,
            } = attempt;
            if hides_all && log.is_some() {
                *log = Some(hidden_json().into());
            } else {
                self.json(log, owner, Part::Log);
            }
        }
    }

    /// Returns the redacted result of a wait for children, or `None` for that of another step.
    fn outcomes(&mut self, json: &str, children: &ChildHandlers) -> Option<Arc<str>> {
        let json = Some(json).filter(|it| it.starts_with(r#"{"source":"children "#))?;
        let Arrival { source, values } = serde_json::from_str(json).ok()?;
        let owners: BTreeSet<_> = match children.get(&source) {
            Some(all) if all.len() == values.len() => {
                all.iter().map(|it| Some(it.as_str())).collect()
            }
            _ => BTreeSet::from([None]),
        };
        let redacted = |value: &RawValue| -> Arc<str> {
            let Ok(mut outcome) = read_outcome(value.get()) else { return hidden_json().into() };
            for owner in &owners {
                self.outcome(&mut outcome, *owner);
            }
            outcome_json(&outcome)
        };
        Some(Arrival::json(&source, &values.into_iter().map(redacted).collect::<Vec<_>>()))
    }

    fn rewritten(&mut self, json: &str, owner: Option<&str>, part: Part) -> String {
        // The rules cannot inspect a text that is nested too deeply to parse.
        let Ok(mut value) = serde_json::from_str::<Value>(json) else {
            self.has_hidden = true;
            return hidden_json();
        };
        self.has_hidden |= self.rules.edit(owner, part, &mut value);
        // Even an unchanged value is written anew, because the rules saw only the last of repeated keys.
        value.to_string()
    }
}

fn hidden_json() -> String {
    Value::from(REDACTED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hiding_pins() -> Redaction {
        let mut rules = Redaction::default();
        rules.add_fields(["pin"]);
        rules
    }

    fn redactor(rules: &Redaction) -> Redactor<'_> {
        Redactor { rules, has_hidden: false }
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
            let rules = hiding_pins();
            let mut redactor = redactor(&rules);
            assert_eq!(redactor.rewritten(json, Some("h"), Part::Arguments), expected);
            assert_eq!(redactor.has_hidden, is_hidden);
        }
    }

    #[test]
    fn a_fragment_is_shown_only_without_rules() {
        struct Preview(Option<String>);

        impl Redact for Preview {
            fn redact(&mut self, redactor: &mut Redactor<'_>) {
                redactor.preview(&mut self.0, "h");
            }
        }

        let shown = |rules: &Redaction| rules.apply(Preview(Some("{\"pin".into()))).0.0;
        assert_eq!(shown(&hiding_pins()), None);
        assert_eq!(shown(&Redaction::default()).as_deref(), Some("{\"pin"));
    }

    #[test]
    fn a_childs_result_follows_its_own_handler_and_is_hidden_if_that_is_unknown() {
        let (by_field, mut by_handler) = (hiding_pins(), Redaction::default());
        by_handler.add(|owner, part, value| {
            if owner == "secret" && part == Part::Result {
                *value = Value::Null;
            }
        });
        let source = Source("children c".into());
        let answer =
            |json: &str| Arrival::json(&source, &[outcome_json(&Recorded::Succeeded(json.into()))]);
        for (rules, handler, expected) in [
            (&by_handler, Some("secret"), "null"),
            (&by_handler, Some("plain"), r#"{"pin":1}"#),
            (&by_handler, None, r#""[redacted]""#),
            (&by_field, None, r#"{"pin":"[redacted]"}"#),
        ] {
            let known = handler.map(|name| name.parse::<HandlerName>().unwrap());
            let children = ChildHandlers::from([(source.clone(), Vec::from_iter(known))]);
            let mut steps = [StepRecord::new("w".into(), 1, 0, Some(answer(r#"{"pin":1}"#)), None)];
            redactor(rules).steps(&mut steps, "parent", &children);
            assert_eq!(steps[0].result, Some(answer(expected)));
        }
    }

    #[test]
    fn only_a_field_that_is_always_shown_may_be_searched() {
        let mut rules = hiding_pins();
        assert_eq!(["PIN", "order"].map(|it| rules.may_hide(Part::Metadata, it)), [true, false]);
        rules.add(|_, _, _| {});
        assert!(rules.may_hide(Part::Metadata, "order"));
    }
}
