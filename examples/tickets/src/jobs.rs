//! The service's jobs: an order is charged, gets a seat from its concert's actor, and is confirmed.

use anyhow::Context;
use meshwork::prelude::*;
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

#[derive(Serialize, Deserialize)]
pub struct Fulfil {
    pub order: i64,
    pub concert: String,
}

impl Job for Fulfil {
    const NAME: &'static str = "fulfil";
    type Output = ();
}

pub async fn fulfil(job: Fulfil, pool: Data<PgPool>, cx: JobContext) -> Result<(), JobError> {
    let Fulfil { order, concert } = job;
    cx.step("charge", async { Ok(charge(&pool, order).await?) }).await?;
    let booking = cx.start_child("book", Concert::message(&concert, &Book)).await?;
    let seat = cx.outcome("booked", &booking).await?.into_result();
    let seat = seat.map_err(JobError::permanent_from)?;
    cx.enqueue_detached("confirm", Enqueue::new(&Confirm { order, seat })).await?;
    Ok(())
}

/// Stands in for a payment provider. It is idempotent, because a crash can repeat a step.
async fn charge(pool: &PgPool, order: i64) -> anyhow::Result<()> {
    let charge = sqlx::query("INSERT INTO payments VALUES ($1) ON CONFLICT DO NOTHING");
    charge.bind(order).execute(pool).await.context("cannot charge the order")?;
    Ok(())
}

#[derive(Serialize, Deserialize)]
pub struct Confirm {
    order: i64,
    seat: i32,
}

impl Job for Confirm {
    const NAME: &'static str = "confirm";
    type Output = ();
}

pub async fn confirm(job: Confirm, pool: Data<PgPool>) -> anyhow::Result<()> {
    let update = sqlx::query("UPDATE orders SET seat = $1 WHERE id = $2");
    update.bind(job.seat).bind(job.order).execute(&*pool).await.context("cannot confirm")?;
    Ok(())
}

/// Gives out each seat of one concert exactly once.
#[derive(Default, Serialize, Deserialize)]
pub struct Concert {
    sold: i32,
}

impl DurableActor for Concert {
    const NAME: &'static str = "concert";
}

#[derive(Serialize, Deserialize)]
pub struct Book;

impl Job for Book {
    const NAME: &'static str = "book";
    type Output = i32;
}

impl Handles<Book> for Concert {
    async fn handle(&mut self, _: Book, _: &mut DurableContext<Self>) -> Result<i32, JobError> {
        self.sold += 1;
        Ok(self.sold)
    }
}
