//! Tests a request's trace as an OTLP collector receives it from three processes: an app, a node
//! that steals from the app, and a worker. The app and the worker are child processes of this test
//! program.

use std::collections::{BTreeSet, HashMap};
use std::process::Stdio;
use std::time::Duration;

use actix_web::web::{self, Bytes};
use actix_web::{App, HttpResponse, HttpServer};
use meshwork::passes::{Pass, PassRegistry, Passes, RegisterJob};
use meshwork::prelude::*;
use meshwork_test_support::{program, role};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tracing::Instrument;
use tracing_subscriber::prelude::*;

const LIMIT: Duration = Duration::from_secs(60);

/// The job type that `meshwork node` has a built-in handler for.
#[derive(Serialize, Deserialize)]
struct Digest {
    path: String,
}

impl Job for Digest {
    const NAME: &'static str = "digest";
    type Output = ();
}

#[derive(Serialize, Deserialize)]
struct InWorker;

impl Job for InWorker {
    const NAME: &'static str = "in-worker";
    type Output = ();
}

fn export_as(service: &str) {
    let provider = meshwork::otel::provider(service).unwrap();
    tracing_subscriber::registry().with(meshwork::otel::layer(&provider)).init();
}

async fn worker() {
    export_as("worker");
    let registry = PassRegistry::new();
    registry.register("echo", |call| Ok::<_, String>(call.args.to_vec())).unwrap();
    registry.register_job::<InWorker>(|InWorker, _| Ok(())).unwrap();
    let workers =
        Passes::builder("passes").registry(registry).workers(1).start_workers().await.unwrap();
    let _ = tokio::time::timeout(LIMIT, workers.stopped()).await;
}

async fn app(seed: &str) {
    export_as("app");
    let mesh = Mesh::builder("app")
        .store(Store::sqlite("jobs.db"))
        .seed(seed)
        .passes(Passes::builder("passes").no_worker_after(LIMIT))
        .job_in_workers::<InWorker>(JobOptions::new())
        // The first job occupies the only slot forever, so the other jobs are stolen.
        .job(async |_: Digest| std::future::pending().await)
        .slots(1);
    let mesh = mesh.start().await.unwrap();
    let request = async {
        mesh.passes().unwrap().call(Pass::named("echo", b"".as_slice())).await.unwrap();
        mesh.outcome(&mesh.enqueue(Enqueue::new(&InWorker)).await.unwrap()).await.unwrap();
        let digests = (0..50).map(|_| Enqueue::new(&Digest { path: "missing".into() }));
        mesh.enqueue_all(digests).await.unwrap();
    };
    request.instrument(tracing::info_span!("request")).await;
    let _ = tokio::time::timeout(LIMIT, mesh.stopped()).await;
}

/// Spans by their id, each with its service.
type Spans = HashMap<Vec<u8>, (String, Span)>;

fn decode(body: Bytes, spans: &mut Spans) {
    for sent in ExportTraceServiceRequest::decode(body).unwrap().resource_spans {
        let name =
            sent.resource.unwrap().attributes.into_iter().find(|it| it.key == "service.name");
        let Some(Value::StringValue(service)) = name.unwrap().value.unwrap().value else {
            panic!()
        };
        let all = sent.scope_spans.into_iter().flat_map(|scope| scope.spans);
        spans.extend(all.map(|span| (span.span_id.clone(), (service.clone(), span))));
    }
}

/// Returns the path from the root of a span's trace to the span.
fn path(spans: &Spans, (service, span): &(String, Span)) -> String {
    let has_failed = span.status.as_ref().is_some_and(|status| status.message.contains("missing"));
    let own = format!("{service}:{}{}", span.name, if has_failed { " failed" } else { "" });
    let parent = spans.get(&span.parent_span_id).filter(|(_, it)| it.trace_id == span.trace_id);
    parent.map_or(own.clone(), |parent| format!("{} > {own}", path(spans, parent)))
}

#[test_macros::actix]
async fn request_trace_includes_spans_from_other_nodes_and_workers() {
    role::play("worker", |_| actix::System::new().block_on(worker()));
    role::play("app", |seed| actix::System::new().block_on(app(seed[0])));
    let (sender, mut bodies) = tokio::sync::mpsc::unbounded_channel();
    let collect = move |body: Bytes| {
        // The test may already have dropped the receiver.
        let _ = sender.send(body);
        HttpResponse::Ok()
    };
    let collector =
        HttpServer::new(move || App::new().route("/v1/traces", web::post().to(collect.clone())));
    let collector = collector.workers(1).disable_signals().bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", collector.addrs()[0]);
    actix_rt::spawn(collector.run());

    let folder = tempfile::tempdir().unwrap();
    let start = |command: std::process::Command| {
        let mut command = Command::from(command);
        command.current_dir(&folder).env("XDG_RUNTIME_DIR", folder.path());
        // Remove the developer's own exporter and proxy settings, which would send the spans
        // elsewhere.
        for (name, _) in std::env::vars() {
            if name.starts_with("OTEL_") || name.to_lowercase().ends_with("_proxy") {
                command.env_remove(name);
            }
        }
        command.env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint).env("OTEL_BSP_SCHEDULE_DELAY", "50");
        command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
    };
    let mut node = program::meshwork();
    node.args("node --id thief --db jobs.db --bind 127.0.0.1:0 --socket node.sock".split(' '));
    let mut node = start(node);
    let said =
        BufReader::new(node.stdout.as_mut().unwrap()).lines().next_line().await.unwrap().unwrap();
    let seed = said.split([' ', ',']).find(|word| word.starts_with("127.")).unwrap();
    let _roles = ["worker", "app"].map(|name| start(role::command(name, &[seed])));

    let expected = [
        "app:request > app:enqueue > meshwork:steal",
        "app:request > app:enqueue > meshwork:wait",
        "app:request > app:enqueue > meshwork:attempt failed",
        "app:request > app:enqueue > app:attempt > worker:job",
        "app:request > app:pass call > worker:pass",
    ];
    let (mut spans, mut paths) = (Spans::new(), BTreeSet::new());
    while !expected.iter().all(|path| paths.contains(*path)) {
        let body = tokio::time::timeout(LIMIT, bodies.recv()).await;
        decode(body.unwrap_or_else(|_| panic!("only {paths:#?}")).unwrap(), &mut spans);
        paths = spans.values().map(|span| path(&spans, span)).collect();
    }
}
