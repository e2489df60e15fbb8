//! Tests how jobs are sampled, how nodes share a census, and what needs attention. The store
//! conformance suite tests the counting itself.

use std::sync::Arc;
use std::time::Duration;

use super::attention::{Ticks, missed_schedule};
use super::census::{CLAIM_MS, Census, FORCED_BURST, ForcedCounts, LABELS_MAX, QUEUES_MAX, claim};
use super::compose::{Facts, Viewpoint, compose};
use super::count::{CensusBudget, CensusFindings, Count};
use super::format::{number, period, span};
use super::sample::{cells, landmarks, recent};
use super::*;
use crate::id::{Generation, JobId, QueueName};
use crate::member::MemberState;
use crate::store::JobStatus;
use crate::store::inspect::census::{CensusBasis, CensusPart, CensusRow, JobTally, Lane};
use crate::store::nodes::reports::{NodeState, NodeStatus, QueueRates};

const NOW_MS: u64 = 1_700_000_000_000;
const MINUTE_MS: u64 = 60_000;

fn queue(name: &str, due: u64) -> QueueOverview {
    let mut row = QueueOverview::empty(name.parse().unwrap());
    row.jobs.due = due;
    row
}

fn node(name: &str, succeeded_per_s: f64, failed_per_s: f64) -> NodeStatus {
    NodeStatus {
        node: name.parse().unwrap(),
        generation: Generation(1),
        state: NodeState::Alive,
        version: None,
        slots: 4,
        running: 0,
        succeeded_per_s,
        failed_per_s,
        quarantined: Vec::new(),
        exclusions: Vec::new(),
        moving: Some(Vec::new()),
        links: None,
        unlinked: Vec::new(),
        lease_term: None,
        drain_limit_ms: None,
        last_error: None,
        last_error_ms: None,
        last_error_tenant: None,
        reported_ms: None,
        queues: vec![QueueRates {
            queue: "mail".parse().unwrap(),
            succeeded_per_s,
            failed_per_s,
            failed: (failed_per_s * 60.0).round() as u64,
        }],
    }
}

fn facts(nodes: Vec<NodeStatus>, mail_due: u64) -> Facts {
    let mail = queue("mail", mail_due);
    let totals = mail.jobs.clone();
    let census = Census { counted_ms: NOW_MS, queues: vec![mail], totals, ..Census::default() };
    Facts { now_ms: NOW_MS, census: Some(Arc::new(census)), nodes: Some(nodes), ..Facts::default() }
}

fn messages(facts: &Facts) -> Vec<(Urgency, String)> {
    let items = compose(facts, &Viewpoint::default()).attention;
    for Attention { message, title, error, remedy, .. } in &items {
        assert!(message.starts_with(title) && remedy.is_some(), "{message}");
        assert!(error.iter().all(|it| message.ends_with(it) && !title.contains(it)), "{message}");
    }
    items.into_iter().map(|item| (item.severity, item.message)).collect()
}

fn critical(message: &str) -> (Urgency, String) {
    (Urgency::Critical, message.into())
}

fn warning(message: &str) -> (Urgency, String) {
    (Urgency::Warning, message.into())
}

#[test]
fn numbers_and_durations_are_formatted_readably() {
    let numbers = [(0, false), (1_009, false), (1_234_567, true), (9_960, true), (7, true)];
    let numbers = numbers.map(|(n, is_estimate)| number(n, is_estimate));
    assert_eq!(numbers, ["0", "1,009", "about 1,200,000", "about 10,000", "about 7"]);
    let spans = [1_000, 119_000, 7_200_000, 172_800_000].map(span);
    assert_eq!(spans, ["1 second", "119 seconds", "2 hours", "2 days"]);
    assert_eq!([1_000, 90_000, 250].map(period), ["second", "90 seconds", "250 ms"]);
}

#[test]
fn sample_cells_cover_every_sequence_number_exactly_once() {
    for all in [0..=0, 1..=1, 5..=90, 1..=10_000_000, 1 << 62..=i64::MAX as u64] {
        let cells = cells(&all, &[7..=7, 50..=60], 100);
        let size = all.end() - all.start() + 1;
        assert_eq!(cells.values().sum::<u64>(), size, "{all:?}");
        assert_eq!(cells.len() as u64, size.min(100), "{all:?}");
        assert!(cells.keys().all(|seq| all.contains(seq)), "{all:?}");
    }
}

#[test]
fn sampled_estimates_among_ten_million_jobs_are_within_ten_percent() {
    let (all, max) = (1..=10_000_000, CensusBudget::default().samples);
    // Each case gives the first job's sequence number, the number of jobs, and the gap between
    // their sequence numbers.
    for (first, jobs, step) in [
        (1, 10_000_000, 1),
        (1, 30_000, 1),
        (4_321_987, 12_000, 1),
        (9_800_001, 200_000, 1),
        (9_000_000, 250_000, 4),
        (1, 5_000_000, 2),
    ] {
        let has = |seq: u64| {
            (first..first + jobs * step).contains(&seq) && (seq - first).is_multiple_of(step)
        };
        let range = first..=first + 5_000 * step;
        let sample = cells(&all, &[range], max);
        let estimate: u64 = sample.iter().filter(|(seq, _)| has(**seq)).map(|(_, size)| size).sum();
        assert!(estimate.abs_diff(jobs) * 10 <= jobs, "{estimate} for {jobs} from {first}");
    }
}

#[test]
fn estimated_range_of_recent_jobs_is_at_most_about_a_quarter_too_large() {
    let all = 1..=10_000_000;
    assert!(landmarks(&all).len() < 80);
    for jobs in [1, 2, 600, 123_456, 10_000_000] {
        let oldest = landmarks(&all).into_iter().filter(|seq| seq + jobs > 10_000_000).min();
        let size = 10_000_001 - recent(&all, oldest.unwrap()).start();
        assert!((jobs..=jobs * 5 / 4 + 2).contains(&size), "{size} for {jobs}");
    }
}

/// Runs a census over lanes whose numbers of due jobs are `sizes`. Returns the number of rows read,
/// and the findings.
fn count(sizes: &[u64]) -> (u64, CensusFindings) {
    let name = |id: i64| QueueName::new(format!("q{id:04}")).unwrap();
    let lane =
        |id| Lane { id, handler: None, queue: Some(name(id)), has_queued: true, has_later: false };
    let budget = CensusBudget::default();
    let mut count =
        Count::new(budget, CensusBasis::default(), (0..sizes.len() as i64).map(lane).collect());
    let mut rows = 0;
    while let Some(scan) = count.next_scan() {
        assert!(scan.max * scan.lanes.len().max(1) <= budget.range);
        let tally = |lane: &Lane| JobTally {
            lane: lane.id,
            part: CensusPart::Queued,
            status: JobStatus::Due,
            handler: None,
            queue: name(lane.id),
            tenant: None,
            limit_key: None,
            limit_costs: None,
            cost: 1,
            jobs: sizes[lane.id as usize].min(scan.max as u64),
            due_for: Duration::ZERO,
            seqs: None,
        };
        let tallies: Vec<_> = scan.lanes.iter().map(tally).collect();
        rows += tallies.iter().map(|it| it.jobs).sum::<u64>();
        count.scanned(&scan, tallies);
    }
    (rows, count.finish(&[], &[], &[]))
}

#[test]
fn census_counts_small_queues_exactly_without_exceeding_its_read_budget() {
    let mixed = [vec![10_000_000, 4_999], vec![3; 990]].concat();
    for sizes in [vec![10_000_000], vec![10_000; 1_000], vec![500_000; 20], mixed] {
        let (rows, found) = count(&sizes);
        assert!(rows <= CensusBudget::default().total as u64 + 1_000, "{rows}");
        for (row, size) in found.queues[1..].iter().zip(&sizes) {
            assert_eq!(row.jobs.estimated.is_empty(), *size < 5_000, "{row:?}");
            assert!(row.jobs.due == *size || *size >= 5_000, "{row:?}");
        }
    }
}

#[test]
fn census_lifetime_grows_with_the_cost_of_counting() {
    let lifetime = |took_ms, cost_max_ms| {
        let findings = CensusFindings {
            cost_max: Duration::from_millis(cost_max_ms),
            ..CensusFindings::default()
        };
        Census::new(findings, Duration::from_millis(took_ms), &[]).expires_ms - took_ms
    };
    assert_eq!(
        [lifetime(1, 500), lifetime(100, 500), lifetime(5_000, 5_000)],
        [2_000, 15_000, 120_000]
    );
    assert_eq!(lifetime(800, 800), 20_000, "a large store shows a problem within a minute");
    assert_eq!(lifetime(5_000, 1), 2_000, "a stall is not a cost");

    let held_back =
        CensusFindings { oldest_snapshot_ms: Some(MINUTE_MS), ..CensusFindings::default() };
    assert_eq!(Census::new(held_back, Duration::from_millis(500), &[]).expires_ms, 75_500);
}

#[test]
fn forced_census_recounts_are_rate_limited() {
    let mut forced = ForcedCounts::default();
    // Simulates one change per second for a minute, and returns the seconds at which a change
    // forced a new count.
    let mut minute = |from_ms: u64, lifetime_ms| {
        let census = Census { expires_ms: lifetime_ms, ..Census::default() };
        (0..60).filter(|s| forced.admit(Some(&census), from_ms + s * 1_000)).collect::<Vec<u64>>()
    };
    assert_eq!(minute(NOW_MS, 30_000), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    assert_eq!(minute(NOW_MS + 2 * MINUTE_MS, 30_000), [30]);
    assert_eq!(minute(NOW_MS + 3 * MINUTE_MS, 2_000), [0, 1, 2, 10, 20, 30, 40, 50]);
    assert_eq!(minute(NOW_MS, 2_000), [10, 20, 30, 40, 50], "the clock was set back");
}

#[test]
fn burst_limit_for_recounts_is_independent_of_the_census_lifetime() {
    for seed in 0..200 {
        let (mut rng, mut forced) = (fastrand::Rng::with_seed(seed), ForcedCounts::default());
        let admitted = (0..30).filter(|step| {
            let census = Census { expires_ms: rng.u64(..200_000), ..Census::default() };
            forced.admit(Some(&census), NOW_MS + step * 100)
        });
        assert!(admitted.eq(0..FORCED_BURST), "seed {seed}");
    }
}

#[test]
fn node_starts_counting_if_the_census_has_expired_and_no_other_node_is_counting() {
    let census = Census { counted_ms: NOW_MS, expires_ms: NOW_MS + 2_000, ..Census::default() };
    let claims = |now_ms, claimed_until_ms, census| {
        claim(&CensusRow { now_ms, claimed_until_ms, ..CensusRow::default() }, census).is_some()
    };
    assert!(claims(NOW_MS, 0, None));
    assert!(!claims(NOW_MS + 1_999, 0, Some(&census)) && claims(NOW_MS + 2_000, 0, Some(&census)));
    assert!(!claims(NOW_MS, NOW_MS + CLAIM_MS, None) && claims(NOW_MS, NOW_MS, None));
    assert!(claims(NOW_MS - 1, NOW_MS + CLAIM_MS, Some(&census)), "the clock was set back");

    let older = Census { counted_ms: NOW_MS - 5, ..census.clone() };
    assert!(!older.replaces(&census, NOW_MS) && older.replaces(&census, NOW_MS - 1));
}

#[test]
fn labelled_queues_keep_their_metric_labels_in_the_next_census() {
    let census = |due: &dyn Fn(u64) -> u64, previous: &[QueueName]| {
        let mut queues: Vec<_> = (0..1_100).map(|n| queue(&format!("q{n:04}"), due(n))).collect();
        queues[500].paused_ms = Some(NOW_MS);
        queues.push(queue("other", 1_000_000));
        Census::new(
            CensusFindings { queues, ..CensusFindings::default() },
            Duration::ZERO,
            previous,
        )
    };
    let first = census(&|n| n + 1, &[]);
    assert_eq!(
        (first.labels.len(), first.queues.len(), first.queues_omitted),
        (LABELS_MAX, QUEUES_MAX, 101)
    );
    assert_eq!([first.labels[0].as_str(), first.labels[1].as_str()], ["q0500", "q1037"]);

    let reversed = census(&|n| 2_000 - n, &first.labels);
    assert_eq!(reversed.labels, first.labels);
    assert!(reversed.queues.iter().any(|row| row.queue.as_str() == "q1099"));

    let one_idle = census(&|n| if n == 1_099 { 0 } else { 2_000 - n }, &first.labels);
    assert_eq!(
        (one_idle.labels[0].as_str(), &one_idle.labels[1..]),
        ("q0000", &first.labels[..63])
    );
}

#[test]
fn overview_warns_about_a_paused_queue_only_if_it_has_due_jobs() {
    let paused = |minutes: u64, due| {
        let paused = vec![("mail".parse().unwrap(), NOW_MS - minutes * MINUTE_MS)];
        messages(&Facts { paused, ..facts(vec![node("a", 1.0, 0.0)], due) })
    };
    assert_eq!(paused(500, 0), []);
    assert_eq!(
        paused(5, 1),
        [warning("Queue mail has been paused for 5 minutes and has 1 due job.")]
    );
    assert_eq!(
        paused(180, 1_009),
        [critical("Queue mail has been paused for 3 hours and has 1,009 due jobs.")]
    );
}

#[test]
fn node_is_reported_as_failing_only_if_other_nodes_mostly_succeed() {
    let bad = |name| NodeStatus {
        last_error: Some("mail: disk full\nat x".into()),
        ..node(name, 0.1, 1.9)
    };
    let failing = |name| {
        critical(&format!(
            "Node {name} fails 95% of its attempts (114 in the last minute), while other nodes fail \
             10% in the same queues. Its last error: mail: disk full"
        ))
    };
    let three = facts(vec![node("a", 0.9, 0.1), bad("b"), bad("c")], 0);
    assert_eq!(messages(&three), [failing("b"), failing("c")]);
    let mail = &compose(&three, &Viewpoint::default()).queues[0].jobs;
    assert_eq!(
        [mail.succeeded_per_s, mail.failed_per_s].map(|it| (it * 10.0).round()),
        [11.0, 39.0]
    );

    // If no node succeeds, the queue is at fault.
    let queue = |n| {
        vec![critical(&format!(
            "In queue mail, 95% of the attempts fail ({n} in the last minute)."
        ))]
    };
    let mut in_other_queue = node("a", 1.0, 0.0);
    in_other_queue.queues[0].queue = "reports".parse().unwrap();
    let mut in_both_queues = bad("b");
    in_both_queues.queues.push(in_other_queue.queues[0].clone());
    for (nodes, expected) in [
        (vec![bad("b")], queue(114)),
        (vec![bad("a"), bad("b")], queue(228)),
        (vec![node("a", 0.0, 0.0), bad("b")], queue(114)),
        (vec![node("a", 0.3, 0.7), bad("b")], vec![]),
        // One job that is retried with the default backoff fails seven times in its first minute.
        (vec![node("a", 1.0, 0.0), node("b", 0.0, 7.0 / 60.0)], vec![]),
        (vec![in_other_queue.clone(), bad("b")], queue(114)),
        (vec![in_other_queue, in_both_queues], queue(114)),
        (vec![node("a", 0.0, 0.25)], vec![]),
    ] {
        assert_eq!(messages(&facts(nodes, 0)), expected);
    }
    let mut young = node("a", 0.0, 1.0);
    young.queues[0].failed = 1;
    assert_eq!(messages(&facts(vec![young], 0)), [], "one failure in a node's first second");
    let dominant = facts(vec![node("a", 1.0, 0.0), node("b", 0.0, 99.0)], 0);
    let items = compose(&dominant, &Viewpoint::default()).attention;
    assert!(items.iter().map(|it| it.kind).eq([AttentionKind::FailingNode]), "{items:?}");
    let quarantined = NodeStatus { quarantined: vec!["mail".into()], ..node("a", 1.0, 0.0) };
    assert_eq!(
        messages(&facts(vec![quarantined], 0)),
        [warning(
            "Node a is in quarantine for mail, because these jobs fail there and not on other nodes."
        )]
    );
}

#[test]
fn quarantine_warning_quotes_an_error_only_if_it_came_from_a_quarantined_handler() {
    for (scope, error, is_quoted) in [
        ("mail", "mail: disk full", true),
        ("mail (tenant acme)", "mail: disk full", true),
        ("mail", "mailer: card declined", false),
    ] {
        let (quarantined, last_error) = (vec![scope.into()], Some(error.into()));
        let found = messages(&facts(
            vec![NodeStatus { quarantined, last_error, ..node("a", 1.0, 0.0) }],
            0,
        ));
        assert_eq!(found[0].1.ends_with(error), is_quoted, "{found:?}");
    }
}

#[test]
fn crashed_node_stays_listed_for_a_while_after_its_lease_ends() {
    let states = [("a", MemberState::Suspect), ("b", MemberState::Dead), ("c", MemberState::Left)];
    let members = states.map(|(name, state)| (name.parse().unwrap(), (state, None))).into();
    let (view, mut facts) =
        (Viewpoint { unanswered_ms: 0, node: None, members }, facts(vec![node("a", 0.0, 0.0)], 0));
    let mut listed = |crashed: &[&str]| {
        facts.crashed = crashed.iter().map(|name| name.parse().unwrap()).collect();
        let overview = compose(&facts, &view);
        let states: Vec<_> = overview.nodes.iter().map(|it| it.state).collect();
        (states, overview.attention.iter().map(|it| it.kind).collect::<Vec<_>>())
    };
    let crashed =
        (vec![NodeState::Suspect, NodeState::Unreachable], vec![AttentionKind::UnreachableNode]);
    assert_eq!(listed(&["b"]), crashed);
    // The store lists no crash: either it was long ago, or the node shut down cleanly behind a
    // partition.
    assert_eq!(listed(&[]), (vec![NodeState::Suspect], vec![]));
}

#[test]
fn crashed_node_is_listed_even_if_only_the_store_knows_of_the_crash() {
    let members = [("left".parse().unwrap(), (MemberState::Left, None))].into();
    let crashed = ["back", "gone", "left"].map(|name| name.parse().unwrap()).into();
    let facts = Facts { crashed, ..facts(vec![node("back", 0.0, 0.0)], 0) };
    let overview = compose(&facts, &Viewpoint { unanswered_ms: 0, node: None, members });
    let states: Vec<_> = overview.nodes.iter().map(|it| (it.node.as_str(), it.state)).collect();
    assert_eq!(states, [("back", NodeState::Alive), ("gone", NodeState::Unreachable)]);
    assert!(overview.attention.iter().map(|it| it.kind).eq([AttentionKind::UnreachableNode]));
}

#[test]
fn gossip_about_another_generation_is_ignored() {
    for (stored, generation, expected) in [
        (NodeState::Draining, 1, NodeState::Unreachable),
        (NodeState::Alive, 1, NodeState::Unreachable),
        (NodeState::Alive, 0, NodeState::Alive),
    ] {
        let dead = (MemberState::Dead, Some(Generation(generation)));
        let view = Viewpoint {
            unanswered_ms: 0,
            node: None,
            members: [("a".parse().unwrap(), dead)].into(),
        };
        let facts = facts(vec![NodeStatus { state: stored, ..node("a", 0.0, 0.0) }], 0);
        assert!(compose(&facts, &view).nodes.iter().map(|it| it.state).eq([expected]));
    }
}

#[test]
fn overview_warns_if_no_node_is_taking_jobs() {
    let draining = NodeStatus { state: NodeState::Draining, ..node("a", 0.0, 0.0) };
    assert_eq!(
        messages(&facts(vec![draining], 2)),
        [critical("No node is taking jobs, and the store has 2 due jobs.")]
    );
    assert_eq!(messages(&Facts { nodes: None, ..facts(vec![], 2) }), [], "the nodes are not known");
}

#[test]
fn overview_warns_about_a_slow_or_unavailable_store() {
    let healthy = facts(vec![node("a", 0.0, 0.0)], 0);
    let down = Facts { now_ms: NOW_MS + 40_000, error: Some("refused".into()), ..healthy.clone() };
    assert_eq!(
        messages(&down),
        [critical("The store is unavailable, so the counts are 40 seconds old: refused")]
    );
    let down = Facts { round_trip_ms: Some(3.7), ..down };
    assert_eq!(compose(&down, &Viewpoint::default()).store.round_trip_ms, None);
    let slow = Facts { round_trip_ms: Some(1_500.0), ..healthy.clone() };
    assert_eq!(messages(&slow), [warning("The store is slow: a small read took 1.5 seconds.")]);
    let census = Census { oldest_snapshot_ms: Some(11 * MINUTE_MS), ..Census::default() };
    let old = messages(&Facts { census: Some(census.into()), ..healthy });
    assert!(
        old[0].1.starts_with("A PostgreSQL transaction has been open for 11 minutes."),
        "{old:?}"
    );
}

#[test]
fn schedule_that_skipped_a_tick_is_reported_until_it_runs_again() {
    let missed = |overdue: Option<u64>, skipped: Option<u64>, run: Option<u64>| {
        let [overdue_ms, last_skipped_ms, last_run_ms] =
            [overdue, skipped, run].map(|it| it.map(|minutes| NOW_MS - minutes * MINUTE_MS));
        let (name, handler) = ("nightly".into(), "report".parse().unwrap());
        let ticks = Ticks {
            tenant: "default".parse().unwrap(),
            name,
            handler,
            undeclared: false,
            overdue_ms,
            last_skipped_ms,
            last_run_ms,
        };
        missed_schedule(&ticks, NOW_MS).map(|item| item.message)
    };
    assert_eq!(
        missed(Some(5), None, None).unwrap(),
        "Schedule nightly was due 5 minutes ago, but no node has enqueued its job."
    );
    assert_eq!(
        missed(None, Some(5), Some(9)).unwrap(),
        "Schedule nightly skipped a run 5 minutes ago, and has not run since."
    );
    assert_eq!([missed(None, Some(9), Some(5)), missed(None, Some(1_500), None)], [None, None]);
}

#[test]
fn reported_store_outage_starts_at_the_first_unanswered_lease_renewal() {
    let facts = Facts { error: Some("down".into()), ..facts(vec![node("a", 0.0, 0.0)], 0) };
    let view = Viewpoint { unanswered_ms: MINUTE_MS, ..Viewpoint::default() };
    let item = &compose(&facts, &view).attention[0];
    assert_eq!((item.kind, item.since_ms), (AttentionKind::Store, Some(NOW_MS - MINUTE_MS)));
}

#[test]
fn unlinked_nodes_list_each_other_without_raising_an_attention_item() {
    let overview = |unlinked: &str, term_s| {
        let with_term = |name, seconds| NodeStatus {
            lease_term: Some(Duration::from_secs(seconds)),
            ..node(name, 0.0, 0.0)
        };
        let a = NodeStatus { unlinked: vec![unlinked.parse().unwrap()], ..with_term("a", 15) };
        compose(&facts(vec![a, with_term("b", term_s)], 0), &Viewpoint::default())
    };
    let apart = overview("b", 15);
    assert!(apart.nodes.iter().map(|it| it.unlinked[0].as_str()).eq(["b", "a"]));
    assert!(apart.attention.is_empty() && apart.link_advice.unwrap().starts_with("Some nodes"));
    assert!(overview("b", 60).link_advice.unwrap().contains("15s on a but 60s on b"));
    assert_eq!(overview("departed", 15).link_advice, None);
}

#[test]
fn stalled_queue_is_reported_with_its_cause() {
    let shown = |age_ms: u64, node: NodeStatus, is_paused: bool| {
        let mut facts = facts(vec![node], 1);
        let census = Arc::make_mut(facts.census.as_mut().unwrap());
        census.queues[0].oldest_due_age_ms = Some(age_ms);
        census.backlogs = [(queue("mail", 0).queue, NOW_MS - age_ms)].into();
        facts.paused.extend(is_paused.then(|| (queue("mail", 0).queue, NOW_MS)));
        let items = compose(&facts, &Viewpoint::default()).attention;
        items.into_iter().find(|it| it.kind == AttentionKind::StalledQueue).map(|it| it.message)
    };
    let idle = || node("a", 0.0, 0.0);
    for (slots, running, cause) in
        [(0, 0, "No node has a slot"), (4, 4, "4 slots"), (4, 1, "are free")]
    {
        let node = || NodeStatus { slots, running, ..idle() };
        let age_ms = if running < slots { 65_000 } else { 30_000 };
        let message = shown(age_ms, node(), false).unwrap();
        assert!(message.contains(cause), "{message}");
        assert_eq!(shown(age_ms - 1, node(), false), None);
        assert_eq!(shown(age_ms, node(), true), None);
        for moving in [None, Some(vec![queue("mail", 0).queue])] {
            assert_eq!(shown(age_ms, NodeStatus { moving, ..node() }, false), None);
        }
    }
}

#[test]
fn a_queue_that_was_just_resumed_is_not_stalled() {
    let mut facts = facts(vec![node("a", 0.0, 0.0)], 1);
    facts.paused.push((queue("mail", 0).queue, NOW_MS));
    Arc::make_mut(facts.census.as_mut().unwrap()).queues[0].oldest_due_age_ms = Some(9 * MINUTE_MS);
    for (second, items) in [(0, 0), (60, 0), (74, 0), (75, 1)] {
        let seen = compose(&facts, &Viewpoint::default());
        let census = Arc::make_mut(facts.census.as_mut().unwrap());
        census.counted_ms = NOW_MS + 1_000 * second;
        let backlogs = stalls::backlogs(&seen.queues, &seen.attention, census.counted_ms, census);
        census.backlogs = backlogs;
        facts.paused.clear();
        assert_eq!(messages(&facts).len(), items, "second {second}");
    }
}

#[test]
fn serial_key_is_reported_as_blocked_only_if_its_first_job_stays_the_same() {
    let mut blockers = Vec::new();
    for (counted_ms, front, items) in [(0, 1, 0), (30_000, 2, 0), (49_999, 2, 0), (50_000, 2, 1)] {
        let item = Attention::new(AttentionKind::BlockedKey, Urgency::Warning, String::new());
        let attention = vec![Attention { job: Some(JobId::from_bytes([front; 16])), ..item }];
        let mut findings = CensusFindings { counted_ms, attention, ..CensusFindings::default() };
        blockers = stuck::confirm_blockers(&mut findings, &blockers);
        assert_eq!(findings.attention.len(), items, "at {counted_ms}");
    }
}
