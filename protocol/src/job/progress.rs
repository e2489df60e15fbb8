//! Progress reports from running handlers.

use std::fmt;

use serde::Serialize;

/// The maximum length of a progress note, in bytes.
pub const PROGRESS_NOTE_BYTES_MAX: usize = 256;

/// The latest progress that a job's handler or a pass's closure has reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Progress {
    /// The number of completed steps.
    pub done: u64,
    /// The total number of steps, or 0 if it is unknown.
    pub total: u64,
    /// A human-readable description of the current step, at most 256 bytes. It may be empty.
    pub note: String,
}

impl Progress {
    /// Creates a report that `done` of `total` steps are complete.
    ///
    /// `note` is truncated to 256 bytes. Line breaks and other control characters in it are
    /// replaced with spaces.
    pub fn new(done: u64, total: u64, note: &str) -> Self {
        let note = &note[..note.floor_char_boundary(PROGRESS_NOTE_BYTES_MAX)];
        let note = note.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        Self { done, total, note }
    }

    /// Parses the `Display` format, such as `3/10 resizing`. Returns `None` if `text` is not in
    /// that format.
    pub fn parse(text: &str) -> Option<Self> {
        let (steps, note) = text.split_once(' ').unwrap_or((text, ""));
        let (done, total) = steps.split_once('/').unwrap_or((steps, "0"));
        Some(Self::new(done.parse().ok()?, total.parse().ok()?, note))
    }

    /// Returns the completed fraction, from 0 to 1, or `None` if the total is unknown.
    pub fn fraction(&self) -> Option<f64> {
        (self.total > 0).then(|| (self.done as f64 / self.total as f64).min(1.0))
    }
}

/// Formats the progress as `3/10 resizing`, or as `3 resizing` if the total is unknown. The
/// database stores this format, where people and other programs can read it.
impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.done)?;
        if self.total > 0 {
            write!(f, "/{}", self.total)?;
        }
        if !self.note.is_empty() {
            write!(f, " {}", self.note)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_round_trips_through_its_text_form() {
        for (progress, text) in [
            (Progress::new(3, 10, "resizing a/b 1/2"), "3/10 resizing a/b 1/2"),
            (Progress::new(3, 10, ""), "3/10"),
            (Progress::new(u64::MAX, 0, "rows"), "18446744073709551615 rows"),
            (Progress::default(), "0"),
        ] {
            assert_eq!(progress.to_string(), text);
            assert_eq!(Progress::parse(text), Some(progress));
        }
        assert_eq!(["", "x", "1/x", "-1"].map(Progress::parse), [const { None }; 4]);
    }

    #[test]
    fn note_is_truncated_and_control_characters_are_replaced() {
        let progress = Progress::new(1, 4, &format!("a\n\0{}", "é".repeat(200)));
        assert_eq!(progress.note, format!("a  {}", "é".repeat(126)));
        assert_eq!(progress.fraction(), Some(0.25));
        assert_eq!(Progress::new(5, 4, "").fraction(), Some(1.0));
        assert_eq!(Progress::new(5, 0, "").fraction(), None);
    }
}
