//! The limits on operators' reads of actors, each with the reason for its value.

/// The maximum number of actors on one page, the same as for jobs over HTTP.
pub const PAGE_MAX: usize = 500;

/// The maximum number of keys in one request. Each serial key costs an index lookup, so a request
/// takes about a millisecond.
pub const KEYS_PER_REQUEST: usize = 128;

/// The maximum number of actors that one request reads. With full mailboxes, that is 32,000 index
/// entries.
pub const ACTORS_PER_REQUEST: usize = 32;

/// A request stops after reading this many bytes of records, which is the maximum size of one
/// state.
pub const BYTES_PER_REQUEST: usize = crate::durable::bounds::STATE_BYTES_MAX;

/// The maximum number of messages counted for one actor. It is enough to distinguish a backlog from
/// a short spike.
pub const MESSAGES_COUNTED_MAX: usize = 1_000;

/// The work budget of one page, about a tenth of a second. One unit is a key, a timer, a kilobyte
/// of state or eight messages.
pub const PAGE_UNITS_MAX: usize = 8_192;
