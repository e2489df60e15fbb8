//! Tests that a graceful shutdown breaks no pooled connection that is in use, whether a job or the
//! application opened it.

use std::assert_matches;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use actix_web::dev::Service;
use actix_web::{App, HttpServer, web};
use meshwork::AppRuntime;
use meshwork::prelude::*;
use meshwork_test_support::postgres::Server;
use meshwork_test_support::wait::{LIMIT, eventually};
use sqlx::postgres::{PgPool, PgPoolOptions};
use tokio::sync::Notify;

use crate::shop::Double;

/// A database pool and an HTTP pool. Each has one connection, which is opened on first use.
struct Pools {
    database: PgPool,
    http: reqwest::Client,
    url: String,
    finish_response: mpsc::Sender<()>,
    in_use: Notify,
}

fn client() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().build().unwrap()
}

impl Pools {
    fn new(server: &Server) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (finish_response, may_finish) = mpsc::channel();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            drop(listener);
            for body in ["ok", "o"] {
                BufReader::new(&stream).lines().map(Result::unwrap).find(String::is_empty).unwrap();
                write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{body}").unwrap();
            }
            may_finish.recv().unwrap();
            stream.write_all(b"k").unwrap();
        });
        let options = PgPoolOptions::new().max_connections(1);
        let database = options.connect_lazy(&server.tcp_url("postgres")).unwrap();
        Arc::new(Self { database, http: client(), url, finish_response, in_use: Notify::new() })
    }

    async fn open(&self) -> String {
        sqlx::query("SELECT 1").execute(&self.database).await.unwrap();
        self.http.get(&self.url).send().await.unwrap().text().await.unwrap()
    }

    /// Begins a transaction and a request, and finishes them after `stop`.
    async fn use_across(&self, stop: impl Future) {
        let transaction = self.database.begin().await.unwrap();
        let mut response = None;
        eventually("the connection is back in its pool", async || {
            response = self.http.get(&self.url).send().await.ok();
            response.is_some()
        })
        .await;
        self.in_use.notify_one();
        stop.await;
        // Give a stopping runtime time to close its connections.
        tokio::time::sleep(Duration::from_millis(100)).await;
        self.finish_response.send(()).unwrap();
        assert_eq!(response.unwrap().text().await.unwrap(), "ok");
        transaction.commit().await.unwrap();
    }
}

#[actix::test]
async fn connections_opened_by_a_request_stay_usable_in_a_job_during_shutdown() {
    stop_during_a_job(false).await;
}

#[actix::test]
async fn connections_opened_in_the_app_runtime_stay_usable_after_the_server_stops() {
    stop_during_a_job(true).await;
}

/// Stops the service while a job uses pooled connections. If `is_awaited` is set, the test awaits
/// the job's outcome, and the server stops before the job finishes. The connections then survive
/// only because they were opened under `AppRuntime::enter`.
async fn stop_during_a_job(is_awaited: bool) {
    async fn hold(_: Double, pools: Data<Arc<Pools>>, cx: JobContext) -> Result<u64, JobError> {
        pools.use_across(cx.shutting_down()).await;
        Ok(0)
    }
    async fn request(pools: web::Data<Pools>) -> String {
        pools.open().await
    }
    let database = Server::start(false);
    let (pools, store) =
        (Pools::new(&database), Store::postgres(&database.url("postgres")).unwrap());
    let mesh = Mesh::on(store).data(pools.clone()).job(hold).start().await.unwrap();
    let (runtime, shared) = (AppRuntime::current(), web::Data::from(pools.clone()));
    let server = HttpServer::new(move || {
        // Here, `current()` is the actix worker's own runtime, so `enter` has no effect with it.
        let runtime = if is_awaited { runtime.clone() } else { AppRuntime::current() };
        let app = App::new().app_data(shared.clone()).route("/", web::get().to(request));
        app.wrap_fn(move |request, next| runtime.enter(next.call(request)))
    });
    let server = server.workers(1).bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", server.addrs()[0]);
    let server = server.disable_signals().run();
    let handle = server.handle();
    let user = async {
        assert_eq!(client().get(url).send().await.unwrap().text().await.unwrap(), "ok");
        let ticket = mesh.enqueue(Enqueue::new(&Double(0))).await.unwrap();
        tokio::time::timeout(LIMIT, pools.in_use.notified()).await.unwrap();
        assert_eq!(mesh.drain_node(mesh.id()).await, Ok(true));
        if is_awaited {
            _ = mesh.outcome(&ticket).await;
        }
    };
    let (served, ()) = tokio::join!(mesh.serve(server, move || handle.stop(true), LIMIT), user);
    assert_matches!(served, Ok((Some(Ok(())), _)));
    assert_eq!(
        database.ask("postgres", "SELECT concat(state, error) FROM meshwork.job"),
        "succeeded"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn connections_opened_by_a_job_stay_usable_after_the_node_shuts_down() {
    async fn open(_: Double, pools: Data<Arc<Pools>>) -> Result<u64, JobError> {
        pools.open().await;
        Ok(0)
    }
    let database = Server::start(false);
    let pools = Pools::new(&database);
    let node = Mesh::on(Store::memory()).data(pools.clone()).job(open);
    let mesh = node.start_on_own_thread().await.unwrap();
    mesh.call(Enqueue::new(&Double(0))).await.unwrap();
    pools.use_across(mesh.shutdown(LIMIT)).await;
}
