//! Finds the nodes that still use a file with an older schema. A migration would stop them with
//! their jobs running.

use std::thread;
use std::time::Duration;

use meshwork_protocol::bounds::LEASE_TERM_DEFAULT;
use rusqlite::Connection;

use crate::store::StoreClock;
use crate::store::sqlite::layout::Layout;

/// How often the leases are read while waiting for a renewal.
const WATCH_EVERY: Duration = Duration::from_millis(100);

/// A node's name, its generation, and its count of renewals.
type Lease = (String, i64, i64);

/// The leases that had expired when they were read. A renewal makes a lease count as held again.
pub(super) struct ExpiredLeases(Vec<Lease>);

impl ExpiredLeases {
    /// Reads the leases of a file with this schema `version`. It must not be in a transaction,
    /// because this may wait for renewals.
    pub(super) fn read(
        file: &Connection,
        layout: Layout,
        version: u32,
        clock: &StoreClock,
    ) -> rusqlite::Result<Self> {
        let term = match version {
            0 => return Ok(Self(Vec::new())),
            1..7 => return Self::watch(file, layout),
            7..9 => {
                "(SELECT nullif(json_extract(report, '$.lease_term_ms'), 0) FROM node_reports WHERE node = seq)"
            }
            _ => "term_ms",
        };
        // The renewals in a restored backup may be far ahead of this machine's clock.
        let (now_ms, default_ms) = (clock.unix_ms(), LEASE_TERM_DEFAULT.as_millis());
        let is_expired = format!("abs({now_ms} - renewed_ms) >= coalesce({term}, {default_ms})");
        leases(file, layout, &is_expired).map(Self)
    }

    /// Waits for one lease term, or until a lease is renewed. The oldest versions store neither the
    /// time of a renewal nor the term.
    fn watch(file: &Connection, layout: Layout) -> rusqlite::Result<Self> {
        let unrenewed = Self(leases(file, layout, "1")?);
        for _ in 0..LEASE_TERM_DEFAULT.as_millis() / WATCH_EVERY.as_millis() {
            if unrenewed.0.is_empty() || !unrenewed.holders(file, layout)?.is_empty() {
                break;
            }
            thread::sleep(WATCH_EVERY);
        }
        Ok(unrenewed)
    }

    /// Returns the names of the nodes that now hold any other lease.
    pub(super) fn holders(
        &self,
        file: &Connection,
        layout: Layout,
    ) -> rusqlite::Result<Vec<String>> {
        let held = leases(file, layout, "1")?.into_iter().filter(|it| !self.0.contains(it));
        Ok(held.map(|(node, ..)| node).collect())
    }
}

fn leases(file: &Connection, layout: Layout, condition: &str) -> rusqlite::Result<Vec<Lease>> {
    let sql = format!(
        "SELECT id, generation, renewals FROM nodes WHERE reaped = 0 AND {condition} ORDER BY id"
    );
    file.prepare(&layout.adapt(&sql))?.query_map([], |row| row.try_into())?.collect()
}
