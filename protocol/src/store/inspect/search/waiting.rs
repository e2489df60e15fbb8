//! Selects suspended flows by what they wait for.

use crate::job::encoding::MailKind;
use crate::job::{JobState, Postponement};

/// The form of `JobQuery::waits_for` that stores apply. The default matches no job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitFilter {
    /// The flow's suspension is one of these.
    pub reasons: &'static [Postponement],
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
        let (word, name) = text.split_once(' ').unwrap_or((text, ""));
        let listed = |kind: MailKind| {
            let end = if name.is_empty() { "" } else { "\n" };
            Some(format!("\n{}{end}", kind.encode(name)))
        };
        let is_valid = !name.contains(char::is_control);
        let (reasons, source) = match (word, name) {
            ("any", "") => (Postponement::SUSPENSIONS, None),
            ("sleep", "") => (&[Postponement::Sleep][..], None),
            ("signal", _) if is_valid => (Postponement::FOR_EVENTS, listed(MailKind::Signal)),
            ("children", _) if is_valid => (Postponement::FOR_EVENTS, listed(MailKind::Child)),
            _ => {
                return Err(
                    "expected `any`, `sleep`, `signal`, `signal NAME`, `children` or `children STEP`",
                );
            }
        };
        Ok(Self { reasons, source })
    }

    pub(super) fn matches_reason(&self, state: JobState, kind: Option<Postponement>) -> bool {
        state == JobState::Scheduled && kind.is_some_and(|it| self.reasons.contains(&it))
    }

    pub(super) fn matches_sources(&self, sources: &str) -> bool {
        self.source.as_deref().is_none_or(|it| format!("\n{sources}\n").contains(it))
    }
}
