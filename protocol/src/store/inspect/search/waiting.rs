//! Distinguishes suspended flows from unstarted jobs, and selects flows by what they wait for.

use crate::job::JobState;

/// The prefixes of a suspended flow's snooze reason. The first is for a sleep, and the others are
/// for waits.
static REASONS: [&str; 3] =
    ["sleeping in the step `", "waiting for the signal `", "waiting for the children of `"];

/// Returns the reason why a flow is suspended, given its stored state and error.
pub fn suspension(state: JobState, error: Option<&str>) -> Option<&str> {
    error.filter(|error| {
        state == JobState::Scheduled && REASONS.iter().any(|it| error.starts_with(it))
    })
}

/// The form of `JobQuery::waits_for` that stores apply. The default matches no job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitFilter {
    /// The flow's [`suspension`] begins with one of these.
    pub reasons: &'static [&'static str],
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
        let (reasons, source) = match text.split_once(' ').unwrap_or((text, "")) {
            ("any", "") => (&REASONS[..], None),
            ("sleep", "") => (&REASONS[..1], None),
            (kind @ ("signal" | "children"), "") => (&REASONS[1..], Some(format!("\n{kind} "))),
            ("signal" | "children", name) if !name.contains(char::is_control) => {
                (&REASONS[1..], Some(format!("\n{text}\n")))
            }
            _ => {
                return Err(
                    "expected `any`, `sleep`, `signal`, `signal NAME`, `children` or `children STEP`",
                );
            }
        };
        Ok(Self { reasons, source })
    }

    pub(super) fn matches_reason(&self, state: JobState, error: Option<&str>) -> bool {
        suspension(state, error)
            .is_some_and(|reason| self.reasons.iter().any(|it| reason.starts_with(it)))
    }

    pub(super) fn matches_sources(&self, sources: &str) -> bool {
        self.source.as_deref().is_none_or(|it| format!("\n{sources}\n").contains(it))
    }
}
