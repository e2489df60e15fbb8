//! A node with its web server, which streams the actor's states and the flow's output as server-sent events.

use std::io;
use std::time::Duration;

use actix_rt::time::sleep;
use actix_web::error::{ErrorBadRequest, ErrorServiceUnavailable};
use actix_web::web::{self, Bytes, Data, Json, Path};
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, Result, Route};
use futures_util::{Stream, StreamExt};
use meshwork::live::OutputUpdate;
use meshwork::{DurableActor, Handles, Job, JobId, Mesh, Store, Tenant, Ticket};
use serde::Serialize;

use crate::lot::{Bid, Lot, Open, RESERVE, Settle, register};

const KEY: &str = "vase";
const CALL_RETRIES: u32 = 20;

/// Prints the node's addresses for the parent process, and serves until that process exits.
pub(crate) async fn run(name: &str, seeds: &[String]) -> anyhow::Result<()> {
    let node = Mesh::builder(name).bind("127.0.0.1:0").seeds(seeds).store(Store::sqlite("jobs.db"));
    let mesh = Data::new(register(node.lease_term(Duration::from_secs(3))).start().await?);
    let gossip = mesh.gossip_addr();
    let page = include_str!("page/index.html")
        .replace("{NODE}", name)
        .replace("{RESERVE}", &RESERVE.to_string());
    let app = move || {
        App::new()
            .app_data(mesh.clone())
            .route("/", file("text/html", &page))
            .route("/auction.css", file("text/css", include_str!("page/auction.css")))
            .route("/auction.js", file("text/javascript", include_str!("page/auction.js")))
            .route("/open", web::post().to(call::<Open>))
            .route("/bids", web::post().to(call::<Bid>))
            .route("/lot", web::get().to(states))
            .route("/settlements/{id}", web::get().to(output))
    };
    let server = HttpServer::new(app).workers(1).disable_signals().bind("127.0.0.1:0")?;
    println!("{} {gossip}", server.addrs()[0]);
    actix_rt::spawn(server.run());
    actix_rt::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    std::process::exit(0)
}

/// Sends the request's body to the actor, and responds with the reply.
async fn call<M: Job>(mesh: Data<Mesh>, Json(message): Json<M>) -> Result<HttpResponse>
where
    Lot: Handles<M>,
{
    let (message, mut retries) = (Lot::message::<M>(KEY, &message), 0..CALL_RETRIES);
    loop {
        // Retrying is safe: each clone has the same id, so the message is applied only once.
        match mesh.call(message.clone()).await {
            Ok(reply) => return Ok(HttpResponse::Ok().json(reply)),
            Err(error) if retries.next().is_none() => return Err(ErrorServiceUnavailable(error)),
            Err(_) => sleep(Duration::from_millis(250)).await,
        }
    }
}

/// Streams the actor's committed states, whichever node runs it.
async fn states(mesh: Data<Mesh>) -> Result<HttpResponse> {
    let states = mesh.watch_actor::<Lot>(&Tenant::default_tenant(), KEY).await;
    Ok(respond(states.map_err(ErrorServiceUnavailable)?.map(|delivery| event(None, &delivery))))
}

/// Streams the flow's output. A browser that reconnects resumes after the last event that it received.
async fn output(mesh: Data<Mesh>, id: Path<String>, request: HttpRequest) -> Result<HttpResponse> {
    let ticket = Ticket::<Settle>::of(id.parse::<JobId>().map_err(ErrorBadRequest)?);
    let last = request.headers().get("last-event-id");
    let from = last.and_then(|it| it.to_str().ok()?.parse::<u64>().ok()?.checked_add(1));
    Ok(respond(mesh.output::<String, _>(&ticket, from.unwrap_or(0)).map(|update| {
        let update = update?;
        let offset = match &update {
            OutputUpdate::Item(item) => Some(item.offset),
            OutputUpdate::Reset(reset) => Some(reset.offset),
            _ => None,
        };
        event(offset, &update)
    })))
}

fn event(id: Option<u64>, data: &impl Serialize) -> anyhow::Result<Bytes> {
    let id = id.map_or_default(|id| format!("id: {id}\n"));
    Ok(format!("{id}data: {}\n\n", serde_json::to_string(data)?).into())
}

fn respond(events: impl Stream<Item = anyhow::Result<Bytes>> + 'static) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/event-stream")
        .insert_header(("cache-control", "no-store"))
        .streaming(events)
}

fn file(content_type: &'static str, text: &str) -> Route {
    let body = Bytes::from(text.to_owned());
    web::get().to(move || {
        std::future::ready(HttpResponse::Ok().content_type(content_type).body(body.clone()))
    })
}
