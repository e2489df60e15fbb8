//! An index over a JSON text, and edits of that text.
//!
//! Unlike `serde_json::Value`, it leaves numbers and the order of keys exactly as they were written.

use std::borrow::Cow;
use std::ops::Range;

use serde::de::IgnoredAny;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::sort::OrderBy;

/// The maximum nesting depth that is indexed. `serde_json` decodes nothing deeper.
const DEPTH_MAX: usize = 128;

/// A JSON value.
pub(crate) struct JsonTree<'a> {
    pub(crate) text: &'a str,
    /// The position of `text` in the whole text.
    start: usize,
    /// The value's key, if its parent is an object.
    pub(crate) name: Cow<'a, str>,
    /// Whether the user's type skips this value.
    pub(crate) is_skipped: bool,
    /// A hash of the value that ignores the order of keys and of items, because maps and sets do
    /// not keep it.
    pub(crate) digest: u64,
    /// The items of a list, or the fields of an object ordered by name.
    pub(crate) children: Vec<JsonTree<'a>>,
}

impl<'a> JsonTree<'a> {
    /// Indexes `json`, which must be valid. `skipped` has the addresses of the skipped values, in
    /// ascending order.
    pub(crate) fn new(json: &'a str, skipped: &[usize]) -> Self {
        Parser { text: json, at: 0, skipped }.value(Cow::default(), 0)
    }

    pub(crate) fn is_object(&self) -> bool {
        self.text.starts_with('{')
    }

    pub(crate) fn is_list(&self) -> bool {
        self.text.starts_with('[')
    }

    pub(crate) fn is_null(&self) -> bool {
        self.text == "null"
    }

    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        let at = self.children.binary_search_by(|it| (*it.name).cmp(name)).ok()?;
        self.is_object().then(|| &self.children[at])
    }

    fn range(&self) -> Range<usize> {
        self.start..self.start + self.text.len()
    }
}

/// Splits a text that is known to be valid JSON.
struct Parser<'a, 'b> {
    text: &'a str,
    at: usize,
    skipped: &'b [usize],
}

impl<'a> Parser<'a, '_> {
    /// Moves past whitespace and separators, and returns the next byte.
    fn peek(&mut self) -> u8 {
        let bytes = self.text.as_bytes();
        while matches!(bytes[self.at], b',' | b':' | ..=b' ') {
            self.at += 1;
        }
        bytes[self.at]
    }

    /// Moves past the next value, and returns its text.
    fn token(&mut self) -> &'a str {
        let rest = &self.text[self.at..];
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next().and_then(Result::ok).expect("the text is valid JSON");
        self.at += values.byte_offset();
        &rest[..values.byte_offset()]
    }

    fn key(&mut self) -> Cow<'a, str> {
        let quoted = self.token();
        let unescaped = quoted.contains('\\').then(|| serde_json::from_str(quoted).ok()).flatten();
        unescaped.map_or(Cow::Borrowed(&quoted[1..quoted.len() - 1]), Cow::Owned)
    }

    fn value(&mut self, name: Cow<'a, str>, depth: usize) -> JsonTree<'a> {
        let (first, start, mut children) = (self.peek(), self.at, Vec::new());
        let is_skipped = self.skipped.binary_search(&(self.text.as_ptr().addr() + start)).is_ok();
        let digest = if matches!(first, b'{' | b'[') && depth < DEPTH_MAX {
            self.at += 1;
            while !matches!(self.peek(), b'}' | b']') {
                let name = if first == b'{' { self.key() } else { Cow::default() };
                children.push(self.value(name, depth + 1));
            }
            self.at += 1;
            if first == b'{' {
                children.order_by(|a, b| a.name.cmp(&b.name));
            }
            let hashes = children.iter().map(|it| xxh3_64_with_seed(it.name.as_bytes(), it.digest));
            xxh3_64_with_seed(&[first], hashes.fold(0, u64::wrapping_add))
        } else {
            xxh3_64(self.token().as_bytes())
        };
        JsonTree { text: &self.text[start..self.at], start, name, is_skipped, digest, children }
    }
}

/// Non-overlapping changes to a JSON text, each a byte range and its replacement. An empty range
/// adds a field.
#[derive(Default)]
pub(crate) struct JsonEdits(Vec<(Range<usize>, String)>);

impl JsonEdits {
    /// Adds a field at the end of `object`, unless it has that field or is not an object.
    pub(crate) fn add(&mut self, object: &JsonTree<'_>, name: &str, value: &str) {
        if object.is_object() && object.field(name).is_none() {
            let (at, name) = (object.range().end - 1, serde_json::Value::from(name));
            self.0.push((at..at, format!("{name}:{value}")));
        }
    }

    pub(crate) fn replace(&mut self, old: &JsonTree<'_>, new: &str) {
        self.0.push((old.range(), new.into()));
    }

    /// Returns the changed text. `json` is the text that the trees were built from.
    pub(crate) fn apply(mut self, json: &str) -> String {
        self.0.order_by_key(|(range, _)| range.start);
        let (mut text, mut copied) = (String::new(), 0);
        for (range, new) in self.0 {
            text.push_str(&json[copied..range.start]);
            if range.is_empty() && !text.trim_end().ends_with('{') {
                text.push(',');
            }
            text.push_str(&new);
            copied = range.end;
        }
        text + &json[copied..]
    }
}
