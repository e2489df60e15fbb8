//! Tests the optimizations that reduce a flow's store requests: claiming children as they are
//! inserted, not polling waits for which nothing has arrived, and reading only what has changed.

use std::time::Duration;

use meshwork_protocol::flow::cache::KnownFlow;
use meshwork_protocol::id::{FencingToken, Owner};
use meshwork_protocol::job::{Disposition, JobSpec, JobState};
use meshwork_protocol::store::flows::mailbox::{ChildKind, MailSource};
use meshwork_protocol::store::flows::resume::{
    FlowChanges, FlowEventTimes, ReadEvents, ResumeFlow,
};
use meshwork_protocol::store::flows::runs::Rewind;
use meshwork_protocol::store::limits::rules::{Limit, LimitTarget};
use meshwork_protocol::store::*;

use super::fixtures::*;
use super::flow_fixtures::*;
use crate::stores::*;

async fn whole(t: &Subject) -> FlowChanges {
    ask(&t.store, ResumeFlow { job: id(1), known: None }).await.unwrap()
}

async fn run_now(t: &Subject) {
    ask(&t.store, RunNow { jobs: vec![id(1)], only_halted: false }).await.unwrap();
}

pub(super) async fn saving_a_step_also_claims_its_child_jobs_unless_they_have_to_wait(t: Subject) {
    let a = running(&t).await;
    let save = async |name: &str, by: &Owner, jobs: Vec<NewJob>| {
        let step = SaveStep::new(claim(1, 1), name, StepValue::Result("0".into()));
        ask(&t.store, SaveStep { jobs, owner: Some(by.clone()), ..step }).await.unwrap()
    };
    let eager = |job: JobSpec| NewJob { claim: true, start: true, ..unclaimed(job, "a") };
    let (started, held) = (Inserted::Started(FencingToken(1)), Inserted::Claimed(FencingToken(1)));
    assert_eq!(save("one", &a, vec![eager(spec(2))]).await, Saved::Claimed(vec![started]));
    assert_eq!(save("one", &a, vec![eager(spec(2))]).await, Saved::Stored);
    let mixed = vec![claimed(3, &a), unclaimed(spec(4), "a"), eager(spec(5))];
    assert_eq!(
        save("mixed", &a, mixed).await,
        Saved::Claimed(vec![held, Inserted::Unclaimed, started])
    );
    assert_eq!(save("no lease", &owner("a", 9), vec![eager(spec(6))]).await, Saved::Stored);
    assert_eq!(save("serial", &a, vec![eager(serial(7, "s"))]).await, Saved::Stored);
    assert_eq!(run(&t, &a).await, [4, 6, 7].map(id));

    let (target, limit) = (LimitTarget::queue("mail"), Some(Limit::new().concurrency(1)));
    ask(&t.store, SetLimit { target, limit, is_default: false }).await.unwrap();
    assert_eq!(save("also limited", &a, vec![eager(in_queue(8, "mail"))]).await, Saved::Stored);
    assert_eq!(save("free", &a, vec![eager(spec(11))]).await, Saved::Claimed(vec![started]));
    let jobs = vec![eager(in_queue(9, "mail")), eager(in_queue(12, "mail"))];
    assert_eq!(save("limited", &a, jobs).await, Saved::Stored);
    assert_eq!(run(&t, &a).await, [id(8)]);
    set_paused(&t, "default", true).await;
    assert_eq!(save("paused", &a, vec![eager(spec(10))]).await, Saved::Stored);

    finish(&t.store, vec![succeeded(2, 1)]).await;
    let outcome = poll(&t, claim(1, 1), "w", &["children one"], None).await;
    assert_eq!(outcome, answered("children one", r#"{"succeeded":2}"#));
    snooze(&t, claim(1, 1)).await;
    cancel(&t, [1]).await;
    assert_eq!(state(&t.store, 3).await, JobState::Cancelled);
    assert!(renew(&t.store, &a).await.unwrap().contains(&claim(5, 1)));
}

pub(super) async fn wait_from_an_earlier_attempt_still_wakes_the_flow_once(t: Subject) {
    let a = running(&t).await;
    tie(&t, claim(1, 1), "c", ChildKind::Attached, vec![spec(2), spec(3)]).await;
    run(&t, &a).await;
    let waits: [&[&str]; 3] = [&["signal a"], &["signal x", "signal b"], &["children c"]];
    for (token, quiet) in [(1, 0), (2, 3)] {
        for sources in waits {
            poll(&t, claim(1, token), sources[0], sources, None).await;
        }
        assert_eq!(whole(&t).await.quiet.len(), quiet);
        snooze(&t, claim(1, token)).await;
        run_now(&t).await;
        assert_eq!(run(&t, &a).await, [id(1)]);
    }
    send(&t, "a", 1).await;
    snooze(&t, claim(1, 3)).await;
    assert_eq!(run(&t, &a).await, [id(1)], "an arrival before the snooze");
    snooze(&t, claim(1, 4)).await;
    send(&t, "a", 2).await;
    finish(&t.store, vec![succeeded(2, 1)]).await;
    assert_eq!(run(&t, &a).await, []);
    finish(&t.store, vec![succeeded(3, 1)]).await;
    assert_eq!(run(&t, &a).await, [id(1)], "the last child");
    let changes = ResumeFlow { job: id(1), known: Some((1, FencingToken(4))) };
    let steps = ask(&t.store, changes).await.unwrap().flow.steps;
    assert_eq!(steps.iter().map(|it| &*it.name).collect::<Vec<_>>(), ["children c"]);
    snooze(&t, claim(1, 5)).await;
    send(&t, "b", 3).await;
    assert_eq!(run(&t, &a).await, [id(1)], "the second source");
    assert!(whole(&t).await.quiet.is_empty());
}

/// Three nodes alternate in resuming a flow that changes in every possible way.
pub(super) async fn incremental_reads_reconstruct_the_whole_flow(t: Subject) {
    let (a, mut rng) = (running(&t).await, fastrand::Rng::with_seed(67));
    let (mut nodes, mut held) = (<[KnownFlow; 3]>::default(), claim(1, 1));
    for round in 0..120 {
        for _ in 0..4 {
            let n = rng.u64(..6);
            let (name, source) = (format!("w{n}"), format!("signal s{}", n % 4));
            let result = |json: String| StepValue::Result(json.into());
            let step = match rng.u8(..12) {
                0 => SaveStep::new(held, &format!("r{round}"), result(n.to_string())),
                1 => SaveStep::new(held, &format!("z{round}"), StepValue::SleepMs(20 * n)),
                2 => {
                    let note = result(format!(r#"[{{"reopened":{{"step":"{name}"}}}}]"#));
                    let notes = SaveStep::new(held, &format!("\u{1}notes {round} {n}"), note);
                    SaveStep { forgets: vec![name.into()], ..notes }
                }
                _ => SaveStep::new(held, &name, wait(&[&source], (n < 2).then_some(90), 99)),
            };
            ask(&t.store, step).await.unwrap();
        }
        snooze(&t, held).await;
        t.clock.advance(rng.u32(..5) * MS);
        let flow = whole(&t).await.flow;
        match (rng.u8(..16), rng.choice(&flow.steps)) {
            (0, Some(step)) => {
                ask(&t.store, Rewind { job: id(1), run: flow.run, from: step.name.clone() })
                    .await
                    .unwrap();
            }
            (n @ 1..5, _) => _ = send(&t, &format!("s{}", n % 4), round).await,
            _ => {}
        }
        run_now(&t).await;
        held = claim_due(&t.store, &a, 1).await[0].claim();
        start(&t.store, &a, vec![held]).await;

        let (known, mut expected) = (&mut nodes[rng.usize(..3)], KnownFlow::default());
        while !known.update(held.token, ask(&t.store, known.request(id(1))).await.unwrap()) {}
        assert!(expected.update(held.token, whole(&t).await));
        assert_eq!(*known, expected, "round {round}");
        let unread = pending(&t).await;
        for wait in known.flow.steps.iter().filter(|it| known.quiet.contains(&it.name)) {
            assert!(!unread.iter().any(|it| it.starts_with(&wait.awaits[0])), "round {round}");
        }
    }
}

pub(super) async fn flow_events_are_listed_in_order_with_wall_clock_times(t: Subject) {
    let sources = ["signal a", "signal b", "children done", "children open", "children none"];
    let read = ReadEvents {
        job: id(1),
        sources: sources.map(|it| MailSource(it.into())).into(),
        steps: ["none", "now", "later", "wait", "answered", "past"].map(Into::into).to_vec(),
    };
    assert_eq!(ask(&t.store, read.clone()).await, Ok(FlowEventTimes::default()));
    let (a, held) = (running(&t).await, claim(1, 1));
    tie(&t, held, "done", ChildKind::Attached, vec![spec(2), spec(3)]).await;
    tie(&t, held, "open", ChildKind::Attached, vec![spec(4), spec(5)]).await;
    run(&t, &a).await;
    for (name, ms) in [("past", 3), ("other", 3), ("now", 10), ("later", 11)] {
        ask(&t.store, SaveStep::new(held, name, StepValue::SleepMs(ms))).await.unwrap();
    }
    for (n, name) in (0..).zip(["a", "b", "a", "other"]) {
        send(&t, name, n).await;
    }
    poll(&t, held, "answered", &["signal a"], Some(1)).await;
    poll(&t, held, "wait", &["signal x"], Some(2)).await;
    finish(&t.store, vec![succeeded(3, 1), succeeded(4, 1)]).await;
    t.clock.advance(5 * MS);
    send(&t, "a", 4).await;
    finish(&t.store, vec![succeeded(2, 1)]).await;
    t.clock.advance(5 * MS);
    t.clock.shift_wall_clock(-700);

    let start_ms = START_MS - 700;
    let arrivals = [("signal b", 0), ("signal a", 0), ("children done", 5), ("signal a", 5)];
    let deadlines = [("now", 10), ("wait", 2), ("past", 3)];
    let expected = FlowEventTimes {
        arrivals: arrivals.map(|(it, ms)| (MailSource(it.into()), start_ms + ms)).to_vec(),
        deadlines: deadlines.map(|(it, ms)| (it.into(), start_ms + ms)).to_vec(),
    };
    assert_eq!(ask(&t.store, read).await, Ok(expected));
}

pub(super) async fn signal_of_a_withdrawn_wait_goes_to_a_wait_from_an_earlier_attempt(t: Subject) {
    let a = running(&t).await;
    send(&t, "a", 1).await;
    assert_eq!(
        poll(&t, claim(1, 1), "dropped", &["signal a"], None).await,
        answered("signal a", "1")
    );
    for token in [1, 2] {
        poll(&t, claim(1, token), "quiet", &["signal a"], None).await;
        snooze(&t, claim(1, token)).await;
        run_now(&t).await;
        run(&t, &a).await;
    }
    assert_eq!(whole(&t).await.quiet.len(), 1);
    let note = SaveStep::new(claim(1, 3), "note", StepValue::Result("0".into()));
    let note = SaveStep { withdraws: vec!["dropped".into()], ..note };
    assert_eq!(ask(&t.store, note).await, Ok(Saved::Stored));
    assert_eq!(whole(&t).await.flow.steps.len(), 2);
    snooze(&t, claim(1, 3)).await;
    assert_eq!(run(&t, &a).await, [id(1)]);
    send(&t, "a", 2).await;
    assert_eq!(
        poll(&t, claim(1, 4), "quiet", &["signal a"], None).await,
        answered("signal a", "1")
    );
}

pub(super) async fn running_a_failed_flow_now_ends_its_backoffs_but_not_its_sleeps(t: Subject) {
    running(&t).await;
    let backoff = StepValue::Backoff { ms: 9_000, state: "0".into() };
    for (name, value) in [("backoff", backoff), ("sleep", StepValue::SleepMs(5_000))] {
        ask(&t.store, SaveStep::new(claim(1, 1), name, value)).await.unwrap();
    }
    let disposition =
        Disposition::GivenUp { delay: Duration::from_secs(5), error: "busy".into(), kind: None };
    ask(&t.store, Finish::new(vec![FinishedAttempt { claim: claim(1, 1), disposition }]))
        .await
        .unwrap();
    run_now(&t).await;
    let steps = whole(&t).await.flow.steps;
    let left: Vec<_> =
        steps.iter().map(|it| (it.result.as_deref(), it.wakes_in.unwrap().as_secs())).collect();
    assert_eq!(left, [(Some("0"), 0), (None, 5)]);
}
