//! Groups failed jobs by handler and error.

use std::collections::HashMap;

use serde::Serialize;

use crate::id::{HandlerName, JobId};
use crate::store::limits::ERROR_GROUPS_MAX;
use crate::store::operator::JobSummary;

/// Stands for a number or an id.
const MASK: char = '#';
/// Keeps a group's search text within 256 bytes.
const SEARCH_CHARS_MAX: usize = 64;

/// The jobs of one handler whose errors differ only in numbers and ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ErrorGroup {
    /// The handler of the jobs.
    pub handler: HandlerName,
    /// The error, with `#` for each word that has a digit.
    pub error: String,
    /// A text that every error of the group contains. It is empty if they have no words in common.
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
pub struct Grouper(HashMap<(HandlerName, String), ErrorGroup>);

impl Grouper {
    /// Adds a job to its group.
    pub fn add(&mut self, job: JobSummary) {
        let error = job.error.unwrap_or_default();
        let group = self.0.entry((job.handler, outline(&error)));
        let group = group.or_insert_with_key(|(handler, outline)| ErrorGroup {
            handler: handler.clone(),
            error: outline.clone(),
            search: longest_literal(outline),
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
        let mut groups: Vec<ErrorGroup> = self.0.into_values().collect();
        groups.sort_by(|a, b| {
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

/// Masks each word of an error that has a digit.
fn outline(error: &str) -> String {
    let mut outline = String::new();
    for piece in error.split_inclusive(|c: char| !c.is_alphanumeric()) {
        let word = piece.trim_end_matches(|c: char| !c.is_alphanumeric());
        if word.contains(|c: char| c.is_ascii_digit()) {
            outline.push(MASK);
            outline.push_str(&piece[word.len()..]);
        } else {
            outline.push_str(piece);
        }
    }
    outline
}

fn longest_literal(outline: &str) -> String {
    let longest = outline.rsplit(MASK).map(str::trim).max_by_key(|piece| piece.len());
    longest.unwrap_or_default().chars().take(SEARCH_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_that_differ_in_numbers_are_alike() {
        let one = outline("no answer from 10.0.0.1:80 after 1.5s (attempt 3 of 3)");
        assert_eq!(one, "no answer from #.#.#.#:# after #.# (attempt # of #)");
        assert_eq!(outline("no answer from 10.0.0.27:443 after 2.0s (attempt 9 of 9)"), one);
        assert_ne!(outline("no answer"), outline("an answer"));
        assert_eq!(outline("é7 ü"), "# ü");
        assert_eq!([longest_literal(&one), longest_literal("#")], ["no answer from", ""]);
    }
}
