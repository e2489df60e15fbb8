//! Tests the dashboard as a tower service, nested in an axum router that has its own login.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::map_request;
use meshwork::Mesh;
use meshwork::web::{self, Access, Dashboard, Role, User};
use meshwork_test_support::wait::{LIMIT, eventually};
use meshwork_test_support::web::{TOKEN, status};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::client::{Api, NO_JOB};
use super::contract::CONTRACT;
use super::shop::{Shop, echo};

async fn sign_in(mut request: Request) -> Request {
    let user = match request.headers().get("cookie").and_then(|it| it.to_str().ok()) {
        Some("account=ada") => User::new("ada", Role::Operator),
        Some("account=bob") => User::new("bob", Role::Viewer),
        _ => return request,
    };
    request.extensions_mut().insert(user);
    request
}

/// Serves the dashboard under `/admin/jobs`, and with its clients' addresses under `/peers`.
pub(crate) async fn nest(dashboard: &Dashboard) -> SocketAddr {
    let service = web::service(dashboard).unwrap();
    let with_peers =
        service.clone().peer_addr(|it| it.get::<ConnectInfo<SocketAddr>>().map(|info| info.0));
    let app = Router::new()
        .nest_service("/admin/jobs", service)
        .nest_service("/peers", with_peers)
        .layer(map_request(sign_in));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let app = app.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(axum::serve(listener, app).into_future());
    address
}

async fn start(access: Access) -> (Dashboard, SocketAddr) {
    let mesh = Mesh::builder("a")
        .store(meshwork::Store::memory())
        .status_socket(None)
        .job(echo)
        .start()
        .await
        .unwrap();
    let dashboard = Dashboard::new(&mesh, access).unwrap();
    let address = nest(&dashboard).await;
    (dashboard, address)
}

#[test_macros::actix]
async fn each_route_answers_each_role_as_it_does_in_actix_web() {
    let shop = Shop::start(None, Access::or_middleware).await;
    let nested = Api::new(nest(&shop.dashboard).await, "/admin/jobs");
    let browser = nested.with("Sec-Fetch-Site: same-origin");
    let [ada, bob] = ["ada", "bob"].map(|it| browser.with(&format!("Cookie: account={it}")));
    for route in &CONTRACT.routes {
        let request = route.replace("{id}", NO_JOB).replace("{name}", "none");
        let status = shop.api.send(&request, "").await.status;
        let unless_change = if route.starts_with("GET") { status } else { 403 };
        nested.with_token(TOKEN).expect(status, &request, "").await;
        ada.expect(status, &request, "").await;
        bob.expect(unless_change, &request, "").await;
        nested.with("Cookie: account=ada").expect(unless_change, &request, "").await;
        browser.expect(401, &request, "").await;
    }
    assert_eq!(ada.ok("GET /session").await["user"], "ada");
    ada.with("Host: other.example").expect(421, "GET /session", "").await;
    assert!(nested.raw("GET /").await.head.contains("content-security-policy"));
    assert_eq!(nested.raw("HEAD /healthz").await.status, 200);
    assert_eq!(nested.raw("GET /nothing").await.status, 404);

    let large = "é".repeat(100_000);
    assert_eq!(ada.run(json!({ "handler": "echo", "arguments": large })).await["result"], large);
    assert_eq!(ada.ok("POST /schedules/new%2Fyear/pause").await["changed"], true);
}

#[test_macros::actix]
async fn local_policy_admits_no_client_whose_address_is_unknown() {
    let (_dashboard, address) = start(Access::local()).await;
    assert_eq!(Api::new(address, "/peers").raw("GET /metrics").await.status, 200);
    assert_eq!(Api::new(address, "/admin/jobs").raw("GET /metrics").await.status, 401);
    Api::new(address, "/peers").expect(401, "GET /session", "").await;
}

#[test_macros::actix]
async fn panic_in_a_login_hook_fails_only_its_request() {
    let (_dashboard, address) = start(Access::login(|_| async { panic!("no session") })).await;
    let api = Api::new(address, "/admin/jobs");
    assert_eq!(api.raw("GET /metrics").await.status, 500);
    assert_eq!(api.raw("GET /healthz").await.status, 200);
}

#[test_macros::actix]
async fn streams_and_waits_end_when_the_client_leaves_or_the_dashboard_closes() {
    let (dashboard, address) = start(Access::token(TOKEN).unwrap()).await;
    let api = Api::new(address, "/admin/jobs").with_token(TOKEN);
    let job = api.enqueue(json!({ "handler": "echo", "delay": "1d" })).await;
    let open = async |route: &str| api.open(&format!("GET /api/v1/jobs/{job}/{route}"), 0).await;
    for route in ["events", "outcome?wait_s=60"] {
        let mut clients = Vec::new();
        eventually("the clients reach the limit", async || {
            clients.extend(futures_util::future::join_all([route; 8].map(&open)).await);
            status(&mut open("events").await).await == 503
        })
        .await;
        drop(clients);
        let room =
            eventually("there is room", async || status(&mut open("events").await).await == 200);
        timeout(Duration::from_secs(50), room).await.expect("the waits end before `wait_s`");
    }

    let mut lines = BufReader::new(api.open("GET /api/v1/dashboard/events", 0).await).lines();
    let read = async {
        while !lines.next_line().await.unwrap().unwrap().starts_with("data:") {}
        dashboard.close();
        lines.into_inner().read_to_end(&mut Vec::new()).await.unwrap();
    };
    timeout(LIMIT, read).await.unwrap();
}
