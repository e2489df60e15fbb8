//! Reads query parameters and JSON objects field by field, so that every error names its field.

use std::fmt::{self, Display};
use std::ops::RangeInclusive;
use std::str::FromStr;

use actix_web::http::StatusCode;
use actix_web::web::Query;
use meshwork_protocol::store::limits::rules::excerpt;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::web::error::ApiError;

/// The only query parameter that may be repeated.
const LIST: &str = "status";

/// The members of a JSON object, in their order and with any repetitions.
pub(super) struct JsonMembers<'a>(pub(super) Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for JsonMembers<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for JsonMembers<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// Named values, none of which is unknown or repeated. A JSON `null` counts as absent.
pub(super) struct RequestFields {
    /// The prefix of field names in error messages, such as `filter.`.
    prefix: String,
    /// A query's values as they were given, or an object's values as JSON text.
    values: Vec<(String, String)>,
    is_json: bool,
}

impl RequestFields {
    pub(super) fn of_query(query: &str, known: &[&str]) -> Result<Self, ApiError> {
        let Query::<Vec<(String, String)>>(mut values) =
            Query::from_query(query).map_err(|e| ApiError::bad("query", e))?;
        // Merge repeated `status` parameters. Some generated clients send a list that way,
        // regardless of the OpenAPI file.
        let items: Vec<_> =
            values.extract_if(.., |(name, _)| name == LIST).map(|(_, it)| it).collect();
        values.extend((!items.is_empty()).then(|| (LIST.into(), items.join(","))));
        Self { prefix: String::new(), values, is_json: false }.checked(known)
    }

    pub(super) fn of_body(body: &[u8], known: &[&str]) -> Result<Self, ApiError> {
        let members = serde_json::from_slice(body).map_err(|error| {
            let reason = format!("the body must be a JSON object: {error}");
            ApiError::new(StatusCode::BAD_REQUEST, reason)
        })?;
        Self::of_members(String::new(), members).checked(known)
    }

    fn of_members(prefix: String, JsonMembers(members): JsonMembers<'_>) -> Self {
        let values = members.into_iter().map(|(name, value)| (name, value.get().into())).collect();
        Self { prefix, values, is_json: true }
    }

    fn checked(mut self, known: &[&str]) -> Result<Self, ApiError> {
        for (nth, (name, _)) in self.values.iter().enumerate() {
            if !known.contains(&name.as_str()) {
                let known = if known.is_empty() { "none".into() } else { known.join(", ") };
                return Err(self.bad(&excerpt(name), format!("unknown name; expected {known}")));
            }
            if self.values[..nth].iter().any(|(earlier, _)| earlier == name) {
                return Err(self.bad(name, "given more than once"));
            }
        }
        // Sort the fields in the order of `known`. The audit log truncates long text, and would
        // otherwise lose an `action` field that follows many ids.
        self.values.sort_by_key(|(name, _)| known.iter().position(|it| it == name));
        Ok(self)
    }

    pub(super) fn path(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    pub(super) fn bad(&self, name: &str, error: impl Display) -> ApiError {
        ApiError::bad(&self.path(name), error)
    }

    /// Returns a value as it was sent.
    pub(super) fn given(&self, name: &str) -> Option<&str> {
        let (_, value) = self.values.iter().find(|(it, _)| it == name)?;
        (!self.is_json || value != "null").then_some(value)
    }

    fn expected(&self, name: &str, expected: impl Display) -> ApiError {
        match self.given(name) {
            Some(given) => self.bad(name, format!("expected {expected}, not `{}`", excerpt(given))),
            None => self.bad(name, format!("missing; expected {expected}")),
        }
    }

    fn parse<T: FromStr<Err: Display>>(&self, name: &str, text: &str) -> Result<T, ApiError> {
        if text.is_empty() {
            return Err(self.bad(name, "must not be empty"));
        }
        text.parse().map_err(|error| self.bad(name, error))
    }

    /// Parses a string.
    pub(super) fn text<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, ApiError> {
        let Some(given) = self.given(name) else { return Ok(None) };
        if !self.is_json {
            return self.parse(name, given).map(Some);
        }
        let text: String =
            serde_json::from_str(given).map_err(|_| self.expected(name, "a string"))?;
        self.parse(name, &text).map(Some)
    }

    /// Reads a required string that has to be the name of one of `choices`.
    pub(super) fn choice<T: Copy + serde::Serialize>(
        &self,
        name: &str,
        choices: &[T],
    ) -> Result<T, ApiError> {
        let given = Value::from(self.text::<String>(name)?);
        let names: Vec<_> = choices.iter().map(|choice| serde_json::json!(choice)).collect();
        let chosen = names.iter().position(|name| *name == given).map(|nth| choices[nth]);
        let names: Vec<_> = names.iter().filter_map(Value::as_str).collect();
        chosen.ok_or_else(|| self.expected(name, format!("one of {}", names.join(", "))))
    }

    /// Reads a field that must be `true` or absent. `false` is rejected, because
    /// ignoring it would make a filter match more jobs than intended.
    pub(super) fn flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.given(name) {
            None => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(self.expected(name, "true")),
        }
    }

    /// Reads an integer.
    pub(super) fn number<T: FromStr + PartialOrd + Display>(
        &self,
        name: &str,
        range: RangeInclusive<T>,
    ) -> Result<Option<T>, ApiError> {
        let Some(given) = self.given(name) else { return Ok(None) };
        let number = given.parse().ok().filter(|number| range.contains(number));
        let (min, max) = range.into_inner();
        number
            .map(Some)
            .ok_or_else(|| self.expected(name, format!("an integer from {min} to {max}")))
    }

    /// Parses the strings of a JSON array, or of a query's comma-separated list.
    pub(super) fn list<T: FromStr<Err: Display>>(
        &self,
        name: &str,
        items_max: usize,
    ) -> Result<Option<Vec<T>>, ApiError> {
        let Some(given) = self.given(name) else { return Ok(None) };
        let items: Vec<String> = if self.is_json {
            serde_json::from_str(given).map_err(|_| self.expected(name, "an array of strings"))?
        } else {
            given.split(',').map(Into::into).collect()
        };
        if !(1..=items_max).contains(&items.len()) {
            return Err(self.bad(name, format!("has {} items; give 1 to {items_max}", items.len())));
        }
        items.iter().map(|item| self.parse(name, item)).collect::<Result<_, _>>().map(Some)
    }

    /// Reads a nested JSON object.
    pub(super) fn nested(&self, name: &str, known: &[&str]) -> Result<Option<Self>, ApiError> {
        let Some(given) = self.given(name) else { return Ok(None) };
        let members = serde_json::from_str(given).map_err(|_| self.expected(name, "an object"))?;
        Self::of_members(self.path(name) + ".", members).checked(known).map(Some)
    }

    /// Like [`nested`](Self::nested), but refuses a `null` value, because an unset variable in a
    /// client must not make a filter match more jobs.
    pub(super) fn object(&self, name: &str, known: &[&str]) -> Result<Option<Self>, ApiError> {
        let Some(object) = self.nested(name, known)? else { return Ok(None) };
        if let Some((name, _)) = object.values.iter().find(|(_, value)| value == "null") {
            return Err(object.bad(name, "must not be null; leave it out to match all jobs"));
        }
        Ok(Some(object))
    }
}

/// Lists a body's values for the log.
impl Display for RequestFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let compact = |json: &str| serde_json::from_str::<Value>(json).unwrap_or_default();
        let values: Vec<_> =
            self.values.iter().map(|(name, it)| format!("{name}: {}", compact(it))).collect();
        f.write_str(&values.join(", "))
    }
}
