//! Serves an actix-web app in which one busy tenant cannot delay the others.
//!
//! Run it with `cargo run --example fair_web [ADDRESS]`. Then start 50 endless downloads for one
//! tenant, and time a request of another:
//!
//! ```text
//! curl -sZ --parallel-immediate -H 'x-tenant: loud' 'localhost:8080/primes?[1-50]' >/dev/null &
//! curl -w '%{time_total} s\n' -H 'x-tenant: quiet' localhost:8080/
//! curl localhost:8080/usage
//! ```

use std::sync::Mutex;

use actix_web::dev::ServiceRequest;
use actix_web::web::{self, Bytes, Data};
use actix_web::{App, HttpResponse};
use futures_util::stream;
use meshwork::fair::Ledger;
use meshwork::web::fair::{FairServer, Tenants};

/// Returns the tenant of a request. A real server would use an authenticated identity.
fn tenant(request: &ServiceRequest) -> String {
    let header = request.headers().get("x-tenant");
    header.and_then(|name| name.to_str().ok()).unwrap_or("anonymous").to_owned()
}

/// Streams prime numbers without ever waiting, which would monopolize a stock server's worker.
async fn primes() -> HttpResponse {
    let primes = (2_u64..).filter(|n| (2..=n.isqrt()).all(|divisor| n % divisor != 0));
    let lines = primes.map(|prime| Ok::<_, !>(Bytes::from(format!("{prime}\n"))));
    HttpResponse::Ok().streaming(stream::iter(lines))
}

async fn usage(ledger: Data<Mutex<Ledger<String>>>) -> String {
    format!("{:#?}\n", ledger.lock().expect("no thread panics while it holds the lock"))
}

#[actix_web::main]
async fn main() -> std::io::Result<()> {
    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:8080".into());
    let ledger = Data::new(Mutex::new(Ledger::<String>::default()));
    let server = FairServer::new(move || {
        App::new()
            .wrap(Tenants::new(tenant).ledger(ledger.clone().into_inner()))
            .app_data(ledger.clone())
            .route("/", web::get().to(async || "good day\n"))
            .route("/primes", web::get().to(primes))
            .route("/usage", web::get().to(usage))
    })
    .workers(1)
    .shutdown_timeout(1)
    .bind(address)?;
    println!("listening on http://{}", server.addrs()[0]);
    server.run().await
}
