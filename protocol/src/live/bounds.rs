//! The limits and timing constants of subscriptions, each with the reason for its value.

use std::time::Duration;

use crate::bounds::{KEY_BYTES_MAX, PARCEL_QUEUE_BYTES_MAX};
use crate::durable::bounds::STATE_BYTES_MAX;

/// The maximum size of a subject's name. It fits the address of any actor.
pub const SUBJECT_BYTES_MAX: usize = KEY_BYTES_MAX;

/// The process-wide limits are this multiple of the per-tenant limits, so one tenant cannot exhaust
/// them.
pub const TENANT_SHARES: usize = 4;

/// The maximum number of subjects per tenant that a process subscribes to. Each costs every node
/// about 1 KB.
pub const SUBJECTS_MAX: usize = 16_384;

/// The maximum size of the announcement of a commit. It fits an actor's state with its timers.
pub const ANNOUNCEMENT_BYTES_MAX: usize = 2 * STATE_BYTES_MAX;

/// How many bytes of unread messages are kept for the subscribers of one subject. It is enough for
/// two announcements of the maximum size.
pub const BACKLOG_BYTES: usize = 2 * ANNOUNCEMENT_BYTES_MAX;

/// The maximum number of messages or subjects in a frame, which keeps each iteration of the hub
/// short.
pub const FRAME_ITEMS_MAX: usize = 256;

/// The flow-control window: how many bytes of one tenant can be sent to a peer without a
/// confirmation. All tenants together get twice as much, so most of the queue for that peer stays
/// free for calls to actors.
pub const WINDOW_BYTES: u64 = PARCEL_QUEUE_BYTES_MAX as u64 / 8;

/// How often a process with subscribers looks for new nodes, and retries after frames were lost.
pub const TICK: Duration = Duration::from_millis(250);

/// How often subscriptions are renewed. Between unlinked nodes, each renewal writes to the store.
pub const RENEW_EVERY: Duration = Duration::from_secs(10);

/// How long a node keeps a peer's subscription without a renewal. It is long enough to survive one
/// lost renewal.
pub const TERM: Duration = Duration::from_secs(30);

/// How long a stopping node waits for its subscribers to confirm its last messages. It covers a
/// greeting and a delivery between processes that poll the store.
pub const FLUSH_WAIT: Duration = Duration::from_millis(3_750);

/// How long a stopping node waits, after `FLUSH_WAIT`, for the clients that publish through that
/// node. Both waits together fit into one phase of the shutdown.
pub const RELEASE_WAIT: Duration = Duration::from_millis(750);
