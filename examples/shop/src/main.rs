//! A multi-tenant shop on actix-web and sqlx. Its tables hold only its own data: it needs no outbox,
//! no table of steps and no SQL for jobs.
//!
//! ```sh
//! export DATABASE_URL=postgres://localhost/shop
//! cargo run --manifest-path examples/shop/Cargo.toml -- serve 127.0.0.1:8080
//! curl localhost:8080/acme/orders --json '["kettle", "mug"]'
//! cargo run --manifest-path examples/shop/Cargo.toml -- revenue
//! ```

mod jobs;

use std::error::Error;
use std::net::TcpListener;

use actix_web::dev::Service;
use actix_web::error::{ErrorBadRequest, ErrorInternalServerError};
use actix_web::{App, HttpServer, post, web};
use meshwork::periodic::CatchUp;
use meshwork::prelude::*;
use meshwork::{AppRuntime, Client, Schedule};
use sqlx::PgPool;

use crate::jobs::{Fulfil, Revenue};

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS products (name text PRIMARY KEY, cents bigint NOT NULL);
    CREATE TABLE IF NOT EXISTS orders (id bigserial PRIMARY KEY, tenant text NOT NULL, shipped boolean);
    CREATE TABLE IF NOT EXISTS items (order_id bigint REFERENCES orders, product text REFERENCES products);
    CREATE TABLE IF NOT EXISTS payments (order_id bigint REFERENCES orders, cents bigint NOT NULL);
    INSERT INTO products VALUES ('kettle', 2500), ('mug', 600) ON CONFLICT DO NOTHING;";

#[actix_web::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::var("DATABASE_URL").map_err(|_| "set DATABASE_URL to a PostgreSQL URL")?;
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [command, address] if command == "serve" => serve(&url, address).await,
        [command] if command == "revenue" => print_revenue(&url).await,
        _ => Err("usage: shop serve HOST:PORT, or shop revenue".into()),
    }
}

async fn serve(url: &str, address: &str) -> Result<(), Box<dyn Error>> {
    let pool = PgPool::connect(url).await?;
    sqlx::raw_sql(TABLES).execute(&pool).await?;

    // If the service is down at 02:30, the report runs when it is back.
    let nightly = Schedule::cron("30 2 * * *")?.catch_up(CatchUp::Latest)?;
    let mesh = Mesh::builder("shop")
        .store(Store::postgres(url)?)
        .data(pool.clone())
        .job(jobs::fulfil)
        .job(jobs::pack)
        .job(jobs::ship)
        .job(jobs::revenue)
        .queues(["default", "warehouse"])
        .queue_slots("warehouse", 2)
        .periodic("nightly-revenue", nightly, |_| Revenue)
        .start()
        .await?;

    let listener = TcpListener::bind(address)?;
    println!("listening on {}", listener.local_addr()?);
    let (pool, runtime) = (web::Data::new(pool), AppRuntime::current());
    let server = HttpServer::new(move || {
        let runtime = runtime.clone();
        let app = App::new().app_data(pool.clone()).service(place_order);
        // Open database connections on the main runtime, so that jobs can still use them after the
        // server's workers have stopped.
        app.wrap_fn(move |request, next| runtime.enter(next.call(request)))
    });
    let server = server.listen(listener)?.disable_signals().run();
    let handle = server.handle();
    let (served, _) = mesh.serve(server, move || handle.stop(true), mesh.drain_limit()).await?;
    Ok(served.unwrap_or(Ok(()))?)
}

/// Stores an order and its job in one transaction, so that neither can exist without the other.
#[post("/{tenant}/orders")]
async fn place_order(
    tenant: web::Path<String>,
    products: web::Json<Vec<String>>,
    pool: web::Data<PgPool>,
) -> actix_web::Result<web::Json<i64>> {
    let mut tx = pool.begin().await.map_err(ErrorInternalServerError)?;
    let order = sqlx::query_scalar("INSERT INTO orders (tenant) VALUES ($1) RETURNING id")
        .bind(tenant.as_str())
        .fetch_one(&mut *tx)
        .await
        .map_err(ErrorInternalServerError)?;

    let job = Enqueue::new(&Fulfil { order, products: products.clone() }).tenant(tenant.as_str());
    meshwork::sql::sqlx::enqueue(&mut *tx, job).await.map_err(ErrorBadRequest)?;

    // An unknown product violates the foreign key, which rolls back the job too.
    sqlx::query("INSERT INTO items SELECT $1, unnest($2::text[])")
        .bind(order)
        .bind(&*products)
        .execute(&mut *tx)
        .await
        .map_err(ErrorBadRequest)?;
    tx.commit().await.map_err(ErrorInternalServerError)?;
    Ok(web::Json(order))
}

/// Prints the revenue, which the running service computes. This command starts no node.
async fn print_revenue(url: &str) -> Result<(), Box<dyn Error>> {
    let client = Client::connect(Store::postgres(url)?).await?;
    let ticket = client.enqueue(Revenue).await?;
    println!("{} cents", client.outcome(&ticket).await?.into_result()?);
    Ok(())
}
