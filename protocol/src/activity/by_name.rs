//! A bounded table of statistics, keyed by tenant or handler name.

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

/// The maximum number of tenants that get their own label in a node's metrics. The same maximum
/// applies to handlers. A tenant has about 60 time series and a handler has about 25, so a node has
/// fewer than 6,000 series.
const LABELS_MAX: usize = 64;

/// The name of the overflow row. It counts every name that has no row of its own, as well as the
/// literal name `other`.
pub const OTHER: &str = "other";

/// A table of statistics with one row per name, limited to 64 names.
///
/// The first 64 names each get a row. All later names share the row `other`. Rows are never
/// removed, so counters only increase and a monitoring system sees a bounded number of series over
/// the life of the process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ByName<V>(
    #[serde(deserialize_with = "crate::sort::deserialize_sorted")]
    #[serde(bound(deserialize = "V: Deserialize<'de>"))]
    IndexMap<String, V>,
);

impl<V: Default> ByName<V> {
    /// Returns the label under which `name` is counted. This is `name` itself, or `other` if `name`
    /// has no row and the table is full.
    pub fn label<'a>(&self, name: &'a str) -> &'a str {
        if self.0.len() < LABELS_MAX || self.0.contains_key(name) { name } else { OTHER }
    }

    /// Returns the row in which `name` is counted, creating the row if necessary.
    pub fn row(&mut self, name: &str) -> &mut V {
        let known = self.0.get_index_of(name).or_else(|| self.0.get_index_of(self.label(name)));
        let nth =
            known.unwrap_or_else(|| self.0.insert_sorted(self.label(name).into(), V::default()).0);
        &mut self.0[nth]
    }

    /// Returns the row with exactly this name, if there is one.
    pub fn get(&self, name: &str) -> Option<&V> {
        self.0.get(name)
    }

    /// Iterates over the rows, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &V)> {
        self.0.iter().map(|(name, row)| (name.as_str(), row))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_the_limit_share_the_overflow_row() {
        let mut counts = ByName::<usize>::default();
        for name in (0..1_000).chain([0]) {
            *counts.row(&name.to_string()) += 1;
        }
        assert_eq!(counts.iter().count(), LABELS_MAX + 1);
        assert_eq!((counts.get("0"), counts.get(OTHER)), (Some(&2), Some(&(1_000 - LABELS_MAX))));
    }
}
