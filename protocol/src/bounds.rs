//! The bounds that several features share. Every other constant is beside the rule that applies it,
//! or in its feature's `bounds.rs`.

use std::time::Duration;

/// The maximum length of a node id, tenant, queue or handler name, in bytes of UTF-8. It is small
/// enough that a member record always fits in a datagram beside a ping.
pub const NAME_BYTES_MAX: usize = 64;

/// The maximum UDP payload that a node sends, in bytes. It fits in a 1,500-byte Ethernet frame
/// together with IPv6, UDP and tunnel headers, so datagrams are not fragmented.
pub const DATAGRAM_BYTES_MAX: usize = 1_400;

/// The size of the plaintext datagram header in bytes: magic 2, version 1, key id 1, mesh id 4.
pub const DATAGRAM_HEADER_BYTES: usize = 8;

/// The number of bytes that encryption adds: nonce 16, sequence number 6, receiver's generation 6,
/// tag 16. They are reserved even without an encryption key, so that enabling encryption never
/// makes a message too large.
pub const SEAL_BYTES: usize = 16 + 6 + 6 + 16;

/// The size of the sender's link group, which follows the message in a datagram.
pub const GROUP_BYTES: usize = 8;

/// The maximum size of the encoded message in a datagram, in bytes.
pub const DATAGRAM_BODY_BYTES_MAX: usize =
    DATAGRAM_BYTES_MAX - DATAGRAM_HEADER_BYTES - SEAL_BYTES - GROUP_BYTES;

/// The maximum number of updates, and of load reports, in one datagram. This is the largest count
/// that encodes as one byte. Each item takes at least ten bytes, so the datagram's size is the
/// tighter limit.
pub const DATAGRAM_ITEMS_MAX: usize = 250;

/// The maximum payload of a stream frame, in bytes.
pub const FRAME_BYTES_MAX: usize = 1 << 20;

/// The maximum size of one parcel, in bytes. It is enough for the largest job arguments, job result
/// or durable actor record, plus the envelope.
pub const PARCEL_BYTES_MAX: usize = 4 << 20;

/// The maximum total size of the parcels that wait to be sent to one peer. A gigabit link sends
/// this much in a quarter of a second.
pub const PARCEL_QUEUE_BYTES_MAX: usize = 8 * PARCEL_BYTES_MAX;

/// The decoder's memory budget for one stream frame, in bytes.
pub const FRAME_DECODE_BYTES_MAX: usize = 16 * FRAME_BYTES_MAX;

/// The maximum number of records in a member table, including tombstones. With 5,000 live nodes,
/// this leaves two tombstones per node.
pub const MEMBERS_MAX: usize = 1 << 14;

/// The maximum encoded size of a node's tags, in bytes. A record with tags of this size still fits
/// in a datagram beside the message body.
pub const TAGS_BYTES_MAX: usize = 512;

/// The maximum number of accusers (nodes that suspect the member) in a member record: the first,
/// plus the three whose confirmations shorten the suspicion timeout (K in the Lifeguard paper).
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

/// The maximum size of a job's arguments, in bytes of JSON.
pub const ARGUMENT_BYTES_MAX: usize = 1 << 20;

/// The upper limit on the configured number of jobs per steal. The ids and claims of this many
/// jobs, without arguments, fit in one frame many times over.
pub const STEAL_BATCH_MAX: usize = 1_024;

/// The maximum number of job ids in a `Finished` hint. At 16 bytes each, they fit in a datagram
/// beside the sender's name.
pub const FINISHED_IDS_MAX: usize = 64;

/// The timeout for connecting to a peer. It allows for an intercontinental round trip with room to
/// spare.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout from sending a request until its response is complete.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a node waits before it claims again, after it has left a free permit for the jobs of
/// another lane. This gives another node time to receive a datagram and take the permit in one
/// round trip.
pub const RIVAL_CHECK: Duration = Duration::from_millis(20);

/// The maximum number of jobs that count as [work in advance](crate::dispatch::bounds::WORK_AHEAD), or
/// are started before a slot is free. It equals the most jobs that one claim request can fetch.
pub const JOBS_AHEAD_MAX: usize = 1_024;

/// The delay before a job is due again after its handler was aborted by a lease expiry. By then the
/// node has a valid lease again, or another node can take the job.
pub const LEASE_EXPIRY_DELAY: Duration = Duration::from_secs(1);

const _: () = assert!(
    DATAGRAM_BODY_BYTES_MAX / 10 < DATAGRAM_ITEMS_MAX,
    "a datagram is full before its counts need a second byte"
);
const _: () = assert!(DATAGRAM_BODY_BYTES_MAX >= 1_024, "a ping and several updates must fit");
const _: () = assert!(
    16 * FINISHED_IDS_MAX + 2 * NAME_BYTES_MAX < DATAGRAM_BODY_BYTES_MAX,
    "a hint of finished jobs fits a datagram"
);

/// The maximum length of a job's key, in bytes.
pub const KEY_BYTES_MAX: usize = 256;
const _: () = assert!(
    2 * (NAME_BYTES_MAX + 1) + 9 + 5 + (1 + 16 + 3) + ACCUSED_BYTES_MAX + MEMBER_BYTES_MAX
        - ACCUSERS_MAX * (NAME_BYTES_MAX + 1)
        < DATAGRAM_BODY_BYTES_MAX,
    "the largest request carries the receiver's record, and the sender's with its tags"
);

/// The default lease term.
pub const LEASE_TERM_DEFAULT: Duration = Duration::from_secs(15);

/// The maximum number of leases that an observer tracks, which is enough for a full member table.
pub const LEASES_MAX: usize = MEMBERS_MAX;

/// The number of nodes that one machine can host before the per-address limits affect them.
pub const MACHINE_NODES_MAX: u32 = 64;
