//! Puts the hidden values back into an actor's state that was edited in its redacted form.
//!
//! This is a three-way merge of the stored state, the state that was shown and the edited state.
//! Whatever the user left as it was shown keeps its stored text. A hidden value never moves to
//! another field, where the rules might not hide it.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::rules::{DataKind, REDACTED, Redaction};

/// The reason why the hidden values of an edited state cannot be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EditError {
    /// A placeholder stands where no value was hidden.
    #[error("has {REDACTED:?} where no value was hidden; move it back, or give the real value")]
    Misplaced,
    /// It is unclear to which item of a list a hidden value belongs.
    #[error(
        "changes a list so that its hidden values cannot be matched to its items; change one item \
         at a time, or use `meshwork actor`"
    )]
    AmbiguousList,
    /// The rules would no longer hide a value that was kept.
    #[error("would reveal a hidden value; give that value, or use `meshwork actor`")]
    Revealing,
}

/// The merged value, or `None` if it is the stored one.
type Merged = Result<Option<Box<RawValue>>, EditError>;

impl Redaction {
    /// Returns `edited` with the values of the `stored` state that the rules have hidden.
    ///
    /// # Errors
    /// Returns an [`EditError`] if that would need a guess, or would reveal a hidden value.
    pub fn restore(
        &self,
        actor: &str,
        stored: Option<&RawValue>,
        edited: &RawValue,
    ) -> Result<Box<RawValue>, EditError> {
        let Some(stored) = stored else { return new_value(edited) };
        let shown = |state: &RawValue| {
            let mut value = parse(state);
            self.edit(Some(actor), DataKind::ActorState, &mut value);
            value
        };
        let merged = merge(stored, &shown(stored), edited)?.unwrap_or_else(|| stored.to_owned());
        // A rule may depend on a visible field that the user has changed.
        let visible = shown(&merged);
        let is_hidden = visible == parse(edited) || visible == shown(edited);
        if is_hidden { Ok(merged) } else { Err(EditError::Revealing) }
    }
}

/// A value that is nested too deeply to be parsed is shown as a placeholder.
fn parse(json: &RawValue) -> Value {
    serde_json::from_str(json.get()).unwrap_or_else(|_| REDACTED.into())
}

fn has_placeholder(json: &str) -> bool {
    json.contains(&format!("{REDACTED:?}"))
}

fn new_value(edited: &RawValue) -> Result<Box<RawValue>, EditError> {
    if has_placeholder(edited.get()) { Err(EditError::Misplaced) } else { Ok(edited.to_owned()) }
}

fn raw(value: &impl serde::Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("all keys are strings")
}

fn merge(stored: &RawValue, shown: &Value, edited: &RawValue) -> Merged {
    let texts = (stored.get(), edited.get());
    if let Value::Object(shown) = shown
        && let (Ok(stored), Ok(edited)) =
            (serde_json::from_str(texts.0), serde_json::from_str(texts.1))
    {
        return merge_fields(&stored, shown, &edited);
    }
    if let Value::Array(shown) = shown
        && let (Ok(stored), Ok(edited)) =
            (serde_json::from_str::<Vec<_>>(texts.0), serde_json::from_str::<Vec<_>>(texts.1))
    {
        return merge_items(&stored, shown, &edited);
    }
    let is_unchanged = match shown {
        // Compare the digits, because parsing rounds long numbers.
        Value::Number(number) => texts.1 == number.to_string().as_str(),
        _ => serde_json::from_str::<Value>(texts.1).is_ok_and(|it| it == *shown),
    };
    if is_unchanged { Ok(None) } else { new_value(edited).map(Some) }
}

fn merge_fields(
    stored: &BTreeMap<String, &RawValue>,
    shown: &serde_json::Map<String, Value>,
    edited: &BTreeMap<String, &RawValue>,
) -> Merged {
    let mut fields = BTreeMap::new();
    // A rule may hide a field by removing it.
    for (name, value) in stored.iter().filter(|(name, _)| !shown.contains_key(*name)) {
        fields.insert(name, (*value).to_owned());
    }
    let mut has_changed = shown.keys().any(|name| !edited.contains_key(name));
    for (name, value) in edited {
        let merged = match (stored.get(name), shown.get(name)) {
            (Some(stored), Some(shown)) => merge(stored, shown, value)?,
            // A rule has added this field.
            (None, Some(shown)) if *shown == parse(value) => continue,
            _ => Some(new_value(value)?),
        };
        has_changed |= merged.is_some();
        fields.insert(name, merged.unwrap_or_else(|| stored[name].to_owned()));
    }
    Ok(has_changed.then(|| raw(&fields)))
}

/// Items have no names. An edited item is a stored one if it is the only change to the list, or if
/// it looks like exactly one of the shown items.
fn merge_items(stored: &[&RawValue], shown: &[Value], edited: &[&RawValue]) -> Merged {
    let values: Vec<Value> = edited.iter().map(|it| parse(it)).collect();
    if stored.len() != shown.len() {
        return if values == shown { Ok(None) } else { Err(EditError::AmbiguousList) };
    }
    let changes = values.iter().zip(shown).filter(|(edited, shown)| edited != shown).count();
    let is_in_place = values.len() == shown.len() && changes <= 1;
    let is_hidden = |nth: usize| parse(stored[nth]) != shown[nth];
    let mut places = HashMap::<&Value, Vec<usize>>::new();
    for (nth, item) in shown.iter().enumerate() {
        places.entry(item).or_default().push(nth);
    }
    // Without a placeholder, nothing tells an edited item that lacks a hidden value from a new item.
    let hides_silently =
        (0..shown.len()).any(|nth| is_hidden(nth) && !has_placeholder(&shown[nth].to_string()));
    let (mut items, mut has_changed) = (Vec::new(), !is_in_place);
    for (nth, (item, value)) in edited.iter().zip(&values).enumerate() {
        let place = match places.get(value).map(Vec::as_slice) {
            _ if is_in_place => nth,
            Some([place]) => *place,
            _ if hides_silently || has_placeholder(item.get()) => {
                return Err(EditError::AmbiguousList);
            }
            _ => {
                items.push((*item).to_owned());
                continue;
            }
        };
        let merged = merge(stored[place], &shown[place], item)?;
        has_changed |= merged.is_some();
        items.push(merged.unwrap_or_else(|| stored[place].to_owned()));
    }
    Ok(has_changed.then(|| raw(&items)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In the texts, `'` stands for `"`, and `?` for the placeholder.
    fn check(rules: &Redaction, stored: &str, edited: &str, expected: Result<&str, EditError>) {
        let text = |it: &str| it.replace('?', "'[redacted]'").replace('\'', "\"");
        let [stored, edited] = [stored, edited].map(|it| RawValue::from_string(text(it)).unwrap());
        let merged = rules.restore("wallet", Some(&stored), &edited);
        assert_eq!(merged.map(|it| it.get().to_owned()), expected.map(text), "{edited}");
    }

    #[test]
    fn hidden_fields_are_kept_unless_they_are_replaced_or_removed() {
        let mut rules = Redaction::default();
        rules.add_fields(["pin"]);
        let stored = "{'n':1,'pin':123456789012345678901234}";
        for (edited, expected) in [
            ("{'n':2,'pin':?}", Ok("{'n':2,'pin':123456789012345678901234}")),
            ("{'n':1,'pin':7}", Ok("{'n':1,'pin':7}")),
            ("{'n':1}", Ok("{'n':1}")),
            ("{'n':?,'pin':?}", Err(EditError::Misplaced)),
            ("{'copy':{'pin':?}}", Err(EditError::Misplaced)),
        ] {
            check(&rules, stored, edited, expected);
        }
    }

    #[test]
    fn hidden_values_stay_with_their_list_items() {
        let mut rules = Redaction::default();
        rules.add_fields(["pin"]);
        for (edited, expected) in [
            ("[{'n':1,'pin':?},{'n':3,'pin':?}]", Ok("[{'n':1,'pin':11},{'n':3,'pin':22}]")),
            ("[{'n':2,'pin':?},{'n':1,'pin':?}]", Ok("[{'n':2,'pin':22},{'n':1,'pin':11}]")),
            ("[{'n':2,'pin':?}]", Ok("[{'n':2,'pin':22}]")),
            ("[{'n':3,'pin':?}]", Err(EditError::AmbiguousList)),
            ("[{'n':3,'pin':?},{'n':4,'pin':?}]", Err(EditError::AmbiguousList)),
        ] {
            check(&rules, "[{'n':1,'pin':11},{'n':2,'pin':22}]", edited, expected);
        }
        check(&rules, "[{'pin':1},{'pin':2}]", "[{'pin':?}]", Err(EditError::AmbiguousList));
    }

    #[test]
    fn field_that_a_rule_removes_is_kept_and_never_revealed() {
        let mut rules = Redaction::default();
        rules.add(|_, _, state| {
            if state["private"] == true {
                state.as_object_mut().unwrap().remove("note");
            }
        });
        let stored = "{'n':1,'note':'x','private':true}";
        check(&rules, stored, "{'n':2,'private':true}", Ok("{'n':2,'note':'x','private':true}"));
        check(&rules, stored, "{'n':1,'private':false}", Err(EditError::Revealing));
    }
}
