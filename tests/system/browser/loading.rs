//! Tests what the page does when one of its files fails to load.

use std::future::ready;
use std::sync::{Arc, Mutex};

use actix_web::{App, HttpResponse, HttpServer, guard, web};
use meshwork::web::{Access, Dashboard, Role, User};

use super::shop::node;
use super::tab::Tab;

#[test_macros::actix]
async fn page_reloads_once_for_a_missing_file_and_then_shows_an_error() {
    let mesh = node("a").start().await.unwrap();
    let access = Access::login(|_| ready(Ok(Some(User::new("ada", Role::Operator)))));
    let dashboard = Dashboard::new(&mesh, access).unwrap();
    // The paths whose next request fails. Each failure removes one entry.
    let faults = Arc::new(Mutex::new(Vec::<&str>::new()));
    let app = {
        let faults = faults.clone();
        move || {
            let faults = faults.clone();
            let fails = guard::fn_guard(move |request| {
                let mut faults = faults.lock().unwrap();
                let at = faults.iter().position(|path| *path == request.head().uri.path());
                at.map(|at| faults.remove(at)).is_some()
            });
            let failing = web::resource("/{path:.*}").guard(fails).to(HttpResponse::BadGateway);
            App::new().service(failing).service(meshwork::web::scope("", &dashboard))
        }
    };
    let server = HttpServer::new(app).workers(1).disable_signals().bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", server.addrs()[0]);
    actix_rt::spawn(server.run());

    let tab = Tab::new().await;
    tab.open(&url).await;
    let loaded = "performance.getEntriesByType('navigation')[0].loadEventEnd > 0";
    for (path, times) in [("/app/table.js", 1), ("/page.css", 1), ("/vendor/preact.js", 2)] {
        tab.until(&format!("$('#tiles') && {loaded}")).await;
        faults.lock().unwrap().extend(vec![path; times]);
        tab.value(
            "(sessionStorage.clear(), window.isOld = true, setTimeout(() => location.reload()))",
        )
        .await;
        let expected = if times == 1 {
            format!("$('#tiles') && {loaded} && sessionStorage.length && !$('main > [role=alert]')")
        } else {
            "text('main > [role=alert]').includes('failed to load')".into()
        };
        tab.until(&format!("!window.isOld && {expected}")).await;
        assert_eq!(*faults.lock().unwrap(), [""; 0], "{path}");
    }
    let complaints = tab.errors();
    assert!(!complaints.iter().any(|it| it.contains("recover.js")), "{complaints:?}");
    tab.close().await;
}
