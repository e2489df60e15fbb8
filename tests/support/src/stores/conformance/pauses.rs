//! Pauses of limit keys and tenants.

use std::time::Duration;

use meshwork_protocol::job::{Disposition, JobSpec, Permit};
use meshwork_protocol::store::inspect::waits::WaitReason;
use meshwork_protocol::store::limits::pauses::PauseChange::{self, For, Resume, UntilResumed};
use meshwork_protocol::store::limits::rules::{Limit, LimitScope, LimitTarget};
use meshwork_protocol::store::*;

use super::fixtures::*;
use super::mesh_limits::{complete, numbers, of_tenant, run, set_limit, store, take, with_key};
use crate::stores::*;

const MINUTE: Duration = Duration::from_secs(60);
const MS: Duration = Duration::from_millis(1);

/// Each scope, with the number from which its jobs are counted.
const SCOPES: [(u64, LimitScope); 2] = [(0, LimitScope::Key), (100, LimitScope::Tenant)];

fn job(scope: LimitScope, name: &str, n: u64) -> JobSpec {
    if scope == LimitScope::Key { with_key(spec(n), name) } else { of_tenant(n, name) }
}

pub(super) async fn pause(t: &Subject, scope: LimitScope, name: &str, change: PauseChange) -> bool {
    ask(&t.store, PauseGate { gate: (scope, name.into()), change }).await.unwrap()
}

async fn listed(t: &Subject) -> Vec<(LimitScope, String, Option<Duration>)> {
    let pauses = ask(&t.store, ListPauses).await.unwrap();
    pauses.into_iter().map(|it| (it.scope, it.name.to_string(), it.ends_in)).collect()
}

pub(super) async fn waits(t: &Subject, n: u64) -> Vec<WaitReason> {
    let waits = ask(&t.store, ReadWaits { jobs: vec![id(n)] }).await.unwrap();
    waits.into_iter().flat_map(|(_, reasons)| reasons).collect()
}

pub(super) async fn pause_holds_back_only_its_own_jobs_and_ends_on_time(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    for (base, scope) in SCOPES {
        assert!(pause(&t, scope, "p", For(MINUTE)).await);
        store(&t, (1..=40).map(|n| job(scope, "p", base + n))).await;
        store(&t, [job(scope, "other", base + 41)]).await;
        assert_eq!(numbers(&run(&t, &a, 1).await), [base + 41], "{scope:?}");
        assert_eq!(take(&t, &a).await, [0; 0], "{scope:?}");
        assert_eq!(waits(&t, base + 40).await, [WaitReason::Pause { scope, name: "p".into() }]);
        assert_eq!(due_in(&t).await, Some(MINUTE), "{scope:?}");
        t.clock.advance(MINUTE - MS);
        assert_eq!(take(&t, &b).await, [0; 0], "{scope:?}");
        assert_eq!(listed(&t).await, [(scope, "p".into(), Some(MS))]);
        t.clock.advance(MS);
        assert_eq!(listed(&t).await, []);
        let resumed = run(&t, &b, 99).await;
        assert_eq!(numbers(&resumed), Vec::from_iter(base + 1..=base + 40), "{scope:?}");
        assert!(resumed.iter().all(|job| job.attempt == 1 && job.permit == Permit::None));
    }
}

pub(super) async fn pause_revokes_unstarted_claims_and_lets_running_jobs_finish(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, scope) in SCOPES {
        store(&t, [1, 2].map(|n| job(scope, "p", base + n))).await;
        store(&t, [job(scope, "pp", base + 3)]).await;
        assert_eq!(take(&t, &a).await.len(), 3);
        assert_eq!(start(&t.store, &a, vec![claim(base + 1, 1)]).await, [true]);
        assert!(pause(&t, scope, "p", UntilResumed).await);
        let claims = vec![claim(base + 2, 1), claim(base + 3, 1)];
        assert_eq!(start(&t.store, &a, claims).await, [false, true], "{scope:?}");
        assert_eq!(finish(&t.store, vec![succeeded(base + 1, 1)]).await, [true]);
        let spec = job(scope, "p", base + 4).into();
        insert(&t.store, &a, vec![NewJob { spec, start: true, ..claimed(0, &a) }]).await;

        t.clock.advance(1_000_000 * MINUTE);
        assert_eq!(take(&t, &a).await, [0; 0], "{scope:?}");
        assert_eq!(due_in(&t).await, None, "{scope:?}");
        assert!(pause(&t, scope, "p", Resume).await);
        assert_eq!(take(&t, &a).await, [base + 2, base + 4], "{scope:?}");
    }
}

pub(super) async fn later_pause_extends_but_never_shortens_an_earlier_one(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, scope) in SCOPES {
        store(&t, [job(scope, "p", base + 1)]).await;
        assert!(!pause(&t, scope, "p", For(Duration::ZERO)).await);
        assert!(!pause(&t, scope, "p", Resume).await);
        for (change, has_changed, ends_in) in [
            (For(3 * MINUTE), true, Some(3 * MINUTE)),
            (For(MS), false, Some(2 * MINUTE)),
            (For(2 * MINUTE), true, Some(2 * MINUTE)),
            (UntilResumed, true, None),
            (UntilResumed, false, None),
            (For(9 * MINUTE), false, None),
        ] {
            assert_eq!(pause(&t, scope, "p", change).await, has_changed, "{change:?}");
            assert_eq!(listed(&t).await, [(scope, "p".into(), ends_in)]);
            t.clock.advance(MINUTE);
            assert_eq!(take(&t, &a).await, [0; 0], "{scope:?} {change:?}");
        }
        assert!(pause(&t, scope, "p", Resume).await);
        assert_eq!(numbers(&run(&t, &a, 9).await), [base + 1]);
        assert!(pause(&t, scope, "p", For(MS)).await);
        t.clock.advance(MS);
        assert!(!pause(&t, scope, "p", Resume).await, "the pause has already ended");
    }
}

pub(super) async fn pause_leaves_the_rule_of_its_pattern_and_the_spent_tokens_as_they_are(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    for (base, scope) in SCOPES {
        let limit = Limit::new().concurrency(9).rate(3, 600 * MINUTE);
        set_limit(&t, LimitTarget::new(scope, "p/*"), Some(limit)).await;
        store(&t, (1..=5).map(|n| job(scope, "p/a", base + n))).await;
        assert_eq!(numbers(&run(&t, &a, 1).await), [base + 1]);
        let limits = ask(&t.store, ListLimits::EXACT).await;
        assert!(pause(&t, scope, "p/a", For(MINUTE)).await);
        assert_eq!(ask(&t.store, ListLimits::EXACT).await, limits);
        store(&t, [job(scope, "p/b", base + 6)]).await;
        assert_eq!(numbers(&run(&t, &a, 9).await), [base + 6], "{scope:?}");

        set_limit(&t, LimitTarget::new(scope, "p/*"), Some(limit.concurrency(8))).await;
        assert_eq!(take(&t, &a).await, [0; 0], "a changed rule ends no pause");
        t.clock.advance(MINUTE);
        assert_eq!(numbers(&run(&t, &a, 9).await), [base + 2, base + 3], "{scope:?}");
    }
}

pub(super) async fn job_waits_for_the_pauses_of_both_its_key_and_its_tenant(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    store(&t, [with_key(of_tenant(1, "acme"), "k")]).await;
    assert_eq!(numbers(&run(&t, &a, 9).await), [1]);
    pause(&t, LimitScope::Tenant, "acme", For(3 * MINUTE)).await;
    pause(&t, LimitScope::Key, "k", For(2 * MINUTE)).await;
    let snooze = Disposition::Snoozed { delay: MINUTE, reason: "429".into(), kind: None };
    finish(&t.store, vec![ended(1, snooze)]).await;
    store(&t, [with_key(of_tenant(2, "zeta"), "k")]).await;
    let reasons = [
        WaitReason::Pause { scope: LimitScope::Key, name: "k".into() },
        WaitReason::Pause { scope: LimitScope::Tenant, name: "acme".into() },
        WaitReason::Snooze { reason: "429".into(), is_for_event: false },
    ];
    assert_eq!(waits(&t, 1).await, reasons);
    for expected in [&[][..], &[2], &[1]] {
        t.clock.advance(MINUTE);
        assert_eq!(take(&t, &a).await, expected);
    }
}

pub(super) async fn backlog_of_a_paused_tenant_does_not_block_a_shared_limit_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", Some(Limit::new().concurrency(1))).await;
    store(&t, (1..=40).map(|n| with_key(of_tenant(n, "acme"), "k"))).await;
    store(&t, (41..=43).map(|n| with_key(of_tenant(n, "zeta"), "k"))).await;
    pause(&t, LimitScope::Tenant, "acme", UntilResumed).await;
    for n in 41..=43 {
        assert_eq!(numbers(&run(&t, &a, 9).await), [n]);
        assert_eq!(finish(&t.store, vec![succeeded(n, 1)]).await, [true]);
    }
}

pub(super) async fn urgent_job_of_a_paused_tenant_does_not_block_a_shared_limit_key(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    set_limit(&t, "k", Some(Limit::new().concurrency(1))).await;
    let job = |n, tenant| with_key(of_tenant(n, tenant), "k");
    store(&t, (0..300).map(|n| job(n, "acme")).chain([job(300, "zeta")])).await;
    let running = run(&t, &a, 16).await;
    store(&t, [JobSpec { priority: 1, ..job(301, "acme") }]).await;
    assert_eq!(take(&t, &a).await, [0; 0]);
    pause(&t, LimitScope::Tenant, "acme", UntilResumed).await;
    complete(&t, &running).await;
    let mut taken = Vec::new();
    for _ in 0..4 {
        taken.extend(take(&t, &a).await);
    }
    assert_eq!(taken, [300]);
}
