//! The service's jobs: an order is charged, gets a seat from its concert's actor, and is confirmed.

use anyhow::Context;
use meshwork::prelude::*;
use meshwork::{AnyError, MeshBuilder};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

/// Configures a node, for `main` and for the tests.
pub fn node(store: Store, pool: PgPool) -> MeshBuilder {
    Mesh::on(store)
        .slots(4)
        .data(pool)
        .job(fulfil)
        .job(AnyError(confirm))
        .durable_actor::<Concert>()
}

/// Stores an order and its job in one transaction, so that neither can exist without the other.
pub async fn place_order(pool: &PgPool, concert: String) -> anyhow::Result<i64> {
    let mut tx = pool.begin().await?;
    let insert = sqlx::query_scalar("INSERT INTO orders (concert) VALUES ($1) RETURNING id");
    let order: i64 = insert.bind(&concert).fetch_one(&mut *tx).await?;
    let job = Enqueue::new(&Fulfil { order, concert }).unique(order.to_string());
    meshwork::sql::sqlx::enqueue(&mut *tx, job).await?;
    tx.commit().await?;
    Ok(order)
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "fulfil")]
pub struct Fulfil {
    pub order: i64,
    pub concert: String,
}

pub async fn fulfil(job: Fulfil, pool: Data<PgPool>, cx: FlowContext) -> Result<(), JobError> {
    let Fulfil { order, concert } = job;
    cx.step("charge", async move |_| Ok(charge(&pool, order).await?)).await?;
    let seat = cx.call("book", Concert::message(&concert, &Book)).await?;
    cx.start_detached("confirm", Confirm { order, seat }).await?;
    Ok(())
}

/// Stands in for a payment provider. It is idempotent, because a crash can repeat a step.
async fn charge(pool: &PgPool, order: i64) -> anyhow::Result<()> {
    let charge = sqlx::query("INSERT INTO payments VALUES ($1) ON CONFLICT DO NOTHING");
    charge.bind(order).execute(pool).await.context("cannot charge the order")?;
    Ok(())
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "confirm")]
pub struct Confirm {
    order: i64,
    seat: i32,
}

pub async fn confirm(job: Confirm, pool: Data<PgPool>) -> anyhow::Result<()> {
    let update = sqlx::query("UPDATE orders SET seat = $1 WHERE id = $2");
    update.bind(job.seat).bind(job.order).execute(&*pool).await.context("cannot confirm")?;
    Ok(())
}

/// Gives out each seat of one concert exactly once.
#[derive(Default, Serialize, Deserialize, DurableActor)]
#[actor(name = "concert", messages(Book))]
pub struct Concert {
    sold: i32,
}

#[derive(Serialize, Deserialize, Job)]
#[job(name = "book", output = i32)]
pub struct Book;

impl Handles<Book> for Concert {
    async fn handle(&mut self, _: Book, _: &mut DurableContext<Self>) -> Result<i32, JobError> {
        self.sold += 1;
        Ok(self.sold)
    }
}
