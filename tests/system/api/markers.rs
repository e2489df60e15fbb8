//! Tests that redaction leaks no user data.
//!
//! The test puts a marker string wherever users can put data, provokes the errors that quote it,
//! and requests every route of the OpenAPI file. As a control, a dashboard without redaction must
//! show every marker.

use std::time::Duration;

use meshwork::prelude::*;
use meshwork::web::Access;
use meshwork::{DurableActor, DurableContext, Handles, Schedule, Signal};
use meshwork_test_support::stores::SERVER;
use meshwork_test_support::wait::eventually;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use tracing_subscriber::prelude::*;

use super::client::{Api, text};
use super::contract::{CONTRACT, with_required_query};
use super::shop::{Echo, Shop, echo};

/// The prefix of every marker. It has no digits, because error grouping replaces digits with a
/// placeholder.
const MARK: &str = "zqxmark";
const HOUR: Duration = Duration::from_secs(3_600);

/// The locations of the markers that are not in [`FAULTS`].
const LOCATIONS: [&str; 17] = [
    "output",
    "arguments",
    "metadata",
    "schedule",
    "payload",
    "child",
    "offspring",
    "handled",
    "undo",
    "log",
    "message",
    "timer",
    "state",
    "unreadable",
    "waiting",
    "undecodable",
    "singleton",
];

/// The ways in which [`fail`] fails, each of which quotes the marker of that name.
const FAULTS: [&str; 12] = [
    "panic",
    "stderr",
    "serde",
    "variant",
    "snooze",
    "write",
    "read",
    "result",
    "signal",
    "passed",
    "constraint",
    "syntax",
];

fn marker(location: &str) -> String {
    format!("{MARK}_{location}")
}

fn secret(location: &str) -> Value {
    json!({ "card": marker(location) })
}

macro_rules! job {
    ($job:ident($arguments:ty) -> $output:ty, $name:literal) => {
        #[derive(Serialize, Deserialize)]
        struct $job($arguments);

        impl Job for $job {
            const NAME: &'static str = $name;
            type Output = $output;
        }
    };
}

job!(Fail(String) -> Unwritable, "fail");
job!(Refuse(String) -> Unwritable, "refuse");
job!(Parent(()) -> (), "parent");
job!(Order(()) -> (), "order");
job!(Strict(Card) -> (), "strict");
job!(Deposit(Value) -> Value, "deposit");

/// A type that fails to deserialize from a [`secret`].
#[derive(Serialize, Deserialize)]
struct Card {
    card: u64,
}

impl Signal for Card {
    const NAME: &'static str = "paid";
}

impl Signal for Deposit {
    const NAME: &'static str = "paid";
}

#[derive(Deserialize)]
enum Brand {
    Known,
}

#[derive(Deserialize)]
struct Unwritable(String);

impl Serialize for Unwritable {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom(&self.0))
    }
}

#[derive(Serialize)]
struct Unreadable(String);

impl<'de> Deserialize<'de> for Unreadable {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Err(serde::de::Error::custom(String::deserialize(from)?))
    }
}

fn stderr(location: &str) -> String {
    format!("exit status: 65: {}", marker(location))
}

fn log() {
    // Register a second subscriber. With only one, `tracing` lets another test's thread disable a
    // callsite for all threads.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let subscriber = tracing_subscriber::registry().with(meshwork::logs::layer());
    tracing::subscriber::with_default(subscriber, || {
        tracing::warn!(card = marker("log"), "failing");
    });
}

async fn fail(Fail(how): Fail, cx: FlowContext) -> Result<Unwritable, JobError> {
    log();
    let mark = marker(&how);
    match how.as_str() {
        "panic" => panic!("{mark}"),
        "stderr" => return Err(JobError::retry(stderr(&how))),
        "snooze" => {
            cx.step("poll", async |_| Err::<(), _>(JobError::snooze(HOUR, stderr("snooze"))))
                .await?;
        }
        "constraint" => {
            return Err(JobError::retry(format!(
                "ERROR: duplicate key\nDETAIL: Key (card)=({mark})"
            )));
        }
        "syntax" => {
            return Err(JobError::retry(format!("invalid input syntax for type bigint: {mark:?}")));
        }
        "serde" => _ = serde_json::from_value::<Card>(secret(&how))?,
        "variant" => _ = serde_json::from_value::<Brand>(mark.into())?,
        "write" => _ = cx.step("write", async move |_| Ok(Unwritable(mark.clone()))).await?,
        "read" => _ = cx.step("read", async move |_| Ok(Unreadable(mark.clone()))).await?,
        "signal" => _ = cx.receive::<Card>("pay", HOUR).await?,
        "passed" => {
            let child = Enqueue::new(&Refuse("passed".into()));
            let child = cx.start_child("start", child).await?;
            cx.outcome("end", &child).await?.into_result()?;
        }
        _ => {}
    }
    Ok(Unwritable(marker(&how)))
}

/// A flow whose own arguments have no marker. Its steps store its children's outcomes, and those
/// outcomes contain markers.
async fn parent(_: Parent, cx: FlowContext) -> Result<(), JobError> {
    let jobs = [0, 1].map(|_| Enqueue::new(&Echo(secret("child"))));
    let children = cx.start_children("echo", jobs).await?;
    cx.outcomes("echoed", &children).await?;
    let child = cx.start_child("fail", Enqueue::new(&Refuse("offspring".into()))).await?;
    _ = cx.outcome("failed", &child).await?;
    let child = cx.start_child("send", Vault::message("good", &Deposit(secret("message")))).await?;
    _ = cx.outcome("sent", &child).await?;
    Ok(())
}

async fn order(_: Order, cx: FlowContext) -> Result<(), JobError> {
    _ = cx.step("try", async move |_| Err::<(), _>(JobError::permanent(stderr("handled")))).await;
    cx.step("emit", async |step| step.emit(&secret("output")).await).await?;
    cx.compensate("refund", Enqueue::new(&Echo(secret("undo")))).await?;
    cx.receive::<Deposit>("pay", HOUR).await?;
    Err(JobError::permanent("sold out"))
}

#[derive(Default, Serialize, Deserialize)]
struct Vault {
    card: Vec<String>,
}

impl DurableActor for Vault {
    const NAME: &'static str = "vault";
}

impl Handles<Deposit> for Vault {
    async fn handle(
        &mut self,
        Deposit(value): Deposit,
        cx: &mut DurableContext<Self>,
    ) -> Result<Value, JobError> {
        self.card.push(marker("state"));
        cx.set_interval("again", HOUR, &Deposit(secret("timer")))?;
        Ok(value)
    }
}

struct Guard;

impl actix::Actor for Guard {
    type Context = actix::Context<Self>;

    fn started(&mut self, _: &mut Self::Context) {
        panic!("{}", marker("singleton"));
    }
}

/// Starts a node whose actor, schedule and singleton are all called `vault`.
async fn start(store: Store) -> Mesh {
    meshwork_actors::jobs::attempt_log::AttemptLog::enable();
    let node = Mesh::builder("a").status_socket(None).store(store);
    let node = node.job(echo).job(fail).job(parent).job(order).actor::<Vault, Deposit>();
    let node = node.job(async |Refuse(location)| Ok(Unwritable(marker(&location))));
    let node = node.job(async |_: Strict, _: JobContext| Ok(())).singleton("vault", |_| Guard);
    let mesh = node.start().await.unwrap();
    let tick = Enqueue::new(&Echo(secret("schedule"))).metadata("card", marker("schedule"));
    mesh.add_schedule("vault", Schedule::cron("0 0 1 1 *").unwrap(), tick).await.unwrap();
    mesh
}

async fn plant(Shop { api, mesh, .. }: &Shop) {
    let shows = async |request: &str, location: &str| {
        let what = format!("{request} shows the marker `{location}`");
        eventually(&what, async || api.ok(request).await.to_string().contains(&marker(location)))
            .await;
    };
    // meshwork's own decoding errors never quote the value.
    let describes_without = async |request: &str, location: &str| {
        let what = format!("{request} shows a decoding error");
        eventually(&what, async || api.ok(request).await.to_string().contains("invalid ")).await;
        assert!(!api.ok(request).await.to_string().contains(&marker(location)), "{request}");
    };
    let pay = async |job: &str, location: &str| {
        let signal = json!({ "job": job, "signal": "paid", "payload": secret(location) });
        api.expect(200, "POST /signals", &signal.to_string()).await;
    };
    api.run(json!({ "handler": "echo", "arguments": secret("arguments"), "metadata": secret("metadata") })).await;
    api.run(json!({ "handler": "strict", "arguments": secret("undecodable") })).await;
    assert_eq!(api.run(json!({ "handler": "parent" })).await["status"], "succeeded");
    pay(&api.enqueue(json!({ "handler": "order" })).await, "payload").await;
    shows("GET /jobs?status=succeeded", "undo").await;

    let state = json!({ "version": "0", "format": 0, "state": secret("unreadable") });
    api.expect(200, "PUT /actors/vault/bad", &state.to_string()).await;
    mesh.enqueue(Vault::message("bad", &Deposit(secret("waiting")))).await.unwrap();
    for how in FAULTS {
        let job =
            api.enqueue(json!({ "handler": "fail", "arguments": how, "max_attempts": 1 })).await;
        if how == "signal" {
            pay(&job, how).await;
        }
        if ["read", "signal"].contains(&how) {
            describes_without(&format!("GET /jobs/{job}"), how).await;
            continue;
        }
        // A flow that snoozes or halts has no outcome.
        let is_unfinished = ["snooze", "panic", "write", "result"].contains(&how);
        let route = if is_unfinished { "" } else { "/outcome" };
        shows(&format!("GET /jobs/{job}{route}"), how).await;
    }
    shows("GET /singletons", "singleton").await;
    describes_without("GET /overview", "unreadable").await;
    // A node reports only its last error, and the undecodable jobs above keep failing without a marker.
    let pause = "250ms";
    api.enqueue(
        json!({ "handler": "fail", "arguments": "stderr", "backoff": pause, "backoff_max": pause }),
    )
    .await;
    shows("GET /nodes", "").await;
}

/// Returns the requests to a route for each of `jobs`, or for each actor.
fn requests(route: &str, jobs: &[String]) -> Vec<String> {
    let route = with_required_query(route).replace("{name}", "vault");
    let mut all: Vec<_> = match route.contains("{id}") {
        true => jobs.iter().map(|job| route.replace("{id}", job)).collect(),
        false => ["good", "bad"].iter().map(|key| route.replace("{key}", key)).collect(),
    };
    all.dedup();
    all
}

fn routes(method: &'static str) -> impl Iterator<Item = String> {
    let routes = CONTRACT.routes.iter().filter(move |route| route.starts_with(method));
    routes.map(|route| route.replacen(' ', " /api/v1", 1))
}

/// Sends every read-only request, and returns each with its response.
async fn read_all(api: &Api, jobs: &[String], finished: &[String]) -> Vec<String> {
    let others = ["metrics", "healthz", "readyz"];
    let mut shown = Vec::new();
    for route in routes("GET").chain(others.map(|path| format!("GET /{path}"))) {
        let mut has_answered = !route.contains("/api/");
        // Request event streams only for finished jobs, because the stream of an unfinished job
        // does not end.
        for request in requests(&route, if route.ends_with("/events") { finished } else { jobs }) {
            let response = api.raw(&request).await;
            has_answered |= response.status == 200;
            shown.push(format!("{request}: {}", response.body));
        }
        assert!(has_answered, "give this route the input that it needs: {:?}", shown.last());
    }
    for job in jobs {
        let again = json!({ "handler": "parent", "id": job }).to_string();
        shown.push(format!("POST /jobs: {}", api.send("POST /jobs", &again).await.body));
    }
    shown
}

/// Searches for markers with every parameter of the filter, and returns the searches that find a job.
async fn matches(api: &Api) -> Vec<String> {
    let (file, mut found) = (api.ok("GET /openapi.json").await, Vec::new());
    let metadata = marker("metadata");
    for it in file["paths"]["/jobs/count"]["get"]["parameters"].as_array().unwrap() {
        let parameter =
            it["$ref"].as_str().map_or(it, |target| file.pointer(&target[1..]).unwrap());
        for value in [
            MARK.into(),
            format!("card%3D{metadata}"),
            format!("%7B%22card%22:%22{metadata}%22%7D"),
        ] {
            let search = format!("{}={value}", text(&parameter["name"]));
            let request = format!("GET /jobs/count?{search}");
            let is_allowed = api.send(&request, "").await.status == 200;
            if is_allowed && api.whole(&request).await["count"] != 0 {
                found.push(search);
            }
        }
    }
    found
}

async fn check(store: Store) {
    let open = Shop::serve(start(store).await, |access| access);
    plant(&open).await;
    let jobs = open.api.find("accepted_from_ms=0").await;
    let finished =
        [open.api.find("status=succeeded").await, open.api.find("status=dead").await].concat();
    let shown = read_all(&open.api, &jobs, &finished).await.concat();
    for location in LOCATIONS.into_iter().chain(FAULTS) {
        // A result that cannot be read back is never stored, and no route shows the payload of a
        // signal that its flow has not received.
        assert_eq!(
            shown.contains(&marker(location)),
            !["read", "signal"].contains(&location),
            "the marker `{location}`"
        );
    }
    assert!(matches(&open.api).await.contains(&format!("error={MARK}")));

    let policies: [fn(Access) -> Access; 3] = [
        Access::redact_all,
        |access| access.redact_fields(["card"]),
        |access| {
            access.redact(|owner, _, value| {
                if owner != "parent" {
                    *value = Value::Null;
                }
            })
        },
    ];
    let shops = policies.map(|policy| Shop::serve(open.mesh.clone(), policy));
    for (policy, Shop { api, .. }) in shops.iter().enumerate() {
        for shown in read_all(api, &jobs, &finished).await {
            assert!(!shown.contains(MARK), "policy {policy}: {shown}");
        }
        assert_eq!(matches(api).await, [""; 0], "policy {policy}");
    }
    // Send mutating requests last, because they destroy the markers. Their error messages may
    // describe a job.
    for route in ["PUT", "POST", "DELETE"].into_iter().flat_map(routes) {
        for request in requests(&route, &jobs) {
            let shown = shops[0].api.raw(&request).await.body.to_string();
            assert!(!shown.contains(MARK), "{request}: {shown}");
        }
    }
}

#[test_macros::actix]
async fn no_route_or_search_reveals_redacted_data_on_sqlite() {
    let folder = tempfile::tempdir().unwrap();
    check(Store::sqlite(folder.path().join("jobs.db"))).await;
}

#[test_macros::actix]
async fn no_route_or_search_reveals_redacted_data_on_postgres() {
    SERVER.create("markers", None);
    check(Store::postgres(&SERVER.url("markers")).unwrap()).await;
}
