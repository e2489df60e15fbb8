//! Processes with other keys, or with none, and payloads in the wrong place.

use std::assert_matches;

use meshwork::admin::{JobQuery, JobState};
use meshwork::jobs::UntypedEnqueue;
use meshwork::prelude::*;
use meshwork::{JobId, MeshHandle, Schedule, StoreError, Tenant};
use meshwork_test_support::wait::eventually;
use serde_json::value::RawValue;

use super::app::*;
use crate::application::database::Database;

const LOCKED: &str = "cannot decrypt a payload with key";

/// Waits until a node has failed to decrypt a job twice, and checks that this has cost it nothing.
async fn is_left(mesh: &MeshHandle, job: JobId) {
    eventually("the job is left to other nodes", async || {
        let job = mesh.job_details(job).await.unwrap().unwrap();
        assert!(!job.summary.state.is_final() && !job.summary.is_halted(), "{job:?}");
        job.errors.iter().filter(|it| it.error.contains(LOCKED)).count() >= 2
            && job.summary.attempts == 0
    })
    .await;
}

async fn vault(mesh: &MeshHandle) -> Vault {
    mesh.actor_state(&Tenant::default_tenant(), "v").await.unwrap().unwrap()
}

fn table(db: &Database, name: &str) -> String {
    match db {
        Database::Sqlite(..) => format!("meshwork_{name}"),
        Database::Postgres(..) => format!("meshwork.{name}"),
    }
}

#[test_macros::actix]
async fn work_continues_from_plain_records_and_across_a_rotation() {
    for db in Database::both().await {
        let (mut waiting, mut finished) = (Vec::new(), Vec::new());
        for (stage, keys) in [&[][..], &[1], &[1, 2], &[2, 1]].into_iter().enumerate() {
            let mesh = start(&db, keys).await;
            let flow = mesh.enqueue(Gather(mark("flow"))).await.unwrap();
            awaits_payment(&mesh, flow.id()).await;
            waiting.push(flow);
            finished.push(mesh.enqueue(Echo(mark("done"))).await.unwrap());
            for ticket in &finished {
                assert_eq!(result(&mesh, ticket).await, reply(&mark("done")));
            }
            mesh.call(Vault::message("v", &Deposit(stage.to_string()))).await.unwrap();
            stop(mesh).await;
        }
        // Processes that are one stage apart work together.
        let (mesh, behind) = (start(&db, &[2, 1]).await, client(&db, &[1, 2]).await);
        for flow in &waiting {
            behind.signal(SendSignal::new(flow.id(), &Paid(mark("signal")))).await.unwrap();
            assert_eq!(result(&behind, flow).await, reply(&mark("continued")));
        }
        // A state is encrypted again when it changes.
        let ahead = client(&db, &[2]).await;
        assert_eq!(vault(&ahead).await.items, ["0", "1", "2", "3"]);
        let error = ahead.outcome(&finished[1]).await.unwrap_err().to_string();
        assert!(error.contains(&format!("{LOCKED} {}", keys(&[1]))), "{error}");
        stop(mesh).await;
    }
}

#[test_macros::actix]
async fn node_without_the_key_leaves_every_kind_of_work() {
    for (db, other_key) in Database::both()
        .await
        .into_iter()
        .zip([&[][..], &[9]])
        .chain(Database::both().await.into_iter().zip([&[9][..], &[]]))
    {
        let (plain, mesh) = (client(&db, &[]).await, start(&db, &[1]).await);
        // These flows have plain arguments, so only their steps or signals are encrypted.
        let stepped = plain.enqueue(Gather(String::new())).await.unwrap();
        let signalled = plain.enqueue(Enqueue::new(&Wait(String::new())).max_attempts(1));
        let signalled = signalled.await.unwrap();
        let before = mesh.enqueue(Echo(mark("before"))).await.unwrap();
        mesh.call(Vault::message("v", &Deposit(mark("first")))).await.unwrap();
        awaits_payment(&mesh, stepped.id()).await;
        awaits_payment(&mesh, signalled.id()).await;
        result(&mesh, &before).await;
        stop(mesh).await;

        let (keyed, mesh) = (client(&db, &[1]).await, start(&db, other_key).await);
        let once = keyed.enqueue(Enqueue::new(&Echo(mark("once"))).at_most_once()).await.unwrap();
        let packed = keyed.enqueue(Enqueue::new(&Pack(mark("packed"))).max_attempts(1));
        let packed = packed.await.unwrap();
        let sum = plain.enqueue(Enqueue::new(&Sum(String::new())).after(&before)).await.unwrap();
        let to_new = keyed.enqueue(Vault::message("new", &Deposit(mark("new")))).await.unwrap();
        let to_old = plain.enqueue(Vault::message("v", &Deposit("second".into()))).await.unwrap();
        for flow in [stepped.id(), signalled.id()] {
            keyed.signal(SendSignal::new(flow, &Paid(mark("signal")))).await.unwrap();
        }
        let left = [once.id(), packed.id(), sum.id(), to_new.id(), to_old.id()];
        for job in left.into_iter().chain([stepped.id(), signalled.id()]) {
            is_left(&plain, job).await;
        }
        assert_eq!(mesh.call(Echo("plain".into())).await.unwrap(), "plain");
        assert!(!db.dump().contains(MARK));
        stop(mesh).await;

        let mesh = start(&db, &[1]).await;
        assert_eq!(result(&mesh, &once).await, reply(&mark("once")));
        assert_eq!(result(&mesh, &packed).await, reply(&mark("packed")));
        assert_eq!(result(&mesh, &sum).await, reply(&mark("before")));
        assert_eq!(result(&mesh, &to_new).await, reply(&mark("new")));
        assert_eq!(result(&mesh, &to_old).await, "second");
        assert_eq!(result(&mesh, &stepped).await, reply(&mark("continued")));
        assert_eq!(result(&mesh, &signalled).await, reply(&mark("signal")));
        stop(mesh).await;
    }
}

#[test_macros::actix]
async fn node_without_the_key_loses_no_tick_of_a_schedule_or_timer() {
    for db in Database::both().await {
        let mesh = start(&db, &[1]).await;
        mesh.call(Vault::message("v", &Deposit(mark("ticking")))).await.unwrap();
        let (every_second, tick) = (Schedule::cron("* * * * * *").unwrap(), Echo(mark("tick")));
        mesh.add_schedule("often", every_second, Enqueue::new(&tick).tenant("a")).await.unwrap();
        mesh.pause_schedule("often").await.unwrap();
        stop(mesh).await;

        let (keyed, mesh) = (client(&db, &[1]).await, start(&db, &[]).await);
        mesh.resume_schedule("often").await.unwrap();
        let mut ticks = Vec::new();
        for handler in ["echo", "tick"] {
            let mut query = JobQuery::default();
            (query.handler, query.error) = (Some(handler.parse().unwrap()), Some(LOCKED.into()));
            eventually("a tick is enqueued", async || {
                let found = mesh.search(&query, None, 1).await.unwrap().jobs.pop();
                found.map(|job| ticks.push(job.id)).is_some()
            })
            .await;
        }
        assert!(mesh.pause_schedule("often").await.unwrap());
        stop(mesh).await;

        let (before, mesh) = (vault(&keyed).await.ticks, start(&db, &[1]).await);
        let outcome = mesh.outcome_of::<String>(ticks[0]).await.unwrap();
        assert_eq!(outcome, Outcome::Succeeded(reply(&mark("tick"))));
        eventually("the timer repeats", async || vault(&mesh).await.ticks > before + 2).await;
        assert!(!db.dump().contains(MARK));
        stop(mesh).await;
    }
}

/// Stolen jobs and calls to actors go from node to node, past the store.
#[test_macros::actix]
async fn linked_node_without_the_key_stores_no_payload() {
    for db in Database::both().await {
        let (open, gate) = tokio::sync::watch::channel(false);
        let blocked = move |Book(text): Book| {
            let mut gate = gate.clone();
            async move {
                _ = gate.wait_for(|is_open| *is_open).await;
                Ok::<_, JobError>(reply(&text))
            }
        };
        let linked = |keys| node(&db, keys).bind("127.0.0.1:0").job(blocked.clone());
        let keyed = linked(&[1]).slots(1).start().await.unwrap();
        let keyless = linked(&[]).seed(keyed.gossip_addr().to_string()).start().await.unwrap();
        eventually("the nodes are linked", async || keyed.members().present().count() == 2).await;

        let jobs = keyed.enqueue_all((0..8).map(|_| Book(mark("stolen")))).await.unwrap();
        let mut query = JobQuery::default();
        query.error = Some(LOCKED.into());
        eventually("the other node has tried a job", async || {
            !keyed.search(&query, None, 1).await.unwrap().jobs.is_empty()
        })
        .await;
        open.send_replace(true);
        let calls =
            (0..12).map(|n| keyed.call(Vault::message(n.to_string(), &Deposit(mark("call")))));
        for replied in futures_util::future::join_all(calls).await {
            assert_eq!(replied.unwrap(), reply(&mark("call")));
        }
        for job in &jobs {
            assert_eq!(result(&keyed, job).await, reply(&mark("stolen")));
        }
        assert!(!db.dump().contains(MARK));
        stop(keyless).await;
        stop(keyed).await;
    }
}

#[test_macros::actix]
async fn payload_is_refused_in_another_tenant_or_as_another_kind() {
    for db in Database::both().await {
        let (mesh, jobs, states) =
            (start(&db, &[1]).await, table(&db, "jobs"), table(&db, "job_states"));
        let job = |tenant: &str, priority| {
            Enqueue::new(&Echo(mark(tenant))).tenant(tenant).priority(priority)
        };
        let mut done = Vec::new();
        for (tenant, priority) in [("a", 1), ("b", 2), ("a", 3)] {
            done.push(mesh.enqueue(job(tenant, priority)).await.unwrap());
            result(&mesh, done.last().unwrap()).await;
            mesh.call(Vault::message("v", &Deposit(mark(tenant))).tenant(tenant)).await.unwrap();
        }
        stop(mesh).await;
        let queued = client(&db, &[1]).await.enqueue(job("b", 4)).await.unwrap();

        let arguments = db.ask(&format!("SELECT arguments FROM {jobs} WHERE priority = 1")).await;
        let stored = db.ask(&format!("SELECT result FROM {states} WHERE priority = 1")).await;
        let records = table(&db, "states");
        db.execute(&format!(
            "UPDATE {jobs} SET arguments = '{arguments}' WHERE priority = 4;
            UPDATE {states} SET result = '{stored}' WHERE priority = 2;
            UPDATE {states} SET result = '{arguments}' WHERE priority = 3;
            UPDATE {records} SET record = (SELECT record FROM {records} WHERE tenant = 'a') WHERE tenant = 'b'"
        ))
        .await;

        let mesh = start(&db, &[1]).await;
        is_left(&mesh, queued.id()).await;
        assert_eq!(result(&mesh, &done[0]).await, reply(&mark("a")));
        for moved in &done[1..] {
            assert!(mesh.outcome(moved).await.unwrap_err().to_string().contains(LOCKED));
        }
        let state = mesh.actor_state::<Vault>(&Tenant::new("b").unwrap(), "v").await;
        assert!(state.unwrap_err().to_string().contains(LOCKED));
        stop(mesh).await;
    }
}

#[test_macros::actix]
async fn search_in_encrypted_arguments_is_refused() {
    for db in Database::both().await {
        let (plain, mesh) = (client(&db, &[]).await, start(&db, &[1]).await);
        mesh.enqueue(Fail("Ada".into())).await.unwrap();
        let found = plain.enqueue(Echo("Ada".into())).await.unwrap();
        eventually("the failure is handled", async || {
            results(&mesh, "fail#failure").await.len() == 1
        })
        .await;
        for reader in [&*plain, &*mesh] {
            let search = async |handler: &str, text: Option<&str>| {
                let mut query = JobQuery::default();
                (query.handler, query.arguments) = (handler.parse().ok(), text.map(Into::into));
                reader.search(&query, None, 10).await.map(|page| page.jobs)
            };
            for handler in ["", "fail", "fail#failure"] {
                let refused = search(handler, Some("Ada")).await;
                assert!(matches!(refused, Err(StoreError::Encrypted(_))), "{refused:?}");
            }
            assert_eq!(search("echo", Some("Ada")).await.unwrap()[0].id, found.id());
            let listed = search("fail", None).await.unwrap().remove(0);
            assert_eq!(
                (listed.state, listed.arguments_preview),
                (JobState::Dead, Some("(encrypted)".into()))
            );
        }
        stop(mesh).await;
    }
}

#[test_macros::actix]
async fn stores_still_recognize_a_repeated_id_or_compensation() {
    for db in Database::both().await {
        let (mesh, id) = (start(&db, &[1, 2]).await, JobId::new());
        let rotated = client(&db, &[2, 1]).await;
        let job = |text: &str| Enqueue::new(&Wait(text.into())).id(id).tenant("a");
        let first = mesh.enqueue(job("same")).await.unwrap();
        assert!(rotated.enqueue(job("same")).await.unwrap().is_duplicate());
        assert_matches!(rotated.enqueue(job("other")).await, Err(EnqueueError::IdTaken(_)));
        // A refused request must not change the tenant that the job's payloads are bound to.
        assert_matches!(mesh.enqueue(job("same").tenant("b")).await, Err(EnqueueError::IdTaken(_)));
        rotated.signal(SendSignal::new(id, &Paid("paid".into()))).await.unwrap();
        assert_eq!(result(&rotated, &first).await, "paid");

        let order = mesh.enqueue(Order(mark("undo"))).await.unwrap();
        awaits_payment(&mesh, order.id()).await;
        // An operator needs no key.
        client(&db, &[]).await.rewind(order.id(), "begin").await.unwrap();
        awaits_payment(&mesh, order.id()).await;
        let mail = table(&db, "mail");
        let count = format!("SELECT CAST(count(*) AS text) FROM {mail} WHERE source LIKE 'undo %'");
        assert_eq!(db.ask(&count).await, "1");
        stop(mesh).await;
    }
}

#[test_macros::actix]
async fn value_that_imitates_an_envelope_stays_a_plain_value() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Raw(Box<RawValue>);

    impl Job for Raw {
        const NAME: &'static str = "raw";
        type Output = Box<RawValue>;
    }

    for db in Database::both().await {
        let keyed = client(&db, &[1]).await;
        keyed.enqueue(Enqueue::new(&Echo(mark("secret"))).run_after(HOUR)).await.unwrap();
        let envelope = db.ask(&format!("SELECT arguments FROM {}", table(&db, "jobs"))).await;
        let value = |json: &str| serde_json::from_str::<serde_json::Value>(json).unwrap();
        let raw = RawValue::from_string(envelope.clone()).unwrap();
        for keys in [&[][..], &[1]] {
            let imitation = raw.clone();
            let handler = move |Raw(given): Raw| {
                assert_eq!(value(given.get()), value(imitation.get()));
                std::future::ready(Ok::<_, JobError>(imitation.clone()))
            };
            let mesh = node(&db, keys).job(handler).start().await.unwrap();
            let job =
                mesh.enqueue_untyped(UntypedEnqueue::new("raw", &raw).unwrap()).await.unwrap();
            assert_eq!(
                keyed.outcome_of(job.id).await.unwrap(),
                Outcome::Succeeded(value(&envelope))
            );
            stop(mesh).await;
        }
    }
}
