//! The route that follows a job: its state, its progress, its output and its outcome.

use std::time::Duration;

use actix_rt::time::timeout;
use futures_util::stream::{self, StreamExt};
use meshwork_actors::output::poller::OutputPoller;
use meshwork_protocol::classify;
use meshwork_protocol::id::HandlerName;
use meshwork_protocol::job::JobState;
use meshwork_protocol::job::progress::Progress;
use meshwork_protocol::output::entry::{OutputEntry, RawItem};
use meshwork_protocol::redaction::Redacted;
use serde::Serialize;
use serde_json::json;

use super::outcome::OutcomeBody;
use super::request::{ApiRequest, ApiResult};
use super::response::{ApiResponse, ServerEvent};
use crate::jobs::follow::tail;
use crate::jobs::follow::tail::TailEvent;
use crate::web::access;
use crate::web::dashboard::{Shared, WaiterKind};
use crate::web::request_limiter::RequestGuard;

/// The interval at which an idle event stream sends a comment line. This keeps proxies from closing
/// the stream, and detects a client that has disconnected.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The id of the event that carries the outcome. An `EventSource` sends this id back when it
/// reconnects.
const OUTCOME_ID: &str = "outcome";

#[derive(Serialize)]
struct StateUpdate {
    state: JobState,
    progress: Option<Progress>,
}

classify! { StateUpdate: public(state), progress => nested() }

struct Emitted {
    handler: HandlerName,
    item: RawItem,
}

classify! { Emitted: public(handler), item => item(handler.as_str()) }

pub(super) async fn follow(call: ApiRequest) -> ApiResult {
    let (id, from) = (call.job()?, call.query.number("from", 0..=u64::MAX)?);
    let last = access::header(&call.request, "last-event-id");
    // The client already has the outcome. Status 204 stops an `EventSource`, which otherwise
    // reconnects whenever a stream ends.
    if last == Some(OUTCOME_ID) {
        return Ok(ApiResponse::no_content());
    }
    // `Last-Event-ID` overrides the `from` parameter, because an `EventSource` reconnects with its
    // original URL.
    let from = last.and_then(|id| id.parse::<u64>().ok()?.checked_add(1)).or(from).unwrap_or(0);
    let page = call.page;
    let guards = (page.admit_waiter(WaiterKind::Reader)?, RequestGuard::of(&call.request));
    let closed = page.closed();
    let job = page.look_up(async move |admin| OutcomeBody::read(admin, id).await).await?;
    let events = match page.source.node() {
        Some(node) => node.backend.tail(job.id, Some(from)),
        None => tail::events(OutputPoller::start(page.source.store()), None, job.id, Some(from)),
    };
    let events = events.map(move |event| match event {
        Ok(event) => render(&page, &job, event),
        Err(error) => {
            let failure = Redacted::public(json!({ "error": error.to_string() }));
            ServerEvent::new("failure", None, &failure)
        }
    });
    let body = stream::unfold((events, guards), async |(mut events, guards)| {
        let next = timeout(KEEP_ALIVE, events.next()).await;
        Some((next.unwrap_or(Some(ServerEvent::comment()))?, (events, guards)))
    });
    Ok(ApiResponse::events(body.take_until(closed)))
}

fn render(page: &Shared, job: &OutcomeBody, event: TailEvent) -> ServerEvent {
    match event {
        TailEvent::Row(row) if row.recorded.is_some() => {
            let outcome = page.redact(job.clone().with(row.recorded));
            ServerEvent::new("outcome", Some(OUTCOME_ID), &outcome)
        }
        TailEvent::Row(row) => {
            let update = page.redact(StateUpdate { state: row.state, progress: row.progress });
            ServerEvent::new("update", None, &update)
        }
        TailEvent::Entry(OutputEntry::Item(item)) => {
            let id = item.offset.to_string();
            let emitted = page.redact(Emitted { handler: job.handler.clone(), item });
            ServerEvent::new("item", Some(&id), &emitted.view(|it| &it.item))
        }
        TailEvent::Entry(OutputEntry::Reset(reset)) => {
            ServerEvent::new("reset", Some(&reset.offset.to_string()), &Redacted::public(reset))
        }
        TailEvent::Missed(count) => {
            ServerEvent::new("missed", None, &Redacted::public(json!({ "count": count })))
        }
    }
}
