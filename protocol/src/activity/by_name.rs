//! Figures by names that users choose, in a table of bounded size.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits::LABELS_MAX;

/// The row of all names that have none of their own, and of this name itself.
pub const OTHER: &str = "other";

/// A row for each of the first 64 names, and the row `other` for all later ones. No row is ever removed, so that
/// counters only grow, and a monitoring system sees a bounded number of series over the life of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ByName<V>(BTreeMap<String, V>);

impl<V: Default> ByName<V> {
    /// What the row is called in which `name` counts.
    pub fn label<'a>(&self, name: &'a str) -> &'a str {
        if self.0.len() < LABELS_MAX || self.0.contains_key(name) { name } else { OTHER }
    }

    /// The row in which `name` counts; made if there is room.
    pub fn row(&mut self, name: &str) -> &mut V {
        let name = self.label(name);
        if !self.0.contains_key(name) {
            self.0.insert(name.to_owned(), V::default());
        }
        self.0.get_mut(name).expect("it was there, or was made")
    }

    /// The row that is called so.
    pub fn get(&self, name: &str) -> Option<&V> {
        self.0.get(name)
    }

    /// The rows, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &V)> {
        self.0.iter().map(|(name, row)| (name.as_str(), row))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_names_count_together_and_earlier_ones_keep_their_rows() {
        let mut counts = ByName::<usize>::default();
        for name in (0..1_000).chain([0]) {
            *counts.row(&name.to_string()) += 1;
        }
        assert_eq!(counts.iter().count(), LABELS_MAX + 1);
        assert_eq!((counts.get("0"), counts.get(OTHER)), (Some(&2), Some(&(1_000 - LABELS_MAX))));
    }
}
