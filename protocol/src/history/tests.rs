//! Adds rollups to a ring in memory, and reads them as a history.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::store::turns::StateKey;

const MINUTE: u64 = 60_000;

#[derive(Default)]
struct Ring(BTreeMap<StateKey, String>, u64);

impl Ring {
    /// Adds ten attempts of `ms` each, and repeats that write.
    fn add(&mut self, [minute, now]: [u64; 2], [node, handler, queue]: [&str; 3], ms: u64) {
        let mut queues = Table::<Figures>::default();
        (0..10).for_each(|_| {
            queues.update(handler, queue, |it| it.runs.observe(Duration::from_millis(ms)));
        });
        let mut rollup = Rollup::of_node(&node.parse().unwrap(), queues);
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

    fn read(&self, now: u64, selection: &Selection) -> Value {
        let read =
            |at_ms| Rollup::read(self.0.get(&Period::Hour.key(at_ms)).map(|it| &**it), at_ms);
        let rollups: Vec<_> = Period::Hour.starts(now * MINUTE).map(read).collect();
        json!(History::new(now * MINUTE, Period::Hour, &rollups, selection))
    }
}

#[test]
fn a_row_is_replaced_by_the_next_round_and_after_a_wrong_clock_but_not_by_a_late_write() {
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
            ring.read(times[1], &Selection::default())["points"][59]["succeeded"],
            succeeded,
            "{times:?}"
        );
    }
    assert_eq!((ring.0.len(), &ring.read(240, &Selection::default())["handlers"]), (1, &json!([])));
}

#[test]
fn many_names_share_rows_and_every_attempt_is_counted() {
    let mut ring = Ring::default();
    for n in 0..300 {
        ring.add([60, 60], ["a", &format!("h{}", n.max(149)), &format!("q{n}")], 1);
    }
    let of = |handler: Option<&str>, queue: Option<&str>| {
        let selection =
            Selection { handler: handler.map(Into::into), queue: queue.map(Into::into) };
        ring.read(60, &selection)["points"][59]["succeeded"].clone()
    };
    assert_eq!([of(None, None), of(Some("h149"), None), of(None, Some("q7"))], [3_000, 1_500, 10]);
    assert_eq!(
        Rollup::read(ring.0.values().next().map(|it| &**it), 60 * MINUTE).queues.iter().count(),
        201
    );
}

#[test]
fn only_a_lasting_rise_is_a_slowdown() {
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
            ring.read(5, &Selection::default())["slowdowns"],
            Value::from_iter(since.map(slow)),
            "{run_ms:?}"
        );
    }
}
