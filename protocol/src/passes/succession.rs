//! Chooses the range of slots for a new client.
//!
//! A client that dies leaves passes in its range, and their replies are meant for the next client
//! with the same name. A new client therefore prefers the range of a dead client with its own name,
//! and then an empty range. It takes the range of a dead client with another name only as a last
//! resort, because the replies in it are then dropped. Nobody inherits the replies of a client with
//! an empty name.
//!
//! If a dead client asked to keep its replies for longer than the default, no client with another
//! name takes its range until that time is over. The ranges of other dead clients can be taken
//! early, so that a series of crashes cannot lock new clients out. The range that would expire
//! soonest is taken first.

use std::time::Duration;

use crate::time::Instant;

/// The default time that a dead client's replies wait for a new client with the same name. The new
/// client then has the same time again to collect the replies. They occupy the new client's slots
/// until they are collected or dropped.
pub const PASS_ORPHANS_AFTER: Duration = Duration::from_secs(60);

/// The client whose passes occupy a range of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Occupant {
    /// Whether the client has a name.
    pub is_named: bool,
    /// When the client's death was noticed, if it was.
    pub left: Option<Instant>,
    /// How long the client's replies are kept, or `None` if the client has not chosen a time.
    pub retention: Option<Duration>,
}

impl Occupant {
    /// Returns this range's rank for eviction. A new client with a different name takes over the
    /// range with the lowest rank. Returns `None` if this range must not be taken.
    pub fn eviction_rank(self, now: Instant) -> Option<Instant> {
        if !self.is_named {
            return Some(Instant::ZERO);
        }
        let retention = self.retention.unwrap_or(PASS_ORPHANS_AFTER);
        let expires = self.left.unwrap_or(now) + retention;
        (expires <= now || retention <= PASS_ORPHANS_AFTER).then_some(expires)
    }
}

/// A kind of range that a new client can take. The kinds are tried in the order of [`RangeChoice::ALL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeChoice {
    /// The range of a dead client with the same name, whose replies are adopted.
    SameName,
    /// An empty range.
    Clean,
    /// The range of any other dead client, chosen by [`Occupant::eviction_rank`].
    OtherName,
}

impl RangeChoice {
    /// All kinds, in order of preference.
    pub const ALL: [Self; 3] = [Self::SameName, Self::Clean, Self::OtherName];

    /// Returns whether a range is of this kind for a client called `name`. `has_leftovers` is set
    /// if the range holds a dead client's passes. `predecessor` returns that client's name, and is
    /// called only if needed.
    pub fn takes(
        self,
        name: &str,
        has_leftovers: bool,
        predecessor: impl FnOnce() -> String,
    ) -> bool {
        match self {
            Self::SameName => has_leftovers && !name.is_empty() && predecessor() == name,
            Self::Clean => !has_leftovers,
            Self::OtherName => true,
        }
    }

    /// Returns whether replies to the range's old passes are dropped instead of delivered to the
    /// new client.
    pub fn disowns(self) -> bool {
        self == Self::OtherName
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Chooses among `ranges`. Each holds the name of its dead client, or `None` if it is empty.
    fn choose(name: &str, ranges: &[Option<&str>]) -> Option<(RangeChoice, usize)> {
        RangeChoice::ALL.into_iter().find_map(|choice| {
            let takes = |dead: &Option<&str>| {
                choice.takes(name, dead.is_some(), || dead.unwrap_or_default().into())
            };
            ranges.iter().position(takes).map(|index| (choice, index))
        })
    }

    #[test]
    fn new_client_prefers_its_former_slots_and_then_unused_slots() {
        let ranges = [Some("b"), None, Some("a")];
        assert_eq!(choose("a", &ranges), Some((RangeChoice::SameName, 2)));
        assert_eq!(choose("c", &ranges), Some((RangeChoice::Clean, 1)));
        assert_eq!(choose("c", &ranges[..1]), Some((RangeChoice::OtherName, 0)));
        assert_eq!(choose("c", &[]), None);
    }

    #[test]
    fn replies_of_an_unnamed_client_are_never_inherited() {
        assert_eq!(choose("", &[Some(""), None]), Some((RangeChoice::Clean, 1)));
        assert_eq!(choose("", &[Some("")]), Some((RangeChoice::OtherName, 0)));
    }

    #[test]
    fn dead_client_keeps_its_slots_until_its_custom_reply_retention_expires() {
        let at = |seconds: u64| Instant::from_micros(seconds * 1_000_000);
        let rank = |is_named, left: Option<u64>, retention: Option<u64>| {
            let retention = retention.map(Duration::from_secs);
            Occupant { is_named, left: left.map(at), retention }.eviction_rank(at(100))
        };
        assert_eq!(rank(true, Some(90), Some(61)), None);
        assert_eq!(rank(true, None, Some(u64::MAX)), None);
        assert_eq!(rank(true, Some(39), Some(61)), Some(at(100)));
        assert_eq!(rank(true, Some(90), None), Some(at(150)));
        assert_eq!(rank(true, None, Some(5)), Some(at(105)));
        assert_eq!(rank(false, Some(90), Some(3_600)), Some(Instant::ZERO));
    }

    #[test]
    fn old_replies_are_dropped_only_when_a_differently_named_client_takes_the_slots() {
        assert_eq!(RangeChoice::ALL.map(RangeChoice::disowns), [false, false, true]);
    }
}
