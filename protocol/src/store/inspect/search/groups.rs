//! Groups failed jobs by handler and error.

use std::collections::HashMap;

use serde::Serialize;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::id::{HandlerName, JobId};
use crate::sort::OrderBy;
use crate::store::inspect::jobs::JobSummary;

/// The maximum number of groups of errors in an answer. With the longest errors, they are 400 KiB.
const ERROR_GROUPS_MAX: usize = 100;

/// The character that replaces a number or an id in a group's error.
const MASK: char = '#';
/// The maximum number of characters of an error that a group's search text quotes. It keeps that
/// text within 256 bytes.
const SEARCH_CHARS_MAX: usize = 56;
/// The endings of the words that introduce a code, as in `status 404`, `statusCode=503` and
/// `os error 28`.
const CODE_LEADS: [&str; 9] =
    ["status", "code", "error", "errno", "http", "sqlstate", "signal", "returned", "responded"];
/// The maximum length of a code, which is that of a SQLSTATE. A longer word is an id.
const CODE_BYTES_MAX: usize = 5;
/// Precedes the [`GroupId`] at the end of an error filter.
const GROUP_TAG: &str = " error-group:";

/// A hash of a group's handler and masked error.
///
/// A filter needs this id to select exactly one group. A substring would not suffice, because one
/// group's error may be a part of another's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupId(u64);

impl GroupId {
    pub(super) fn of(handler: &HandlerName, error: &str) -> Self {
        Self(xxh3_64_with_seed(outline(error).as_bytes(), xxh3_64(handler.as_str().as_bytes())))
    }

    /// Splits an error filter into its literal text and the group that it names, if any.
    pub fn split(filter: &str) -> (&str, Option<Self>) {
        let tagged = filter.rsplit_once(GROUP_TAG).filter(|(_, id)| id.len() == 16);
        tagged
            .and_then(|(text, id)| Some((text, Some(Self(u64::from_str_radix(id, 16).ok()?)))))
            .unwrap_or((filter, None))
    }

    fn filter(self, text: &str) -> String {
        format!("{text}{GROUP_TAG}{:016x}", self.0)
    }
}

/// The jobs of one handler whose errors differ only in numbers and ids, but not in a status code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ErrorGroup {
    /// The handler of the jobs.
    pub handler: HandlerName,
    /// The error, with `#` for each word that has a digit and is not a code.
    pub error: String,
    /// The error filter that narrows the search to exactly this group: a text that all of its errors
    /// contain, followed by the id of the group.
    pub search: String,
    /// The number of jobs.
    pub count: u64,
    /// The job that was added first.
    pub example: JobId,
    /// The unmasked error of `example`.
    #[serde(skip)]
    pub example_error: String,
    /// When the last of the jobs finished, in milliseconds since the Unix epoch.
    pub last_ms: u64,
}

/// The dead jobs of a search, by handler and error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ErrorGroups {
    /// The largest groups, largest first.
    pub groups: Vec<ErrorGroup>,
    /// The number of jobs that were grouped.
    pub scanned: u64,
    /// Whether older jobs or smaller groups were omitted.
    pub cut_short: bool,
}

/// Collects [`ErrorGroup`]s.
#[derive(Debug, Default)]
pub struct Grouper {
    groups: HashMap<(HandlerName, String), ErrorGroup>,
    /// The error text that was searched for. Each group's filter includes this text. Otherwise the
    /// filter could match jobs that the search had excluded.
    text: Option<String>,
}

impl Grouper {
    /// Groups the results of a search that has this error filter.
    pub fn within(filter: Option<&str>) -> Self {
        let text = filter.map(|filter| GroupId::split(filter).0.to_owned());
        Self { text, ..Self::default() }
    }

    /// Adds a job to its group.
    pub fn add(&mut self, job: JobSummary) {
        let error = job.error.unwrap_or_default();
        let group = self.groups.entry((job.handler, outline(&error)));
        let group = group.or_insert_with_key(|(handler, outline)| ErrorGroup {
            handler: handler.clone(),
            error: outline.clone(),
            search: GroupId::of(handler, &error)
                .filter(&self.text.clone().unwrap_or_else(|| longest_literal(outline))),
            count: 0,
            example: job.id,
            example_error: error,
            last_ms: 0,
        });
        group.count += 1;
        group.last_ms = group.last_ms.max(job.finished_ms.unwrap_or_default());
    }

    /// Returns all groups, largest first.
    pub fn all(self) -> Vec<ErrorGroup> {
        let mut groups: Vec<ErrorGroup> = self.groups.into_values().collect();
        groups.order_by(|a, b| {
            (b.count, &a.handler, &a.example_error).cmp(&(a.count, &b.handler, &b.example_error))
        });
        groups
    }

    /// Returns the largest groups. `has_all` is whether every job of the search was added.
    pub fn largest(self, has_all: bool) -> ErrorGroups {
        let mut groups = self.all();
        let scanned = groups.iter().map(|group| group.count).sum();
        let cut_short = !has_all || groups.len() > ERROR_GROUPS_MAX;
        groups.truncate(ERROR_GROUPS_MAX);
        ErrorGroups { groups, scanned, cut_short }
    }
}

/// Returns `true` if `word` names the kind of a failure, and not its object. `before` and `rest` are
/// the text around it.
///
/// A doubtful word counts as a code, because an action on two merged groups changes jobs that were
/// not meant, while a split group only takes a second action.
fn is_code(before: &str, word: &str, rest: &str) -> bool {
    let next = |is_wanted: fn(char) -> bool, separators: &[char]| {
        rest.strip_prefix(separators).is_some_and(|it| it.starts_with(is_wanted))
    };
    // Addresses, dates and decimals consist of several words.
    let (joints, is_digit) = (['.', ':', '-'], |c: char| c.is_ascii_digit());
    let follows_number = before.strip_suffix(joints).is_some_and(|it| it.ends_with(is_digit));
    if word.len() > CODE_BYTES_MAX || follows_number || next(is_digit, &joints) {
        return false;
    }
    let is_http_status = match word.parse::<u32>() {
        _ if word.len() != 3 => false,
        // Clients word these in too many ways to require any context.
        Ok(400..=431 | 451 | 500..=511) => true,
        // Any other needs a reason phrase, so that fewer ids and durations split a group.
        Ok(400..600) => next(char::is_uppercase, &[' ']),
        _ => false,
    };
    let mut words = before.rsplit(|c: char| !c.is_alphanumeric());
    let previous = words.find(|it| !it.is_empty()).unwrap_or_default().to_ascii_lowercase();
    is_http_status || CODE_LEADS.iter().any(|lead| previous.ends_with(lead))
}

/// Masks each word of an error that has a digit and is not a code.
fn outline(error: &str) -> String {
    let (mut outline, mut at) = (String::new(), 0);
    for piece in error.split_inclusive(|c: char| !c.is_alphanumeric()) {
        let word = piece.trim_end_matches(|c: char| !c.is_alphanumeric());
        if word.contains(|c: char| c.is_ascii_digit())
            && !is_code(&error[..at], word, &error[at + word.len()..])
        {
            outline.push(MASK);
            outline.push_str(&piece[word.len()..]);
        } else {
            outline.push_str(piece);
        }
        at += piece.len();
    }
    outline
}

/// Returns the longest unmasked text in the error's last line, shortened to fit a single-line
/// search field.
fn longest_literal(outline: &str) -> String {
    let line = outline.trim_end().lines().next_back().unwrap_or_default();
    let longest = line
        .rsplit(|c: char| c == MASK || c.is_control())
        .map(str::trim)
        .max_by_key(|piece| piece.len());
    longest.unwrap_or_default().chars().take(SEARCH_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_differ_only_in_numbers_are_masked_to_the_same_text() {
        let one = outline("no answer from 10.0.0.1:80 after 1.5s (attempt 3 of 3)");
        assert_eq!(one, "no answer from #.#.#.#:# after #.# (attempt # of #)");
        assert_eq!(outline("no answer from 10.0.0.27:443 after 2.0s (attempt 9 of 9)"), one);
        assert_ne!(outline("no answer"), outline("an answer"));
        assert_eq!(outline("é7 ü"), "# ü");
        assert_eq!([longest_literal(&one), longest_literal("#")], ["no answer from", ""]);
    }

    #[test]
    fn codes_are_not_masked() {
        for (error, expected) in [
            ("order 440: status 503", "order #: status 503"),
            ("at 12:00:01.404, after 1.503 s", "at #:#:#.#, after #.# s"),
            ("invoice 00404", "invoice #"),
            ("got 529 Overloaded", "got 529 Overloaded"),
            (r#"{"statusCode": 429, "id": 7}"#, r#"{"statusCode": 429, "id": #}"#),
            ("HTTP/1.1 502 Bad Gateway", "HTTP/#.# 502 Bad Gateway"),
            ("disk 2 is full (os error 28)", "disk # is full (os error 28)"),
            ("SQLSTATE 40P01", "SQLSTATE 40P01"),
            ("error: 10.0.0.1 refused code 8f3a9c01", "error: #.#.#.# refused code #"),
        ] {
            assert_eq!(outline(error), expected);
        }
    }

    #[test]
    fn http_statuses_stay_apart_in_any_wording() {
        for wording in [
            "Server responded with N",
            "request failed with N.",
            "HTTP/2 N",
            "expected 200, got N",
            "GET /v1/users/7: N",
            "upstream answered (N)",
            "N",
        ] {
            for status in ["404", "429", "503"] {
                let error = wording.replace('N', status);
                assert!(outline(&error).contains(status), "{error}");
            }
        }
    }
}
