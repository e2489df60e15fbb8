//! A ticket shop on tokio, axum and sqlx. Any number of identical replicas can share its database.
//!
//! ```sh
//! export ADMIN_TOKEN=$(openssl rand -hex 32)
//! DATABASE_URL=postgres://localhost/tickets cargo run --manifest-path examples/tickets/Cargo.toml
//! curl -X POST localhost:8080/berlin/orders
//! curl -X POST localhost:8080/berlin/guests
//! ```

use anyhow::Context;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use meshwork::prelude::*;
use meshwork::web::{self, Access, Dashboard};
use sqlx::PgPool;
use tickets::{Book, Concert};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

#[derive(Clone)]
struct Shop {
    mesh: Mesh,
    pool: PgPool,
}

type Reply<T> = Result<Json<T>, StatusCode>;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    // Dead jobs and halted flows are logged as errors.
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let url = std::env::var("DATABASE_URL").context("set DATABASE_URL to a PostgreSQL URL")?;
    let token = std::env::var("ADMIN_TOKEN").context("set ADMIN_TOKEN to a long secret")?;
    let port = std::env::var("PORT").map_or(Ok(8080), |port| port.parse::<u16>());
    let listener = TcpListener::bind(("0.0.0.0", port.context("PORT is invalid")?)).await?;
    let pool = PgPool::connect(&url).await?;

    let store = Store::parse(&url)?;
    sqlx::migrate!().run(&pool).await?;
    meshwork::stores::migrate(&store).await?;
    let mesh = tickets::node(store, pool.clone()).start_on_own_thread().await?;

    let dashboard = Dashboard::new(&mesh, Access::token(&token)?)?;
    let app = Router::new()
        .nest_service("/admin/jobs", web::service(&dashboard)?)
        .route("/{concert}/orders", post(place_order))
        .route("/{concert}/guests", post(seat_guest))
        .with_state(Shop { mesh: mesh.clone(), pool });
    println!("dashboard: http://127.0.0.1:{}/admin/jobs/", listener.local_addr()?.port());

    let (stop, stopping) = oneshot::channel::<()>();
    let server = axum::serve(listener, app).with_graceful_shutdown(async { _ = stopping.await });
    let stop = async move || {
        dashboard.close();
        drop(stop);
    };
    let (served, report) = mesh.serve(server.into_future(), stop, mesh.drain_limit()).await?;
    println!("{report:?}");
    Ok(served.unwrap_or(Ok(()))?)
}

async fn place_order(State(shop): State<Shop>, Path(concert): Path<String>) -> Reply<i64> {
    tickets::place_order(&shop.pool, concert).await.map(Json).map_err(unavailable)
}

/// Responds with the seat of a guest, who does not pay.
async fn seat_guest(State(shop): State<Shop>, Path(concert): Path<String>) -> Reply<i32> {
    shop.mesh.call(Concert::message(&concert, &Book)).await.map(Json).map_err(unavailable)
}

fn unavailable(error: impl Into<anyhow::Error>) -> StatusCode {
    eprintln!("a request failed: {:#}", error.into());
    StatusCode::SERVICE_UNAVAILABLE
}
