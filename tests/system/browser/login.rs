//! Tests the dashboard inside an application that redirects to its own login page, behind TLS.

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use meshwork::admin::JobState;
use meshwork::web::{self, Access, Dashboard, Role, User};
use tokio::net::TcpListener;

use super::proxy::Proxy;
use super::shop::{failing, node, until_stored};
use super::tab::Tab;

const LOGIN_PAGE: &str = "<link rel=icon href=data:,><a id=ada href=/login/ada>Ada</a> <a id=bob href=/login/bob>Bob</a>";

async fn require_login(mut request: Request, next: Next) -> Response {
    let user = match request.headers().get("cookie").and_then(|it| it.to_str().ok()) {
        Some("account=ada") => User::new("ada", Role::Operator),
        Some("account=bob") => User::new("bob", Role::Viewer),
        _ => return Redirect::to("/login").into_response(),
    };
    request.extensions_mut().insert(user);
    next.run(request).await
}

async fn log_in(request: Request) -> Response {
    let name = request.uri().path().trim_start_matches("/login/");
    let cookie = format!("account={name}; Path=/; Secure; SameSite=Lax");
    ([("set-cookie", cookie)], Redirect::to("/admin/jobs/")).into_response()
}

#[test_macros::actix]
async fn expired_login_changes_nothing_and_leads_back_to_the_login_page() {
    let mesh = node("a").start().await.unwrap();
    let dead = mesh.enqueue(failing("eve", "declined")).await.unwrap();
    until_stored(&mesh, 1, JobState::Dead).await;
    let dashboard = Dashboard::new(&mesh, Access::middleware()).unwrap();
    let app = Router::new()
        .nest_service("/admin/jobs", web::service(&dashboard).unwrap())
        .layer(from_fn(require_login))
        .route("/login", get(async || Html(LOGIN_PAGE)))
        .route("/login/{name}", get(log_in));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let upstream = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, app).into_future());
    let origin = Proxy { upstream, prefix: "", keeps_host: false }.start().await;
    let tab = Tab::new().await;
    let open_job_as = async |name: &str| {
        tab.until(&format!("$('#{name}')")).await;
        tab.value(&format!("void setTimeout(() => $('#{name}').click())")).await;
        tab.shows("#account", name).await;
        tab.go(&format!("jobs/{}", dead.id())).await;
        tab.shows("#error", "declined").await;
    };
    let log_in_again = async || {
        tab.shows("#locked", "Sign in to the application").await;
        assert_eq!(tab.value("all('#job').length").await, 0);
        tab.until("!$('dialog')").await;
        tab.value("void setTimeout(() => $('#locked button').click())").await;
    };
    let expire = "document.cookie = 'account=; Path=/; Secure; Max-Age=0'";

    tab.open(&format!("{origin}/admin/jobs/")).await;
    open_job_as("bob").await;
    tab.shows("#account", "Read-only").await;
    assert_eq!(tab.value("all('#retry').length").await, 0);
    tab.value(expire).await;
    log_in_again().await;

    // The login expires just before a change is confirmed.
    open_job_as("ada").await;
    tab.press("#retry").await;
    tab.until("$('#confirm')").await;
    tab.value(&format!("{expire}, $('#confirm').click()")).await;
    log_in_again().await;
    assert_eq!(mesh.counts().await.unwrap().of(JobState::Dead), 1);

    open_job_as("ada").await;
    tab.press("#retry").await;
    tab.confirm("Retry charge").await;
    until_stored(&mesh, 1, JobState::Succeeded).await;
    tab.view("mesh").await;
    tab.until("$('#totals b') && text('#connection') == 'Live'").await;
    tab.close().await;
}
