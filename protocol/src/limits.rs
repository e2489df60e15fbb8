//! Every bound of the protocol, with its reason and how it relates to the others.

use std::time::Duration;

/// Longest node id, tenant, key or handler name, in bytes of UTF-8. Small enough that a member
/// record always fits a datagram beside a ping.
pub const NAME_BYTES_MAX: usize = 64;

/// Greatest weight of a tenant: beside it one of weight 1 still gets a thousandth.
pub const TENANT_WEIGHT_MAX: u32 = 1_000;

/// The most time that a tenant owes others, however long a step of it took: one that blocks its thread for a
/// minute is not shut out for minutes.
pub const TENANT_DEBT_MAX: Duration = Duration::from_secs(1);

/// Time that a tenant of weight 1 has in each round: a hundred busy tenants are served in 10 ms, and a turn
/// costs a small part of what is done in it.
pub const TENANT_QUANTUM: Duration = Duration::from_micros(100);

/// Futures that a fair executor takes, unless it is told otherwise: as many connections as a process has.
pub const TENANT_FUTURES_MAX: usize = 1 << 16;

/// How long a thread for blocking work waits for more before it ends: one costs memory, to start one 50
/// microseconds.
pub const POOL_IDLE_MAX: Duration = Duration::from_secs(10);

/// A poll of a handler that lasts so long blocks its arbiter: others begin elsewhere, and it is told.
pub const LONG_POLL: Duration = Duration::from_millis(50);

/// Arbiters of one node for handlers, each a thread.
pub const TENANT_ARBITERS_MAX: usize = 1_024;

/// How often it is looked whether a handler blocks its arbiter, while any runs.
pub const LOOK_FOR_LONG_POLLS: Duration = Duration::from_millis(25);

/// How often one kind of warning is logged.
pub const WARN_EVERY: Duration = Duration::from_secs(1);

/// Tenants without work whose credit or debt is remembered, some 400 KB. Most are for one round only.
pub const TENANTS_IDLE_MAX: usize = 4_096;

/// Tenants whose usage a node tells one by one: a table that a person reads.
pub const TENANTS_TOLD_MAX: usize = 64;

/// Tenants, and handlers, that have a label of their own in a node's metrics. A tenant is about 30 series and a handler
/// 25, so that a node has fewer than 4,000.
pub const LABELS_MAX: usize = 64;

/// Longest time that a rate may be over.
pub const RATE_PERIOD_MAX: Duration = Duration::from_secs(3_600);

/// Tenants whose use of a rate is remembered at a time, some 1 MB. Of more than these the ones that have used
/// least are forgotten: a claim has to pass by each that is at its limit, so there cannot be any number.
pub const GATES_MAX: usize = 4_096;

/// Largest datagram that a node sends, in bytes of UDP payload: under the 1,500 bytes of an
/// Ethernet frame with room for IPv6, UDP and a tunnel's headers, so it is never fragmented.
pub const DATAGRAM_BYTES_MAX: usize = 1_400;

/// The clear header: magic 2, version 1, key id 1, mesh id 4.
pub const DATAGRAM_HEADER_BYTES: usize = 8;

/// What sealing adds: nonce 16, sequence 6, the receiver's generation 6, tag 16. Reserved even without a key, so that
/// turning encryption on never makes a message too large.
pub const SEAL_BYTES: usize = 16 + 6 + 6 + 16;

/// What is left for the encoded message.
pub const DATAGRAM_BODY_BYTES_MAX: usize = DATAGRAM_BYTES_MAX - DATAGRAM_HEADER_BYTES - SEAL_BYTES;

/// Most updates, and most loads, that a datagram may announce: what one byte counts. The smallest
/// of either has ten bytes, so the body's size is the tighter bound.
pub const DATAGRAM_ITEMS_MAX: usize = 250;

/// Largest payload of a stream frame, in bytes.
pub const FRAME_BYTES_MAX: usize = 1 << 20;

/// Bound on what a decoder may claim for one datagram. A small integer of one byte claims eight, so
/// no message that a node sends needs more than eight times its size.
pub const DATAGRAM_DECODE_BYTES_MAX: usize = 16 * DATAGRAM_BYTES_MAX;

/// The same for a stream frame.
pub const FRAME_DECODE_BYTES_MAX: usize = 16 * FRAME_BYTES_MAX;

/// Most members that a table holds, dead ones and tombstones included. At 5,000 live nodes this leaves two
/// that are gone for each.
pub const MEMBERS_MAX: usize = 1 << 14;

/// The greatest generation, and incarnation, that a node believes of anybody. Generations are counted, or
/// are milliseconds since the Unix epoch: this is the year 10889. Incarnations are counted. A greater one is forged: a
/// node that had to go above it would have no number left.
pub const GENERATION_HEARD_MAX: u64 = 1 << 48;

/// Tenants of whom a node remembers one by one that jobs of theirs wait in the store, some 100 KB; more are
/// taken for one.
pub const SPILLED_TENANTS_MAX: usize = 1_024;

/// Most member records in one chunk of a state exchange; a record is at most
/// [`MEMBER_BYTES_MAX`] bytes.
pub const STATE_CHUNK_MEMBERS_MAX: usize = 512;

/// Most bytes of a node's tags, as they are sent: a datagram has room for a record with them beside what it is about.
pub const TAGS_BYTES_MAX: usize = 512;

/// Members of which it is told that they accuse another one: the first, and the three whose confirmations shorten the
/// suspicion (Lifeguard's K).
pub const ACCUSERS_MAX: usize = 4;

/// Largest encoded member record without accusers and tags: the name with its length, two socket addresses (IPv6,
/// tagged), generation, incarnation, state, the digest of its handlers; and what says that there are none of both.
pub const PLAIN_MEMBER_BYTES_MAX: usize = NAME_BYTES_MAX + 1 + 2 * (1 + 16 + 3) + 9 + 9 + 1 + 9 + 2;

/// Largest member record in a datagram about somebody who is not alive: with accusers, without tags.
pub const ACCUSED_BYTES_MAX: usize = PLAIN_MEMBER_BYTES_MAX + ACCUSERS_MAX * (NAME_BYTES_MAX + 1);

/// Largest encoded member record.
pub const MEMBER_BYTES_MAX: usize = ACCUSED_BYTES_MAX + TAGS_BYTES_MAX - 1;

/// Most handlers of one node: a claim looks at the jobs of each. Others know them by a digest,
/// whatever their number.
pub const HANDLERS_MAX: usize = 4_096;

/// Least time between two questions to the store which handlers nobody runs: counting what waits for
/// them costs a second's fraction at a million jobs.
pub const UNSERVED_PAUSE: Duration = Duration::from_secs(1);

/// Time from a set of handlers that could not be read from the store to the next try.
pub const READ_HANDLERS_AGAIN: Duration = Duration::from_secs(1);

/// Largest encoded arguments of a job, in bytes of JSON.
pub const ARGUMENT_BYTES_MAX: usize = 1 << 20;

/// Arguments over this travel in no offer: the thief reads them from the store by id.
pub const INLINE_ARGUMENT_BYTES_MAX: usize = 32 << 10;

/// Longest error text kept with an outcome, in bytes; longer ones are cut at a character.
pub const ERROR_BYTES_MAX: usize = 4 << 10;

/// Largest result of a job, in bytes of JSON.
pub const RESULT_BYTES_MAX: usize = 1 << 20;

/// Most jobs in one steal, whatever is configured: ids and claims of all of them, without
/// arguments, fit one frame many times over.
pub const STEAL_BATCH_MAX: usize = 1_024;

/// Most job ids in a `Finished` hint: 16 bytes each, beside the sender's name.
pub const FINISHED_IDS_MAX: usize = 64;

/// Most peers that a victim remembers as idle.
pub const LIFELINES_MAX: usize = 64;

/// Most peers that the steal rate limit keeps a window for; the oldest is forgotten first.
pub const RATE_LIMIT_PEERS_MAX: usize = 1_024;

/// Time to open a connection to a peer: a round trip between continents, with room for more.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Time from a request to the whole of its answer.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an offer stands before the victim retakes it: a connect and two responses.
pub const OFFER_EXPIRY: Duration = Duration::from_secs(5);

/// Work that a node claims ahead, whatever capacity its deque was given: where jobs are short, a deque of
/// fixed size is empty before the next claim is committed. So long that it covers the commit of a slow
/// disk, and so short that nobody who is idle could have done it much sooner.
pub const WORK_AHEAD: Duration = Duration::from_millis(20);

/// Most jobs that are [claimed ahead](WORK_AHEAD), or started ahead of their slot: one claim of the largest.
pub const JOBS_AHEAD_MAX: usize = 1_024;

/// Largest capacity of a deque, whatever is configured: its length is told to peers as a `u32`, and
/// a million buffered jobs are already minutes of work that the store could have given to others.
pub const DEQUE_CAPACITY_MAX: usize = 1 << 20;

/// Most requests a second that the steal rate limit counts for one peer: it keeps the time of each.
/// A higher configured limit counts as this one.
pub const STEAL_RATE_MAX: u32 = 1_000;

/// Most bytes of whole jobs in one offer, arguments and all; the jobs beyond are named, and the
/// thief reads them from the store. Leaves room for [`STEAL_BATCH_MAX`] names in the same frame.
pub const OFFER_INLINE_BYTES_MAX: usize = FRAME_BYTES_MAX / 2;

/// A victim's reminder to a lifeline that did not come for what it was told of: not before this
/// long after the last one, unless the backlog has doubled meanwhile.
pub const HINT_AGAIN: Duration = Duration::from_secs(1);

/// How long a thief waits at most for the answer to a request before it counts it as failed. The connection
/// has time-outs of its own; this one holds when the answer was lost inside the node, or a slow handshake came first.
pub const ASK_TIMEOUT: Duration = Duration::from_millis(3_500);

/// How long it waits at least, however near the victim is: RFC 6298's lower bound, and more than TCP takes to send a
/// lost segment twice again.
pub const ASK_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// How long a thief waits for the store to answer a transfer, or a reading back, before it asks what
/// became of it.
pub const TRANSFER_TIMEOUT: Duration = RESPONSE_TIMEOUT;

/// Attempts at reading back a transfer whose answer was lost. After these the thief forgets it: the
/// victim's retake decides, or the node's own listing of its claims.
pub const READ_BACK_TRIES_MAX: u32 = 5;

/// The largest batch, and the room that tenants share for jobs whose insert is in flight. 64 Ki jobs of 1 KiB
/// are 64 MiB that wait for a store; past it callers are told to come back.
pub const INSERTS_MAX: usize = 1 << 16;

/// Jobs of a tenant whose insert may be in flight however many others have: it is not refused while one of
/// them stores a whole batch, which takes about a second.
pub const INSERTS_SHARE_MIN: usize = INSERTS_MAX / 64;

/// Room that no large batch takes: the shares of 16 tenants.
pub const INSERTS_KEPT: usize = 16 * INSERTS_SHARE_MIN;

/// Jobs whose insert may be in flight at once: a batch of the largest, and the shares of 64 tenants.
pub const INSERTS_TOTAL_MAX: usize = INSERTS_MAX + 64 * INSERTS_SHARE_MIN;

/// Arguments of jobs whose insert is in flight, in bytes: 1 KiB for each of the jobs that tenants share room for.
/// A batch that alone has more is let in when there is nothing else.
pub const INSERT_BYTES_MAX: usize = INSERTS_MAX << 10;

/// Jobs that those of one batch wait for, all together: a chain of the largest batch, and a last one after all.
pub const PREREQUISITES_MAX: usize = 2 * INSERTS_MAX;

/// How long all jobs of a tenant that begin have to wait for too long until further ones are refused: a burst
/// that is worked off by then is no overload. CoDel's interval.
pub const OVERLOAD_WINDOW: Duration = Duration::from_millis(100);

/// Least time between two nudges of one peer. A nudge saves its peer up to a poll interval (a second)
/// and costs it a query: 2 ms later is as good, and at most 500 a second.
pub const NUDGE_PAUSE: Duration = Duration::from_millis(2);

/// Time that each step of a node's end has, except for handlers and passes: those have until the
/// caller's deadline.
pub const STOP_STEP_LIMIT: Duration = Duration::from_secs(5);

/// How long a job that was started ahead of its slot waits for it at least, before its start is taken back: more than ten
/// times as long as it should where jobs are short, for busy processors, and no longer than a person takes for at once.
pub const STARTED_AHEAD_WAIT: Duration = Duration::from_millis(250);

/// Jobs that last longer are not started ahead, whatever a start takes: other nodes could have them.
pub const AHEAD_SERVICE_MAX: Duration = Duration::from_secs(1);

/// An executor starts jobs ahead of free slots where a slot would else be idle for more than one part
/// in this number.
pub const AHEAD_GAIN: u64 = 50;

/// How long a job waits whose handler was given up because its node's lease had run out: by then the
/// node has renewed it, or another has the job.
pub const LAPSE_PAUSE: Duration = Duration::from_secs(1);

/// How long a job that may have taken a node down keeps others from beginning while it runs alone, and before
/// that, while it waits for what runs. Most that end a process do so at once; what lasts longer than this would
/// cost more than it can prove.
pub const SOLITUDE_MAX: Duration = Duration::from_secs(5);

/// How long a job waits for others that are to run alone, however many they are. A crash that one job causes again
/// and again leaves those beside it four of their five attempts: of 64 that take a second, 60 have run alone by then.
pub const SOLITUDE_TOTAL_MAX: Duration = Duration::from_secs(15);

/// Time from a retake that failed to the next.
pub const RETAKE_RETRY: Duration = Duration::from_secs(1);

/// Time from an attempt's start or end that the store did not take to the next try.
pub const RECORD_AGAIN: Duration = Duration::from_millis(100);

/// Most callers that wait for outcomes at once; the next are refused.
pub const AWAITS_MAX: usize = 1 << 17;

/// Most outcomes that are remembered for callers who ask a little late.
pub const RECENT_OUTCOMES_MAX: usize = 4_096;

/// Most jobs in one look-up of outcomes.
pub const LOOKUP_JOBS_MAX: usize = 512;

/// Most jobs that nobody mentioned and that are looked up all the same, in each [`OUTCOME_POLL`].
/// With [`AWAITS_MAX`] jobs waited for, each has its turn every 32 s.
pub const LOOKUP_TURNS_MAX: usize = 8 * LOOKUP_JOBS_MAX;

/// How often the store is asked about jobs that a caller waits for and nobody mentioned.
pub const OUTCOME_POLL: Duration = Duration::from_secs(1);

/// How long ended jobs of another node are collected before it is told.
pub const TELL_AFTER: Duration = Duration::from_millis(2);

const _: () = assert!(
    AWAITS_MAX.div_ceil(LOOKUP_TURNS_MAX) as u64 * OUTCOME_POLL.as_secs() <= 32,
    "each job that is waited for has its turn every 32 s"
);

/// How long a thief avoids a victim after a request failed; doubles with each further failure.
pub const STEAL_BACKOFF: Duration = Duration::from_millis(500);

/// The avoidance grows no longer than this: a victim is never given up while it is a live member.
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

/// Longest key of a job, in bytes.
pub const KEY_BYTES_MAX: usize = 256;

/// Longest note of a job's progress, in bytes.
pub const PROGRESS_NOTE_BYTES_MAX: usize = 256;

/// Longest `tracestate` of a job, in bytes: as much as W3C Trace Context wants passed on.
pub const TRACE_STATE_BYTES_MAX: usize = 512;

/// Most names or addresses that a node tries to join by.
pub const SEEDS_MAX: usize = 64;

/// Most indirect probes that a node makes for others at one time. A member asks for at most
/// [`INDIRECT_PINGS_MAX`] a period, so this serves as many askers as ever choose one helper at
/// once; beyond it the asker misses one helper of several.
pub const RELAYS_MAX: usize = 256;

/// Most helpers of one probe, whatever is configured.
pub const INDIRECT_PINGS_MAX: usize = 16;

/// Most newcomers whose admission waits for the holder of their name to answer.
pub const ADMISSIONS_MAX: usize = 64;

/// How long the holder of a newcomer's name has to answer: less than the newcomer waits.
pub const ADMISSION_WAIT: Duration = Duration::from_millis(1_500);

/// Most streams that a node's membership has open by its own wish, beside those to seeds and for
/// admissions.
pub const SYNC_DIALS_MAX: usize = 16;

/// Most answers in one protocol period to pings of nodes that are no present members: enough for a
/// burst of newcomers, too few to be a weapon against a forged source.
pub const STRANGER_REPLIES_MAX: u32 = 64;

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

/// Most points of one member on the hash ring: past this they cost memory and even out nothing.
pub const VIRTUAL_NODES_MAX: u32 = 4_096;

/// Most leases that an observer follows: those of a full member table.
pub const LEASES_MAX: usize = MEMBERS_MAX;

/// Most claims without memory that are remembered from one listing to the next; the others wait
/// their turn, for those that are readopted leave the list.
pub const ORPHANS_MAX: usize = 4_096;

/// In a mesh of more members, a newcomer asks another one than its seed who came with it: of 256 at once the seed would
/// be asked for 256 tables of as many records, 3 MB where they are of 50 bytes.
pub const ADMITTER_MEMBERS_MAX: usize = 256;

/// Datagrams a second that a node takes from one address, or of one name, and as many at once: a busy peer sends a tenth of it, in hints
/// of jobs that have ended. What exceeds it is dropped before it is read.
pub const SOURCE_RATE_MAX: u32 = 4_000;

/// The same from all ports of one machine, which may have a mesh of nodes.
pub const MACHINE_RATE_MAX: u32 = 16 * SOURCE_RATE_MAX;

/// Addresses of which the rate is known at a time, some 300 KB; others share what one of them may send.
pub const SOURCES_MAX: usize = 4_096;

/// Most keys of a keyring. A rotation needs two.
pub const KEYS_MAX: usize = 8;

/// Largest file of keys or of settings that is read, in bytes.
pub const SETTINGS_FILE_BYTES_MAX: u64 = 1 << 20;

/// A sealed datagram is dropped once this number of later ones of its sender have arrived before it.
pub const REPLAY_WINDOW: usize = 32;

/// Senders, each generation counted, that have to be heard before a silent one's window is forgotten: a whole member
/// table. Twice as many are kept at most, some 15 MB; only holders of a key make any.
pub const REPLAY_SENDERS_MAX: usize = MEMBERS_MAX;

/// Largest payload of a frame of the handshake.
pub const HANDSHAKE_BYTES_MAX: usize = 192;

const _: () = assert!(
    4 + 32 + (5 + 9 + 5 + 5) + (NAME_BYTES_MAX + 1 + 9) + 6 + 16 <= HANDSHAKE_BYTES_MAX,
    "prefix, ephemeral key, mesh, sender, key id and tag fit"
);

/// Time for the whole handshake of a stream, however its bytes trickle.
pub const HANDSHAKE_TIMEOUT: Duration = RESPONSE_TIMEOUT;

/// Connections of a port at each of the two stages of the handshake. Without a key, both ports together can be made to
/// hold four times as many descriptors: half of the 1,024 that a process has by default.
pub const HANDSHAKES_MAX: usize = 128;

/// Nodes that one machine may have before they feel the limits that go by address.
pub const MACHINE_NODES_MAX: u32 = 64;

/// Connections of one address at each stage of the handshake: all nodes of a machine may join at once.
pub const HANDSHAKES_OF_SOURCE_MAX: usize = MACHINE_NODES_MAX as usize;

/// Handshakes a second that a port answers of one address, and as many at once: under a tenth of a processor.
pub const HANDSHAKE_RATE_MAX: u32 = 8 * MACHINE_NODES_MAX;

/// Good openings of a handshake that a port remembers, to answer none of them twice: 1.5 MB, and weeks of what a node
/// sends to a seed that is down.
pub const OPENINGS_MAX: usize = 1 << 16;

/// Pings a second that a node answers of those meant for its earlier generations. A member is pinged once a period, and
/// one answer tells the mesh of the restart.
pub const STALE_PINGS_RATE_MAX: u32 = 16;

/// Peers that the gossip port serves at once; each is done after one answer.
pub const GOSSIP_STREAMS_MAX: usize = 256;

/// Thieves that are connected to a node at once.
pub const STEAL_STREAMS_MAX: usize = 1_024;

/// What the system is asked to hold of datagrams that a node has not read yet: some 70 ms of 50,000 full ones a second.
/// Linux grants no more than `net.core.rmem_max`.
pub const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// How often a port logs that it has refused somebody: strangers must not fill the log.
pub const REFUSALS_WARN_EVERY: Duration = Duration::from_secs(30);

/// How long no claim is sent after one failed; doubles with each further failure.
pub const CLAIM_BACKOFF: Duration = Duration::from_millis(250);

/// That pause grows no longer than this: a store that is back is found within it.
pub const CLAIM_BACKOFF_MAX: Duration = Duration::from_secs(10);

/// Most clients of a pass file: each takes a row of 256 bytes and a range of slots.
pub const PASS_CLIENTS_MAX: u32 = 256;

/// Fewest and most slots of a client's range, which are the passes that it can have in flight. The
/// fewest are one word of completions; the most keep a collector's look at them under a microsecond.
pub const PASS_CLIENT_SLOTS_MIN: u32 = 64;
/// See [`PASS_CLIENT_SLOTS_MIN`].
pub const PASS_CLIENT_SLOTS_MAX: u32 = 4_096;

/// Most slots of all clients together: what the fencing token has bits for.
pub const PASS_SLOTS_MAX: u32 = 1 << 18;

/// Most workers of a pass file: more threads than a machine has processors gain nothing.
pub const PASS_WORKERS_MAX: u32 = 1_024;

/// A payload, of arguments or of a result, is shorter than this many bytes: what the words that
/// describe a call and a reply count, with a bit to spare.
pub const PASS_PAYLOAD_BYTES_END: usize = 1 << 19;

/// Closures that may be known in one pass file. A worker's row has a bit for each.
pub const PASS_CLOSURES_MAX: usize = 256;

/// Longest name of a worker, a client or a closure in a pass file, in bytes of UTF-8; longer ones
/// are cut. Shorter than [`NAME_BYTES_MAX`], so that a row is a line.
pub const PASS_NAME_BYTES_MAX: usize = 48;

/// Bytes of a trace context that a pass carries: its `traceparent`, and 56 of its `tracestate`. With its length and a
/// deadline it fills the pair of lines that a slot has for what few passes use.
pub const PASS_TRACE_BYTES_MAX: usize = 112;

/// How often clients and workers look at the slots themselves, for what nobody announced, and how long
/// they sleep at most: what one step left undone by a killed process is late by.
pub const PASS_LOOK_EVERY: Duration = Duration::from_millis(100);

/// How often rows beat, how often a watchdog looks at them, and at every lock and slot.
pub const PASS_BEAT_EVERY: Duration = Duration::from_millis(100);
/// See [`PASS_BEAT_EVERY`].
pub const PASS_WATCH_EVERY: Duration = Duration::from_millis(50);
/// See [`PASS_BEAT_EVERY`].
pub const PASS_SCAN_EVERY: Duration = Duration::from_secs(1);

/// How long a beat stands still, by default, before its lock is looked at.
pub const PASS_GRACE: Duration = Duration::from_millis(300);

const _: () = assert!(
    PASS_GRACE.as_millis() >= 2 * PASS_BEAT_EVERY.as_millis() + 2 * PASS_WATCH_EVERY.as_millis(),
    "a row that missed one beat is not looked at"
);

/// Open lock files of one process. Each handle that is opened has one, and the handler that runs in
/// a forked child, where nothing may be allocated, gives each of them up.
pub const PASS_LOCK_FILES_MAX: usize = 256;

/// How long to wait while another process makes a pass file. That takes milliseconds; a process that
/// is stopped in the middle holds every other up, so after this it is reported.
pub const PASS_MAKING_WAIT: Duration = Duration::from_secs(30);

/// How long a joining client waits while a watchdog has the lock of its dead predecessor's row. A
/// watchdog has it for microseconds, unless it is stopped in the middle.
pub const PASS_RECOVERY_WAIT: Duration = Duration::from_secs(5);

/// Bytes of a pass file that get memory in one step: one system call for sixteen buffers of the
/// default 64 KiB, or for one of the largest.
pub const PASS_COMMIT_BYTES: usize = 1 << 20;

const _: () = assert!(PASS_COMMIT_BYTES >= PASS_PAYLOAD_BYTES_END, "a step covers any buffer");

/// Ends that a client's sink is given at once, as a rule: the slots of one word of completions. A
/// batch of more grows.
pub const PASS_SINK_BATCH: usize = 64;

/// Events of passes that wait for one reader, which misses what comes on top: more than all workers of
/// a default directory join and leave at once, and few enough to read in one turn.
pub const PASS_EVENTS_WAITING: usize = 256;

/// How often a pass is begun at most, unless it says otherwise: twice more after a worker's death. A
/// worker may die of something else; a pass that three died of is what kills them.
pub const PASS_ATTEMPTS: u8 = 3;

/// How long a pass waits, by default, while no living worker has its closure: a worker that is
/// restarted is back sooner.
pub const PASS_NO_WORKER_AFTER: Duration = Duration::from_secs(5);

/// How long replies to a dead client wait, by default, for the next of its name, and how long that one
/// leaves them before they are dropped: until then they take its room.
pub const PASS_ORPHANS_AFTER: Duration = Duration::from_secs(60);

/// Most times that a pass is begun: what the slot's word counts.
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
