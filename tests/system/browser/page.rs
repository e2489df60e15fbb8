//! Tests what the dashboard displays and how it responds to a user's actions.

use std::time::{Duration, Instant};

use actix_web::{App, HttpServer};
use meshwork::prelude::*;
use meshwork::web::{Access, Dashboard};
use meshwork_test_support::wait::eventually;
use meshwork_test_support::web::{Running, Script, TOKEN, ask, script};

use super::tab::Tab;

#[test_macros::actix]
async fn demo_results_pass_verification_after_actions_in_the_dashboard() {
    let (tab, folder) = (Tab::new().await, tempfile::tempdir().unwrap());
    std::fs::write(folder.path().join("file"), "text").unwrap();
    let flags =
        "demo file --page --headless --jobs 400 --work-ms 100 --report run.html --svg plots";
    let demo = Running::start(folder.path(), flags).await;
    tab.resize(1_440, 1_110).await;
    tab.open(&demo.url).await;
    tab.until("all('#members .alive').length == 5 && location.hash == ''").await;
    tab.until("total('done') == 400 && total('stolen') > 0").await;
    tab.press("summary").await;
    tab.shows("#steals tbody", "us-east-1").await;
    tab.press("summary").await;

    // Without stealing, the jobs from the "Add burst" button stay on the node that accepted them.
    let stolen = tab.value("total('stolen')").await;
    tab.press("#stealing").await;
    tab.until("$('#stealing').ariaChecked == 'false'").await;
    tab.press("[aria-label='Add burst: eu-west-1']").await;
    tab.until("total('enqueued') == 800 && total('done') > 460").await;
    assert_eq!(tab.value("total('stolen')").await, stolen);
    tab.press("#stealing").await;
    tab.until("$('#stealing').ariaChecked == 'true'").await;
    tab.until(&format!("total('stolen') > {stolen} + 80")).await;
    tab.value("$('#notice').textContent = ''").await;
    tab.screenshot("demo").await;

    // Kill a region's node while its deque holds the added jobs. In the meantime, cancel the last
    // of those jobs.
    tab.until("total('done') == 800").await;
    tab.press("#stealing").await;
    tab.until("$('#stealing').ariaChecked == 'false'").await;
    tab.press("[aria-label='Add burst: us-east-1']").await;
    eventually("the burst is stored", async || {
        let counted: serde_json::Value =
            serde_json::from_str(&ask(demo.address, "GET /api/v1/jobs/count", &[]).await.1)
                .unwrap();
        counted["count"] == 1_200
    })
    .await;
    let cancel =
        "async ({ call }) => call('POST', `jobs/${(await call('GET', 'jobs')).jobs[0].id}/cancel`)";
    tab.value(&format!("import('./app/client.js').then({cancel})")).await;
    tab.press("[aria-label='Kill: us-east-1']").await;
    let killed = Instant::now();
    tab.until("$('#members [data-key=us-east-1] .dead')").await;
    println!("a killed region is grey after {:.1?}", killed.elapsed());
    tab.shows("#log", "us-east-1suspected").await;
    tab.shows("#log", "us-east-1died").await;
    tab.prefers("color-scheme", "dark").await;
    tab.screenshot("demo-killed").await;
    tab.press("#stealing").await;
    tab.press("[aria-label='Restart: us-east-1']").await;
    tab.until("all('#members .alive').length == 5").await;
    tab.press("#latency").await;
    tab.until("parseFloat(text('#members [data-key=ap-southeast-1] td:nth-child(5)')) < 140").await;

    tab.until("total('done') == 1199").await;
    tab.view("flow").await;
    tab.shows("#tenants", "default").await;
    tab.screenshot("demo-flow").await;
    tab.go("flow?series=tenant:default&span=60").await;
    tab.reload().await;
    tab.until("$('#series')?.value == 'tenant:default' && $('#span').value == '60'").await;
    tab.value("$('#series').focus()").await;
    tab.value("$('#series').value = 'all', $('#series').dispatchEvent(new Event('change'))").await;
    tab.until("location.hash == '#flow?series=all&span=60' && focused('#series')").await;
    tab.fits_a_phone("demo").await;
    tab.resize(3_840, 2_160).await;
    tab.screenshot("demo-4k").await;
    tab.open("about:blank").await;

    let said = demo.interrupt().await;
    for words in ["1,200 jobs: 1,199 succeeded", "800 added, 1 cancelled", "\nverified"] {
        assert!(said.contains(words), "{said}");
    }
    let report = format!("file://{}/run.html", folder.path().display());
    tab.resize(1_440, 900).await;
    tab.open(&report).await;
    tab.until("all('svg').length == 3 && all('.area').length == 5 && $('.bound')").await;
    tab.screenshot("report").await;
    assert_eq!(tab.errors(), [report], "it loads nothing but itself");
    assert_eq!(std::fs::read_dir(folder.path().join("plots")).unwrap().count(), 3);
    tab.close().await;
}

#[test_macros::actix]
async fn embedded_dashboard_handles_login_and_html_escaping_and_reconnection() {
    const ERROR: &str = "<img src=//example.invalid onerror=alert(1)>";
    let tab = Tab::new().await;
    let folder = tempfile::tempdir().unwrap();
    let node = |name| Mesh::builder(name).store(Store::sqlite(folder.path().join("jobs.db")));
    let mesh = node("__proto__").job(script).start().await.unwrap();
    let other = node("<b>").seed(mesh.gossip_addr().to_string());
    let _other = other.start().await.unwrap();
    let address = meshwork_test_support::ports::reserved();
    let app = || {
        let dashboard = Dashboard::new(&mesh, Access::token(TOKEN).unwrap()).unwrap();
        let page = dashboard.clone();
        let server =
            HttpServer::new(move || App::new().service(meshwork::web::scope("/a/mesh", &page)));
        let server = server.workers(1).disable_signals().bind(address).unwrap().run();
        let handle = server.handle();
        actix_rt::spawn(server);
        (handle, dashboard)
    };
    let (server, dashboard) = app();
    tab.open(&format!("http://{address}/a/mesh")).await;
    tab.shows("#connection", "a token is required").await;
    tab.write("#sign-in input", "a-guess").await;
    tab.shows("#connection", "the token is invalid").await;
    tab.write("#sign-in input", TOKEN).await;
    tab.shows("#node-summary", "__proto__").await;
    tab.view("mesh").await;
    tab.until("all('#members .alive').length == 2").await;
    tab.shows("#scope", "Node __proto__ only").await;
    let refusals = tab.errors();
    assert!(refusals.iter().any(|it| it.contains("401")), "the console is heard: {refusals:?}");
    tab.write("#key", "ada").await;
    tab.shows("#owner", mesh.hash_ring().owner_of("ada").unwrap().as_str()).await;
    tab.screenshot("node").await;

    tab.view("jobs").await;
    tab.shows("#listed", "No matching jobs").await;
    let dead = Enqueue::new(&Script(Some(ERROR.into()), u64::MAX)).key("k").tenant("<i>");
    let dead = mesh.enqueue(dead).await.unwrap();
    mesh.outcome(&dead).await.unwrap();
    mesh.enqueue(Enqueue::new(&Script(None, 0)).run_after(Duration::from_secs(999))).await.unwrap();
    tab.press(".list-bar .link").await;
    tab.lists(2).await;
    tab.press("#listed tr:has(.badge.muted) .id").await;
    tab.press("#cancel").await;
    tab.confirm("Cancel <script>").await;
    tab.shows("#job h2", "cancelled").await;
    tab.view("jobs").await;
    tab.until("focused('#listed .id')").await;
    tab.press("#filter [aria-expanded]").await;
    tab.write("#filter [name=key]", "k").await;
    tab.lists(1).await;
    tab.shows("#listed", "dead<script>default<i>").await;
    tab.press("#listed .id").await;
    tab.shows("#timeline", "Attempt 1 failed on __proto__").await;
    tab.shows("#timeline", ERROR).await;
    tab.shows("#job", &u64::MAX.to_string()).await;
    tab.screenshot("job").await;
    assert_eq!(
        tab.value("all('script, img, i').length").await,
        4,
        "the page's own three scripts and its icon"
    );
    tab.press("#retry").await;
    tab.confirm("Retry <script>").await;
    tab.view("mesh").await;
    tab.until("total('failed') == 2").await;
    tab.until("$('#key')?.value == 'ada' && text('#owner').startsWith('Owner: ')").await;
    tab.go("jobs?status=dead").await;
    tab.press("#all-retry").await;
    tab.confirm_bulk("Retry 1 job?", "1 job retried.").await;
    eventually("a third life", async || {
        mesh.job_details(dead.id()).await.unwrap().unwrap().errors.len() == 3
    })
    .await;
    tab.fits_a_phone("node").await;
    assert_eq!(tab.errors(), [""; 0]);

    dashboard.close();
    server.stop(true).await;
    tab.shows("#connection", "Disconnected since").await;
    let _again = app();
    tab.shows("#connection", "Live").await;
    tab.errors();
    tab.close().await;
}

#[cfg(target_os = "linux")]
#[test_macros::actix]
async fn dashboard_shows_a_running_pass() {
    use meshwork::passes::{Pass, PassRegistry, Passes};

    let (tab, folder) = (Tab::new().await, tempfile::tempdir().unwrap());
    let (registry, (release, held)) = (PassRegistry::new(), std::sync::mpsc::channel::<Vec<u8>>());
    let held = std::sync::Mutex::new(held);
    registry
        .register("resize", move |_| held.lock().unwrap().recv().map_err(|e| e.to_string()))
        .unwrap();
    let passes = Passes::builder(folder.path()).registry(registry).workers(1);
    let mesh = Mesh::builder("a").store(Store::memory()).passes(passes).start().await.unwrap();
    let page = meshwork_test_support::web::serve(&mesh);
    tab.open(&page.url()).await;
    tab.until("$('#tiles')").await;
    tab.go("passes").await;
    let call = mesh.passes().unwrap().call(Pass::named("resize", b"".as_slice()));
    let (called, ()) = tokio::join!(call, async {
        tab.shows("#passes-summary", "1 running").await;
        tab.shows("#workers", "ok0resize").await;
        tab.screenshot("passes").await;
        release.send(Vec::new()).unwrap();
    });
    called.unwrap();
    tab.shows("#workers", "ok1idle").await;
    tab.close().await;
}
