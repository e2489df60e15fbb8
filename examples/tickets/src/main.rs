//! A ticket shop on tokio, axum and sqlx. Any number of identical replicas can share its database.
//!
//! ```sh
//! DATABASE_URL=postgres://localhost/tickets cargo run --manifest-path examples/tickets/Cargo.toml
//! curl -X POST localhost:8080/berlin/orders
//! curl -X POST localhost:8080/berlin/guests
//! ```

mod jobs;

use std::time::Duration;

use anyhow::Context;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use meshwork::AnyError;
use meshwork::prelude::*;
use meshwork::web::{self, Access, Dashboard, Listener};
use sqlx::PgPool;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::jobs::{Book, Concert, Fulfil};

/// The lock lets replicas start at the same time.
const TABLES: &str = "
    SELECT pg_advisory_xact_lock(1);
    CREATE TABLE IF NOT EXISTS orders (id bigserial PRIMARY KEY, concert text NOT NULL, seat integer);
    CREATE TABLE IF NOT EXISTS payments (order_id bigint PRIMARY KEY REFERENCES orders);";

#[derive(Clone)]
struct Shop {
    mesh: Mesh,
    pool: PgPool,
}

type Reply<T> = Result<Json<T>, StatusCode>;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("DATABASE_URL").context("set DATABASE_URL to a PostgreSQL URL")?;
    let port = std::env::var("PORT").map_or(Ok(8080), |port| port.parse::<u16>());
    let listener = TcpListener::bind(("0.0.0.0", port.context("PORT is invalid")?)).await?;
    let pool = PgPool::connect(&url).await?;
    sqlx::raw_sql(TABLES).execute(&pool).await?;

    let for_days = JobOptions::new().retry_for(Duration::from_hours(72));
    let mesh = Mesh::on(Store::postgres(&url)?)
        .slots(4)
        .data(pool.clone())
        .job_with(jobs::fulfil, for_days.clone())
        .job_with(AnyError(jobs::confirm), for_days)
        .actor::<Concert, Book>()
        .start_on_own_thread()
        .await?;

    let access = Access::local();
    let socket = Listener::bind("127.0.0.1:0", &access)?;
    let dashboard = web::serve(&Dashboard::new(&mesh, access)?, socket)?;
    println!("dashboard: {}", dashboard.url());

    let app = Router::new()
        .route("/{concert}/orders", post(place_order))
        .route("/{concert}/guests", post(seat_guest))
        .with_state(Shop { mesh: mesh.clone(), pool });

    let (stop, stopping) = oneshot::channel::<()>();
    let server = axum::serve(listener, app).with_graceful_shutdown(async { _ = stopping.await });
    let stop = async move || drop(stop);
    let (served, report) = mesh.serve(server.into_future(), stop, mesh.drain_limit()).await?;
    println!("{report:?}");
    Ok(served.unwrap_or(Ok(()))?)
}

/// Stores an order and its job in one transaction, so that neither can exist without the other.
async fn place_order(State(shop): State<Shop>, Path(concert): Path<String>) -> Reply<i64> {
    let mut tx = shop.pool.begin().await.map_err(unavailable)?;
    let insert = sqlx::query_scalar("INSERT INTO orders (concert) VALUES ($1) RETURNING id");
    let order: i64 = insert.bind(&concert).fetch_one(&mut *tx).await.map_err(unavailable)?;
    let job = Enqueue::new(&Fulfil { order, concert });
    meshwork::sql::sqlx::enqueue(&mut *tx, job).await.map_err(unavailable)?;
    tx.commit().await.map_err(unavailable)?;
    Ok(Json(order))
}

/// Responds with the seat of a guest, who does not pay.
async fn seat_guest(State(shop): State<Shop>, Path(concert): Path<String>) -> Reply<i32> {
    shop.mesh.call(Concert::message(&concert, &Book)).await.map(Json).map_err(unavailable)
}

fn unavailable(error: impl Into<anyhow::Error>) -> StatusCode {
    eprintln!("a request failed: {:#}", error.into());
    StatusCode::SERVICE_UNAVAILABLE
}
