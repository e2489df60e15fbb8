//! The counts of an import, and its final message and exit status.

use std::process::ExitCode;

use serde_json::json;

use crate::cli::{output, signals};

#[derive(Default)]
pub(super) struct ImportReport {
    pub(super) stored: u64,
    /// The number of jobs whose id or unique key already existed. This includes jobs stored by an
    /// earlier insert whose response was lost.
    pub(super) duplicates: u64,
    pub(super) skipped: u64,
    /// Every record up to this position is stored or has been reported.
    pub(super) done: u64,
    /// No record after this position has been sent to the store.
    pub(super) begun: u64,
    /// Whether positions count the items of a JSON array, rather than lines.
    pub(super) counts_items: bool,
}

/// The reason why an import ends before its input does.
pub(super) enum ImportStopped {
    Interrupted { signal: i32 },
    Unreadable(std::io::Error),
    Failed(String),
}

impl From<rusqlite::Error> for ImportStopped {
    fn from(error: rusqlite::Error) -> Self {
        Self::Failed(format!(
            "cannot use a temporary file: {error}; set TMPDIR to another directory"
        ))
    }
}

impl ImportReport {
    /// Prints the counts, and where to resume if the import stopped early.
    pub(super) fn print(&self, stopped: Option<ImportStopped>, json: bool) -> ExitCode {
        let Self { stored, duplicates, skipped, done, begun, counts_items } = *self;
        output::out(&if json {
            json!({ "stored": stored, "duplicates": duplicates, "left_out": skipped, "lines": done })
                .to_string()
        } else {
            let others = [(duplicates, "duplicates"), (skipped, "skipped")].into_iter();
            let others = others.filter(|(count, _)| *count > 0);
            others
                .fold(format!("stored: {stored}"), |text, (n, what)| format!("{text}, {what}: {n}"))
        });
        let (status, reason) = match stopped {
            None => return ExitCode::from(u8::from(skipped > 0)),
            Some(ImportStopped::Unreadable(error)) if begun == 0 => {
                output::err(&format!("error: --from: {error}; nothing was stored"));
                return ExitCode::FAILURE;
            }
            Some(ImportStopped::Unreadable(error)) => (1, format!("--from: {error}")),
            Some(ImportStopped::Interrupted { signal }) => {
                (signals::exit_status(signal), "interrupted".into())
            }
            Some(ImportStopped::Failed(reason)) => (1, reason),
        };
        let unit = if counts_items { "item" } else { "line" };
        let mut text = format!("error: {reason}; resume after {unit} {done}");
        if begun > done {
            text += &format!("; {unit}s {} to {begun} may already be stored", done + 1);
        }
        output::err(&text);
        ExitCode::from(status)
    }
}
