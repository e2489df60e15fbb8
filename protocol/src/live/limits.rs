//! The limits and timing constants of subscriptions, each with the reason for its value.

use std::time::Duration;

use crate::limits::{KEY_BYTES_MAX, PARCEL_QUEUE_BYTES_MAX};
use crate::store::bounds::STATE_BYTES_MAX;

/// The maximum size of a subject's name. It fits the address of any actor.
pub const SUBJECT_BYTES_MAX: usize = KEY_BYTES_MAX;

/// The process-wide limits are this multiple of the per-tenant limits, so one tenant cannot exhaust
/// them.
pub const TENANT_SHARES: usize = 4;

/// The maximum number of subjects per tenant that a process subscribes to. Each costs every node
/// about 1 KB.
pub const SUBJECTS_MAX: usize = 16_384;

/// The maximum number of subscribers to one subject in one process. A batch wakes them all without
/// yielding.
pub const SUBSCRIBERS_MAX: usize = 65_536;

/// The maximum size of a topic's message, so that a backlog holds a burst of them.
pub const MESSAGE_BYTES_MAX: usize = 256 << 10;

/// The maximum size of the announcement of a commit. It fits an actor's state with its timers.
pub const ANNOUNCEMENT_BYTES_MAX: usize = 2 * STATE_BYTES_MAX;

/// The overhead counted for each queued message, so that the number of empty messages is bounded
/// too.
pub const MESSAGE_OVERHEAD: usize = 64;

/// The maximum size of one tenant's messages that wait for the hub. It is a quarter of a backlog,
/// so one burst cannot overrun a subscriber.
pub const PUBLISH_QUEUE_BYTES: usize = BACKLOG_BYTES / 4;

/// The maximum size of one tenant's announcements that wait for the hub. It fits the states of
/// several full commits.
pub const ANNOUNCE_QUEUE_BYTES: usize = 16 << 20;

/// How far the subscribers of one subject may fall behind. It fits two of the largest announcements.
pub const BACKLOG_BYTES: usize = 2 * ANNOUNCEMENT_BYTES_MAX;

/// The maximum number of messages or subjects in a frame, which keeps each iteration of the hub
/// short.
pub const FRAME_ITEMS_MAX: usize = 256;

/// No message is added to a frame once it reaches this size, so it always fits into a parcel.
pub const FRAME_BYTES: usize = 256 << 10;

/// The maximum number of unconfirmed bytes per tenant and peer. All tenants together get twice as
/// much, so most of the peer's queue stays free for calls to actors.
pub const WINDOW_BYTES: u64 = PARCEL_QUEUE_BYTES_MAX as u64 / 8;

/// A peer confirms after this many bytes, so a steady flow never fills the window.
pub const PROBE_BYTES: u64 = WINDOW_BYTES / 16;

/// How often a process with subscribers looks for new nodes, and retries after a loss.
pub const TICK: Duration = Duration::from_millis(250);

/// How long a client reuses its list of nodes. Reading it costs two requests.
pub const CLIENT_PEERS_FRESH_FOR: Duration = Duration::from_secs(2);

/// How long a new subscription waits for a silent node. It covers two polls for parcels.
pub const CONFIRM_WAIT: Duration = Duration::from_secs(3);

/// How long a stopping node waits for its last messages to arrive. A dead peer delays it by this much.
pub const CLOSE_WAIT: Duration = Duration::from_secs(1);

/// How often subscriptions are renewed. Between unlinked nodes, each renewal writes to the store.
pub const RENEW_EVERY: Duration = Duration::from_secs(10);

/// How long a registration lasts without a renewal. It survives one lost renewal.
pub const TERM: Duration = Duration::from_secs(30);

/// How long a client waits for a node to publish its message. By then an unread parcel has been
/// returned to its sender.
pub const FORWARD_WAIT: Duration = Duration::from_secs(10);

/// How often a process reads one batch of its watched actors, to find changes that nobody announced.
pub const STATE_POLL_EVERY: Duration = Duration::from_secs(1);

/// The maximum number of actors in one read, which bounds the store's load however many are
/// watched.
pub const STATE_READ_MAX: usize = 100;

/// How long a watcher waits for the announcements of commits that a read has overtaken.
pub const OVERTAKEN_WAIT: Duration = Duration::from_millis(250);

/// The maximum number of one actor's changes that wait for their predecessor. It covers the commits
/// during a slow read.
pub const PENDING_CHANGES_MAX: usize = 1_024;
