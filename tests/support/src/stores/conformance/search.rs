//! Tests searching for jobs, counting the matches, and grouping them by error.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_protocol::id::{JobId, Owner};
use meshwork_protocol::job::Postponement;
use meshwork_protocol::job::encoding::Halted;
use meshwork_protocol::job::{Claim, Disposition, Due, JobSpec, JobState};
use meshwork_protocol::store::flows::runs::Continue;
use meshwork_protocol::store::inspect::bounds::{
    LISTED_PREREQUISITES_MAX, SCAN_BYTES_MAX, SCAN_ROWS_MAX,
};
use meshwork_protocol::store::inspect::search::Walk;
use meshwork_protocol::store::*;

use crate::stores::*;

use super::fixtures::*;

/// Repeats a search until it is not cut short, which can happen if the machine stalls.
pub(super) async fn whole<T>(
    search: impl AsyncFn() -> StoreResult<T>,
    is_cut_short: fn(&T) -> bool,
) -> T {
    for _ in 0..10 {
        let found = search().await.unwrap();
        if !is_cut_short(&found) {
            return found;
        }
    }
    panic!("the search is always cut short");
}

pub(super) fn query(change: impl FnOnce(&mut JobQuery)) -> JobQuery {
    let mut query = JobQuery::default();
    change(&mut query);
    query
}

pub(super) fn with_status(statuses: &[JobStatus]) -> JobQuery {
    query(|it| it.statuses = statuses.to_vec())
}

pub(super) fn delayed(n: u64, ms: u64) -> JobSpec {
    JobSpec { due: Due::After { ms }, ..spec(n) }
}

pub(super) fn backoff(ms: u64) -> Disposition {
    Disposition::RetryAfter { delay: Duration::from_millis(ms), error: "busy".into() }
}

pub(super) async fn add(t: &Subject, owner: &Owner, jobs: impl IntoIterator<Item = JobSpec>) {
    insert(&t.store, owner, jobs.into_iter().map(|job| unclaimed(job, "a")).collect()).await;
}

/// Inserts jobs, and runs each of them once.
pub(super) async fn add_run(
    t: &Subject,
    owner: &Owner,
    jobs: impl IntoIterator<Item = (JobSpec, Disposition)>,
) {
    let (specs, ends): (Vec<_>, Vec<_>) = jobs.into_iter().unzip();
    let claims: Vec<_> = specs.iter().map(|job| Claim { job: job.id, ..claim(0, 1) }).collect();
    let jobs = specs.into_iter().map(|job| NewJob { claim: true, ..unclaimed(job, "a") });
    insert(&t.store, owner, jobs.collect()).await;
    start(&t.store, owner, claims.clone()).await;
    let ended = claims
        .into_iter()
        .zip(ends)
        .map(|(claim, disposition)| FinishedAttempt { claim, disposition });
    assert!(finish(&t.store, ended.collect()).await.into_iter().all(|is_done| is_done));
}

/// Reads all pages, and passes each cursor as text.
async fn pages(t: &Subject, query: &JobQuery, max: usize) -> Vec<JobId> {
    let (mut jobs, mut cursor) = (Vec::new(), None);
    loop {
        let page = t.admin().search(query, cursor, max).await.unwrap();
        assert_eq!(page.cut_short, page.next.is_some() && page.jobs.len() < max);
        jobs.extend(page.jobs.iter().map(|job| job.id));
        let Some(next) = page.next else { return jobs };
        cursor = Some(next.to_string().parse().unwrap());
    }
}

/// Asserts that the query finds exactly these jobs, in any order.
pub(super) async fn finds(t: &Subject, query: &JobQuery, jobs: &[u64]) {
    let mut found = pages(t, query, 1_000).await;
    found.sort();
    assert_eq!(found, jobs.iter().copied().map(id).collect::<Vec<_>>(), "{query:?}");
}

pub(super) async fn count(t: &Subject, query: &JobQuery) -> (u64, SearchCursor) {
    let mut count = t.admin().count(query, None).await.unwrap();
    let (mut sum, start) = (count.count, count.start);
    while let Some(next) = count.next {
        count = t.admin().count(query, Some(next)).await.unwrap();
        assert_eq!(count.start, start);
        sum += count.count;
    }
    (sum, start)
}

/// Runs a search with these limits, and returns the jobs of each scan. Also checks that scans with
/// a zero time limit find the same jobs.
async fn scans(t: &Subject, query: &JobQuery, rows: u64, bytes: u64) -> Vec<Vec<JobId>> {
    let scans = scans_within(t, query, (rows, bytes, Duration::MAX)).await;
    let hurried = scans_within(t, query, (rows, bytes, Duration::ZERO)).await;
    assert_eq!(hurried.concat(), scans.concat());
    scans
}

async fn scans_within(
    t: &Subject,
    query: &JobQuery,
    limits: (u64, u64, Duration),
) -> Vec<Vec<JobId>> {
    let (rows, bytes, time) = limits;
    let (mut walk, mut scans) = (Walk::new(query.clone(), None), Vec::new());
    while let Some(scan) = walk.scan(1_000) {
        let scanned = ask(&t.store, Scan { rows, bytes, time, ..scan }).await.unwrap();
        scans.push(scanned.hits.iter().map(|(_, hit)| hit.summary.id).collect());
        walk.advance(scanned.next);
    }
    scans
}

pub(super) async fn search_lists_each_job_under_exactly_one_status(t: Subject) {
    use JobStatus::*;
    let [a] = register(&t.store, ["a"]).await;
    let snooze =
        Disposition::Snoozed { delay: Duration::from_secs(9), reason: "later".into(), kind: None };
    let success = Disposition::Succeeded("1".into());
    let ends = [backoff(10), backoff(9_000), snooze, success, Disposition::Dead("no".into())];
    add_run(&t, &a, (1..).map(spec).zip(ends)).await;
    insert(&t.store, &a, vec![claimed(6, &a), claimed(7, &a)]).await;
    start(&t.store, &a, vec![claim(7, 1)]).await;
    let timed = |n, ms| JobSpec { due: at(ms), ..spec(n) };
    add(&t, &a, [spec(8), delayed(9, 10), delayed(10, 11), timed(11, 10), timed(12, 11)]).await;
    add(&t, &a, [serial(13, "k"), serial(14, "k"), after(15, &[(8, true)]), spec(16)]).await;
    add(&t, &a, [17, 18].map(|n| debounced(n, "k", 10, None))).await;
    cancel(&t, [16]).await;
    t.clock.advance(Duration::from_millis(10));
    let expected: [(JobStatus, &[u64]); 7] = [
        (Due, &[1, 6, 8, 9, 11, 13, 18]),
        (Scheduled, &[3, 10, 12, 14, 15, 17]),
        (Running, &[7]),
        (Retrying, &[2]),
        (Succeeded, &[4]),
        (Dead, &[5]),
        (Cancelled, &[16]),
    ];
    for (at, (status, jobs)) in expected.into_iter().enumerate() {
        let described = Describe::Jobs(jobs.iter().copied().map(id).collect());
        assert!(ask(&t.store, described).await.unwrap().iter().all(|job| job.status == status));
        for (other, more) in &expected[at..] {
            let both: Vec<u64> = BTreeSet::from_iter([jobs, more].concat()).into_iter().collect();
            finds(&t, &with_status(&[status, *other]), &both).await;
        }
        assert_eq!(count(&t, &with_status(&[status])).await.0, jobs.len() as u64);
    }
    assert_eq!(pages(&t, &JobQuery::default(), 9).await, Vec::from_iter((1..=18).rev().map(id)));
    finds(&t, &query(|it| it.error = Some("later".into())), &[]).await;
}

pub(super) async fn search_applies_each_query_condition(t: Subject) {
    let [a, b] = register(&t.store, ["a", "b"]).await;
    let (tenant, key) = ("acme".parse().unwrap(), Some("k".into()));
    let arguments = format!("\"\\\\{}\"", "é".repeat(200)).into();
    let first = JobSpec { tenant, key, arguments, priority: -3, ..in_queue(1, "mail") };
    add_run(&t, &b, [(first, backoff(500))]).await;
    add_run(&t, &a, [(spec(2), Disposition::Succeeded("1".into()))]).await;
    let other = JobSpec { handler: handler("other"), enqueued_ms: START_MS + 5, ..spec(3) };
    add(&t, &a, [other, after(4, &[(3, true), (99, false), (1, true)]), after(5, &[(1, false)])])
        .await;
    let queries: [(JobQuery, &[u64]); 11] = [
        (query(|it| it.queue = "mail".parse().ok()), &[1]),
        (query(|it| it.queue = "default".parse().ok()), &[2, 3, 4, 5]),
        (query(|it| it.handler = "other".parse().ok()), &[3]),
        (query(|it| it.tenant = "acme".parse().ok()), &[1]),
        (query(|it| it.key = Some("k".into())), &[1]),
        (query(|it| it.key = Some("k\0".into())), &[]),
        (query(|it| it.node = Some(node("b"))), &[1]),
        (query(|it| it.node = Some(node("a"))), &[2]),
        (query(|it| it.node = Some(node("c"))), &[]),
        (query(|it| it.accepted_from_ms = Some(START_MS + 5)), &[3]),
        (query(|it| it.accepted_before_ms = Some(START_MS + 5)), &[1, 2, 4, 5]),
    ];
    for (mut query, jobs) in queries {
        finds(&t, &query, jobs).await;
        query.statuses = vec![JobStatus::Due, JobStatus::Scheduled, JobStatus::Retrying];
        finds(&t, &query, &Vec::from_iter(jobs.iter().copied().filter(|n| *n != 2))).await;
    }

    t.clock.shift_wall_clock(7);
    let retrying = with_status(&[JobStatus::Retrying]);
    let page = whole(async || t.admin().search(&retrying, None, 1).await, |it| it.cut_short);
    let mut page = page.await;
    let options = std::mem::take(&mut page.jobs[0].options);
    let record = ask(&t.store, ReadJob { job: id(1) }).await.unwrap().unwrap();
    assert_eq!(options, (&*record.spec).into());
    let read = ask(&t.store, ReadOptions { jobs: vec![id(99), id(1)], after_max: 9 }).await;
    assert_eq!(read, Ok(vec![Default::default(), options]));
    let job = &page.jobs[0];
    assert_eq!((job.queue.as_str(), job.state, job.priority), ("mail", JobState::Failed, -3));
    assert_eq!((job.due_ms, &job.node), (Some(START_MS + 507), &Some(node("b"))));
    assert_eq!(job.arguments_preview, Some(format!("\"\\\\{}", "é".repeat(98))));
    assert_eq!(ask(&t.store, Describe::Jobs(vec![id(99), id(1)])).await, Ok(page.jobs));
    let related: [(Describe, &[u64]); 4] = [
        (Describe::Prerequisites { of: id(4), max: 2 }, &[3, 1]),
        (Describe::Prerequisites { of: id(4), max: 1 }, &[3]),
        (Describe::Dependants { of: id(1), max: 9 }, &[4, 5]),
        (Describe::Dependants { of: id(4), max: 9 }, &[]),
    ];
    for (request, jobs) in related {
        let found = ask(&t.store, request).await.unwrap().into_iter().map(|job| job.id);
        assert_eq!(Vec::from_iter(found), Vec::from_iter(jobs.iter().copied().map(id)));
    }
}

pub(super) async fn search_text_is_literal_and_ignores_case(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let texts = [
        "100% Sure",
        "100 a_b",
        "a-b it's \"x\" \\d",
        "ÉCOLE Жук 猫",
        "(a|b)* ***=[x] meshwork.jobs",
    ];
    let job = |(n, text): (u64, &str)| {
        let arguments = serde_json::to_string(text).unwrap().into();
        (JobSpec { arguments, ..spec(n) }, Disposition::Dead(text.into()))
    };
    add_run(&t, &a, (1..).zip(texts).map(job)).await;
    add_run(&t, &a, [(spec(6), Disposition::Dead("nul\0here\nand there".into()))]).await;
    let needles: [(&str, &[u64]); 15] = [
        ("%", &[1]),
        ("0% sURE", &[1]),
        ("_", &[2]),
        ("a_b", &[2]),
        ("a.b", &[]),
        ("IT'S", &[3]),
        ("\\d", &[3]),
        ("'; DROP TABLE jobs; --", &[]),
        ("école жУК 猫", &[4]),
        ("ecole", &[]),
        ("(a|b)*", &[5]),
        ("***=[", &[5]),
        ("meshwork.jobs", &[5]),
        ("\0\0", &[]),
        ("", &[1, 2, 3, 4, 5, 6]),
    ];
    for (needle, jobs) in needles {
        finds(&t, &query(|it| it.error = Some(needle.into())), jobs).await;
        finds(&t, &query(|it| it.arguments = Some(needle.into())), jobs).await;
    }
    finds(&t, &query(|it| it.error = Some("L\0Here\nand".into())), &[6]).await;
    finds(&t, &query(|it| it.error = Some("\"x\"".into())), &[3]).await;
    finds(&t, &query(|it| it.arguments = Some("\"n\":6".into())), &[6]).await;

    let json = [r#"{"to":4,"cc":5}"#, r#"{"to": 4, "cc": 5}"#, r#"{"to": 4, "cc": 6}"#];
    add(&t, &a, (7..).zip(json).map(|(n, it)| JobSpec { arguments: it.into(), ..spec(n) })).await;
    for needle in [r#""to":4,"cc":5"#, r#""to": 4, "CC":5"#] {
        finds(&t, &query(|it| it.arguments = Some(needle.into())), &[7, 8]).await;
    }
    add(&t, &a, [JobSpec { arguments: r#""Zo\u00eb""#.into(), ..spec(10) }]).await;
    finds(&t, &query(|it| it.arguments = Some("zoë".into())), &[10]).await;
}

pub(super) async fn paging_through_a_search_returns_every_match_exactly_once(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    // Many jobs share a due time, and there are more lanes than one scan looks into.
    let job = |n: u64| {
        let mut job = in_queue(n, &format!("q{}", n % 11));
        if n < 70 {
            job.handler = handler(&format!("h{n}"));
        } else if n >= 100 {
            job.terms.queue = None;
        }
        job.priority = [i16::MIN, 0, i16::MAX][(n % 3) as usize];
        job.tenant = ["Z", "é"][(n / 3 % 2) as usize].parse().unwrap();
        job.due = [Due::AtOnce, Due::AtOnce, Due::After { ms: 1 }, at(1), at(99)][(n % 5) as usize];
        job
    };
    for jobs in [0..130, 130..160] {
        add(&t, &a, jobs.map(job)).await;
        t.clock.advance(Duration::from_millis(1));
    }
    for queue in [None, Some(10)] {
        let mut query = with_status(&[JobStatus::Due, JobStatus::Scheduled]);
        query.queue = queue.map(|n| format!("q{n}").parse().unwrap());
        let jobs = (0..160).filter(|n| queue.is_none_or(|queue| *n < 100 && n % 11 == queue));
        finds(&t, &query, &Vec::from_iter(jobs)).await;
        let all = pages(&t, &query, 1_000).await;
        assert_eq!(pages(&t, &query, 7).await, all);
        assert_eq!(scans(&t, &query, 3, SCAN_BYTES_MAX).await.concat(), all);
    }
}

pub(super) async fn search_scans_only_the_requested_status_within_its_row_and_byte_limits(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    add(&t, &a, [in_queue(1, "mail"), delayed(2, 1)]).await;
    add_run(&t, &a, [(spec(3), Disposition::Dead("no".into()))]).await;
    let large = |n| JobSpec { arguments: format!("\"{}\"", "x".repeat(998)).into(), ..spec(n) };
    add_run(&t, &a, (10..40).map(|n| (large(n), Disposition::Succeeded("1".into())))).await;
    add(&t, &a, (40..70).map(|n| delayed(n, 9_000))).await;
    t.clock.advance(Duration::from_millis(1));

    // The scans read neither succeeded jobs nor jobs scheduled for later.
    let due = scans(&t, &with_status(&[JobStatus::Due]), 25, SCAN_BYTES_MAX).await;
    assert_eq!(due, [vec![id(2)], vec![id(1)], vec![]]);
    assert_eq!(scans(&t, &with_status(&[JobStatus::Dead]), 2, SCAN_BYTES_MAX).await, [[id(3)]]);

    let rare = query(|it| it.arguments = Some(":1}".into()));
    assert_eq!(scans(&t, &rare, 25, SCAN_BYTES_MAX).await, [vec![], vec![], vec![id(1)]]);
    let by_bytes = scans(&t, &rare, SCAN_ROWS_MAX, 10_000).await;
    assert_eq!(by_bytes, [vec![], vec![], vec![], vec![id(1)]]);
}

pub(super) async fn dead_jobs_are_grouped_by_handler_and_by_error_text_with_ids_masked(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let dead = |job, error: &str| (job, Disposition::Dead(error.into()));
    add_run(&t, &a, [dead(spec(1), "order 17 was not found"), dead(spec(2), "refused")]).await;
    t.clock.advance(Duration::from_millis(5));
    let other = JobSpec { handler: handler("other"), ..spec(4) };
    let jobs =
        [dead(spec(3), "order a4f was not found"), dead(other, "refused"), (spec(5), backoff(9))];
    add_run(&t, &a, jobs).await;
    let retrying = with_status(&[JobStatus::Retrying]);
    let found = whole(async || t.admin().groups(&retrying).await, |it| it.cut_short).await;
    let groups = found.groups.iter();
    let groups =
        groups.map(|it| (it.handler.as_str(), &*it.error, it.count, it.example, it.last_ms));
    assert_eq!(
        Vec::from_iter(groups),
        [
            ("digest", "order # was not found", 2, id(3), START_MS + 5),
            ("digest", "refused", 1, id(2), START_MS),
            ("other", "refused", 1, id(4), START_MS + 5),
        ]
    );
    assert_eq!((found.scanned, found.cut_short), (4, false));
    finds(&t, &query(|it| it.error = Some(found.groups[0].search.clone())), &[1, 3]).await;
}

pub(super) async fn job_options_list_remaining_prerequisites_in_their_original_order(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let last = LISTED_PREREQUISITES_MAX as u64 + 1;
    let job = after(last, &Vec::from_iter((0..last).rev().map(|n| (n, n % 2 == 0))));
    let named = job.terms.prerequisites().to_vec();
    add(&t, &a, (0..last).map(spec).chain([job])).await;
    let waiting = with_status(&[JobStatus::Scheduled]);
    let page = whole(async || t.admin().search(&waiting, None, 1).await, |it| it.cut_short).await;
    assert_eq!(page.jobs[0].options.after.as_deref(), Some(&named[..LISTED_PREREQUISITES_MAX]));
    let all = async |n| t.admin().details(id(n), usize::MAX).await.unwrap().unwrap().options.after;
    assert_eq!((all(0).await, all(last).await), (None, Some(named.clone())));
    t.admin().apply(BulkAction::Delete, vec![named[0].job, named[1].job]).await.unwrap();
    assert_eq!(all(last).await.as_deref(), Some(&named[2..]));
}

pub(super) fn halt() -> Disposition {
    Disposition::GivenUp { delay: Halted::DELAY, error: "panicked".into(), kind: None }
}

pub(super) async fn text_of_an_error_does_not_decide_why_a_job_waits(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let delay = Duration::from_secs(9);
    let snooze =
        |kind| Disposition::Snoozed { delay, reason: "waiting for the signal `x`".into(), kind };
    let error = "the step `x` failed (attempt 1 of 2): the state of `a/k` cannot be read, so its messages \
        wait for a node that can: why";
    let give_up = |kind| Disposition::GivenUp { delay, error: error.into(), kind };
    let ends = [
        snooze(None),
        snooze(Some(Postponement::Signal)),
        give_up(None),
        give_up(Some(Postponement::StepBackoff)),
        give_up(Some(Postponement::UnreadableState)),
    ];
    add_run(&t, &a, (1..).map(spec).zip(ends)).await;
    finds(&t, &query(|it| it.waits_for = Some("any".into())), &[2]).await;
    let jobs: Vec<_> = (1..=5).map(id).collect();
    let found = t.admin().describe(Describe::Jobs(jobs.clone())).await.unwrap();
    let kinds =
        Vec::from_iter(found.iter().map(|it| (it.waiting.is_some(), it.failed_try.is_some())));
    assert_eq!(
        kinds,
        [(false, false), (true, false), (false, false), (false, true), (false, false)]
    );
    let waits = ask(&t.store, ReadWaits { jobs }).await.unwrap();
    let waits = Vec::from_iter(waits.iter().map(|(job, waits)| (*job, waits[0].to_string())));
    let expected = [
        (1, "the end of its snooze: waiting for the signal `x`"),
        (2, "the signal `x`"),
        (5, "a node that can read its actor's state"),
    ];
    assert_eq!(waits, expected.map(|(n, text)| (id(n), text.to_owned())));
}

pub(super) async fn halted_flows_are_found_and_resumed(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let snooze = Disposition::Snoozed { delay: Halted::DELAY, reason: "never".into(), kind: None };
    let ends = [halt(), backoff(60_000), snooze, Disposition::Dead("no".into()), halt(), halt()];
    add_run(&t, &a, (1..).map(spec).zip(ends)).await;
    let (admin, halted) = (t.admin(), query(|it| it.halted = true));
    finds(&t, &halted, &[1, 5, 6]).await;
    finds(&t, &query(|it| (it.halted, it.statuses) = (true, vec![JobStatus::Dead])), &[]).await;
    let found = admin.describe(Describe::Jobs([1, 2, 3].map(id).into())).await.unwrap();
    let found: Vec<_> = found.iter().map(|it| (it.halted, it.due_ms.is_some())).collect();
    assert_eq!(found, [(true, false), (false, true), (false, true)]);

    let retry = |jobs| admin.apply(BulkAction::Retry, jobs);
    assert_eq!(retry([1, 2, 3, 4, 1, 9].map(id).into()).await, Ok(vec![id(1), id(4)]));
    cancel(&t, [6]).await;
    for (query, changed) in [(with_status(&[JobStatus::Retrying]), 0), (halted.clone(), 1)] {
        let done = admin.apply_to_query(BulkAction::Retry, &query, None, retry).await.unwrap();
        assert_eq!((done.changed, done.skipped), (changed, 0));
    }
    finds(&t, &halted, &[]).await;
    finds(&t, &with_status(&[JobStatus::Due]), &[1, 4, 5]).await;
}

pub(super) async fn a_search_finds_flows_by_version(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    insert(&t.store, &a, (1..=6).map(|n| claimed(n, &a)).collect()).await;
    start(&t.store, &a, (1..=6).map(|n| claim(n, 1)).collect()).await;
    for (n, version) in [(1, None), (2, Some(u32::MAX)), (3, None), (4, Some(7))] {
        let step = SaveStep::new(claim(n, 1), "first", StepValue::Result("1".into()));
        ask(&t.store, SaveStep { version, ..step }).await.unwrap();
    }
    // A rewound flow keeps its version. A flow that has just continued, or has only a signal, has
    // no version.
    finish(&t.store, vec![ended(3, halt())]).await;
    t.admin().rewind(id(3), "first").await.unwrap();
    ask(&t.store, Continue { claim: claim(4, 1), run: 1, arguments: "0".into(), unseen: vec![] })
        .await
        .unwrap();
    ask(&t.store, signal(5, "early", 1)).await.unwrap();
    for (version, jobs) in [(0, &[1, 3][..]), (u32::MAX, &[2]), (7, &[])] {
        for statuses in [vec![], vec![JobStatus::Due, JobStatus::Running]] {
            finds(&t, &query(|it| (it.version, it.statuses) = (Some(version), statuses)), jobs)
                .await;
        }
    }
    let shown = [(1, Some(0)), (1, Some(u32::MAX)), (2, Some(0)), (2, None), (1, None), (1, None)];
    for (n, expected) in (1..).zip(shown) {
        let job = t.admin().details(id(n), 0).await.unwrap().unwrap();
        assert_eq!((job.run, job.version), expected, "job {n}");
    }
}

pub(super) async fn search_finds_jobs_by_the_time_range_in_which_an_event_occurred(t: Subject) {
    const MINUTE: u64 = 60_000;
    let [a] = register(&t.store, ["a"]).await;
    for minute in 0..4 {
        let enqueued_ms = START_MS + minute * MINUTE;
        let job = |n: u64| JobSpec { enqueued_ms, ..spec(10 * minute + n) };
        let ends = [
            Disposition::Succeeded("1".into()),
            Disposition::Dead("no".into()),
            backoff(9 * MINUTE),
        ];
        add_run(&t, &a, (1..).map(job).zip(ends)).await;
        add(&t, &a, [JobSpec { due: Due::After { ms: 9 * MINUTE }, ..job(4) }, job(5)]).await;
        t.clock.advance(Duration::from_millis(MINUTE));
    }
    let cases: [(&str, u64, &[u64]); 7] = [
        ("succeeded", 1, &[11]),
        ("failed", 1, &[12, 13]),
        ("ran", 0, &[1, 2, 3]),
        ("ran", 3, &[31, 32, 33]),
        ("ran", 4, &[]),
        ("unfinished", 1, &[3, 5, 11, 12, 13, 15]),
        ("unfinished", 4, &[3, 5, 13, 15, 23, 25, 33, 35]),
    ];
    for (event, minute, jobs) in cases {
        let from = START_MS + minute * MINUTE;
        for before in [from + 1, from + MINUTE] {
            let query = query(|it| it.during = format!("{event}:{from}:{before}").parse().ok());
            finds(&t, &query, jobs).await;
            assert_eq!(pages(&t, &query, 2).await.len(), jobs.len());
        }
    }
}

pub(super) async fn job_that_moves_during_a_search_is_listed_once(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    add_run(&t, &a, [1, 2].map(|n| (spec(n), Disposition::Dead("no".into())))).await;
    let query = with_status(&[JobStatus::Dead, JobStatus::Due]);
    let mut pages = t.admin().pages(query.clone());
    let both = futures_util::future::join(t.admin().search(&query, None, 9), pages.next(9));
    let mut both = std::pin::pin!(futures_util::future::maybe_done(both));
    // Poll the searches once, so that they scan the dead jobs before job 1 is retried, and the due
    // jobs afterwards.
    let _ = futures_util::future::poll_immediate(both.as_mut()).await;
    assert_eq!(t.admin().apply(BulkAction::Retry, vec![id(1)]).await, Ok(vec![id(1)]));
    both.as_mut().await;

    let (page, hits) = both.take_output().unwrap();
    let (page, hits) = (page.unwrap(), hits.unwrap().unwrap());
    assert_eq!(Vec::from_iter(hits.iter().map(|it| it.summary.id)), [id(2), id(1)]);
    let listed = Vec::from_iter(page.jobs.iter().map(|it| it.id));
    assert!(listed == [id(2), id(1)] || page.cut_short && listed == [id(2)], "{listed:?}");
}
