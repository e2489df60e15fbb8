//! Tests listing, inspecting and repairing actors and singletons.

use meshwork_actors::store::census::take_census;
use meshwork_protocol::durable::bounds::{STATE_BYTES_MAX, UNREADABLE_STATE_DELAY};
use meshwork_protocol::durable::inspect::*;
use meshwork_protocol::durable::{Holder, message_of_timer};
use meshwork_protocol::id::Tenant;
use meshwork_protocol::job::Postponement;
use meshwork_protocol::job::{Disposition, JobSpec};
use meshwork_protocol::overview::count::{CensusBudget, CensusFindings};
use meshwork_protocol::store::actors::state::{State, StateKey};
use meshwork_protocol::store::actors::turns::{CloseTurn, NextWork};
use meshwork_protocol::store::inspect::actors::{ListKeys, ReadActors, ReadVersions};
use meshwork_protocol::store::jobs::serial_chunks::{CommitSerialChunk, ReadSerialChunk};
use meshwork_protocol::store::{JobStatus, Release};
use serde_json::json;
use serde_json::value::RawValue;

use super::actor_fixtures::*;
use super::fixtures::*;
use crate::stores::turn_requests::*;
use crate::stores::*;

const RECORD: &str = r#"{"format":2,"state":1}"#;

/// Stores a new record with the version -1.
async fn write(t: &Subject, key: StateKey, record: &str) -> ActorVersion {
    let change = Some((key, 0, State { version: -1, record: Some(record.into()) }));
    ask(&t.store, CommitSerialChunk { change, ..CommitSerialChunk::default() }).await.unwrap();
    u64::MAX.to_string().parse().unwrap()
}

async fn details(t: &Subject, address: &str) -> Option<ActorDetails> {
    t.admin().actor(&Tenant::default_tenant(), address).await.unwrap()
}

async fn replace(
    t: &Subject,
    address: &str,
    version: ActorVersion,
    format: Option<u32>,
    json: &str,
) -> Result<ActorVersion, ActorError> {
    let state = RawValue::from_string(json.into()).unwrap();
    t.admin().replace_actor(&Tenant::default_tenant(), address, version, format, &state).await
}

async fn census(t: &Subject) -> CensusFindings {
    take_census(&t.store, CensusBudget::default(), &[], &[]).await.unwrap()
}

/// Gives the actor `a/k` a shelved field (one kept aside from its state) and four timers: 1 and 2
/// are live, 3 is cancelled, and 4 is no longer listed in the actor's record.
async fn populate_actor(t: &Subject) -> ActorVersion {
    let by_date = JobSpec { due: at(500), ..timer(2, "a/k", 0) };
    put(t, [timer(1, "a/k", 900), by_date, timer(3, "a/k", 9), timer(4, "a/k", 9)]).await;
    cancel(t, [3]).await;
    let [once, tick, gone] = [1, 2, 3].map(|n| message_of_timer(id(n)));
    let record = json!({
        "format": 2,
        "state": { "n": 1 },
        "timers": { "once": once, "tick": { "message": tick, "every_ms": 60 }, "gone": gone },
        "shelf": { "since_ms": 1, "fields": [{ "path": [], "name": "pin", "value": "s3cret" }] },
    });
    write(t, actor("a/k"), &record.to_string()).await
}

pub(super) async fn actors_are_listed_if_they_have_a_state_or_a_message(t: Subject) {
    let acme = Tenant::new("acme").unwrap();
    for key in ["a/1", "a/é", "a/%", "a-b/1", "history 1 2", "singleton x/y"] {
        write(&t, actor(key), RECORD).await;
    }
    write(&t, StateKey { tenant: acme.clone(), ..actor("b/1") }, "damaged").await;
    put(&t, [message(1, "a/1"), message(2, "a/10"), message(3, "a/10"), message(4, "a/done")])
        .await;
    put(&t, [serial(5, "a/flow"), JobSpec { tenant: acme.clone(), ..message(6, "a/Z") }]).await;
    cancel(&t, [4]).await;
    let types = [("a", 5), ("a-b", 1), ("b", 1)]
        .map(|(name, actors)| json!({ "name": name, "actors": actors, "exact": true }));
    let found = t.admin().actor_types(None).await.unwrap();
    assert_eq!(json!(found), json!({ "types": types, "cut_short": false }));
    let damaged = t.admin().actor_mailbox(&acme, "b/1").await.unwrap();
    assert_eq!((damaged.actor.format, damaged.actor.bytes, damaged.messages.len()), (None, 7, 0));
    let all = ActorQuery::new;
    for (query, expected) in [
        (all(), "a/Z b/1 a-b/1 a/% a/1 a/10 a/é"),
        (all().tenant(acme), "a/Z b/1"),
        (all().name("a"), "a/Z a/% a/1 a/10 a/é"),
        (all().key_prefix("1"), "b/1 a-b/1 a/1 a/10"),
        (all().name("a").key_prefix("%"), "a/%"),
        (all().name("a").key_prefix("\0"), ""),
        (all().name("singleton x"), ""),
    ] {
        for max in [0, 2, 99] {
            let (mut found, mut cursor) = (Vec::new(), None);
            loop {
                let page = t.admin().actors(&query, cursor, max).await.unwrap();
                assert!(page.actors.len() <= max.max(1));
                found.extend(page.actors.iter().map(ActorSummary::address));
                let Some(next) = page.next else { break };
                cursor = Some(next.to_string().parse().unwrap());
            }
            assert_eq!(found.join(" "), expected, "{query:?} in pages of {max}");
        }
    }
}

pub(super) async fn reads_of_actors_and_their_messages_stop_at_the_maximum_result_size(t: Subject) {
    for key in ["a/1", "a/3", "a/4"] {
        write(&t, actor(key), RECORD).await;
    }
    put(&t, (1..9).map(|n| message(n, "a/2")).chain([serial(9, "a/20"), serial(10, "a/3")])).await;
    let at = |key: &str| ("default".to_owned(), key.to_owned());
    let keys = ask(&t.store, ListKeys { from: at("a/2"), max: 3 }).await.unwrap();
    assert_eq!(keys, [(at("a/2"), true), (at("a/20"), false), (at("a/3"), true)]);

    let keys = ["a/1", "a/2", "a/3", "a/4"].map(actor).into();
    let rows =
        ask(&t.store, ReadActors { keys, messages_max: 5, bytes_max: RECORD.len() }).await.unwrap();
    let rows: Vec<_> = rows.iter().map(|it| (it.state.version, it.messages, it.first)).collect();
    assert_eq!(rows, [(-1, 0, None), (0, 5, Some(id(1))), (-1, 1, Some(id(10)))]);
    let keys = ["a/2", "a/4", "a/1"].map(actor).into();
    assert_eq!(ask(&t.store, ReadVersions { keys }).await.unwrap(), [0, -1, -1]);

    put(&t, (11..41).map(|n| message(n, "a/5"))).await;
    let found = t.admin().actor_mailbox(&Tenant::default_tenant(), "a/5").await.unwrap();
    let listed: Vec<_> = found.messages.iter().map(|job| job.id).collect();
    assert_eq!((found.actor.messages, listed), (30, Vec::from_iter((11..31).map(id))));
}

pub(super) async fn actor_details_include_state_and_timers_and_the_next_message(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    populate_actor(&t).await;
    put(&t, [message(5, "a/k"), message(6, "a/k")]).await;
    next(&t, &a, "a/k").await;
    fail(&t, 5).await;

    let found = details(&t, "a/k").await.unwrap();
    let shown = json!(found);
    let live = json!([
        { "name": "tick", "job": id(2), "handler": "digest", "due_ms": START_MS + 500, "every_ms": 60 },
        { "name": "once", "job": id(1), "handler": "digest", "due_ms": START_MS + 900, "every_ms": null },
    ]);
    assert_eq!(shown["live_timers"], live);
    assert_eq!(
        shown["timers"],
        json!({ "once": message_of_timer(id(1)), "tick": message_of_timer(id(2)) })
    );
    let rest = ["version", "format", "state", "shelved_fields", "messages"].map(|key| &shown[key]);
    assert_eq!(json!(rest), json!(["18446744073709551615", 2, { "n": 1 }, ["pin"], 2]));
    assert!(!shown.to_string().contains("s3cret"));
    let first = found.summary.first_message.clone().unwrap();
    assert_eq!(
        (first.id, first.status, first.error),
        (id(5), JobStatus::Retrying, Some("io".into()))
    );
    assert_eq!(
        t.admin().actors(&ActorQuery::new(), None, 9).await.unwrap().actors,
        [found.summary]
    );
}

pub(super) async fn replacing_or_deleting_actor_state_requires_its_current_version(t: Subject) {
    let ([a], tenant) = (register(&t.store, ["a"]).await, Tenant::default_tenant());
    let first = populate_actor(&t).await;
    let timers = details(&t, "a/k").await.unwrap().timers;
    put(&t, [message(5, "a/k"), timer(6, "a/other", 9)]).await;
    next(&t, &a, "a/k").await;

    let second = replace(&t, "a/k", first, None, "[\r\n  1.0,\n  \" \"\n]").await.unwrap();
    let now = details(&t, "a/k").await.unwrap();
    assert_eq!((now.state.get(), now.timers), (r#"[1.0," "]"#, timers));
    let ActorSummary { version, format, shelved_fields, .. } = now.summary;
    assert_eq!((version, format, shelved_fields.len()), (second, Some(2), 0));
    assert_conflict(&t, &a, CloseTurn { known: -1, ..leading(5, 1, "a/k") }).await;
    for expected in [first, ActorVersion::NONE] {
        let conflict = ActorError::Conflict { expected, found: second };
        assert_eq!(replace(&t, "a/k", expected, None, "0").await, Err(conflict.clone()));
        assert_eq!(t.admin().delete_actor(&tenant, "a/k", expected).await, Err(conflict));
    }
    assert_eq!(stored(&t).await, [1, 2, 3, 4, 5, 6]);

    let racing = ["1", "2", "3"].map(|json| replace(&t, "a/k", second, None, json));
    let won: Vec<_> = futures_util::future::join_all(racing).await.into_iter().flatten().collect();
    assert_eq!(won.len(), 1);
    t.admin().delete_actor(&tenant, "a/k", won[0]).await.unwrap();
    assert!(details(&t, "a/k").await.is_none());
    assert_eq!(stored(&t).await, [3, 5, 6]);
}

pub(super) async fn replacing_actor_state_rejects_a_bad_address_a_missing_format_or_oversized_json(
    t: Subject,
) {
    let none = ActorVersion::NONE;
    for address in ["a", "/k", "singleton a/b", "a/\0", &format!("a/{}", "k".repeat(255))] {
        assert_eq!(
            replace(&t, address, none, Some(0), "0").await,
            Err(ActorError::BadAddress(address.into()))
        );
        assert!(details(&t, address).await.is_none());
    }
    let large = "1".repeat(STATE_BYTES_MAX + 1);
    assert_eq!(
        replace(&t, "a/k", none, Some(0), &large).await,
        Err(ActorError::TooLarge(large.len()))
    );
    let damaged = write(&t, actor("a/damaged"), "{").await;
    let error = t.admin().actor(&Tenant::default_tenant(), "a/damaged").await.unwrap_err();
    assert!(error.to_string().contains(&damaged.to_string()), "{error}");
    for (address, version) in [("a/k", none), ("a/damaged", damaged)] {
        assert_eq!(replace(&t, address, version, None, "null").await, Err(ActorError::NoFormat));
        replace(&t, address, version, Some(7), "null").await.unwrap();
        assert_eq!(details(&t, address).await.unwrap().summary.format, Some(7));
    }
}

pub(super) async fn unreadable_actor_is_reported_whether_its_message_is_waiting_or_running(
    t: Subject,
) {
    let [a] = register(&t.store, ["a"]).await;
    put(&t, (10..1_110).map(|n| timer(n, "a/idle", 3_600_000))).await;
    put(&t, [message(1, "a/k"), message(2, "a/k"), message(3, "a/failing")]).await;
    next(&t, &a, "a/k").await;
    next(&t, &a, "a/failing").await;
    fail(&t, 3).await;
    assert_eq!(census(&t).await.attention, []);

    let (delay, error) = (UNREADABLE_STATE_DELAY, "the state of `a/k` cannot be read".to_owned());
    let kind = Some(Postponement::UnreadableState);
    let expected = format!(
        "No node can read the state of at least 1 actor of type a. Deploy a release that can, or \
         replace the state; see docs/runbook/jobs.md#unreadable-actor. In tenant default, {error}"
    );
    let check = async |place: &str| {
        let found = census(&t).await;
        let items: Vec<_> =
            found.attention.iter().map(|it| (it.actor.as_deref(), &it.message)).collect();
        assert_eq!((found.unreadable_actors, items), (1, vec![(Some("a"), &expected)]), "{place}");
    };
    finish(&t.store, vec![ended(1, Disposition::GivenUp { delay, error, kind })]).await;
    check("in its backoff").await;
    t.clock.advance(delay);
    check("overdue").await;
    let claims = claim_due(&t.store, &a, 9).await.into_iter().map(|job| job.claim()).collect();
    check("claimed").await;
    ask(&t.store, Release { owner: a.clone(), claims }).await.unwrap();
    check("queued").await;
    let NextWork::Message(job) = open(&t.store, &a, claiming("a/k")).await.next else {
        panic!("no message")
    };
    check("running").await;
    commit(&t, &a, leading(1, job.token.0, "a/k")).await;
    assert_eq!(census(&t).await.unreadable_actors, 0);
}

pub(super) async fn census_reports_a_halted_or_failing_singleton_until_it_is_resumed(t: Subject) {
    let [a] = register(&t.store, ["a"]).await;
    let (lease, old) = ((a.node.clone(), a.generation), (node("gone"), a.generation));
    let idle = Holder { token: 7, failures: 4, lease: Some(old.clone()), ..Holder::default() };
    let halted =
        Holder { crashes: vec![old; 3], halted_until_ms: Some(START_MS + 60_000), ..idle.clone() };
    let failing = Holder {
        lease: Some(lease.clone()),
        failures: 5,
        error: Some("io".into()),
        ..idle.clone()
    };
    let others = (0..40).map(|n| (n.to_string(), idle.clone()));
    for (name, holder) in others.chain([("x".into(), halted), ("y".into(), failing)]) {
        write(&t, Holder::key(&name), &json!(holder).to_string()).await;
    }
    write(&t, actor("t/k"), RECORD).await;
    put(&t, [serial(1, "singleton z")]).await;

    let listed = t.admin().singletons().await.unwrap();
    let last: Vec<_> =
        listed[40..].iter().map(|it| (&*it.name, it.node.clone(), it.crashes)).collect();
    assert_eq!(last, [("x", None, 3), ("y", Some(a.node), 0)]);
    let remedy = |name: &str| {
        format!(
            "Fix the cause and run `meshwork singletons {name} --resume`; see docs/runbook/jobs.md#failing-singleton."
        )
    };
    let expected = [
        format!(
            "Singleton x is halted, because its node has crashed 3 times in a row. It is tried again in 60 seconds. {}",
            remedy("x")
        ),
        format!("Singleton y has failed 5 times in a row. {} Its last error: io", remedy("y")),
    ];
    assert_eq!(
        Vec::from_iter(census(&t).await.attention.into_iter().map(|it| it.message)),
        expected
    );

    for (name, had_any) in
        [("x", Some(true)), ("y", Some(true)), ("y", Some(false)), ("z", None), ("\0", None)]
    {
        assert_eq!(t.admin().resume_singleton(name).await, Ok(had_any), "{name}");
    }
    assert_eq!(census(&t).await.attention, []);
    assert!(census(&t).await.absent.contains_key("x"), "it still needs a node");
    let (state, _) = ask(&t.store, ReadSerialChunk::state(Holder::key("y"))).await.unwrap();
    assert_eq!(
        Holder::decode(&state),
        Ok(Holder { lease: Some(lease), token: 7, ..Holder::default() })
    );
}

pub(super) async fn deleting_an_actor_deletes_the_message_of_its_fired_timer(t: Subject) {
    register(&t.store, ["a"]).await;
    restrict(&t).await;
    let version = write(&t, actor("a/k"), RECORD).await;
    put(&t, [queued_in(fired(1, "a/k"), "paused"), message(2, "a/k"), fired(3, "a/l")]).await;
    t.admin().delete_actor(&Tenant::default_tenant(), "a/k", version).await.unwrap();
    assert_eq!(stored(&t).await, [2, 3]);
}
