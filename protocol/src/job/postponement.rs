//! Why a job waits after an attempt that did not count.

/// The reason for a postponement that meshwork itself has caused. Stores keep it in the column
/// `postponement` until the job's next attempt ends, so that no reader has to interpret the job's error,
/// whose text a handler can choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Postponement {
    /// A suspended flow only sleeps.
    Sleep = 1,
    /// The first event that a suspended flow waits for is a signal.
    Signal = 2,
    /// The first event that a suspended flow waits for is the completion of a step's children.
    Children = 3,
    /// A flow with a journal has snoozed for another reason. The store sets this.
    Replay = 4,
    /// A flow waits for the next try of a step.
    StepBackoff = 5,
    /// A message waits for a node that can read the state of its actor.
    UnreadableState = 6,
}

impl Postponement {
    /// The reasons for which a flow is suspended.
    pub const SUSPENSIONS: &[Self] = &[Self::Sleep, Self::Signal, Self::Children];

    /// The suspensions that an event ends.
    pub const FOR_EVENTS: &[Self] = &[Self::Signal, Self::Children];

    /// Returns the stored form.
    pub fn number(self) -> i16 {
        self as i16
    }

    /// Decodes the stored form.
    pub fn from_number(number: i16) -> Option<Self> {
        use Postponement::{Children, Replay, Signal, Sleep, StepBackoff, UnreadableState};
        let all = [Sleep, Signal, Children, Replay, StepBackoff, UnreadableState];
        all.into_iter().find(|it| it.number() == number)
    }

    /// Returns `true` if the job's next start resumes a flow, and is not a retry.
    pub fn resumes(self) -> bool {
        self.number() <= Self::Replay.number()
    }
}
