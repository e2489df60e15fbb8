//! The shop's jobs: an order is charged, waits a moment, and is then packed and shipped.

use std::time::Duration;

use meshwork::prelude::*;
use serde::{Deserialize, Serialize};
use sqlx::{AssertSqlSafe, PgPool};

/// The time in which a customer could still cancel. A real shop would wait an hour.
const COOLING_OFF: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub struct Fulfil {
    pub order: i64,
    pub products: Vec<String>,
}

impl Job for Fulfil {
    const NAME: &'static str = "fulfil";
    type Output = i64;
}

/// Runs at least twice, before and after its sleep, but charges and fans out only once.
pub async fn fulfil(job: Fulfil, pool: Data<PgPool>, cx: FlowContext) -> Result<i64, JobError> {
    let Fulfil { order, products } = job;
    let charge = "INSERT INTO payments SELECT $1, coalesce(sum(cents), 0) \
                  FROM items JOIN products ON name = product WHERE order_id = $1 RETURNING cents";
    let cents: i64 = cx
        .step_in_own_transaction("charge", async move |_, recorder| {
            let mut tx = pool.begin().await?;
            let cents = sqlx::query_scalar(charge).bind(order).fetch_one(&mut *tx).await?;
            let statement = recorder.statement(&cents)?;
            let store_step = sqlx::query(AssertSqlSafe(statement.sql()));
            store_step.bind(statement.parameter()).execute(&mut *tx).await?;
            tx.commit().await?;
            Ok(statement)
        })
        .await?;

    cx.sleep("cooling off", COOLING_OFF).await?;

    cx.step("fan out", async move |step| {
        // Named children inherit the tenant, and are not duplicated if the step is retried.
        let (job, mut batch) = (step.job(), Batch::new());
        for (nth, product) in products.iter().cloned().enumerate() {
            batch.push(job.child(format!("pack/{nth}"), Pack { product }));
        }
        batch.then(job.child("ship", Ship { order }));
        job.enqueue_batch(batch).await?;
        Ok(())
    })
    .await?;
    Ok(cents)
}

#[derive(Serialize, Deserialize)]
pub struct Pack {
    product: String,
}

impl Job for Pack {
    const NAME: &'static str = "pack";
    const QUEUE: &'static str = "warehouse";
    type Output = String;
}

pub async fn pack(Pack { product }: Pack) -> Result<String, JobError> {
    Ok(format!("a box with a {product}"))
}

#[derive(Serialize, Deserialize)]
pub struct Ship {
    order: i64,
}

impl Job for Ship {
    const NAME: &'static str = "ship";
    type Output = ();
}

pub async fn ship(Ship { order }: Ship, pool: Data<PgPool>) -> Result<(), JobError> {
    let ship = sqlx::query("UPDATE orders SET shipped = true WHERE id = $1");
    ship.bind(order).execute(&*pool).await?;
    Ok(())
}

#[derive(Serialize, Deserialize)]
pub struct Revenue;

impl Job for Revenue {
    const NAME: &'static str = "revenue";
    type Output = i64;
}

pub async fn revenue(_: Revenue, pool: Data<PgPool>) -> Result<i64, JobError> {
    let total = sqlx::query_scalar("SELECT coalesce(sum(cents), 0)::bigint FROM payments");
    Ok(total.fetch_one(&*pool).await?)
}
