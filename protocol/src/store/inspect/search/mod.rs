//! Finds jobs by their status, names and text.
//!
//! A [`JobQuery`] is answered by a series of [`Scan`] requests, each of which reads a bounded part
//! of one index. A [`Walk`] decides which indexes to read, and its [`SearchCursor`] lets any process
//! continue. Lists, counts, [`ErrorGroups`] and bulk actions are all built from scans.

mod cursor;
mod during;
mod found;
mod groups;
mod query;
mod quotes;
mod scan;
mod text;
mod waiting;
mod walk;

pub use self::cursor::{BadCursor, Horizon, IndexPosition, ReadHorizon, SearchCursor, SearchIndex};
pub use self::during::{During, JobLifecycle};
pub use self::found::{
    BulkProgress, Describe, FoundJob, Hit, JobCount, SearchPage, SkippedJob, preview,
};
pub use self::groups::{ErrorGroup, ErrorGroups, GroupId, Grouper};
pub use self::query::{JobQuery, flow_version};
pub use self::quotes::{before_quotes, before_quotes_pattern};
pub use self::scan::{Scan, ScanBody, ScanHead, Scanned, Scanner};
pub use self::text::Needle;
pub use self::waiting::WaitFilter;
pub use self::walk::Walk;
