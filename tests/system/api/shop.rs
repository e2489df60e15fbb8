//! An application that embeds a node, and mounts its dashboard behind its own session middleware.

use std::time::Duration;

use actix_web::dev::Service;
use actix_web::{App, HttpMessage, HttpServer};
use meshwork::prelude::*;
use meshwork::web::{Access, Dashboard};
use meshwork::{Schedule, Store};
use meshwork_test_support::web::TOKEN;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::client::Api;

/// A job that stores its arguments as a step. If they have an `error` field, it fails with that
/// error. Otherwise it returns them.
#[derive(Serialize, Deserialize)]
pub(super) struct Echo(pub(super) Value);

impl Job for Echo {
    const NAME: &'static str = "echo";
    type Output = Value;
}

pub(super) async fn echo(Echo(arguments): Echo, cx: FlowContext) -> Result<Value, JobError> {
    let copy = cx.step("copy", async move |_| Ok(arguments.clone())).await?;
    match copy["error"].as_str() {
        Some(error) => Err(JobError::permanent(error.to_owned())),
        None => Ok(copy),
    }
}

/// Accepts only a number as its arguments.
#[derive(Serialize, Deserialize)]
struct Count(u64);

impl Job for Count {
    const NAME: &'static str = "count";
    type Output = ();
}

async fn count(_: Count, _: JobContext) -> Result<(), JobError> {
    Ok(())
}

/// The account name that the middleware extracts from the cookie `account`.
#[derive(Clone)]
pub(super) struct Account(pub(super) String);

pub(super) struct Shop {
    pub(super) mesh: Mesh,
    pub(super) dashboard: Dashboard,
    pub(super) anonymous: Api,
    /// A client that sends the operator's token.
    pub(super) api: Api,
    _folder: Option<TempDir>,
}

impl Shop {
    pub(super) async fn open() -> Self {
        Self::start(None, |access| access).await
    }

    /// Starts the node `a`, on SQLite unless a store is given.
    pub(super) async fn start(store: Option<Store>, policy: impl FnOnce(Access) -> Access) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = store.unwrap_or_else(|| Store::sqlite(folder.path().join("jobs.db")));
        let yearly = Schedule::cron("0 0 1 1 *").unwrap();
        let builder = Mesh::builder("a").store(store).status_socket(None).job(echo).job(count);
        let builder = builder.periodic("new/year", yearly, |_| Enqueue::new(&Echo(json!("tick"))));
        let mesh = builder.poll_interval(Duration::from_millis(50)).start().await.unwrap();
        Self { _folder: Some(folder), ..Self::serve(mesh, policy) }
    }

    /// Mounts the dashboard of a running node.
    pub(super) fn serve(mesh: Mesh, policy: impl FnOnce(Access) -> Access) -> Self {
        let dashboard = Dashboard::new(&mesh, policy(Access::token(TOKEN).unwrap())).unwrap();
        let page = dashboard.clone();
        let server = HttpServer::new(move || {
            App::new().service(meshwork::web::scope("/mesh", &page)).wrap_fn(|request, next| {
                let cookie = request.headers().get("cookie").and_then(|it| it.to_str().ok());
                if let Some(name) = cookie.and_then(|it| it.strip_prefix("account=")) {
                    request.extensions_mut().insert(Account(name.into()));
                }
                next.call(request)
            })
        });
        let server = server.workers(1).disable_signals().bind("127.0.0.1:0").unwrap();
        let anonymous = Api::new(server.addrs()[0], "/mesh");
        actix_rt::spawn(server.run());
        Self { mesh, dashboard, api: anonymous.with_token(TOKEN), anonymous, _folder: None }
    }
}
