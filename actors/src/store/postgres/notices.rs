//! Turns PostgreSQL notifications about new jobs and mailbox entries into notices for the node.
//!
//! A notification is only a hint. If it is lost, the job is found by the next poll.

use std::time::Duration;

use actix_rt::time::Instant;
use meshwork_protocol::dispatch::bounds::ANNOUNCE_EVERY;
use meshwork_protocol::dispatch::notice::{Notice, digest_mask};
use meshwork_protocol::id::NodeId;
use meshwork_protocol::payload::MessageNotices;
use meshwork_protocol::store::flows::mailbox::MailSource;
use meshwork_protocol::wire::hint::Hint;
use meshwork_protocol::wire::nudge::Nudge;
use tokio::sync::mpsc;

/// A placeholder node name. As a job's affinity it means no particular node, and as a hint's
/// receiver it means all nodes.
pub(super) const NOBODY: &str = "sql";

/// Forwards notices to the node or client that uses the store.
pub(super) struct NoticeListener {
    node: NodeId,
    notices: mpsc::Sender<Notice>,
    announced_at: Option<Instant>,
}

impl NoticeListener {
    pub(super) fn new(node: NodeId, notices: mpsc::Sender<Notice>) -> Self {
        Self { node, notices, announced_at: None }
    }

    /// Sends a notice. If the channel is full, the notice is dropped. The receiver is then far
    /// behind, and finds the work with its next claim or poll.
    pub(super) fn send(&self, notice: Notice) {
        let _ = self.notices.try_send(notice);
    }

    pub(super) fn forward(&mut self, payload: &str, store_id: i64, messages: &MessageNotices) {
        let Some(notice) = notice(payload, &self.node, store_id, messages) else { return };
        if matches!(notice, Notice::Announced { .. }) {
            self.announced_at = Some(Instant::now());
        }
        self.send(notice);
    }

    /// Returns `true` for a short window after an announcement. A job inserted during that window
    /// may not be announced, so the node that should run the job may be unaware of it.
    pub(super) fn is_in_window(&self) -> bool {
        self.announced_at.is_some_and(|at| at.elapsed() < ANNOUNCE_EVERY + ANNOUNCE_EVERY / 10)
    }
}

/// Parses the text `JOB SOURCE` into a notice about a new mailbox entry.
pub(super) fn mail(text: &str) -> Option<Notice> {
    let (job, source) = text.split_once(' ')?;
    Some(Notice::Mail { job: job.parse().ok()?, source: MailSource(source.into()).digest() })
}

/// Parses a notification, which has one of these forms:
///
/// - `AFFINITY PRIORITY MILLISECONDS`, followed by the `ticket` of `Notice::Announced` if it is an
///   announcement, and by `window` if that opens one
///
/// - `OWNER ready JOB TAG MASKED_DIGEST`
///
/// - `RECEIVER hint SENDER HINT`
///
/// - `AFFINITY message ENCRYPTED_ADDRESS`
fn notice(payload: &str, me: &NodeId, store_id: i64, messages: &MessageNotices) -> Option<Notice> {
    let (affinity, rest) = payload.split_once(' ')?;
    if let Some(text) = rest.strip_prefix("ready ") {
        let (job, text) = text.split_once(' ').filter(|_| affinity == me.as_str())?;
        let (tag, masked) = text.split_once(' ')?;
        let source = masked.parse::<u32>().ok()? ^ digest_mask(store_id, tag);
        return Some(Notice::Mail { job: job.parse().ok()?, source });
    }
    if let Some(text) = rest.strip_prefix("hint ") {
        let (from, hint) =
            text.split_once(' ').filter(|_| [me.as_str(), NOBODY].contains(&affinity))?;
        return Some(Notice::Hint(NodeId::new(from).ok()?, Hint::parse(hint)?));
    }
    if let Some(text) = rest.strip_prefix("message ") {
        return (affinity == me.as_str()).then(|| messages.read(text))?;
    }
    let mut words = rest.split(' ');
    let (priority, due_in_ms) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    let nudge = Nudge { priority, due_in: Duration::from_millis(due_in_ms) };
    let Some(ticket) = words.next() else {
        return (affinity == me.as_str() || affinity == NOBODY).then_some(Notice::Nudge(nudge));
    };
    let node = NodeId::new(affinity).ok().filter(|_| affinity != NOBODY);
    let opens_window = words.next() == Some("window");
    Some(Notice::Announced { node, nudge, ticket: ticket.parse().ok()?, opens_window })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nudge_reaches_its_target_and_announcement_reaches_all_nodes() {
        let [me, other] = ["a", "b"].map(|name| NodeId::new(name).unwrap());
        let notice = |payload| notice(payload, &me, 0, &MessageNotices::new(0));
        let nudge = Nudge { priority: 7, due_in: Duration::from_millis(250) };
        assert_eq!(notice("a 7 250"), Some(Notice::Nudge(nudge)));
        assert_eq!(notice("sql -3 0"), Some(Notice::Nudge(Nudge::now(-3))));
        for (payload, node, opens_window) in
            [("b 7 250 9", Some(other), false), ("sql 7 250 9 window", None, true)]
        {
            let announced = Notice::Announced { node, nudge, ticket: 9, opens_window };
            assert_eq!(notice(payload), Some(announced));
        }
        for invalid in ["b 7 0", "", "a", "a x 0", "a 1 -1", "a 99999 0", "a 1 0 x", "a message x"]
        {
            assert_eq!(notice(invalid), None, "{invalid}");
        }
    }
}
