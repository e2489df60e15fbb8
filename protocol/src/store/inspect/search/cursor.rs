//! Positions in a search.

use std::fmt;
use std::str::FromStr;

use base64ct::{Base64UrlUnpadded, Encoding};
use serde::{Serialize, Serializer};

use crate::store::request::Request;

/// An index that a search reads. A search reads the indexes in declaration order. Jobs move through
/// them in the same order, so a job that advances during the search is not missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SearchIndex {
    /// All jobs, or those of the query's tenant, in the order of their acceptance.
    Accepted,
    /// Failed, dead and cancelled jobs, or those of the query's tenant, in the order of their acceptance.
    SetAside,
    /// Scheduled and failed jobs, by lane, kind of wait and due time.
    Later,
    /// Queued jobs, by lane, priority, tenant and due time.
    Queued,
    /// Claimed and running jobs, which are few enough to sort by their acceptance.
    Held,
    /// Unfinished jobs with a unique key, by handler and tenant. A scan reads one entry for each pair.
    Keyed,
    /// The finished jobs among [`Accepted`](Self::Accepted).
    Finished,
}

impl SearchIndex {
    /// All indexes, in the order in which a search reads them.
    pub const ALL: [Self; 7] = [
        Self::Accepted,
        Self::SetAside,
        Self::Later,
        Self::Queued,
        Self::Held,
        Self::Keyed,
        Self::Finished,
    ];
}

/// The key of an index entry. A scan continues with the entries below it.
///
/// Each store uses the fields that its index has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexPosition {
    /// The index.
    pub source: SearchIndex,
    /// The id of the lane: a handler in a queue.
    pub lane: i32,
    /// The kind of wait in [`SearchIndex::Later`], and the negated priority in [`SearchIndex::Queued`].
    pub rank: i32,
    /// The job's tenant.
    pub tenant: String,
    /// The job's due time, on its own clock.
    pub due_ms: i64,
    /// The job's position in the order of acceptance.
    pub seq: i64,
}

impl IndexPosition {
    /// Returns the position before all entries of `source`.
    pub const fn start(source: SearchIndex) -> Self {
        Self::start_of_lane(source, i32::MAX)
    }

    /// Returns the position before all entries of a lane.
    pub const fn start_of_lane(source: SearchIndex, lane: i32) -> Self {
        let tenant = String::new();
        Self { source, lane, rank: i32::MAX, tenant, due_ms: i64::MAX, seq: i64::MAX }
    }

    /// Returns the seq after which an oldest-first scan continues.
    pub const fn seq_ascending(&self) -> i64 {
        if self.seq == i64::MAX { -1 } else { self.seq }
    }
}

/// A point in time that separates a store's existing jobs from those accepted later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Horizon {
    /// The seq of the newest job.
    pub seq: i64,
    /// The time of the horizon, on the store's wall clock.
    pub at_ms: i64,
    /// Jobs accepted after this time are excluded. Only SQLite needs this, because it reuses the
    /// seqs of the newest jobs once they are deleted.
    pub accepted_ms: i64,
}

impl Horizon {
    /// Excludes no job.
    pub const NONE: Self = Self { seq: i64::MAX, at_ms: i64::MAX, accepted_ms: i64::MAX };
}

/// Reads the store's current [`Horizon`].
#[derive(Clone, Copy, Debug)]
pub struct ReadHorizon;

impl Request for ReadHorizon {
    type Response = Horizon;
}

/// The position at which a search continues.
///
/// It is valid for the same query on the same store, from any node. It converts to and from a text
/// that is safe in URLs.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::store::SearchCursor;
/// fn from_request(parameter: Option<&str>) -> Result<Option<SearchCursor>, String> {
///     parameter.map(str::parse).transpose().map_err(|error| format!("cursor: {error}"))
/// }
/// assert!(from_request(Some("page 2")).is_err());
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchCursor {
    pub(super) horizon: Horizon,
    pub(super) position: IndexPosition,
}

impl SearchCursor {
    /// Returns the cursor that begins a search of the jobs within `horizon`.
    #[doc(hidden)]
    pub const fn start(horizon: Horizon) -> Self {
        Self { horizon, position: IndexPosition::start(SearchIndex::Accepted) }
    }

    /// Returns the cursor that begins the same search again.
    #[doc(hidden)]
    #[must_use]
    pub const fn rewound(&self) -> Self {
        Self::start(self.horizon)
    }

    /// Returns the wall-clock time at which the count or bulk action began. The cursor of a listing
    /// has no such time, and returns `i64::MAX`.
    #[doc(hidden)]
    pub const fn began_ms(&self) -> i64 {
        self.horizon.at_ms
    }

    fn decode(text: &str) -> Option<Self> {
        let mut buffer = [0; 320];
        let text = str::from_utf8(Base64UrlUnpadded::decode(text, &mut buffer).ok()?).ok()?;
        let fields: Vec<&str> = text.splitn(9, ' ').collect();
        let [newest, at_ms, accepted_ms, source, lane, rank, due_ms, seq, tenant] = fields[..]
        else {
            return None;
        };
        let horizon = Horizon {
            seq: newest.parse().ok()?,
            at_ms: at_ms.parse().ok()?,
            accepted_ms: accepted_ms.parse().ok()?,
        };
        let position = IndexPosition {
            source: *SearchIndex::ALL.get(source.parse::<usize>().ok()?)?,
            lane: lane.parse().ok()?,
            rank: rank.parse().ok()?,
            tenant: (!tenant.contains('\0')).then(|| tenant.to_owned())?,
            due_ms: due_ms.parse().ok()?,
            seq: seq.parse().ok()?,
        };
        Some(Self { horizon, position })
    }
}

impl fmt::Display for SearchCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Horizon { seq: newest, at_ms, accepted_ms } = self.horizon;
        let IndexPosition { source, lane, rank, tenant, due_ms, seq } = &self.position;
        let source = *source as u8;
        let text = format!(
            "{newest} {at_ms} {accepted_ms} {source} {lane} {rank} {due_ms} {seq} {tenant}"
        );
        let mut buffer = vec![0; Base64UrlUnpadded::encoded_len(text.as_bytes())];
        f.write_str(
            Base64UrlUnpadded::encode(text.as_bytes(), &mut buffer).map_err(|_| fmt::Error)?,
        )
    }
}

impl FromStr for SearchCursor {
    type Err = BadCursor;

    fn from_str(text: &str) -> Result<Self, BadCursor> {
        Self::decode(text).ok_or_else(|| BadCursor(text.chars().take(40).collect()))
    }
}

impl Serialize for SearchCursor {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

/// The error for a text that is not a [`SearchCursor`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a cursor; pass the cursor of the previous answer unchanged, or omit it")]
pub struct BadCursor(String);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bounds::NAME_BYTES_MAX;

    #[test]
    fn longest_cursor_round_trips_and_invalid_text_is_rejected() {
        let tenant = "é".repeat(NAME_BYTES_MAX + 1);
        let position =
            IndexPosition { tenant, rank: i32::MIN, ..IndexPosition::start(SearchIndex::Queued) };
        let cursor = SearchCursor { horizon: Horizon::NONE, position };
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
        for text in ["", "7", "MSAy", "ü", &"A".repeat(1_000)] {
            assert!(text.parse::<SearchCursor>().is_err(), "{text}");
        }
    }
}
