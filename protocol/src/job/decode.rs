//! Decodes users' JSON. An error never quotes a value, because errors are stored and logged.

use std::any::type_name;

use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Deserializer, Error};

use crate::envelope::Locked;

/// The beginnings of serde's messages that end with a description of the expected value, each with
/// the text that follows it.
const MISMATCHES: [(&str, &str); 5] = [
    ("invalid type", ": "),
    ("invalid value", ": "),
    ("invalid length", " "),
    ("unknown variant", " `"),
    ("unknown field", " `"),
];

/// The beginnings of serde's messages that only name a field of the type.
const FIELD_ERRORS: [&str; 2] = ["missing field `", "duplicate field `"];

/// Decodes `json`.
///
/// # Errors
/// Returns an error that gives the path to the rejected value, and what was expected there. Also
/// fails if `json` is encrypted.
pub fn decode<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    Locked::check(json)?;
    serde_json::from_str(json).map_err(|error| without_value::<T>(json, &error))
}

/// Rewrites the `error` from decoding `json`, as [`decode`] does.
pub(super) fn without_value<T: DeserializeOwned>(json: &str, error: &Error) -> Error {
    // Tracking the path allocates for every field, so only a second pass does it.
    let tracked = serde_path_to_error::deserialize::<_, T>(&mut Deserializer::from_str(json));
    describe(tracked.err().as_ref().map(serde_path_to_error::Error::path), type_name::<T>(), error)
}

fn describe(path: Option<&serde_path_to_error::Path>, type_name: &str, error: &Error) -> Error {
    let message = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    let message = message.trim_suffix(&position);
    let mismatch = MISMATCHES
        .into_iter()
        .find_map(|(kind, next)| message.strip_prefix(kind)?.starts_with(next).then_some(kind));
    // A type without fields or variants expects nothing, so the words would be those of the value.
    let expected = message.rsplit_once(", expected ").filter(|it| !it.1.contains("there are no"));
    let problem = match mismatch.zip(expected) {
        Some((mismatch, (_, expected))) => format!("{mismatch}, expected {expected}"),
        None if !error.is_data() || FIELD_ERRORS.iter().any(|it| message.starts_with(it)) => {
            message.into()
        }
        // The message of a custom `Deserialize` can be any text.
        None => format!("invalid value for {type_name}"),
    };
    match path.filter(|path| path.iter().len() > 0) {
        Some(path) => Error::custom(format_args!("`{path}`: {problem}")),
        None => Error::custom(problem),
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize)]
    enum Never {}

    #[derive(Debug, Deserialize)]
    enum Brand {
        Visa,
    }

    #[derive(Debug, Deserialize)]
    #[serde(try_from = "String")]
    struct Checked;

    impl TryFrom<String> for Checked {
        type Error = String;

        fn try_from(text: String) -> Result<Self, String> {
            Err(format!("invalid length, expected 16 digits but got {text}"))
        }
    }

    #[derive(Debug, Deserialize)]
    #[expect(dead_code, reason = "the test only decodes it")]
    struct Card {
        pin: u8,
        brand: Option<Brand>,
        never: Option<Never>,
        number: Option<Checked>,
        host: Option<IpAddr>,
    }

    #[test]
    fn error_gives_the_path_and_the_expected_type_but_never_the_value() {
        let custom = format!("invalid value for {}", type_name::<Vec<Card>>());
        for (fields, expected) in [
            (r#""pin":"secret""#, "`[0].pin`: invalid type, expected u8".into()),
            (r#""pin":"a, expected secret""#, "`[0].pin`: invalid type, expected u8".into()),
            (r#""pin":4711"#, "`[0].pin`: invalid value, expected u8".into()),
            (r#""brand":"secret""#, "`[0].brand`: unknown variant, expected `Visa`".into()),
            (r#""never":"a, expected secret""#, format!("`[0].never`: {custom}")),
            (r#""number":"secret""#, format!("`[0].number`: {custom}")),
            (r#""host":"secret""#, format!("`[0].host`: {custom}")),
            ("", "`[0]`: missing field `pin`".into()),
            (r#""pin":1,"pin":2"#, "`[0]`: duplicate field `pin`".into()),
            (r#""pin":secret"#, "`[0].pin`: expected value".into()),
        ] {
            let error = decode::<Vec<Card>>(&format!("[{{{fields}}}]")).unwrap_err();
            assert_eq!(error.to_string(), expected);
        }
        assert_eq!(decode::<u8>("true").unwrap_err().to_string(), "invalid type, expected u8");
    }
}
