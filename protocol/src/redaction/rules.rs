//! The rules that decide what is hidden, and the searches that they allow.

use serde_json::{Value, json};

use crate::store::JobQuery;

/// The placeholder for a hidden value.
pub const REDACTED: &str = "[redacted]";

/// A kind of users' data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "named like the variants of `meshwork::web::JobPart`")]
pub enum DataKind {
    Arguments,
    Result,
    Step,
    Metadata,
    ActorState,
    Log,
    Output,
}

/// A rule that edits a value in place. Its first argument is the value's *owner*, if known: the
/// handler or actor that the value came from.
type RedactionRule = Box<dyn Fn(Option<&str>, DataKind, &mut Value) + Send + Sync>;

/// The redaction rules of a server, which are applied in order.
#[derive(Default)]
pub struct Redaction(Vec<RedactionRule>);

impl Redaction {
    /// Adds a rule that depends on the handler or actor that a value came from. If the value's
    /// origin is unknown, the whole value is hidden.
    pub fn add(&mut self, rule: impl Fn(&str, DataKind, &mut Value) + Send + Sync + 'static) {
        self.0.push(Box::new(move |owner, part, value| match owner {
            Some(owner) => rule(owner, part, value),
            None => *value = REDACTED.into(),
        }));
    }

    /// Adds a rule that hides the fields with these names, at any depth and in any letter case.
    pub fn add_fields(&mut self, names: impl IntoIterator<Item: AsRef<str>>) {
        let names: Vec<_> = names.into_iter().map(|name| name.as_ref().to_lowercase()).collect();
        if !names.is_empty() {
            self.0.push(Box::new(move |_, part, value| match part {
                DataKind::Log => hide_mentions(&names, value),
                _ => hide_fields(&names, value),
            }));
        }
    }

    /// Returns `true` if there is any rule.
    pub fn is_active(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns `true` if the rules might hide a field called `name` in data of the kind `part`, for
    /// some handler or value.
    pub fn may_hide(&self, part: DataKind, name: &str) -> bool {
        self.edit(None, part, &mut json!({ name: "" }))
    }

    /// Restricts a search to visible data, because searching hidden data would reveal it piece by
    /// piece.
    ///
    /// # Errors
    /// If a search condition could reveal hidden data, returns its name as the error.
    pub fn restrict(&self, query: &mut JobQuery) -> Result<(), &'static str> {
        // This pattern omits `..`, so that adding a search condition without considering it here
        // fails to compile.
        let JobQuery {
            statuses: _,
            queue: _,
            handler: _,
            tenant: _,
            key: _,
            node: _,
            accepted_from_ms: _,
            accepted_before_ms: _,
            during: _,
            halted: _,
            top_level: _,
            version: _,
            waits_for: _,
            unique: _,
            metadata,
            newest_first: _,
            error: _,
            ignores_quotes,
            arguments,
        } = query;
        *ignores_quotes = self.is_active();
        if arguments.is_some() && self.is_active() {
            return Err("arguments");
        }
        if metadata.as_ref().is_some_and(|(key, _)| self.may_hide(DataKind::Metadata, key)) {
            return Err("metadata");
        }
        Ok(())
    }

    /// Applies the rules to a value, and returns whether they changed it.
    pub(super) fn edit(&self, owner: Option<&str>, part: DataKind, value: &mut Value) -> bool {
        let original = value.clone();
        self.0.iter().for_each(|rule| rule(owner, part, value));
        *value != original
    }
}

/// Hides each log value that mentions one of these lowercase names. A job's `Debug` output, for
/// example, mentions its field names.
fn hide_mentions(names: &[String], log: &mut Value) {
    let events = log.as_array_mut().into_iter().flatten();
    for (field, value) in events.filter_map(|it| it.get_mut("fields")?.as_object_mut()).flatten() {
        let text = format!("{field} {}", value.as_str().unwrap_or_default()).to_lowercase();
        if names.iter().any(|name| text.contains(name)) {
            *value = REDACTED.into();
        }
    }
}

/// Hides the values of the fields with these lowercase names, at any depth.
fn hide_fields(names: &[String], value: &mut Value) {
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
