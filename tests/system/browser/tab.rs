//! Controls headless Chromium through the DevTools protocol.

use std::path::Path;

use chromiumoxide::cdp::browser_protocol::emulation::{
    MediaFeature, SetDeviceMetricsOverrideParams,
};
use chromiumoxide::cdp::browser_protocol::log::EventEntryAdded;
use chromiumoxide::cdp::browser_protocol::network::EventRequestWillBeSent;
use chromiumoxide::cdp::js_protocol::runtime::{
    EvaluateParams, EventConsoleApiCalled, EventExceptionThrown,
};
use chromiumoxide::page::ScreenshotParams;
use chromiumoxide::{Browser, BrowserConfig, Page};
use futures_util::stream::{LocalBoxStream, select_all};
use futures_util::{FutureExt, StreamExt};
use meshwork_test_support::wait::{LIMIT, eventually};
use serde_json::Value;
use tokio::sync::{Mutex, MutexGuard};

static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

pub(crate) struct Tab {
    browser: Browser,
    page: Page,
    /// Exceptions, lines of the console, and requests to other hosts.
    complaints: LocalBoxStream<'static, String>,
    _profile: tempfile::TempDir,
    _turn: MutexGuard<'static, ()>,
}

impl Tab {
    pub(crate) async fn new() -> Self {
        let (turn, profile) = (ONE_AT_A_TIME.lock().await, tempfile::tempdir().unwrap());
        let mut config = BrowserConfig::builder()
            .user_data_dir(profile.path())
            .launch_timeout(LIMIT)
            .args(["disable-gpu", "disable-quic", "disable-component-update", "no-proxy-server"])
            .arg(("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"));
        if rustix::process::geteuid().is_root() {
            config = config.no_sandbox();
        }
        let config = config.build().expect("Chromium is on the PATH, or CHROME names it");
        let (browser, handler) = Browser::launch(config).await.unwrap();
        tokio::spawn(handler.count());
        let page = browser.new_page("about:blank").await.unwrap();
        let thrown = page.event_listener::<EventExceptionThrown>().await.unwrap();
        let printed = page.event_listener::<EventConsoleApiCalled>().await.unwrap();
        let logged = page.event_listener::<EventEntryAdded>().await.unwrap();
        let requests = page.event_listener::<EventRequestWillBeSent>().await.unwrap();
        let is_foreign = |url: &String| std::future::ready(!url.starts_with("http://127.0.0.1:"));
        let complaints = select_all([
            thrown.map(|it| format!("{:?}", it.exception_details)).boxed_local(),
            printed.map(|it| format!("{:?}", it.args)).boxed_local(),
            logged.map(|it| it.entry.text.clone()).boxed_local(),
            requests.map(|it| it.request.url.clone()).filter(is_foreign).boxed_local(),
        ]);
        let tab = Self {
            browser,
            page,
            complaints: complaints.boxed_local(),
            _profile: profile,
            _turn: turn,
        };
        tab.resize(1_440, 900).await;
        tab
    }

    pub(crate) async fn open(&self, url: &str) {
        self.page.goto(url).await.unwrap();
    }

    /// An expression, which has `$(selector)`, `all(selector)`, `text(selector)` and `total(name)`.
    pub(crate) async fn value(&self, expression: &str) -> Value {
        let mut script = EvaluateParams::new(format!(
            "(async () => {{
                const $ = (it) => document.querySelector(it), all = (it) => [...document.querySelectorAll(it)];
                const text = (it) => $(it)?.textContent ?? '';
                const total = (name) => Number(text(`#totals [data-key=${{name}}] b`).replace(/\\D/g, ''));
                return {expression};
            }})()"
        ));
        (script.await_promise, script.return_by_value) = (Some(true), Some(true));
        self.page.evaluate_expression(script).await.unwrap().value().cloned().unwrap_or_default()
    }

    pub(crate) async fn until(&self, condition: &str) {
        eventually(condition, async || self.value(&format!("Boolean({condition})")).await == true)
            .await;
    }

    pub(crate) async fn shows(&self, selector: &str, text: &str) {
        self.until(&format!("text({selector:?}).includes({text:?})")).await;
    }

    /// By the keyboard.
    pub(crate) async fn press(&self, selector: &str) {
        self.write(selector, "").await;
    }

    /// Types the text, then Enter.
    pub(crate) async fn write(&self, selector: &str, text: &str) {
        self.until(&format!("$({selector:?})?.checkVisibility()")).await;
        let element = self.page.find_element(selector).await.unwrap();
        element
            .focus()
            .await
            .unwrap()
            .type_str(text)
            .await
            .unwrap()
            .press_key("Enter")
            .await
            .unwrap();
    }

    pub(crate) async fn view(&self, name: &str) {
        self.press(&format!("nav a[href='#{name}']")).await;
        self.until(&format!("!$('#view-{name}').hidden")).await;
    }

    pub(crate) async fn resize(&self, width: i64, height: i64) {
        self.page
            .execute(SetDeviceMetricsOverrideParams::new(width, height, 1.0, false))
            .await
            .unwrap();
    }

    pub(crate) async fn prefers(&self, what: &str, value: &str) {
        let feature = MediaFeature::new(format!("prefers-{what}"), value);
        self.page.emulate_media_features(vec![feature]).await.unwrap();
    }

    pub(crate) async fn screenshot(&self, name: &str) {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("screenshots");
        std::fs::create_dir_all(&folder).unwrap();
        self.value(
            "scrollTo(0, 0), document.activeElement.blur(), new Promise(requestAnimationFrame)",
        )
        .await;
        let path = folder.join(format!("{name}.png"));
        self.page.save_screenshot(ScreenshotParams::default(), path).await.unwrap();
    }

    /// Each view at 360 px. Only tables may be wider: they scroll by themselves.
    pub(crate) async fn fits_a_phone(&self, name: &str) {
        self.resize(360, 1_400).await;
        for view in ["flow", "jobs", "passes", "mesh"] {
            self.view(view).await;
            self.screenshot(&format!("{name}-360-{view}")).await;
            let wider = "all('body *:not(.table *)').filter((it) => it.getBoundingClientRect().right > 360)";
            assert_eq!(self.value(&format!("{wider}.map((it) => it.outerHTML).join()")).await, "");
            assert_eq!(self.value("document.documentElement.scrollWidth").await, 360, "{view}");
        }
        self.resize(1_440, 900).await;
    }

    /// Those since the last call.
    pub(crate) fn complaints(&mut self) -> Vec<String> {
        std::iter::from_fn(|| self.complaints.next().now_or_never().flatten()).collect()
    }

    pub(crate) async fn close(mut self) {
        assert_eq!(self.complaints(), [""; 0]);
        // It may be gone before it has answered.
        let _ = self.browser.close().await;
        self.browser.wait().await.unwrap();
    }
}
