//! Finds the actor types in a store. Once many actors of a type are found, its remaining keys are
//! skipped.

use indexmap::IndexMap;
use serde::Serialize;

use super::bounds::{KEYS_PER_REQUEST, PAGE_UNITS_MAX};
use super::query::{ActorQuery, split};
use crate::id::Tenant;
use crate::sort::IntoSorted;
use crate::store::inspect::actors::{KeyPosition, ListKeys, after};

/// The body of `GET /api/v1/actor-types`, whose fields the OpenAPI file describes.
#[derive(Debug, Serialize)]
pub struct ActorTypes {
    types: Vec<ActorType>,
    cut_short: bool,
}

#[derive(Debug, Serialize)]
struct ActorType {
    name: String,
    actors: usize,
    exact: bool,
}

/// A running search for actor types.
#[derive(Debug)]
pub struct TypeSearch {
    query: ActorQuery,
    /// Where the search continues, unless it has ended.
    from: Option<KeyPosition>,
    types: IndexMap<String, ActorType>,
    units: usize,
}

impl TypeSearch {
    /// Begins a search in one tenant, or in all.
    pub fn new(tenant: Option<Tenant>) -> Self {
        let query = ActorQuery { tenant, ..ActorQuery::new() };
        Self { from: query.seek(KeyPosition::default()), query, types: IndexMap::new(), units: 0 }
    }

    /// Returns the next request, unless the search is complete or has used up the work budget of
    /// one page.
    pub fn next_keys(&self) -> Option<ListKeys> {
        let from = self.from.clone().filter(|_| self.units < PAGE_UNITS_MAX)?;
        Some(ListKeys { from, max: KEYS_PER_REQUEST })
    }

    /// Records the response to [`next_keys`](Self::next_keys).
    pub fn listed(&mut self, keys: &[(KeyPosition, bool)]) {
        self.units += keys.len();
        let actors =
            keys.iter().filter(|(key, may_be_actor)| *may_be_actor && self.query.matches(key));
        for (name, _) in actors.filter_map(|((_, address), _)| split(address)) {
            let new = || ActorType { name: name.into(), actors: 0, exact: true };
            self.types.entry(name.into()).or_insert_with(new).actors += 1;
        }
        self.from = keys.get(KEYS_PER_REQUEST - 1).and_then(|(last, _)| self.continue_after(last));
    }

    fn continue_after(&mut self, last: &KeyPosition) -> Option<KeyPosition> {
        let (tenant, address) = self.query.seek(after(last))?;
        if let Some((name, _)) = split(&last.1)
            && let Some(found) = self.types.get_mut(name)
            && found.actors >= KEYS_PER_REQUEST
        {
            found.exact = false;
            // Skip the rest of this type. In ASCII, `0` comes right after `/`.
            return Some((tenant, format!("{name}0")));
        }
        Some((tenant, address))
    }

    /// Returns the types that were found, sorted by name.
    pub fn finish(self) -> ActorTypes {
        let cut_short = self.from.is_some();
        let types = self
            .types
            .into_sorted()
            .into_values()
            .map(|it| ActorType { exact: it.exact && !cut_short, ..it });
        ActorTypes { types: types.collect(), cut_short }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::{Value, json};

    use super::*;

    /// Runs a search over generated keys, given as (tenant, prefix, count). Returns the result and
    /// the number of requests.
    fn search(tenant: Option<&str>, ranges: &[(&str, &str, usize)]) -> (Value, usize) {
        let mut keys = BTreeMap::<KeyPosition, bool>::new();
        for &(tenant, prefix, count) in ranges {
            keys.extend(
                (0..count)
                    .map(|n| ((tenant.to_owned(), format!("{prefix}{n}")), prefix != "flow/")),
            );
        }
        let (mut search, mut requests) = (TypeSearch::new(tenant.map(|it| it.parse().unwrap())), 0);
        while let Some(ListKeys { from, max }) = search.next_keys() {
            let listed =
                keys.range(from..).take(max).map(|(key, is_actor)| (key.clone(), *is_actor));
            search.listed(&listed.collect::<Vec<_>>());
            requests += 1;
        }
        (json!(search.finish()), requests)
    }

    fn found(name: &str, actors: usize, exact: bool) -> Value {
        json!({ "name": name, "actors": actors, "exact": exact })
    }

    #[test]
    fn type_search_counts_actors_exactly_only_for_types_with_few_actors() {
        let ranges = [
            ("s", "a/", 20_000),
            ("s", "a0/", 2),
            ("s", "flow/", 3),
            ("s", "singleton x/", 1),
            ("t", "a0/", 5),
        ];
        for (tenant, types, requests) in [
            (None, vec![found("a", KEYS_PER_REQUEST, false), found("a0", 7, true)], 2),
            (Some("t"), vec![found("a0", 5, true)], 1),
            (Some("r"), vec![], 1),
        ] {
            assert_eq!(
                search(tenant, &ranges),
                (json!({ "types": types, "cut_short": false }), requests)
            );
        }
    }

    #[test]
    fn type_search_stops_early_if_many_keys_do_not_belong_to_actors() {
        let expected = json!({ "types": [found("a", 1, false)], "cut_short": true });
        assert_eq!(
            search(None, &[("s", "a/", 1), ("s", "flow/", 20_000)]),
            (expected, PAGE_UNITS_MAX / KEYS_PER_REQUEST)
        );
    }
}
