//! Tests what the page offers to users who may only view, and to users of an application's login.

use std::future::ready;

use meshwork::Mesh;
use meshwork::admin::JobState;
use meshwork::web::{Access, Dashboard, Listener, Role, Serving, User};
use meshwork_test_support::web::TOKEN;

use super::shop::{LATER, charge, failing, node, until_stored};
use super::tab::Tab;
use crate::api::tower::nest;

const READ_TOKEN: &str = "only-for-looking-at";

fn serve_with(mesh: &Mesh, access: Access) -> Serving {
    let listener = Listener::bind("127.0.0.1:0", &access).unwrap();
    meshwork::web::serve(&Dashboard::new(mesh, access).unwrap(), listener).unwrap()
}

#[test_macros::actix]
async fn viewer_gets_no_buttons_until_signing_in() {
    const CHANGING: &str =
        "all('#app :is(td button, td input, .tools button):not(#filter *)').length";
    let mesh = node("a").start().await.unwrap();
    let dead = mesh.enqueue(failing("ada", "declined")).await.unwrap();
    until_stored(&mesh, 1, JobState::Dead).await;
    let access = Access::token(TOKEN).unwrap().read_token(READ_TOKEN).unwrap();
    let (tab, page) = (Tab::new().await, serve_with(&mesh, access));
    tab.open(&format!("http://{}/#token={READ_TOKEN}", page.address())).await;
    tab.shows("#account", "Read-only").await;
    let job = format!("jobs/{}", dead.id());
    for (view, part) in [
        ("overview", "#queues td"),
        ("nodes", "#node-list td"),
        ("dead", "#groups td"),
        ("jobs?status=dead", "#listed td"),
        (&job, "#timeline"),
    ] {
        tab.go(view).await;
        tab.until(&format!("$('{part}')")).await;
        assert_eq!(tab.value(CHANGING).await, 0, "{view}");
    }

    tab.press("#account button").await;
    tab.write("dialog input", READ_TOKEN).await;
    tab.shows("dialog [role=alert]", "This token does not allow changes").await;
    tab.value("$('dialog input').value = ''").await;
    tab.write("dialog input", TOKEN).await;
    tab.until("$('#retry') && !$('dialog') && text('#account') == 'Sign out'").await;
    tab.press("#account button").await;
    tab.until("!$('#retry') && $('#sign-in')").await;
    assert!(tab.errors().iter().all(|it| it.contains("401")));
    tab.close().await;
}

#[test_macros::actix]
async fn job_page_shows_redacted_arguments_to_a_read_only_user() {
    let mesh = node("a").start().await.unwrap();
    let job = mesh.enqueue(charge("ada").run_after(LATER)).await.unwrap();
    let access = Access::token(TOKEN).unwrap().read_token(READ_TOKEN).unwrap();
    let (tab, page) = (Tab::new().await, serve_with(&mesh, access.redact_fields(["customer"])));

    tab.open(&format!("{}#jobs/{}", page.url(), job.id())).await;
    tab.write("#sign-in input", READ_TOKEN).await;
    tab.shows("#arguments", r#""customer": "[redacted]""#).await;
    tab.shows("#account", "Read-only").await;
    tab.view("jobs").await;
    tab.lists(1).await;
    assert_eq!(tab.value("all('#filter [name=arguments]').length").await, 0);
    assert!(tab.errors().iter().all(|it| it.contains("401")));
    tab.close().await;
}

#[test_macros::actix]
async fn application_login_replaces_the_token_form() {
    let mesh = node("a").start().await.unwrap();
    mesh.enqueue(charge("ada").run_after(LATER)).await.unwrap();
    let access = Access::login(|request| {
        let is_known = request.headers().get("cookie").is_some_and(|it| it == "user=grace");
        ready(Ok(is_known.then(|| User::new("<i>grace", Role::Operator))))
    });
    let (tab, page) = (Tab::new().await, serve_with(&mesh, access));

    tab.open(&page.url()).await;
    tab.shows("#locked", "Sign in to the application").await;
    assert_eq!(tab.value("all('#app input').length").await, 0);
    tab.value("document.cookie = 'user=grace'").await;
    tab.reload().await;
    tab.until("text('#account') == '<i>grace'").await;
    tab.press("[aria-label='Pause queue default']").await;
    tab.confirm("Pause queue default?").await;
    tab.shows("#queues", "paused").await;

    // The login expires.
    tab.value("document.cookie = 'user=nobody'").await;
    tab.until("$('#locked') && !$('#queues')").await;
    assert!(tab.errors().iter().all(|it| it.contains("401")));
    tab.close().await;
}

#[test_macros::actix]
async fn page_works_inside_an_axum_router() {
    let mesh = node("a").start().await.unwrap();
    let dead = mesh.enqueue(failing("ada", "declined")).await.unwrap();
    until_stored(&mesh, 1, JobState::Dead).await;
    let address = nest(&Dashboard::new(&mesh, Access::middleware()).unwrap()).await;
    let tab = Tab::new().await;

    // The page adds the missing slash, and keeps the fragment.
    tab.value(&format!("location.assign('http://{address}/admin/jobs#jobs/{}')", dead.id())).await;
    tab.shows("#locked", "Sign in to the application").await;
    assert_eq!(tab.value("location.pathname").await, "/admin/jobs/");
    tab.value("document.cookie = 'account=ada'").await;
    tab.reload().await;
    tab.shows("#error", "declined").await;
    let errors = tab.errors();
    assert!(errors.iter().all(|it| it.contains("401") || it.contains("404")), "{errors:?}");

    tab.view("overview").await;
    tab.press("[aria-label='Pause queue default']").await;
    tab.confirm("Pause queue default?").await;
    tab.shows("#queues", "paused").await;
    tab.view("mesh").await;
    tab.until("$('#totals b') && text('#connection') == 'Live' && text('#account') == 'ada'").await;
    tab.fits_everywhere("axum").await;
    tab.close().await;
}
