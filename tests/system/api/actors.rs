//! An operator finds and repairs actors and singletons over HTTP, with the command line and in Rust.

use std::assert_matches;
use std::time::Duration;

use meshwork::actors::{ActorError, ActorQuery, ActorVersion};
use meshwork::prelude::*;
use meshwork::{Client, DurableActor, DurableContext, Handles, Tenant};
use meshwork_protocol::durable::Holder;
use meshwork_protocol::store::actors::state::State;
use meshwork_protocol::store::jobs::serial_chunks::CommitSerialChunk;
use meshwork_test_support::cli::shell_dir::ShellDir;
use meshwork_test_support::stores::SERVER;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Barrier;

use super::client::{column, text};
use super::shop::Shop;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Wallet {
    pin: u32,
    total: f64,
}

impl DurableActor for Wallet {
    const NAME: &'static str = "wallet";
}

#[derive(Serialize, Deserialize)]
struct Add(f64);

impl Job for Add {
    const NAME: &'static str = "add";
    type Output = f64;
}

/// Pauses the first turn of the actor `slow`. The turn waits here twice, so that the test can act
/// in between.
static TURN_BARRIER: std::sync::LazyLock<Barrier> = std::sync::LazyLock::new(|| Barrier::new(2));

impl Handles<Add> for Wallet {
    async fn handle(
        &mut self,
        Add(amount): Add,
        cx: &mut DurableContext<Self>,
    ) -> Result<f64, JobError> {
        if cx.key() == "slow" && self.pin == 0 {
            TURN_BARRIER.wait().await;
            TURN_BARRIER.wait().await;
        }
        cx.set_interval("fee", Duration::from_secs(3_600), &Add(-1.0))?;
        self.total += amount;
        Ok(self.total)
    }
}

struct Bank {
    shop: Shop,
    client: Client,
    dir: ShellDir,
    db: String,
}

impl Bank {
    /// Uses the named PostgreSQL database, or SQLite if `database` is `None`.
    async fn open(database: Option<&str>) -> Self {
        let dir = ShellDir::new();
        let db = match database {
            Some(name) => {
                SERVER.create(name, None);
                SERVER.url(name)
            }
            None => dir.0.path().join("jobs.db").display().to_string(),
        };
        let store = || db.parse::<Store>().unwrap();
        let node = Mesh::builder("a").status_socket(None).store(store()).actor::<Wallet, Add>();
        let shop = Shop::serve(node.start().await.unwrap(), |it| it.redact_fields(["pin"]));
        let client = Client::connect(store()).await.unwrap();
        Self { shop, client, dir, db }
    }

    #[track_caller]
    fn cli(&self, status: i32, line: &str, says: &str) -> String {
        let said = self.dir.run(status, &format!("{line} --db '{}'", self.db));
        assert!(said.contains(says), "{line}: no {says:?} in {said}");
        said
    }

    async fn add(&self, key: &str) -> f64 {
        self.shop.mesh.call(Wallet::message(key, &Add(1.0))).await.unwrap()
    }

    async fn version(&self, key: &str) -> String {
        text(&self.shop.api.ok(&format!("GET /actors/wallet/{key}")).await["actor"]["version"])
    }
}

#[test_macros::actix]
async fn unreadable_actor_state_is_reported_without_its_data_and_can_be_repaired() {
    for database in [None, Some("unreadable_actors")] {
        let bank = Bank::open(database).await;
        let api = &bank.shop.api;
        let put = async |version: Value, state: Value| {
            let body = json!({ "version": version, "format": 0, "state": state }).to_string();
            api.expect(200, "PUT /actors/wallet/k", &body).await["version"].take()
        };
        let version = put("0".into(), json!({ "pin": "s3cret", "total": 4 })).await;
        let ticket = bank.client.enqueue(Wallet::message("k", &Add(1.0))).await.unwrap();
        api.until("GET /overview", "/attention/0/kind", "unreadable_actor").await;
        let metrics = text(&api.raw("GET /metrics").await.body);
        assert!(metrics.contains("\nmeshwork_unreadable_actors 1\n"), "{metrics}");
        meshwork_test_support::wait::eventually("the failure is charted", async || {
            let history = api.ok("GET /history").await;
            history["points"].as_array().unwrap().iter().any(|it| it["failed"] != 0)
        })
        .await;
        for path in
            ["overview", "actors", "actors/wallet/k", "jobs", &format!("jobs/{}", ticket.id())]
        {
            let body = api.ok(&format!("GET /{path}")).await.to_string();
            assert!(
                body.contains("a node that can: [redacted]") && !body.contains("s3cret"),
                "{body}"
            );
        }
        assert_eq!(api.ok("GET /jobs?error=s3cret").await["jobs"], json!([]));
        bank.cli(0, "meshwork actors", "cannot be read");
        let reply = bank.client.call(Wallet::message("k", &Add(9.0))).await;
        assert_matches!(reply, Err(meshwork::CallError::Stalled(_)));

        put(version, json!({ "pin": 1, "total": 4 })).await;
        assert_eq!(bank.client.outcome(&ticket).await, Ok(Outcome::Succeeded(5.0)));
        api.until("GET /overview", "/unreadable_actors", 0).await;
        let actor = api.ok("GET /actors/wallet/k").await["actor"].take();
        assert_eq!((&actor["state"]["total"], &actor["messages"]), (&json!(5.0), &json!(0)));
        assert!(!actor.to_string().contains("s3cret"), "{actor}");
    }
}

#[test_macros::actix]
async fn http_api_paginates_actors_and_rejects_invalid_changes() {
    let bank = Bank::open(Some("listed_actors")).await;
    let api = &bank.shop.api;
    for key in ["a", "b/1", "b/2", "b/3"] {
        bank.add(key).await;
    }
    let list = "GET /actors?name=wallet&tenant=default&prefix=b%2F&limit=2";
    let page = api.ok(list).await;
    assert_eq!(column(&page["actors"], "key"), json!(["b/1", "b/2"]));
    let page = api.ok(&format!("{list}&cursor={}", text(&page["next"]))).await;
    assert_eq!(json!([column(&page["actors"], "key"), page["next"]]), json!([["b/3"], null]));

    let (version, put) = (bank.version("a").await, "PUT /actors/wallet/a");
    for (status, field, request, body) in [
        (400, "cursor", "GET /actors?cursor=x", Value::Null),
        (400, "version", "DELETE /actors/wallet/a", Value::Null),
        (409, "version", "DELETE /actors/wallet/a?version=2", Value::Null),
        (400, "key", "DELETE /actors/singleton%20a/b?version=0", Value::Null),
        (400, "version", put, json!({ "version": 2, "state": 1 })),
        (409, "version", put, json!({ "version": "2", "state": null })),
        (400, "state", put, json!({ "version": version })),
        (400, "state", put, json!({ "version": version, "state": { "total": "[redacted]" } })),
        (413, "state", put, json!({ "version": version, "state": "x".repeat(1 << 20) })),
        (400, "format", "PUT /actors/wallet/a?tenant=acme", json!({ "version": "0", "state": 1 })),
    ] {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        assert_eq!(api.expect(status, request, &body).await["field"], field, "{request}");
    }
    assert_eq!(
        api.ok(&format!("DELETE /actors/wallet/a?version={version}")).await["changed"],
        true
    );
    assert_eq!(api.find("status=scheduled,cancelled").await.len(), 3);
    assert_eq!(bank.add("a").await, 1.0);
}

#[test_macros::actix]
async fn commands_list_replace_and_delete_actors() {
    let bank = Bank::open(None).await;
    bank.cli(0, "meshwork actors", "no actor matches");
    bank.add("a").await;
    bank.add("b").await;
    let first = bank.cli(0, "meshwork actors wallet --limit 1", "fee in ");
    let cursor = first.split_whitespace().last().unwrap();
    let rest = bank.cli(0, &format!("meshwork actors --json --limit 0 --cursor {cursor}"), "");
    assert_eq!(rest.parse::<Value>().unwrap()["key"], "b");
    bank.cli(2, "meshwork actors wallet/a", "--prefix");
    for (status, flags, says) in [
        (2, "--delete", "--if-version"),
        (2, "--replace 1", "--if-version"),
        (2, "--if-version 1", "--delete"),
        (2, "--if-version 1 --delete --replace 1", "cannot be used with"),
        (1, "--if-version 2 --delete", "read it again"),
        (1, "--if-version 2 --replace text", "not valid JSON"),
    ] {
        bank.cli(status, &format!("meshwork actor wallet/a {flags}"), says);
    }
    let actor =
        async || format!("meshwork actor wallet/a --if-version {}", bank.version("a").await);
    bank.cli(
        0,
        &format!(r#"echo '{{"pin": 1, "total": 8}}' | {} --replace -"#, actor().await),
        "was replaced",
    );
    bank.cli(
        0,
        "meshwork actor wallet/a --json",
        r#""state":{"pin":1,"total":8},"timers":{"fee":""#,
    );
    assert_eq!(bank.add("a").await, 9.0);
    bank.cli(0, &format!("{} --delete --json", actor().await), r#"{"version":"0"}"#);
    assert_eq!(bank.add("a").await, 1.0);
}

#[test_macros::actix]
async fn turn_runs_again_if_the_actor_state_is_replaced_while_it_runs() {
    let (bank, tenant) = (Bank::open(None).await, &Tenant::default_tenant());
    let (mesh, client) = (&bank.shop.mesh, &bank.client);
    let replace = async {
        TURN_BARRIER.wait().await;
        let wallet = Wallet { pin: 1, total: 10.0 };
        client.replace_actor(tenant, "slow", ActorVersion::NONE, &wallet).await.unwrap();
        TURN_BARRIER.wait().await;
    };
    assert_eq!(tokio::join!(bank.add("slow"), replace).0, 11.0);

    let (wallet, version) =
        client.actor_state_versioned::<Wallet>(tenant, "slow").await.unwrap().unwrap();
    assert_eq!(wallet, Wallet { pin: 1, total: 11.0 });
    let refused =
        mesh.replace_actor(tenant, "slow", version, &Wallet { pin: 1, total: f64::NAN }).await;
    assert_matches!(refused, Err(ActorError::NotJson(_)));
    mesh.delete_actor::<Wallet>(tenant, "slow", version).await.unwrap();
    // A client's futures are `Send`.
    let client = client.clone();
    let listed = tokio::spawn(async move {
        let tenant = Tenant::default_tenant();
        let version =
            client.replace_actor(&tenant, "k", ActorVersion::NONE, &wallet).await.unwrap();
        client.delete_actor::<Wallet>(&tenant, "k", version).await.unwrap();
        assert_eq!(client.singletons().await.unwrap(), []);
        client.actors(&ActorQuery::new(), None, 9).await
    });
    assert_eq!(listed.await.unwrap().unwrap().actors, []);
}

#[test_macros::actix]
async fn every_front_end_resumes_a_halted_singleton() {
    let bank = Bank::open(None).await;
    let api = &bank.shop.api;
    let halted = Holder { halted_until_ms: Some(1 << 50), ..Holder::default() };
    for name in ["cli", "client", "http", "mesh"] {
        let change = Some((Holder::key(name), 0, halted.encode(&State::default(), 1)));
        bank.client
            .store()
            .call(CommitSerialChunk { change, ..CommitSerialChunk::default() })
            .await
            .unwrap();
    }
    api.until("GET /overview", "/attention/3/actor", "mesh").await;
    assert_eq!(api.ok("GET /singletons").await["singletons"][2]["name"], "http");
    bank.cli(0, "meshwork singletons", "halted for another");
    bank.cli(0, "meshwork singletons cli --resume", "waiting for a node");
    bank.cli(1, "meshwork singletons none --resume", "no singleton called");
    api.expect(404, "POST /singletons/none/resume", "").await;
    for has_changed in [true, false] {
        assert_eq!(bank.client.resume_singleton("client").await, Ok(has_changed));
        assert_eq!(api.ok("POST /singletons/http/resume").await["changed"], has_changed);
        assert_eq!(bank.shop.mesh.resume_singleton("mesh").await, Ok(has_changed));
    }
    api.until("GET /overview", "/attention", json!([])).await;
}
