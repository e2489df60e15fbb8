//! Matches text regardless of case, in the same way on every store and in every locale.

use crate::sort::OrderBy;

/// PostgreSQL cannot store NUL, and keeps this symbol in its place.
const NUL_SYMBOL: char = '\u{2400}';

/// A text to search for, in each of its spellings.
#[derive(Clone, Debug)]
pub struct Needle(Vec<String>);

impl Needle {
    /// Prepares a search for `text`. Returns `None` if the text is missing or empty, because every
    /// job then matches.
    ///
    /// Some producers of JSON, such as Python and PostgreSQL's `jsonb`, put a space after each
    /// colon and comma, so field names are searched for in both styles. Some also escape `ë` as
    /// `\u00eb`. An escaped letter is found only in lower case, or in the case that it has in
    /// `text`.
    pub fn new(text: Option<&str>) -> Option<Self> {
        let text = text.filter(|text| !text.is_empty())?;
        let mut spellings = Vec::new();
        for given in [folded(text), escaped(text), escaped(&folded(text))] {
            let compact = given.replace("\": ", "\":").replace(", \"", ",\"");
            let spaced = compact.replace("\":", "\": ").replace(",\"", ", \"");
            spellings.extend([given, compact, spaced]);
        }
        spellings.order_by(Ord::cmp);
        spellings.dedup();
        Some(Self(spellings))
    }

    /// Returns `true` if `text` contains the needle.
    pub fn is_in(&self, text: &str) -> bool {
        let text = folded(text);
        self.0.iter().any(|spelling| text.contains(spelling.as_str()))
    }

    /// Returns a POSIX regular expression that finds the needle in a text whose ASCII letters are
    /// in lower case. It has no character classes, so it also works on a text of bytes.
    pub fn pattern(&self) -> String {
        let mut pattern = String::new();
        for spelling in &self.0 {
            if !pattern.is_empty() {
                pattern.push('|');
            }
            for c in spelling.chars() {
                match capital(c).filter(|_| !c.is_ascii()) {
                    Some(capital) => pattern.extend(['(', '?', ':', c, '|', capital, ')']),
                    None if c.is_ascii_punctuation() => pattern.extend(['\\', c]),
                    None => pattern.push(c),
                }
            }
        }
        pattern
    }
}

/// Escapes the characters beyond ASCII as JSON does, and puts the others in lower case.
fn escaped(text: &str) -> String {
    let unit = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => folded(&char::from(byte).to_string()),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(unit).collect()
}

fn only(mut chars: impl Iterator<Item = char>) -> Option<char> {
    chars.next().filter(|_| chars.next().is_none())
}

/// Returns the uppercase form of a lowercase letter, if the two map one-to-one.
fn capital(small: char) -> Option<char> {
    only(small.to_uppercase()).filter(|it| *it != small && only(it.to_lowercase()) == Some(small))
}

fn folded(text: &str) -> String {
    if text.is_ascii() && !text.contains('\0') {
        return text.to_ascii_lowercase();
    }
    let fold = |c: char| match c {
        '\0' => NUL_SYMBOL,
        _ if c.is_ascii() => c.to_ascii_lowercase(),
        _ => only(c.to_lowercase()).filter(|it| *it == c || capital(*it) == Some(c)).unwrap_or(c),
    };
    text.chars().map(fold).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_ignores_case_only_if_upper_and_lower_case_map_one_to_one() {
        let is_in = |needle, text| Needle::new(Some(needle)).unwrap().is_in(text);
        assert!(is_in("éCOLE", "l'École") && is_in("ЖУК", "жук") && is_in("a\0", "A\0"));
        assert!(!is_in("ss", "ß") && !is_in("k", "\u{212a}") && !is_in("e", "é"));
        let pattern = Needle::new(Some("É.ß a\0")).unwrap().pattern();
        assert_eq!(pattern, r"\\u00c9\.\\u00df a␀|\\u00e9\.\\u00df a\\u2400|(?:é|É)\.ß a␀");
    }

    #[test]
    fn search_matches_json_with_the_spaces_and_escapes_that_python_writes() {
        let json = r#"{"id": 4, "name": "Zo\u00eb \uD83D\uDE00"}"#;
        let is_in = |needle| Needle::new(Some(needle)).unwrap().is_in(json);
        assert!(is_in(r#"4,"name":"zoë"#) && is_in("ZOË 😀") && !is_in("zoé"));
    }
}
