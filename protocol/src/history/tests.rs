//! Tests that write rollups to an in-memory ring buffer, and read them back as a history.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::store::actors::state::StateKey;

const MINUTE: u64 = 60_000;

#[derive(Default)]
struct Ring(BTreeMap<StateKey, String>, u64);

impl Ring {
    /// Records ten attempts that each ran for `ms`. The write is sent twice, to check that
    /// duplicates are ignored.
    fn add(&mut self, [minute, now]: [u64; 2], [node, handler, queue]: [&str; 3], ms: u64) {
        let mut queues = HandlerTable::<Figures>::default();
        (0..10).for_each(|_| {
            queues.update(handler, queue, |it| it.runs.observe(Duration::from_millis(ms)));
        });
        self.write([minute, now], Rollup::of_node(&node.parse().unwrap(), queues));
    }

    fn write(&mut self, [minute, now]: [u64; 2], mut rollup: Rollup) {
        (rollup.at_ms, self.1) = (minute * MINUTE + 5, self.1 + 1);
        for key in vec![Period::Hour.key(rollup.at_ms); 2] {
            let sum = rollup.added_to(
                self.0.get(&key).map(|it| &**it),
                Period::Hour,
                (1, self.1),
                now * MINUTE,
            );
            self.0.extend(sum.map(|sum| (key, sum)));
        }
    }

    fn read(&self, now: u64, selection: &HistoryFilter) -> Value {
        let read =
            |at_ms| Rollup::read(self.0.get(&Period::Hour.key(at_ms)).map(|it| &**it), at_ms);
        let rollups: Vec<_> = Period::Hour.starts(now * MINUTE).map(read).collect();
        json!(History::new(now * MINUTE, Period::Hour, &rollups, selection))
    }
}

#[test]
fn history_write_replaces_only_an_outdated_or_future_dated_rollup() {
    let mut ring = Ring::default();
    for (times, succeeded) in [
        ([60, 60], 10),
        ([60, 60], 20),
        ([120, 120], 10),
        ([60, 120], 10),
        ([6_000, 6_000], 10),
        ([180, 180], 10),
    ] {
        ring.add(times, ["a", "h", "q"], 1);
        assert_eq!(
            ring.read(times[1], &HistoryFilter::default())["points"][59]["succeeded"],
            succeeded,
            "{times:?}"
        );
    }
    assert_eq!(
        (ring.0.len(), &ring.read(240, &HistoryFilter::default())["handlers"]),
        (1, &json!([]))
    );
}

#[test]
fn every_attempt_is_counted_even_if_handlers_and_queues_share_overflow_rows() {
    let mut ring = Ring::default();
    for n in 0..300 {
        ring.add([60, 60], ["a", &format!("h{}", n.max(149)), &format!("q{n}")], 1);
    }
    let of = |handler: Option<&str>, queue: Option<&str>| {
        let selection =
            HistoryFilter { handler: handler.map(Into::into), queue: queue.map(Into::into) };
        ring.read(60, &selection)["points"][59]["succeeded"].clone()
    };
    assert_eq!([of(None, None), of(Some("h149"), None), of(None, Some("q7"))], [3_000, 1_500, 10]);
    assert_eq!(
        Rollup::read(ring.0.values().next().map(|it| &**it), 60 * MINUTE).queues.iter().count(),
        201
    );
}

#[test]
fn only_a_lasting_rise_in_run_time_is_reported_as_a_slowdown() {
    for (run_ms, since) in [
        ([100, 100, 100, 1_000, 0, 1_000], Some(3)),
        ([0, 0, 0, 0, 1_000, 1_000], Some(4)),
        ([100, 1_000, 1_000, 1_000, 1_000, 100], None),
        ([100, 1_000, 1_000, 0, 0, 0], None),
        ([100, 100, 100, 250, 250, 250], None),
        ([1, 1, 1, 10, 10, 10], None),
        ([1_000; 6], None),
    ] {
        let mut ring = Ring::default();
        for (minute, ms) in (0..).zip(run_ms) {
            ring.add([minute, minute], ["a", "h", "q"], 100);
            if ms > 0 {
                ring.add([minute, minute], ["b", "h", "q"], ms);
            }
        }
        let slow = |minute: u64| json!({ "handler": "h", "node": "b", "since_ms": minute * MINUTE, "before_ms": 100.0, "after_ms": 1_000.0 });
        assert_eq!(
            ring.read(5, &HistoryFilter::default())["slowdowns"],
            Value::from_iter(since.map(slow)),
            "{run_ms:?}"
        );
    }
}

#[test]
fn filtered_history_is_exact_unless_marked_as_incomplete() {
    for seed in 0..8 {
        let (mut rng, mut ring) = (fastrand::Rng::with_seed(seed), Ring::default());
        let (handlers, pairs) = [(3, 3), (35, 60), (400, 100), (400, 900)][seed as usize % 4];
        let mut additions = Vec::new();
        for _ in 0..3 {
            let mut rollup = Rollup::default();
            for _ in 0..pairs {
                let (handler, queue) = (rng.u32(..handlers).to_string(), rng.u32(..9).to_string());
                rollup.queues.update(&handler, &queue, |it| {
                    it.observe(Duration::ZERO, rng.bool());
                    (it.interrupted, it.due) = (rng.u64(..2), rng.u64(..9));
                });
            }
            rollup.is_counted = true;
            ring.write([0, 0], rollup.clone());
            additions.push(rollup);
        }
        let stored = Rollup::read(ring.0.values().next().map(String::as_str), 0);
        for _ in 0..20 {
            let mut name = |max: u32| rng.bool().then(|| rng.u32(..max).to_string());
            let selection = HistoryFilter { handler: name(handlers), queue: name(9) };
            let sums = |figure: fn(&Figures) -> u64| -> Vec<u64> {
                additions
                    .iter()
                    .map(|it| selection.of(it).map(|row| figure(row.2)).sum::<u64>())
                    .collect()
            };
            let point = json!(selection.point(&stored));
            let (case, fits) = (format!("seed {seed}, {selection:?}: {point}"), pairs <= 100);
            if fits || point["complete"] == true {
                let counts = [sums(|it| it.outcomes().0), sums(Figures::failures)];
                let [succeeded, failed] = counts.map(|it| it.iter().sum::<u64>());
                let shown = json!([point["complete"], point["succeeded"], point["failed"]]);
                assert_eq!(shown, json!([true, succeeded, failed]), "{case}");
            }
            let (due, peak) = (point["due"].as_u64(), sums(|it| it.due).into_iter().max());
            assert!(due == peak || (!fits && due < peak && due != Some(0)), "{case}");
        }
    }
}

#[test]
fn interval_without_any_writes_is_reported_as_incomplete() {
    let point = &Ring::default().read(0, &HistoryFilter::default())["points"][0];
    assert_eq!(json!([point["complete"], point["due"]]), json!([false, null]));
}

#[test]
fn recovery_from_quick_failures_is_not_a_slowdown() {
    for failures in [[100, 100, 0], [0, 100, 0], [90, 90, 0]] {
        let mut ring = Ring::default();
        for (minute, failed) in (0..).zip(failures) {
            let mut queues = HandlerTable::<Figures>::default();
            for n in 0..100 {
                let ran = Duration::from_millis(if n < failed { 1 } else { 5_000 });
                queues.update("h", "q", |it| it.observe(ran, n < failed));
            }
            ring.write([minute, minute], Rollup::of_node(&"a".parse().unwrap(), queues));
        }
        assert_eq!(ring.read(2, &HistoryFilter::default())["slowdowns"], json!([]), "{failures:?}");
    }
}

#[test]
fn history_markers_are_capped_separately_for_each_kind() {
    let mut ring = Ring::default();
    for kind in [MarkKind::Job, MarkKind::Start, MarkKind::Action] {
        for n in 0..20 {
            let mut rollup = Rollup::default();
            rollup.mark(Mark { at_ms: 0, kind, text: n.to_string() });
            ring.write([0, 0], rollup);
        }
    }
    let history = ring.read(0, &HistoryFilter::default());
    let kinds: Vec<_> = history["marks"].as_array().unwrap().iter().map(|it| &it["kind"]).collect();
    let expected = ["action", "start", "action"].map(|it| [it; rollup::MARKS_MAX]).concat();
    assert_eq!(json!(kinds), json!(expected));
}

#[test]
fn handler_totals_cover_the_whole_period_but_only_the_selected_queue() {
    let mut ring = Ring::default();
    for (minute, names) in
        [(1, ["a", "g", "q"]), (2, ["b", "g", "q"]), (2, ["a", "g", "r"]), (3, ["a", "h", "q"])]
    {
        ring.add([minute, minute], names, 100);
    }
    let history =
        ring.read(3, &HistoryFilter { queue: Some("q".into()), handler: Some("h".into()) });
    let row = |nth: usize| {
        ["handler", "succeeded", "run_total_ms", "wait_p99_ms"]
            .map(|key| history["by_handler"][nth][key].clone())
    };
    assert_eq!(
        json!([row(0), row(1)]),
        json!([["g", 20, 2_000.0, null], ["h", 10, 1_000.0, null]])
    );
}
