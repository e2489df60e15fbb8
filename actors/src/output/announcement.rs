//! Announces changes of a job to its followers, which are the callers that stream its output.
//! Announcements only reduce latency: a follower that misses one reads the change from the store.

use meshwork_protocol::id::JobId;
use meshwork_protocol::live::subject::Subject;

use crate::live::handle::Live;

/// An announcement to the followers of a job.
#[derive(Clone, Copy, Debug)]
pub enum JobAnnouncement<'a> {
    /// A chunk of output with this body has been stored.
    Chunk(&'a str),
    /// The handler has reported this progress.
    Progress(&'a str),
    /// The job's row in the store has changed.
    Changed,
}

impl<'a> JobAnnouncement<'a> {
    /// Sends the announcement to the job's followers, if there are any.
    pub fn announce(self, live: &Live, job: JobId) {
        if live.is_idle() {
            return;
        }
        let parts = match self {
            Self::Chunk(body) => ["c", body],
            Self::Progress(text) => ["p", text],
            Self::Changed => ["r", ""],
        };
        live.announce(&Subject::output(job), || parts.concat().into_bytes());
    }

    /// Decodes an announcement. An unknown kind decodes as `Changed`, which makes the follower read
    /// the store.
    pub fn decode(bytes: &'a [u8]) -> Self {
        match str::from_utf8(bytes).ok().and_then(|text| text.split_at_checked(1)) {
            Some(("c", body)) => Self::Chunk(body),
            Some(("p", text)) => Self::Progress(text),
            _ => Self::Changed,
        }
    }
}
