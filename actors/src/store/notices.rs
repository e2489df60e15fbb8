//! Notifications from a store that jobs were inserted externally, or became due because other jobs
//! finished.

use meshwork_protocol::jobs::nudge::Nudge;
use tokio::sync::mpsc;

/// Notices that wait to be read; with more of them nothing new is said.
const NOTICES_MAX: usize = 16;

/// What a store says of jobs that its node could not know to be due. It is listened for as long as this is there.
#[derive(Debug)]
pub struct Notices(mpsc::Receiver<Nudge>);

impl Notices {
    /// With the end that the store writes to.
    pub(super) fn new() -> (mpsc::Sender<Nudge>, Self) {
        let (sender, receiver) = mpsc::channel(NOTICES_MAX);
        (sender, Self(receiver))
    }

    /// The next one; `None` when the store is closed.
    pub async fn next(&mut self) -> Option<Nudge> {
        self.0.recv().await
    }
}
