//! Notifications from a store: that jobs were inserted externally or became due, and that a running
//! job has mail (a ready entry in its mailbox).

use std::sync::Arc;
use std::task::{Context, Poll};

use dashmap::DashMap;
use meshwork_protocol::dispatch::notice::Notice;
use meshwork_protocol::id::JobId;
use meshwork_protocol::store::flows::steps::STEPS_MAX;
use tokio::sync::mpsc;

/// The maximum number of unread notices. It leaves room for one per node of a large mesh.
const NOTICES_MAX: usize = 1_024;

/// Receives the notices that a store sends to its node. The store keeps listening for notifications
/// until this is dropped.
#[derive(Debug)]
pub struct Notices(mpsc::Receiver<Notice>, MailRouter, Option<mpsc::Sender<Notice>>);

impl Notices {
    /// Creates the channel, and returns the store's sender and the node's receiver.
    pub fn new() -> (mpsc::Sender<Notice>, Self) {
        let (sender, receiver) = mpsc::channel(NOTICES_MAX);
        (sender, Self(receiver, MailRouter::default(), None))
    }

    /// Returns the router to which mail notices are diverted.
    pub fn mail_router(&self) -> MailRouter {
        self.1.clone()
    }

    /// Diverts hints from other processes to the returned channel. The channel also receives a copy
    /// of each [`Notice::Listening`].
    pub fn divert_hints(&mut self) -> mpsc::Receiver<Notice> {
        let (sender, hints) = mpsc::channel(NOTICES_MAX);
        self.2 = Some(sender);
        hints
    }

    /// Returns the next notice that is not diverted, or `None` when the store is closed.
    pub async fn next(&mut self) -> Option<Notice> {
        loop {
            let notice = self.0.recv().await?;
            match (&self.2, &notice) {
                (Some(relay), Notice::Hint(..)) => {
                    let _ = relay.try_send(notice);
                    continue;
                }
                (Some(relay), Notice::Listening(_)) => drop(relay.send(notice.clone()).await),
                _ => {}
            }
            let Notice::Mail { job, source } = notice else { return Some(notice) };
            let Some(flow) = self.1.0.get(&job) else { return Some(notice) };
            // Dropping the notice is safe: the flow's mailbox is checked again when the flow is
            // suspended.
            let _ = flow.try_send(source);
        }
    }
}

/// Routes mail notices to the flows that wait on this node.
#[derive(Clone, Debug, Default)]
pub struct MailRouter(Arc<DashMap<JobId, mpsc::Sender<u32>>>);

impl MailRouter {
    /// Subscribes to the notices for `job`.
    pub fn subscribe(&self, job: JobId) -> MailSubscription {
        let (sender, digests) = mpsc::channel(STEPS_MAX);
        self.0.insert(job, sender);
        MailSubscription { mail_router: self.clone(), job, digests }
    }
}

/// Receives the mail notices for one job. Each is the digest (hash) of a mailbox source that has
/// become ready.
#[derive(Debug)]
pub struct MailSubscription {
    mail_router: MailRouter,
    job: JobId,
    digests: mpsc::Receiver<u32>,
}

impl MailSubscription {
    /// Returns the digest of the next ready mailbox source. If there is none, `task` is woken when
    /// one arrives.
    pub fn take(&mut self, task: &mut Context<'_>) -> Option<u32> {
        if let Poll::Ready(digest) = self.digests.poll_recv(task) { digest } else { None }
    }
}

impl Drop for MailSubscription {
    fn drop(&mut self) {
        // A later attempt may have replaced this subscription already, so the router's entry is
        // removed only if its channel is closed.
        self.digests.close();
        self.mail_router.0.remove_if(&self.job, |_, sender| sender.is_closed());
    }
}
