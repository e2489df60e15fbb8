//! Tests that actor listings are complete, and that a page's cost does not depend on the actors
//! that it skips.

use std::collections::BTreeSet;

use meshwork_protocol::durable::inspect::{ActorCursor, ActorListing, ActorQuery};
use meshwork_protocol::store::actors::state::State;
use meshwork_protocol::store::inspect::actors::{ActorRow, KeyPosition};

/// Lists the matching actors page by page, as if each actor's record were `bytes` long. Returns the
/// actors, and the number of requests for each page.
fn list(
    keys: &BTreeSet<KeyPosition>,
    query: &ActorQuery,
    max: usize,
    bytes: usize,
) -> (Vec<KeyPosition>, Vec<usize>) {
    let row = ActorRow {
        state: State { version: 1, record: Some("x".repeat(bytes).into()) },
        ..ActorRow::default()
    };
    let (mut found, mut costs, mut cursor) = (Vec::new(), Vec::new(), None);
    loop {
        let (mut listing, mut requests) = (ActorListing::new(query, cursor, max), 0);
        while let Some(it) = listing.next_keys() {
            listing.listed(
                keys.range(it.from..).take(it.max).map(|key| (key.clone(), true)).collect(),
            );
            requests += 1;
        }
        while let Some(it) = listing.next_read() {
            listing.read(&it.respond(|_| Ok::<_, ()>(row.clone())).unwrap());
            requests += 1;
        }
        let page = listing.finish(Vec::new());
        found.extend(page.actors.iter().map(|it| (it.tenant.to_string(), it.address())));
        costs.push(requests);
        let Some(next) = page.next else { return (found, costs) };
        cursor = Some(next.to_string().parse().unwrap());
    }
}

#[test]
fn pages_have_exactly_the_matching_actors() {
    for seed in 0..60 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let max = rng.usize(1..300);
        let mut text = |of: &str, min: usize, max: usize| -> String {
            let chars: Vec<_> = of.chars().collect();
            (0..rng.usize(min..=max)).map(|_| chars[rng.usize(..chars.len())]).collect()
        };
        let (of_names, of_keys) = ("-0", "/0é\u{1}\u{10ffff}");
        let actors: Vec<_> = (0..3_000)
            .map(|_| (text("tu", 1, 1), text(of_names, 1, 2), text(of_keys, 0, 6)))
            .collect();
        let mut query = ActorQuery::new().key_prefix(text(of_keys, 0, 2));
        query.name = Some(text(of_names, 0, 2)).filter(|it| !it.is_empty());
        query.tenant = text("tu", 0, 1).parse().ok();
        let position = |(tenant, name, key): &(String, String, String)| {
            (tenant.clone(), format!("{name}/{key}"))
        };
        let matching = actors.iter().filter(|(tenant, name, key)| {
            query.tenant.iter().all(|it| it.as_str() == tenant)
                && query.name.iter().all(|it| it == name)
                && key.starts_with(&query.key_prefix)
        });
        let expected = Vec::from_iter(matching.map(position).collect::<BTreeSet<_>>());
        let others = (0..900).map(|_| (text("stu", 1, 1), text("-0 \u{10ffff}", 0, 6)));
        let keys = actors.iter().map(position).chain(others).collect();
        assert_eq!(list(&keys, &query, max, 1).0, expected, "seed {seed}");
    }
}

#[test]
fn page_cost_is_bounded_however_many_actors_do_not_match() {
    let range = |tenant: &'static str, start: &'static str| {
        (0..10_000).map(move |n| (tenant.to_owned(), format!("{start}{n:04}")))
    };
    let ranges = [range("t", "a/"), range("t", "b/"), range("u", "a/"), range("v", "no actor ")];
    let (keys, all) = (ranges.into_iter().flatten().collect(), ActorQuery::new);
    let of = |tenant: &str| all().tenant(tenant.parse().unwrap());
    for (query, bytes, actors, costs) in [
        (of("t").name("b").key_prefix("500"), 1, 10, vec![2]),
        (of("t").key_prefix("500"), 1, 20, vec![6]),
        (all().name("a").key_prefix("500"), 1, 20, vec![7]),
        (of("v"), 1, 0, vec![32, 32, 15]),
        (of("t").name("b").key_prefix("500"), 1 << 20, 10, vec![5, 2]),
    ] {
        let (found, requests) = list(&keys, &query, 50, bytes);
        assert_eq!((found.len(), requests), (actors, costs), "{query:?}");
    }
}

#[test]
fn a_damaged_cursor_is_refused() {
    for text in ["", "6", "61", "610", "6100zz", "6100ff", "610000", "6é0"] {
        assert!(text.parse::<ActorCursor>().is_err(), "{text}");
    }
}
