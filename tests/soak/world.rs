//! The people and services around the shop: customers, the payment provider and the operator.

use std::collections::HashSet;
use std::time::Duration;

use fastrand::Rng;
use meshwork::admin::{FoundJob, JobQuery, JobStatus};
use meshwork::{Client, DurableActor, JobId, SendSignal, SignalError};
use meshwork_test_support::program;
use tokio::time::{Instant, sleep, sleep_until};

use crate::database::retry_until_ok;
use crate::ledger::{self, Action, Event, Order, OrderScenario};
use crate::shop::{CUSTOMERS, Cart, CartEvent, Confirmed};

/// Places `rate` orders per second, whether or not the shop keeps up.
pub(crate) async fn customers(client: &Client, length: Duration, rate: f64, mut rng: Rng) {
    let (began, mut fates) = (Instant::now(), Vec::new());
    for number in 0..(length.as_secs_f64() * rate) as u64 {
        sleep_until(began + Duration::from_secs_f64((number as f64 + rng.f64()) / rate)).await;
        // Draw from shuffled sets of 16, so that every part of the run gets the same mix of
        // scenarios.
        if fates.is_empty() {
            fates = vec![
                OrderScenario::LostReply,
                OrderScenario::Bounced,
                OrderScenario::Unconfirmed,
                OrderScenario::Refused,
                OrderScenario::OutOfStock,
            ];
            fates.resize(16, OrderScenario::Smooth);
            rng.shuffle(&mut fates);
        }
        let fate = fates.pop().expect("a fate is left");
        let order =
            Order { number, customer: rng.u64(..CUSTOMERS), cents: rng.u64(100..10_000), fate };
        Event::Placed(order).record();
        let message = Cart::message(number.to_string(), &CartEvent::Add(order));
        retry_until_ok(async || client.enqueue(message.clone()).await).await;
    }
}

/// Reacts to each payment in the ledger. Never returns.
pub(crate) async fn provider(client: Client) {
    let mut entries = ledger::follow();
    loop {
        match entries.next() {
            Some((_, Event::Called { order, action: Action::Pay, job, .. }))
                if order.fate != OrderScenario::Unconfirmed =>
            {
                actix::spawn(after_payment(client.clone(), order, job));
            }
            Some(_) => {}
            None => sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn after_payment(client: Client, order: Order, flow: JobId) {
    // Each webhook is sent twice. The first copy can arrive before or after the flow begins to
    // wait.
    for _ in 0..2 {
        sleep(Duration::from_millis(order.cents % 500)).await;
        retry_until_ok(async || {
            match client.signal(SendSignal::new(flow, &Confirmed).id("event")).await {
                Ok(_) | Err(SignalError::Finished(_)) => Ok(()),
                Err(error) => Err(error),
            }
        })
        .await;
    }
    if order.fate == OrderScenario::OutOfStock {
        sleep(Duration::from_millis(order.cents % 3_000)).await;
        let cancelled = retry_until_ok(async || client.cancel_all(vec![flow]).await).await;
        Event::Met("cancelled orders".to_owned(), cancelled.len()).record();
    }
}

pub(crate) async fn search(client: &Client, query: &JobQuery) -> Vec<FoundJob> {
    let (mut jobs, mut cursor) = (Vec::new(), None);
    loop {
        let page = retry_until_ok(async || client.search(query, cursor.clone(), 200).await).await;
        jobs.extend(page.jobs);
        cursor = page.next;
        if cursor.is_none() {
            return jobs;
        }
    }
}

/// Retries bounced receipts and the flows that a rollback has halted, and reports other failures. Never returns.
pub(crate) async fn retry(client: Client) {
    let (mut dead, mut halted, mut reported) =
        (JobQuery::default(), JobQuery::default(), HashSet::new());
    dead.statuses = vec![JobStatus::Dead];
    halted.halted = true;
    loop {
        sleep(Duration::from_secs(5)).await;
        for job in [search(&client, &dead).await, search(&client, &halted).await].concat() {
            let error = job.error.as_deref().unwrap_or_default();
            let is_planned = error.contains(if job.halted { "version" } else { "planned: " });
            if !is_planned && reported.insert(job.id) {
                Event::Problem(format!("a job failed unexpectedly: {job:?}")).record();
            }
            if job.halted || error.contains("bounced") {
                let retried = retry_until_ok(async || client.retry_all(vec![job.id]).await).await;
                let name = if job.halted { "resumed flows" } else { "retried receipts" };
                Event::Met(name.to_owned(), retried.len()).record();
            }
        }
    }
}

/// Runs `meshwork prune` once in each quarter, which leaves most deletions to retention.
pub(crate) async fn prune(database: &str, quarter: Duration) {
    let began = Instant::now();
    for number in 0..4 {
        sleep_until(began + quarter * number + quarter * 9 / 10).await;
        let output = retry_until_ok(async || {
            let mut command = program::meshwork();
            command.args(["prune", "--json", "--older-than", "1m", "--db", database]);
            let output =
                tokio::process::Command::from(command).output().await.expect("the command starts");
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            output.status.success().then_some(output.stdout).ok_or(error)
        })
        .await;
        for line in serde_json::Deserializer::from_slice(&output).into_iter::<serde_json::Value>() {
            let jobs = line.expect("JSON")["removed"].as_u64().expect("a count");
            Event::Met("pruned jobs".to_owned(), jobs as usize).record();
        }
    }
}
