//! Replay protection: remembers which datagrams have been received from each sender.
//!
//! A sender numbers its datagrams to all peers in one sequence, so a receiver sees gaps of any
//! size, and a bitmap as in RFC 6479 would not work. Instead a window holds the highest sequence
//! numbers seen. Once it is full, a number below all of them is rejected as too old.

use std::collections::{HashMap, VecDeque};

use crate::bounds::MEMBERS_MAX;
use crate::wire::datagram::Sender;

/// An encrypted datagram is dropped if this many later datagrams from the same sender have already
/// arrived.
const REPLAY_WINDOW: usize = 32;

/// A sender's replay window may be dropped once this many other senders have been seen since that
/// sender's last datagram. Each generation of a node counts as a separate sender.
///
/// The value is the capacity of the member table. At most twice this many windows are kept, taking
/// about 15 MB. Only peers with an encryption key can create a window.
const REPLAY_SENDERS_MAX: usize = MEMBERS_MAX;

/// A replay window for each generation of each sender. Only authenticated datagrams create a
/// window.
#[derive(Debug, Default)]
pub(super) struct ReplayWindows {
    /// The recently used windows. When there are [`REPLAY_SENDERS_MAX`] of them, they replace those
    /// in `earlier`.
    recent: HashMap<Sender, Window>,
    /// The windows that have not been used since `recent` was last full. They are dropped when it
    /// is full again.
    earlier: HashMap<Sender, Window>,
}

impl ReplayWindows {
    /// Records a datagram, and returns whether it is new.
    pub(super) fn admit(&mut self, from: &Sender, sequence: u64) -> bool {
        if let Some(window) = self.recent.get_mut(from) {
            return window.admit(sequence);
        }
        let window = self.earlier.remove(from).unwrap_or_default();
        if self.recent.len() == REPLAY_SENDERS_MAX {
            self.earlier = std::mem::take(&mut self.recent);
        }
        self.recent.entry(from.clone()).or_insert(window).admit(sequence)
    }
}

/// The highest sequence numbers received, in ascending order.
#[derive(Debug, Default)]
struct Window(VecDeque<u64>);

impl Window {
    fn admit(&mut self, sequence: u64) -> bool {
        match self.0.binary_search(&sequence) {
            Err(at) if self.0.len() < REPLAY_WINDOW => self.0.insert(at, sequence),
            Ok(_) | Err(0) => return false,
            Err(at) => {
                self.0.pop_front();
                self.0.insert(at - 1, sequence);
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::id::{Generation, NodeId};

    fn sender(generation: usize) -> Sender {
        Sender { node: NodeId::new("a").unwrap(), generation: Generation(generation as u64) }
    }

    proptest! {
        #[test]
        fn sequence_number_is_accepted_once_unless_older_than_window(
            numbers in prop::collection::vec(0..200_u64, 0..400),
        ) {
            let (mut window, mut passed) = (Window::default(), BTreeSet::new());
            for number in numbers.into_iter().map(|n| n * 1_000_003) {
                let is_new = passed.range(number..).count() < REPLAY_WINDOW && passed.insert(number);
                prop_assert_eq!(window.admit(number), is_new);
            }
        }
    }

    #[test]
    fn limit_on_replay_windows_does_not_evict_an_active_sender() {
        let mut windows = ReplayWindows::default();
        assert!(windows.admit(&sender(0), 0));
        for n in 1..5 * REPLAY_SENDERS_MAX {
            assert!(windows.admit(&sender(n), 0), "each generation has its own numbers");
            if n % 10_000 == 0 {
                assert!(windows.admit(&sender(0), n as u64));
            }
            assert!(windows.recent.len() + windows.earlier.len() <= 2 * REPLAY_SENDERS_MAX);
        }
        assert!(!windows.admit(&sender(0), 0));
    }
}
