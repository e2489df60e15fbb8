//! The limits and timing constants of the protocol, each with the reason for its value.
//! Compile-time assertions check how they relate to each other.

use std::time::Duration;

/// The maximum length of a node id, tenant, queue or handler name, in bytes of UTF-8. It is small
/// enough that a member record always fits in a datagram beside a ping.
pub const NAME_BYTES_MAX: usize = 64;

/// The maximum weight of a tenant. Next to such a tenant, a tenant of weight 1 still gets about a
/// thousandth of the time.
pub const TENANT_WEIGHT_MAX: u32 = 1_000;

/// The maximum scheduling debt of a tenant. A tenant that blocks its thread for a minute is then
/// not locked out for minutes.
pub const TENANT_DEBT_MAX: Duration = Duration::from_secs(1);

/// A poll of this length counts as a stall of its thread. Time slicing cannot shield the other
/// tenants from it.
pub const STALLING_POLL: Duration = Duration::from_millis(100);

/// The time that a tenant of weight 1 gets per round. A hundred busy tenants are all served within
/// 10 ms, and the cost of switching stays small compared with the work in a time slice.
pub const TENANT_QUANTUM: Duration = Duration::from_micros(100);

/// The default maximum number of futures in a fair executor, which is about as many connections as
/// a process can have.
pub const TENANT_FUTURES_MAX: usize = 1 << 16;

/// How long an idle thread of the blocking pool waits for work before it exits. An idle thread
/// costs memory, and starting a new one costs 50 µs.
pub const POOL_IDLE_MAX: Duration = Duration::from_secs(10);

/// A handler poll that lasts this long counts as blocking its arbiter. It is reported, and other
/// jobs start on other arbiters.
pub const LONG_POLL: Duration = Duration::from_millis(50);

/// The maximum number of handler arbiters on one node. Each is a thread.
pub const TENANT_ARBITERS_MAX: usize = 1_024;

/// The maximum number of recalled attempts that a node remembers, so as not to count them twice.
/// The bound is needed because an attempt that moves to another node never returns.
pub const RECALLED_MAX: usize = 4_096;

/// The interval between checks for blocked arbiters while any handler is running.
pub const LONG_POLL_CHECK_EVERY: Duration = Duration::from_millis(25);

/// The minimum interval between two warnings of the same kind.
pub const WARN_EVERY: Duration = Duration::from_secs(1);

/// The maximum number of idle tenants whose credit or debt is remembered, which takes about 400 KB.
/// Most are remembered for only one round.
pub const TENANTS_IDLE_MAX: usize = 4_096;

/// The most slot time that a tenant is charged in advance for one job. The rest is charged while
/// the job runs, so that one long job does not delay the tenant's next one for long.
pub const TENANT_ADVANCE_MAX: Duration = Duration::from_secs(1);

/// How long a tenant counts as active on a node after its last job there. Other tenants' long jobs
/// leave a slot free for an active tenant, so a longer time would waste capacity after the tenant
/// has left.
pub const TENANT_ACTIVE_FOR: Duration = Duration::from_secs(30);

/// The longest time that a deque pauses while other tenants' jobs are being claimed. The claim
/// normally ends the pause much sooner, so this matters only if it fails or is never sent.
pub const TENANT_PAUSE_MAX: Duration = Duration::from_millis(250);

/// The maximum number of tenants whose usage is reported individually, so that the table stays
/// readable.
pub const TENANTS_REPORTED_MAX: usize = 64;

/// The maximum number of tenants, and of handlers, with their own label in a node's metrics. A
/// tenant has about 30 series and a handler about 25, so a node has fewer than 4,000.
pub const LABELS_MAX: usize = 64;

/// The largest concurrency, rate and burst of a mesh-wide limit. The store counts in microseconds,
/// so it cannot pace more starts per second than this.
pub const LIMIT_COUNT_MAX: u32 = 1_000_000;

/// The maximum period of a mesh-wide rate limit. Third-party quotas are often stated per day.
pub const LIMIT_PERIOD_MAX: Duration = Duration::from_secs(86_400);

/// The maximum period of a per-node rate limit.
pub const RATE_PERIOD_MAX: Duration = Duration::from_secs(3_600);

/// The maximum number of tenants whose rate-limit state is tracked, which takes about 1 MB. Beyond
/// this, the tenants that have used the least are forgotten. The number must be bounded because
/// every claim has to skip each tenant that is at its limit.
pub const GATES_MAX: usize = 4_096;

/// The maximum UDP payload that a node sends, in bytes. It fits in a 1,500-byte Ethernet frame
/// together with IPv6, UDP and tunnel headers, so datagrams are not fragmented.
pub const DATAGRAM_BYTES_MAX: usize = 1_400;

/// The size of the plaintext datagram header in bytes: magic 2, version 1, key id 1, mesh id 4.
pub const DATAGRAM_HEADER_BYTES: usize = 8;

/// The bytes that encryption adds: nonce 16, sequence number 6, receiver's generation 6, tag 16.
/// They are reserved even without a key, so that enabling encryption never makes a message too
/// large.
pub const SEAL_BYTES: usize = 16 + 6 + 6 + 16;

/// The maximum size of the encoded message in a datagram, in bytes.
pub const DATAGRAM_BODY_BYTES_MAX: usize = DATAGRAM_BYTES_MAX - DATAGRAM_HEADER_BYTES - SEAL_BYTES;

/// The maximum number of updates, and of load reports, in one datagram. This is the largest count
/// that encodes as one byte. Each item takes at least ten bytes, so the datagram's size is the
/// tighter limit.
pub const DATAGRAM_ITEMS_MAX: usize = 250;

/// The maximum payload of a stream frame, in bytes.
pub const FRAME_BYTES_MAX: usize = 1 << 20;

/// The maximum size of one payload between the services of two nodes. It holds the largest arguments,
/// result or actor's record, with their envelope.
pub const PARCEL_BYTES_MAX: usize = 4 << 20;

/// The maximum size of the payloads that wait for one peer. A gigabit link sends this much in a
/// quarter of a second.
pub const PARCEL_QUEUE_BYTES_MAX: usize = 8 * PARCEL_BYTES_MAX;

/// The payload bytes in one frame. Encrypting them occupies the arbiter for about 50 µs, and even a
/// slow link completes a frame before it counts as stalled.
pub const PARCEL_FRAME_BYTES: usize = 60 << 10;

/// The maximum number of payloads in one frame, which a service handles without yielding.
pub const PARCEL_PIECES_MAX: usize = 1_024;

/// The maximum number of peers that send application traffic to a node at once. Each takes a file
/// descriptor.
pub const PARCEL_STREAMS_MAX: usize = 1_024;

/// The interval between a stream's receipts. Four fit into the [`RESPONSE_TIMEOUT`], after which the
/// stream counts as stalled.
pub const PARCEL_RECEIPT_EVERY: Duration = Duration::from_millis(500);

/// How long an unused stream stays open. By then its receipts have cost more than a new handshake.
pub const PARCEL_STREAM_IDLE: Duration = Duration::from_secs(60);

/// The first backoff after a stream has failed. It is short, because the peer may merely not have
/// learned of this node yet.
pub const PARCEL_BACKOFF_MIN: Duration = Duration::from_millis(50);

/// The longest backoff, and so the longest time for which a repaired link stays unused.
pub const PARCEL_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A failure within this time after a backoff has ended doubles that backoff. The value exceeds the
/// time that a connection attempt takes to fail.
pub const PARCEL_BACKOFF_MEMORY: Duration = Duration::from_secs(10);

/// The backoff for a peer of an older wire version. It can be long, because an upgrade ends it.
pub const PARCEL_OLD_PEER_BACKOFF: Duration = Duration::from_secs(600);

/// The decoder's memory budget for one datagram, in bytes. A one-byte integer decodes to at most
/// eight bytes, so no valid message needs more than eight times its encoded size.
pub const DATAGRAM_DECODE_BYTES_MAX: usize = 16 * DATAGRAM_BYTES_MAX;

/// The decoder's memory budget for one stream frame, in bytes.
pub const FRAME_DECODE_BYTES_MAX: usize = 16 * FRAME_BYTES_MAX;

/// The maximum number of records in a member table, including tombstones. With 5,000 live nodes,
/// this leaves two tombstones per node.
pub const MEMBERS_MAX: usize = 1 << 14;

/// The highest generation or incarnation that a node accepts from a peer.
///
/// Incarnations are counters. Generations are counters or milliseconds since the Unix epoch, and as
/// a timestamp this limit is in the year 10889. A higher value must be forged, and accepting it
/// could leave a node with no higher number to move to.
pub const GENERATION_ACCEPTED_MAX: u64 = 1 << 48;

/// The maximum number of tenants for which a node individually remembers that jobs were left in the
/// store, which takes about 100 KB. Further tenants share one entry.
pub const SPILLED_TENANTS_MAX: usize = 1_024;

/// The maximum number of member records in one chunk of a state exchange. Each record takes at most
/// [`MEMBER_BYTES_MAX`] bytes.
pub const STATE_CHUNK_MEMBERS_MAX: usize = 512;

/// The maximum encoded size of a node's tags, in bytes. A record with tags of this size still fits
/// in a datagram beside the message body.
pub const TAGS_BYTES_MAX: usize = 512;

/// The maximum number of accusers in a member record: the first, plus the three whose confirmations
/// shorten the suspicion (Lifeguard's K).
pub const ACCUSERS_MAX: usize = 4;

/// The maximum encoded size of a member record without accusers and tags. It counts the name and
/// its length, two tagged IPv6 socket addresses, the generation, incarnation, state and handler
/// digest, and the lengths of the two empty lists.
pub const PLAIN_MEMBER_BYTES_MAX: usize = NAME_BYTES_MAX + 1 + 2 * (1 + 16 + 3) + 9 + 9 + 1 + 9 + 2;

/// The maximum size in a datagram of the record of a member that is not alive. Such a record has
/// accusers but no tags.
pub const ACCUSED_BYTES_MAX: usize = PLAIN_MEMBER_BYTES_MAX + ACCUSERS_MAX * (NAME_BYTES_MAX + 1);

/// The maximum encoded size of a member record, in bytes.
pub const MEMBER_BYTES_MAX: usize = ACCUSED_BYTES_MAX + TAGS_BYTES_MAX - 1;

/// The maximum number of handlers on one node. A claim has to check the jobs of each handler.
/// Gossip is unaffected, because it carries only a digest.
pub const HANDLERS_MAX: usize = 4_096;

/// The maximum number of queues that a node can be restricted to, or set a cap for. A claim
/// compares a job's queue with each of them.
pub const NODE_QUEUES_MAX: usize = 256;

/// The minimum interval between two store queries for unserved handlers. With a million jobs, the
/// query takes a fraction of a second.
pub const UNSERVED_PAUSE: Duration = Duration::from_secs(1);

/// The interval at which one node looks for unserved handlers whose jobs came from the command line
/// or SQL. This is short beside the ten minutes after which the alert fires.
pub const UNSERVED_EVERY: Duration = Duration::from_secs(30);

/// The delay before retrying a failed read of a member's handler set from the store.
pub const READ_HANDLERS_AGAIN: Duration = Duration::from_secs(1);

/// The maximum size of a job's arguments, in bytes of JSON.
pub const ARGUMENT_BYTES_MAX: usize = 1 << 20;

/// Arguments larger than this many bytes are not sent in a steal offer. The thief reads them from
/// the store instead.
pub const INLINE_ARGUMENT_BYTES_MAX: usize = 32 << 10;

/// The maximum length of a stored error message, in bytes. Longer messages are truncated at a
/// character boundary.
pub const ERROR_BYTES_MAX: usize = 4 << 10;

/// The maximum size of a job's result, in bytes of JSON.
pub const RESULT_BYTES_MAX: usize = 1 << 20;

/// The upper limit on the configured number of jobs per steal. The ids and claims of this many
/// jobs, without arguments, fit in one frame many times over.
pub const STEAL_BATCH_MAX: usize = 1_024;

/// The maximum number of job ids in a `Finished` hint. At 16 bytes each, they fit in a datagram
/// beside the sender's name.
pub const FINISHED_IDS_MAX: usize = 64;

/// The maximum number of idle peers that a victim remembers.
pub const LIFELINES_MAX: usize = 64;

/// The maximum number of peers that the steal rate limiter tracks. The oldest is forgotten first.
pub const RATE_LIMIT_PEERS_MAX: usize = 1_024;

/// The timeout for connecting to a peer. It allows for an intercontinental round trip with room to
/// spare.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout from sending a request until its response is complete.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a steal offer stays open before the victim takes it back. It covers one connect and two
/// responses.
pub const OFFER_EXPIRY: Duration = Duration::from_secs(5);

/// The amount of work that a node claims in advance, regardless of the deque's configured capacity.
///
/// With short jobs, a deque of fixed size would be empty before the next claim is committed. This
/// is long enough to cover a commit on a slow disk, and short enough that an idle node could not
/// have run the jobs much sooner.
pub const WORK_AHEAD: Duration = Duration::from_millis(20);

/// The age that the deque adds to a job which holds a permit of a reached mesh-wide limit. This
/// bounds how long such jobs can overtake another job.
pub const PERMIT_HEAD_START: Duration = Duration::from_secs(1);

/// How long a node limits its deque after claiming a job under a mesh-wide limit. The time spans
/// several claims, because any one claim may find that another node has just taken the permits.
pub const LIMITED_FOR: Duration = Duration::from_secs(3);

/// How long a job may wait in the deque while other jobs wait for its permit.
pub const SCARCE_WAIT_MAX: Duration = Duration::from_millis(250);

/// How long a job may wait in the deque with a permit that no other job was waiting for. This is
/// longer than [`SCARCE_WAIT_MAX`], so that an unreached limit does not disturb the batching of
/// short jobs.
pub const SPARE_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a per-node limit may delay a job in the deque while the node has enough slots for all
/// its jobs. Such a node releases at most one job per slot in this time.
pub const HIDDEN_WAIT_MAX: Duration = Duration::from_secs(1);

/// The amount of work that a node queues if it has unlinked peers, which cannot steal from it. Half
/// of this time covers a claim on a distant database. Waking a peer through the store would not
/// start the jobs much sooner.
pub const UNLINKED_AHEAD: Duration = Duration::from_millis(125);

/// How often a node with unlinked peers checks that its deque is making progress. The interval
/// exceeds the time between two batches of starts.
pub const SURPLUS_CHECK_EVERY: Duration = Duration::from_millis(500);

/// How long a node waits after nudging an unlinked peer before it polls for the job itself. Not
/// every store delivers the nudge, and the peer may have left. The delay exceeds the poll interval
/// behind a connection pooler.
pub const UNLINKED_HEAD_START: Duration = Duration::from_millis(250);

/// After a job has failed on a node, how long that node leaves the job's last attempt to its
/// unlinked peers. This covers two default poll intervals, because one poll may coincide with this
/// node's claim.
pub const LAST_RETRY_WAIT: Duration = Duration::from_millis(2_500);

/// The maximum number of last attempts that a node remembers leaving to its peers. A broken node is
/// quarantined after far fewer failures.
pub const LAST_RETRIES_MAX: usize = 64;

/// How long a newly listed node has to join the mesh before it counts as unlinked.
pub const JOIN_GRACE: Duration = Duration::from_secs(1);

/// The number of consecutive unanswered pings after which a member counts as silent. With 10 %
/// datagram loss, that happens to one probe in 4,000.
pub const SILENT_PINGS: u32 = 5;

/// Two failed connections within this time unlink a pair of members. A single one may be a restart.
pub const CONNECT_FAILURES_WITHIN: Duration = Duration::from_secs(30);

/// The minimum time between two connection failures for both to count, because a node that has
/// stalled receives several reports at once.
pub const CONNECT_FAILURES_APART: Duration = Duration::from_secs(2);

/// How long two members stay unlinked after their connections have failed. Each new attempt can
/// delay jobs by one connection timeout.
pub const NO_STREAMS_KEPT: Duration = Duration::from_secs(120);

/// The delay before a node claims again after leaving a permit to another lane. Another node needs
/// a datagram and a round trip to take the permit.
pub const RIVAL_CHECK: Duration = Duration::from_millis(20);

/// How long a node that skips a tenant may reuse a scarce permit before offering it to its peers.
/// An offer that no peer takes leaves the permit unused for two [`RIVAL_CHECK`]s, or 4 % of this
/// time.
pub const OFFER_EVERY: Duration = Duration::from_secs(1);

/// The number of rival checks for one job after which the other lane counts as having no free slot.
pub const RIVAL_CHECKS: u32 = 5;

/// How long a node remembers its rival checks. A node with long jobs may claim only rarely.
pub const RIVAL_MEMORY: Duration = Duration::from_secs(600);

/// The maximum number of rivals whose checks a node remembers.
pub const RIVALS_KEPT: usize = 256;

/// How long a rival lane is overtaken once it counts as having no free slot. Rival checks therefore
/// waste 5 % of a limit's capacity.
pub const RIVAL_OVERTAKEN: Duration = Duration::from_secs(2);

/// The longest that a slot is kept for the next job of a reached mesh-wide limit. This covers a
/// completion and a claim on a slow store.
pub const SLOT_KEPT_MAX: Duration = Duration::from_millis(50);

/// Limits how long a slot is kept to the run time of its last job divided by this number. This
/// bounds the slot time that is lost if no job follows.
pub const SLOT_KEPT_DIVISOR: u32 = 8;

/// The amount of work that one claim takes from a store with a backlog. It spreads the fixed cost
/// of a round trip over many jobs, and other nodes can still steal them.
pub const CLAIM_AHEAD: Duration = Duration::from_millis(500);

/// Starts and completions of jobs that run longer than this are not batched. The store would save
/// little, and a job that is started early would wait long for its slot. A batch is at most this
/// much work.
pub const BATCH_SERVICE_MAX: Duration = Duration::from_millis(400);

/// The longest time that a completion waits for the next batch of starts. A crash during this time
/// runs the job again.
pub const COMPLETION_HOLD_MAX: Duration = BATCH_SERVICE_MAX;

/// The executor requests more jobs this long before its delayed completions are due, so that the
/// starts share their round trip. The time covers two messages within the node and a late timer.
pub const REFILL_LEAD: Duration = Duration::from_millis(5);

/// The maximum number of jobs that count as [work in advance](WORK_AHEAD), or are started before a
/// slot is free. It equals the size of the largest claim.
pub const JOBS_AHEAD_MAX: usize = 1_024;

/// The upper limit on the configured capacity of a deque. The length is reported to peers as a
/// `u32`, and a million buffered jobs are already minutes of work that other nodes could have
/// claimed.
pub const DEQUE_CAPACITY_MAX: usize = 1 << 20;

/// The upper limit on the configured number of steal requests per second from one peer, because the
/// rate limiter stores a timestamp for each request. Higher settings are clamped to this.
pub const STEAL_RATE_MAX: u32 = 1_000;

/// The maximum size in bytes of the complete jobs, with arguments, in one steal offer. Further jobs
/// are listed by id, and the thief reads them from the store. The rest of the frame has room for
/// [`STEAL_BATCH_MAX`] such entries.
pub const OFFER_INLINE_BYTES_MAX: usize = FRAME_BYTES_MAX / 2;

/// The minimum interval before a victim repeats a hint to an idle peer that did not respond to the
/// last one, unless the backlog has doubled since.
pub const HINT_AGAIN: Duration = Duration::from_secs(1);

/// The longest time that a thief waits for a response before it counts the request as failed. The
/// connection has its own timeouts. This one covers a response that is lost inside the node, or
/// delayed by a slow handshake.
pub const ASK_TIMEOUT: Duration = Duration::from_millis(3_500);

/// The shortest timeout for a steal request, however close the victim is. This is the lower bound
/// in RFC 6298, and gives TCP time to retransmit a lost segment twice.
pub const ASK_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// How long a thief waits for the store to answer a transfer or a read-back before it queries the
/// result.
pub const TRANSFER_TIMEOUT: Duration = RESPONSE_TIMEOUT;

/// The maximum number of attempts to read back a transfer whose response was lost. After that the
/// thief gives up, and the jobs are recovered by the victim's retake or by this node's periodic
/// listing of its claims.
pub const READ_BACK_TRIES_MAX: u32 = 5;

/// The maximum size of a batch, and the capacity for in-flight inserts that tenants share. 65,536
/// jobs of 1 KiB hold 64 MiB of memory while they wait for the store. Beyond this, callers are told
/// to retry.
pub const INSERTS_MAX: usize = 1 << 16;

/// The number of in-flight inserts that a tenant may have regardless of other tenants. It keeps the
/// tenant from being rejected while another stores a full batch, which takes about a second.
pub const INSERTS_SHARE_MIN: usize = INSERTS_MAX / 64;

/// The insert capacity that large batches cannot use, which is the minimum share of 16 tenants.
pub const INSERTS_KEPT: usize = 16 * INSERTS_SHARE_MIN;

/// The maximum total number of in-flight inserts: one batch of the maximum size, plus the minimum
/// share of 64 tenants.
pub const INSERTS_TOTAL_MAX: usize = INSERTS_MAX + 64 * INSERTS_SHARE_MIN;

/// The maximum total size of the arguments of in-flight inserts, in bytes: 1 KiB for each of
/// [`INSERTS_MAX`] jobs. A single batch that is larger is admitted if nothing else is in flight.
pub const INSERT_BYTES_MAX: usize = INSERTS_MAX << 10;

/// The maximum total number of prerequisites in one batch. It allows a batch of the maximum size to
/// form a chain, with a last job that waits for all the others.
pub const PREREQUISITES_MAX: usize = 2 * INSERTS_MAX;

/// How long a tenant's queueing delay must stay above its limit before new jobs are rejected. A
/// burst that clears within this time is not an overload. The value is CoDel's interval.
pub const OVERLOAD_WINDOW: Duration = Duration::from_millis(100);

/// The minimum interval between two nudges to the same peer. A nudge saves the peer up to one poll
/// interval (a second) and costs it a query. A delay of 2 ms loses little, and limits nudges to 500
/// per second.
pub const NUDGE_PAUSE: Duration = Duration::from_millis(2);

/// The minimum interval between two announcements of jobs that were enqueued by SQL. Jobs that are
/// committed in between are not announced, because PostgreSQL serialises the commits of all
/// transactions that send a notification.
pub const ANNOUNCE_EVERY: Duration = Duration::from_millis(100);

/// How long a node polls quickly after an announcement. It covers [`ANNOUNCE_EVERY`], plus the time
/// that the last unannounced transactions take to commit.
pub const FAST_POLL_WINDOW: Duration = ANNOUNCE_EVERY.saturating_add(Duration::from_millis(60));

/// The default of `affinity_wait`. It covers a route, a nudge and a claim on a distant database, and
/// the wait for a slot on a half-loaded node with short jobs.
pub const AFFINITY_WAIT: Duration = Duration::from_millis(50);

/// The nodes that a key's jobs overflow to before any other node gets them, including the key's
/// owner. Each of them may have to cache the key's data.
pub const KEY_NODES: usize = 3;

/// A job that has been due for this much longer than `affinity_wait` may be claimed by any node that
/// needs work, even one that has not seen it before. No job then starves if its owner is gone.
pub const RESERVED_MAX: Duration = Duration::from_secs(1);

/// The poll interval during [`FAST_POLL_WINDOW`]. An unannounced job waits half of it on average.
pub const FAST_POLL: Duration = Duration::from_millis(8);

/// The longest poll interval of a group's poller while announcements do not reach it.
pub const UNANNOUNCED_POLL: Duration = Duration::from_millis(100);

/// The number of poll intervals between the polls of a node that is not its group's poller. These
/// polls matter only if the poller is stalled or a nudge is lost.
pub const FALLBACK_POLL_INTERVALS: u32 = 10;

/// The minimum interval between two wakes of a group. Each wake costs every idle member a claim.
pub const WAKE_PAUSE: Duration = Duration::from_millis(50);

/// The minimum interval between two wakes per member of the group. It limits a large group to about
/// 1,000 nudges per second.
pub const WAKE_PAUSE_PER_NODE: Duration = Duration::from_millis(1);

/// The timeout for each phase of a node's shutdown. Handlers and passes have until the caller's
/// deadline instead.
pub const STOP_PHASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The minimum time that a job which was started early waits for a slot before its start is undone.
/// This is over ten times the expected wait for short jobs, to allow for busy CPUs, but still feels
/// immediate to a person.
pub const STARTED_AHEAD_WAIT: Duration = Duration::from_millis(250);

/// The maximum time that a job which was started early waits for a slot. A limit that is set during
/// this wait does not apply to the job.
pub const STARTED_AHEAD_WAIT_MAX: Duration = Duration::from_secs(1);

/// Jobs that run longer than this are never started before a slot is free, however slow a start
/// commit is, because other nodes could run them instead.
pub const AHEAD_SERVICE_MAX: Duration = Duration::from_secs(1);

/// An executor starts jobs before a slot is free if slots would otherwise be idle for more than
/// `1 / AHEAD_GAIN` of the time.
pub const AHEAD_GAIN: u64 = 50;

/// The delay before a job is due again after its handler was aborted by a lease expiry. By then the
/// node has a valid lease again, or another node can take the job.
pub const LEASE_EXPIRY_DELAY: Duration = Duration::from_secs(1);

/// The delay of a *halted* job, which waits for an operator in the state `Failed`. Nodes of every release
/// understand it, and no clock overflows with it.
pub const HALT_DELAY: Duration = Duration::from_secs(2_000 * 365 * 86_400);

/// The longest time that a job suspected of crashing a node holds back other jobs. The limit
/// applies once while it waits to run alone, and again while it runs. Most jobs that kill their
/// process do so immediately, so waiting longer would cost more than it reveals.
pub const EXCLUSIVE_RUN_MAX: Duration = Duration::from_secs(5);

/// The longest total time that a job waits for the exclusive runs of crash suspects, however many
/// there are. This is enough to run 60 of 64 one-second suspects alone, so a job that keeps
/// crashing its node costs the other jobs one of their five attempts.
pub const EXCLUSIVE_RUNS_TOTAL_MAX: Duration = Duration::from_secs(15);

/// How long a node leaves suspects to another member: long enough for that member to claim them, or to
/// be declared dead if it is the one that crashed.
pub const SUSPECTS_DEFERRED: Duration = Duration::from_secs(5);

/// How long a node accepts crash suspects itself once [`SUSPECTS_DEFERRED`] has passed.
pub const SUSPECTS_ACCEPTED: Duration = Duration::from_secs(5);

/// The head start that a node gives the member to which it has moved a retry. It must cover a claim.
pub const RETRY_HEAD_START: Duration = Duration::from_millis(100);

/// The number of attempts per handler whose results a node remembers, to compare failure rates.
pub const ATTEMPTS_REMEMBERED: usize = 64;

/// The number of recent attempts in which a node looks for [`TRIAL_FAILURES`].
pub const TRIAL_WINDOW: usize = 16;

/// The number of failures at which a node compares itself with its peers. A lower number would save
/// attempts on a broken node, but an ordinary failure rate of 10 % would often reach it by chance.
pub const TRIAL_FAILURES: usize = 8;

/// The number of consecutive successes that end a trial or a quarantine.
pub const TRIAL_SUCCESSES: u32 = 3;

/// The number of consecutive failed probes after which a node reports a quarantine. They take 3 s, in
/// which the peers run the jobs that the node has left to them.
pub const TRIAL_PROBES: u32 = 3;

/// The shortest time between two trials of jobs that fail everywhere, and the shortest history that a
/// trial requests from its peers.
pub const TRIAL_COOLDOWN: Duration = Duration::from_secs(1);

/// A node's failure rate is far above a peer's if it is more than this many times as high.
pub const TRIAL_RATE_FACTOR: u32 = 3;

/// The number of peers that a node compares itself with.
pub const TRIAL_PEERS: usize = 8;

/// The most trials on one node, which bounds its requests to its peers.
pub const TRIALS_MAX: usize = 64;

/// The delay between a trial's first two requests to its peers. It doubles with each request.
pub const TRIAL_ASK_BACKOFF: Duration = Duration::from_millis(100);

/// The longest delay between two requests of a trial.
pub const TRIAL_ASK_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// How long a peer's report stays valid. The time allows for several lost datagrams.
pub const TRIAL_REPORT_AGE_MAX: Duration = Duration::from_secs(10);

/// The age at which an attempt's result no longer counts as evidence of a node's health.
pub const TRIAL_EVIDENCE_AGE_MAX: Duration = Duration::from_secs(60);

/// The delay between a failing node's first two probes. It doubles with each probe that fails.
pub const PROBE_BACKOFF: Duration = Duration::from_secs(1);

/// The longest delay between two probes. Each costs a job an attempt, and a repaired node stays idle
/// for up to this time.
pub const PROBE_BACKOFF_MAX: Duration = Duration::from_secs(15);

/// The delay before retrying a failed retake of offered jobs.
pub const RETAKE_RETRY: Duration = Duration::from_secs(1);

/// The delay before retrying a failed write of an attempt's start or result.
pub const RECORD_AGAIN: Duration = Duration::from_millis(100);

/// The maximum number of callers that can await outcomes at once. Further callers are rejected.
pub const AWAITS_MAX: usize = 1 << 17;

/// The maximum number of recent outcomes that are cached for callers who start waiting slightly
/// late.
pub const RECENT_OUTCOMES_MAX: usize = 4_096;

/// The maximum size of the cached outcomes. Their number alone would allow 4 GiB.
pub const RECENT_OUTCOMES_BYTES_MAX: usize = 32 << 20;

/// How long an outcome is cached. It is the shortest retention, after which the id may name another job.
pub const RECENT_OUTCOMES_KEPT: Duration = Duration::from_secs(60);

/// The maximum number of jobs in one outcome lookup.
pub const LOOKUP_JOBS_MAX: usize = 512;

/// The maximum number of awaited jobs that are polled per [`OUTCOME_POLL`] without a hint. With
/// [`AWAITS_MAX`] awaited jobs, each is polled every 32 s.
pub const LOOKUP_ROTATION_MAX: usize = 8 * LOOKUP_JOBS_MAX;

/// How often a process repeats its watches, for the nodes that have started or reconnected meanwhile.
pub const WATCH_AGAIN: Duration = Duration::from_secs(20);

/// The length of a watch term. A node keeps a watch for one to two terms, so a term must exceed
/// [`WATCH_AGAIN`].
pub const WATCH_TERM: Duration = Duration::from_secs(30);

/// The number of watched jobs at which a watch term ends early. This bounds the watches to a few
/// megabytes.
pub const WATCHES_MAX: usize = 1 << 14;

/// The maximum number of processes that watch one job in a term. Further ones find it by polling.
pub const WATCHERS_MAX: usize = 16;

/// How long a watch is delayed if the outcome is likely to arrive anyway. A short job has finished
/// by then.
pub const WATCH_DELAY: Duration = Duration::from_millis(10);

/// The interval at which the store is polled for awaited jobs for which no hint has arrived.
pub const OUTCOME_POLL: Duration = Duration::from_secs(1);

/// The shortest interval between the polls of a client. It bounds them at 40
/// per second, apart from the first lookups of each job.
pub const EARLY_LOOKUP_TICK: Duration = Duration::from_millis(25);

/// The shortest interval between notifications of the nodes that accepted finished jobs. The first is sent
/// at once, because a caller may be waiting for it.
pub const NOTIFY_ORIGINS_EVERY: Duration = Duration::from_millis(2);

const _: () = assert!(
    AWAITS_MAX.div_ceil(LOOKUP_ROTATION_MAX) as u64 * OUTCOME_POLL.as_secs() <= 32,
    "each job that is waited for has its turn every 32 s"
);

/// How long a thief avoids a victim after a failed request. It doubles with each further failure.
pub const STEAL_BACKOFF: Duration = Duration::from_millis(500);

/// The upper limit on [`STEAL_BACKOFF`]. A thief never gives up on a victim that is still a live
/// member.
pub const STEAL_BACKOFF_MAX: Duration = Duration::from_secs(30);

const _: () = assert!(
    DATAGRAM_BODY_BYTES_MAX / 10 < DATAGRAM_ITEMS_MAX,
    "a datagram is full before its counts need a second byte"
);
const _: () = assert!(DATAGRAM_BODY_BYTES_MAX >= 1_024, "a ping and several updates must fit");
const _: () = assert!(
    STATE_CHUNK_MEMBERS_MAX * MEMBER_BYTES_MAX < FRAME_BYTES_MAX,
    "a chunk of the state exchange fits a frame"
);
const _: () = assert!(
    16 * FINISHED_IDS_MAX + 2 * NAME_BYTES_MAX < DATAGRAM_BODY_BYTES_MAX,
    "a hint of finished jobs fits a datagram"
);
const _: () = assert!(
    OFFER_EXPIRY.as_millis() >= CONNECT_TIMEOUT.as_millis() + 2 * RESPONSE_TIMEOUT.as_millis(),
    "an offer outlives the exchange that settles it"
);

const _: () = assert!(
    ASK_TIMEOUT.as_millis() > CONNECT_TIMEOUT.as_millis() + RESPONSE_TIMEOUT.as_millis(),
    "a request outlives the time-outs of its connection"
);
const _: () = assert!(
    OFFER_INLINE_BYTES_MAX > 2 * INLINE_ARGUMENT_BYTES_MAX,
    "a job that may travel whole fits an offer"
);
const _: () = assert!(
    OFFER_INLINE_BYTES_MAX + 64 * STEAL_BATCH_MAX < FRAME_BYTES_MAX,
    "an offer fits a frame: a named job is an id, a token and a tag"
);

/// The maximum length of a job's key, in bytes.
pub const KEY_BYTES_MAX: usize = 256;

/// The maximum length of a progress note, in bytes.
pub const PROGRESS_NOTE_BYTES_MAX: usize = 256;

/// The maximum size of the keys and values of a job's metadata. Every child gets a copy.
pub const METADATA_BYTES_MAX: usize = 2_048;

/// The maximum length of a job's `tracestate`, in bytes. This is the amount that W3C Trace Context
/// asks implementations to propagate.
pub const TRACE_STATE_BYTES_MAX: usize = 512;

/// The maximum number of seed names or addresses through which a node tries to join.
pub const SEEDS_MAX: usize = 64;

/// The maximum number of indirect probes that a node runs for other members at once. A member
/// requests at most [`INDIRECT_PINGS_MAX`] per period, so this is more than ever choose the same
/// helper at once. Beyond it, the requester loses only one of several helpers.
pub const RELAYS_MAX: usize = 256;

/// The upper limit on the configured number of indirect probers per probe.
pub const INDIRECT_PINGS_MAX: usize = 16;

/// The maximum number of joining nodes that can be waiting for the current holder of their name to
/// answer.
pub const ADMISSIONS_MAX: usize = 64;

/// How long the current holder of a joining node's name has to answer. It is shorter than the
/// joining node's own timeout.
pub const ADMISSION_WAIT: Duration = Duration::from_millis(1_500);

/// The maximum number of outgoing membership streams, not counting those to seeds and those for
/// admissions.
pub const SYNC_DIALS_MAX: usize = 16;

/// The most unknown nodes that are dialled for one listing of the leases. More than one, because some
/// may have crashed, and few, because behind a firewall every dial fails.
pub const DISCOVERY_DIALS_MAX: usize = 3;

/// The maximum number of replies per protocol period to pings from nodes that are not present
/// members. It is enough for a burst of joins, but too few for a reflection attack on a spoofed
/// address.
pub const UNKNOWN_PEER_REPLIES_MAX: u32 = 64;

const _: () = assert!(
    ADMISSION_WAIT.as_millis() < RESPONSE_TIMEOUT.as_millis(),
    "a newcomer still listens when its admission is decided"
);
const _: () = assert!(
    2 * (NAME_BYTES_MAX + 1) + 9 + 5 + (1 + 16 + 3) + ACCUSED_BYTES_MAX + MEMBER_BYTES_MAX
        - ACCUSERS_MAX * (NAME_BYTES_MAX + 1)
        < DATAGRAM_BODY_BYTES_MAX,
    "the largest request carries the receiver's record, and the sender's with its tags"
);

/// The maximum number of points per member on the hash ring. More would use memory without
/// improving the balance.
pub const VIRTUAL_NODES_MAX: u32 = 4_096;

/// The default lease term.
pub const LEASE_TERM_DEFAULT: Duration = Duration::from_secs(15);

/// The maximum number of leases that an observer tracks, which is enough for a full member table.
pub const LEASES_MAX: usize = MEMBERS_MAX;

/// The number of members that scan the leases every period. With two, one can fail without delaying
/// the takeover of its jobs.
pub const LEASE_WATCHERS: usize = 2;

/// The interval between the lease scans of a watcher that is running jobs. A lease term is counted
/// from the scan that first shows the last renewal, so a takeover is late by at most this interval.
pub const BUSY_SCAN_EVERY: Duration = Duration::from_millis(750);

/// The number of lease terms between the scans of the other members. These scans matter only if the
/// watchers are alive but cannot reach the store.
pub const FALLBACK_SCAN_TERMS: u32 = 3;

/// The minimum interval between two reports of failed inserts to the lease keeper.
pub const FAILED_INSERT_REPORTS_EVERY: Duration = Duration::from_millis(100);

/// The number of lease terms between the audits of a node that holds no jobs.
pub const IDLE_AUDIT_TERMS: u32 = 4;

/// The maximum number of characters of a store's error that are recorded in place of a result that
/// the store has rejected.
pub const REJECTION_CHARS_MAX: usize = 500;

/// The maximum number of untracked claims that are remembered from one listing to the next. The
/// rest are handled in later listings, as recovered claims leave the list.
pub const ORPHANS_MAX: usize = 4_096;

/// In a mesh larger than this, a new node does its first state exchange with a random member
/// instead of the seed that admitted it. If 256 nodes joined at once, the seed would otherwise send
/// 256 tables of 256 records, which is 3 MB at 50 bytes per record.
pub const ADMITTER_MEMBERS_MAX: usize = 256;

/// The maximum number of datagrams per second that a node accepts from one address or node name,
/// which is also the burst size. A busy peer sends about a tenth of this, as hints about finished
/// jobs. Excess datagrams are dropped before they are decoded.
pub const SOURCE_RATE_MAX: u32 = 4_000;

/// The maximum number of datagrams per second from all ports of one machine, which may host many
/// nodes.
pub const MACHINE_RATE_MAX: u32 = 16 * SOURCE_RATE_MAX;

/// The maximum number of addresses that have their own rate limit, which takes about 300 KB.
/// Further addresses share a single limit.
pub const SOURCES_MAX: usize = 4_096;

/// The maximum number of keys in a keyring. A rotation needs two.
pub const KEYS_MAX: usize = 8;

/// The maximum size of a key file or settings file, in bytes.
pub const SETTINGS_FILE_BYTES_MAX: u64 = 1 << 20;

/// An encrypted datagram is dropped if this many later datagrams from the same sender have already
/// arrived.
pub const REPLAY_WINDOW: usize = 32;

/// A silent sender's replay window is forgotten after this many other senders were seen, counting
/// each generation separately. The value equals a full member table. At most twice as many windows
/// are kept, about 15 MB, and only peers with a key can create one.
pub const REPLAY_SENDERS_MAX: usize = MEMBERS_MAX;

/// The maximum payload of a handshake frame, in bytes.
pub const HANDSHAKE_BYTES_MAX: usize = 192;

const _: () = assert!(
    4 + 32 + (5 + 9 + 5 + 5) + (NAME_BYTES_MAX + 1 + 9) + 6 + 16 <= HANDSHAKE_BYTES_MAX,
    "prefix, ephemeral key, mesh, sender, key id and tag fit"
);

/// The timeout for the whole handshake of a stream, however slowly its bytes arrive.
pub const HANDSHAKE_TIMEOUT: Duration = RESPONSE_TIMEOUT;

/// The maximum number of connections per port in each of the two handshake phases. A peer without a
/// key can therefore tie up four times this many file descriptors across both ports, which is half
/// of the default process limit of 1,024.
pub const HANDSHAKES_MAX: usize = 128;

/// The number of nodes that one machine can host before the per-address limits affect them.
pub const MACHINE_NODES_MAX: u32 = 64;

/// The maximum number of connections from one address in each handshake phase. It lets all nodes of
/// a machine join at once.
pub const HANDSHAKES_OF_SOURCE_MAX: usize = MACHINE_NODES_MAX as usize;

/// The maximum number of handshakes per second that a port answers for one address, which is also
/// the burst size. This costs less than a tenth of a CPU.
pub const HANDSHAKE_RATE_MAX: u32 = 8 * MACHINE_NODES_MAX;

/// The number of valid handshake openings that a port remembers in order to reject replays. This
/// takes 1.5 MB, and covers weeks of one node's attempts to reach a seed that is down.
pub const OPENINGS_MAX: usize = 1 << 16;

/// The maximum number of replies per second to pings addressed to earlier generations of this node.
/// A member is pinged about once per period, and one reply is enough to tell the mesh of the
/// restart.
pub const STALE_PINGS_RATE_MAX: u32 = 16;

/// The maximum number of streams that the gossip port serves at once. Each ends after one response.
pub const GOSSIP_STREAMS_MAX: usize = 256;

/// The maximum number of thieves connected to a node at once.
pub const STEAL_STREAMS_MAX: usize = 1_024;

/// The requested size of the UDP receive buffer, in bytes. It holds about 70 ms of traffic at
/// 50,000 full datagrams per second. Linux caps it at `net.core.rmem_max`.
pub const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// The minimum interval between a port's warnings about rejected peers, so that outsiders cannot
/// flood the log.
pub const REFUSALS_WARN_EVERY: Duration = Duration::from_secs(30);

/// The backoff after a failed claim. It doubles with each further failure.
pub const CLAIM_BACKOFF: Duration = Duration::from_millis(250);

/// The upper limit on [`CLAIM_BACKOFF`], and so the longest time that it takes to notice that the
/// store is available again.
pub const CLAIM_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The maximum number of clients of a pass file. Each takes a 256-byte row and a range of slots.
pub const PASS_CLIENTS_MAX: u32 = 256;

/// The minimum number of slots per client, which fills one word of the completion bitmap. Each slot
/// holds one pass in flight.
pub const PASS_CLIENT_SLOTS_MIN: u32 = 64;
/// The maximum number of slots per client. It keeps a scan of the client's completions under a
/// microsecond.
pub const PASS_CLIENT_SLOTS_MAX: u32 = 4_096;

/// The maximum number of slots of all clients together, limited by the bits available in the
/// fencing token.
pub const PASS_SLOTS_MAX: u32 = 1 << 18;

/// The maximum number of workers of a pass file. Having more threads than CPUs gains nothing.
pub const PASS_WORKERS_MAX: u32 = 1_024;

/// The exclusive upper limit on the size of a pass's arguments or result, in bytes. The length
/// fields of calls and replies can hold it with one bit to spare.
pub const PASS_PAYLOAD_BYTES_END: usize = 1 << 19;

/// The maximum number of distinct closures in one pass file. A worker's row has one bit for each.
pub const PASS_CLOSURES_MAX: usize = 256;

/// The maximum length of a worker, client or closure name in a pass file, in bytes of UTF-8. Longer
/// names are truncated. It is less than [`NAME_BYTES_MAX`] so that a closure's row fits in one
/// cache line.
pub const PASS_NAME_BYTES_MAX: usize = 48;

/// The maximum size of a pass's trace context, in bytes: the `traceparent` plus 56 bytes of
/// `tracestate`. Together with its length and a deadline, it fills the two cache lines that each
/// slot has for rarely used fields.
pub const PASS_TRACE_BYTES_MAX: usize = 112;

/// The interval at which clients and workers scan the slots for unannounced changes, which is also
/// their longest sleep. It bounds the delay when a killed process leaves a step undone.
pub const PASS_POLL_EVERY: Duration = Duration::from_millis(100);

/// The interval between the heartbeats of workers and clients.
pub const PASS_BEAT_EVERY: Duration = Duration::from_millis(100);
/// The interval at which a watchdog checks the heartbeats.
pub const PASS_WATCH_EVERY: Duration = Duration::from_millis(50);
/// The interval at which a watchdog scans every lock and slot.
pub const PASS_SCAN_EVERY: Duration = Duration::from_secs(1);

/// The default time for which a heartbeat must be stalled before the row's lock is checked.
pub const PASS_GRACE: Duration = Duration::from_millis(300);

const _: () = assert!(
    PASS_GRACE.as_millis() >= 2 * PASS_BEAT_EVERY.as_millis() + 2 * PASS_WATCH_EVERY.as_millis(),
    "a row that missed one beat is not looked at"
);

/// The maximum number of open lock files in one process. Each open handle has one. The number is
/// fixed because the fork handler must release them all in the child, where it cannot allocate.
pub const PASS_LOCK_FILES_MAX: usize = 256;

/// How long to wait for another process to finish creating a pass file. Creation takes
/// milliseconds, but a process that is stopped midway blocks all others, so an error is reported
/// after this time.
pub const PASS_CREATION_WAIT: Duration = Duration::from_secs(30);

/// How long a joining client waits for a watchdog to release the lock on its dead predecessor's
/// row. A watchdog holds the lock for microseconds, unless it is stopped midway.
pub const PASS_RECOVERY_WAIT: Duration = Duration::from_secs(5);

/// How long a free slot must stay unused before the memory of its buffers is released. Allocating it
/// again costs microseconds, so a short time is enough.
pub const PASS_RELEASE_AFTER: Duration = Duration::from_secs(2);

/// The longest gap between two deadline checks that still counts as running time. The checks are
/// due every [`PASS_WATCH_EVERY`], so a longer gap means that the process could not run.
pub const PASS_PAUSE_AFTER: Duration = Duration::from_millis(200);

/// The number of client names for which a pass file remembers that their replies were dropped. The
/// records fill half of the header's page.
pub const PASS_LOSSES_MAX: usize = 256;

/// The usual number of completions delivered to a client's sink at once, which is one word of the
/// completion bitmap. The batch grows if there are more.
pub const PASS_SINK_BATCH: usize = 64;

/// The maximum number of pass events queued for one subscriber, which misses any further events. It
/// is enough for all workers of a default directory to join and leave at once, and small enough to
/// process in one time slice.
pub const PASS_EVENTS_WAITING: usize = 256;

/// The default maximum number of attempts of a pass, which allows two retries after a worker's
/// death. One worker may die for an unrelated reason, but if three die, the pass is the likely
/// cause.
pub const PASS_ATTEMPTS: u8 = 3;

/// The default time that a pass waits while no live worker has its closure. Restarting a worker
/// takes less time than this.
pub const PASS_NO_WORKER_AFTER: Duration = Duration::from_secs(5);

/// The factor by which the wait for a worker is extended for a pass that needs an exclusive run.
/// Such a pass usually follows a crash, and a supervisor may back off before it restarts the
/// worker.
pub const PASS_RESTART_FACTOR: u32 = 12;

/// How long a process initially delays other passes for an exclusive run. A running closure that
/// depends on a delayed pass stalls for this time, but with a shorter time fewer retries would run
/// alone.
pub const PASS_EXCLUSIVE_WAIT: Duration = Duration::from_secs(5);

/// The extra starts that a pass gets beyond its limit if its process keeps dying while other passes
/// run too. This bounds the crashes caused by a faulty pass that never runs alone.
pub const PASS_EXTRA_STARTS: u8 = 3;

/// The default time that a dead client's replies wait for a new client with the same name. The new
/// client then has the same time again to collect them before they are dropped. Until then they
/// occupy its slots.
pub const PASS_ORPHANS_AFTER: Duration = Duration::from_secs(60);

/// The upper limit on the attempts of a pass, set by the size of the counter in the slot's state
/// word.
pub const PASS_ATTEMPTS_MAX: u8 = 63;

const _: () = assert!(
    PASS_SLOTS_MAX >= 64 * PASS_CLIENT_SLOTS_MAX,
    "64 clients can have the widest range, and so can the default 16"
);
const _: () = assert!(
    PASS_CLIENTS_MAX * PASS_CLIENT_SLOTS_MIN <= PASS_SLOTS_MAX,
    "all clients can have the narrowest range"
);
const _: () =
    assert!(PASS_NAME_BYTES_MAX <= NAME_BYTES_MAX && PASS_NAME_BYTES_MAX.is_multiple_of(8));
