//! Selects suspended flows by what they wait for.

use crate::job::JobState;
use crate::job::encoding::{MailKind, Suspension};

/// The form of `JobQuery::waits_for` that stores apply. The default matches no job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitFilter {
    /// The flow's suspension is one of these.
    pub reasons: &'static [Suspension],
    /// A text that must occur in the list of mailbox sources that the flow waits for. In that list,
    /// each source is enclosed in line breaks.
    pub source: Option<String>,
}

impl WaitFilter {
    /// Parses the condition.
    ///
    /// # Errors
    /// Returns a message that lists the valid forms.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const WAITS: &[Suspension] = &[Suspension::Signal, Suspension::Children];
        let (word, name) = text.split_once(' ').unwrap_or((text, ""));
        let listed = |kind: MailKind| {
            let end = if name.is_empty() { "" } else { "\n" };
            Some(format!("\n{}{end}", kind.encode(name)))
        };
        let is_valid = !name.contains(char::is_control);
        let (reasons, source) = match (word, name) {
            ("any", "") => (Suspension::ALL, None),
            ("sleep", "") => (&[Suspension::Sleep][..], None),
            ("signal", _) if is_valid => (WAITS, listed(MailKind::Signal)),
            ("children", _) if is_valid => (WAITS, listed(MailKind::Child)),
            _ => {
                return Err(
                    "expected `any`, `sleep`, `signal`, `signal NAME`, `children` or `children STEP`",
                );
            }
        };
        Ok(Self { reasons, source })
    }

    pub(super) fn matches_reason(&self, state: JobState, error: Option<&str>) -> bool {
        Suspension::of(state, error).is_some_and(|it| self.reasons.contains(&it))
    }

    pub(super) fn matches_sources(&self, sources: &str) -> bool {
        self.source.as_deref().is_none_or(|it| format!("\n{sources}\n").contains(it))
    }
}
