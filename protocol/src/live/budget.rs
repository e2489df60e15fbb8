//! Bounds the unread updates of all subjects together.
//!
//! Subscribers free updates on their own threads, so the hub only counts the bytes that it adds. It
//! measures the backlogs when that count exceeds the budget.

use super::effect::SubjectUpdate;
use super::frame::LivePayload;
use crate::sort::OrderBy;
use crate::time::Instant;

/// The maximum size of the unread updates of one node or client. A small container can hold it.
pub const UNREAD_BYTES_MAX: usize = 64 << 20;

/// The size to which an eviction reduces the unread updates. It is well below the maximum, so that
/// the backlogs need not be measured again soon.
const UNREAD_BYTES_KEPT: usize = UNREAD_BYTES_MAX / 4 * 3;

/// An upper bound on the size of the unread updates.
#[derive(Debug, Default)]
pub struct UnreadBudget(usize);

impl UnreadBudget {
    /// Counts an update. Returns `true` if it is time to [`evict`](Self::evict).
    pub fn add(&mut self, update: &SubjectUpdate) -> bool {
        let (SubjectUpdate::Reset(_, messages) | SubjectUpdate::Events(messages)) = update;
        self.0 += messages.iter().map(LivePayload::weight).sum::<usize>();
        self.0 > UNREAD_BYTES_MAX
    }

    /// Returns the indexes of the backlogs to clear. Each entry of `backlogs` has the arrival time
    /// of a backlog's oldest unread update, and the backlog's size. The oldest are cleared first,
    /// which spares the subscribers that keep up.
    pub fn evict(&mut self, backlogs: &[(Instant, usize)]) -> Vec<usize> {
        self.0 = backlogs.iter().map(|(_, bytes)| bytes).sum();
        let mut by_age = Vec::from_iter(0..backlogs.len());
        by_age.order_by_key(|index| backlogs[*index].0);
        let mut evicted = Vec::new();
        for index in by_age {
            if self.0 <= UNREAD_BYTES_KEPT {
                break;
            }
            self.0 -= backlogs[index].1;
            evicted.push(index);
        }
        evicted
    }
}
