//! The bounds on what operators read of actors, each with the reason for its value.

/// The most actors on one page, as for jobs over HTTP.
pub const PAGE_MAX: usize = 500;

/// The most keys in one request. Each serial key costs an index lookup, so this takes about a millisecond.
pub const KEYS_STEP: usize = 128;

/// The most actors that one request reads. With full mailboxes, that is 32,000 index entries.
pub const ACTORS_STEP: usize = 32;

/// The size of the records after which a request ends. It is that of the largest state.
pub const BYTES_STEP: usize = crate::store::limits::STATE_BYTES_MAX;

/// The most messages that are counted for one actor. That is enough to tell a backlog from a burst.
pub const MESSAGES_COUNTED_MAX: usize = 1_000;

/// The work after which a page ends, which takes about a tenth of a second. One unit is a key, a timer,
/// a kilobyte of state or eight messages.
pub const PAGE_UNITS_MAX: usize = 8_192;

/// The most singletons that are listed. Each is declared in code, so programs have far fewer.
pub const SINGLETONS_MAX: usize = 1_000;

/// How often resuming a singleton is tried. Its nodes write the record at most a few times per second.
pub const RESUME_TRIES_MAX: usize = 16;
