//! Controls headless Chromium through the DevTools protocol.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::path::Path;

use chromiumoxide::cdp::browser_protocol::emulation::{
    MediaFeature, SetDeviceMetricsOverrideParams,
};
use chromiumoxide::cdp::browser_protocol::input::{DispatchKeyEventParams, DispatchKeyEventType};
use chromiumoxide::cdp::browser_protocol::log::EventEntryAdded;
use chromiumoxide::cdp::browser_protocol::network::EventRequestWillBeSent;
use chromiumoxide::cdp::browser_protocol::page::{FontSizes, SetFontSizesParams};
use chromiumoxide::cdp::js_protocol::runtime::{
    EvaluateParams, EventConsoleApiCalled, EventExceptionThrown,
};
use chromiumoxide::error::CdpError;
use chromiumoxide::page::ScreenshotParams;
use chromiumoxide::{Browser, BrowserConfig, Page};
use futures_util::stream::{LocalBoxStream, select_all};
use futures_util::{FutureExt, StreamExt};
use meshwork_test_support::wait::{LIMIT, eventually};
use serde_json::Value;
use tokio::sync::{Mutex, MutexGuard};

/// The views in the header. The last one is the demo's initial view.
const VIEWS: [&str; 11] = [
    "overview",
    "jobs",
    "actors",
    "singletons",
    "history",
    "limits",
    "schedules",
    "nodes",
    "flow",
    "passes",
    "mesh",
];

/// A script that repeats searches that a busy machine cut short. The real page lets the user repeat
/// them.
const WHOLE_SEARCHES: &str = r"((real) => window.fetch = async (url, options) => {
    const isSearch = options?.method == 'GET' && /^api\/v1\/jobs(\/count|\/groups)?(\?|$)/.test(url);
    for (let tries = 1; ; tries++) {
        const response = await real(url, options);
        if (!isSearch || !response.ok || tries == 5) return response;
        const { cut_short, next } = await response.clone().json();
        if (!(cut_short ?? next)) return response;
    }
})(fetch)";

static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

pub(crate) struct Tab {
    browser: Browser,
    page: Page,
    /// Exceptions, lines of the console, and requests to other hosts.
    errors: RefCell<LocalBoxStream<'static, String>>,
    _profile: tempfile::TempDir,
    _guard: MutexGuard<'static, ()>,
}

async fn errors_of(page: &Page) -> LocalBoxStream<'static, String> {
    let thrown = page.event_listener::<EventExceptionThrown>().await.unwrap();
    let printed = page.event_listener::<EventConsoleApiCalled>().await.unwrap();
    let logged = page.event_listener::<EventEntryAdded>().await.unwrap();
    let requests = page.event_listener::<EventRequestWillBeSent>().await.unwrap();
    // Chromium loads the icon of its own date picker from a `data:` URL, which has no host.
    let is_foreign = |url: &String| {
        let own = ["http://127.0.0.1:", "https://127.0.0.1:", "data:"];
        std::future::ready(!own.iter().any(|start| url.starts_with(start)))
    };
    let errors = select_all([
        thrown.map(|it| format!("{:?}", it.exception_details)).boxed_local(),
        printed.map(|it| format!("{:?}", it.args)).boxed_local(),
        logged.map(|it| it.entry.text.clone()).boxed_local(),
        requests.map(|it| it.request.url.clone()).filter(is_foreign).boxed_local(),
    ]);
    errors.boxed_local()
}

impl Tab {
    pub(crate) async fn new() -> Self {
        let (guard, profile) = (ONE_AT_A_TIME.lock().await, tempfile::tempdir().unwrap());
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
        page.evaluate_on_new_document(WHOLE_SEARCHES).await.unwrap();
        let errors = errors_of(&page).await;
        let tab =
            Self { browser, page, errors: RefCell::new(errors), _profile: profile, _guard: guard };
        tab.resize(1_440, 900).await;
        tab
    }

    /// Opens a second, empty page for [`swap`](Self::swap), and collects its errors too.
    pub(crate) async fn another_page(&self) -> Page {
        let page = self.browser.new_page("about:blank").await.unwrap();
        let added = errors_of(&page).await;
        let earlier = self.errors.replace(futures_util::stream::empty().boxed_local());
        *self.errors.borrow_mut() = select_all([earlier, added]).boxed_local();
        page
    }

    /// Exchanges the page that this tab controls with `other`. Both stay open.
    pub(crate) async fn swap(&mut self, other: &mut Page) {
        std::mem::swap(&mut self.page, other);
        self.page.bring_to_front().await.unwrap();
    }

    pub(crate) async fn open(&self, url: &str) {
        self.page.goto(url).await.unwrap();
    }

    /// Changes the URL's fragment, as editing the address does.
    pub(crate) async fn go(&self, fragment: &str) {
        self.value(&format!("location.hash = {fragment:?}")).await;
    }

    /// Delivers the page's next `count` changes, but loses their responses.
    pub(crate) async fn lose_responses(&self, count: u32) {
        let wrap = "((real, left) => window.fetch = async (url, options) => {
            const response = await real(url, options);
            if (options?.method === 'POST' && left-- > 0) throw new TypeError('lost');
            return response;
        })";
        self.value(&format!("{wrap}(fetch, {count})")).await;
    }

    pub(crate) async fn reload(&self) {
        self.page.reload().await.unwrap();
    }

    /// Evaluates an expression, which can use `$(selector)`, `all(selector)`, `text(selector)`,
    /// `total(name)` and `focused(selector)`.
    pub(crate) async fn value(&self, expression: &str) -> Value {
        self.evaluate(expression).await.unwrap()
    }

    async fn evaluate(&self, expression: &str) -> Result<Value, CdpError> {
        let mut script = EvaluateParams::new(format!(
            "(async () => {{
                const $ = (it) => document.querySelector(it), all = (it) => [...document.querySelectorAll(it)];
                const text = (it) => $(it)?.textContent ?? '';
                const total = (name) => Number(text(`#totals [data-key=${{name}}] b`).replace(/\\D/g, ''));
                const focused = (it) => document.activeElement.matches(it);
                return {expression};
            }})()"
        ));
        (script.await_promise, script.return_by_value) = (Some(true), Some(true));
        Ok(self.page.evaluate_expression(script).await?.value().cloned().unwrap_or_default())
    }

    pub(crate) async fn until(&self, condition: &str) {
        let wait = eventually(condition, async || {
            match self.evaluate(&format!("Boolean({condition})")).await {
                // The page is reloading itself.
                Err(CdpError::Chrome(_)) => false,
                value => value.unwrap() == true,
            }
        });
        if let Err(panic) = AssertUnwindSafe(wait).catch_unwind().await {
            println!("The page shows: {}", self.value("document.body.innerText").await);
            println!("The browser complains: {:#?}", self.errors());
            resume_unwind(panic);
        }
    }

    pub(crate) async fn shows(&self, selector: &str, text: &str) {
        self.until(&format!("text({selector:?}).includes({text:?})")).await;
    }

    /// Activates an element with the keyboard.
    pub(crate) async fn press(&self, selector: &str) {
        self.write(selector, "").await;
    }

    /// Types `text` into the element, and then presses Enter.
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

    /// Presses `Tab`, `Shift+Tab`, `Enter`, `Escape` or `Space` wherever the focus is.
    pub(crate) async fn key(&self, name: &str) {
        let (key, code, text) = match name {
            "Tab" | "Shift+Tab" => ("Tab", 9, None),
            "Enter" => ("Enter", 13, Some("\r")),
            "Escape" => ("Escape", 27, None),
            "Space" => (" ", 32, Some(" ")),
            _ => panic!("unknown key {name}"),
        };
        for kind in [DispatchKeyEventType::KeyDown, DispatchKeyEventType::KeyUp] {
            let mut event = DispatchKeyEventParams::new(kind);
            (event.key, event.text) = (Some(key.into()), text.map(Into::into));
            event.windows_virtual_key_code = Some(code);
            event.modifiers = name.starts_with("Shift").then_some(8);
            self.page.execute(event).await.unwrap();
        }
    }

    /// Presses Tab until the element has the focus. Panics if Tab does not reach it.
    pub(crate) async fn tab_to(&self, selector: &str) {
        self.until(&format!("$({selector:?})")).await;
        for _ in 0..100 {
            if self.value(&format!("focused({selector:?})")).await == true {
                return;
            }
            self.key("Tab").await;
        }
        panic!("Tab does not reach {selector}");
    }

    /// Confirms the dialog that has this title, and waits until it has closed.
    pub(crate) async fn confirm(&self, title: &str) {
        self.shows("dialog h2", title).await;
        self.press("#confirm").await;
        self.until("!$('dialog')").await;
    }

    /// Confirms a bulk action, waits for its result, and closes its dialog.
    pub(crate) async fn confirm_bulk(&self, title: &str, result: &str) {
        self.shows("dialog h2", title).await;
        self.press("#confirm").await;
        self.shows("#bulk-state", &format!("Done. {result}")).await;
        self.press("#dismiss").await;
        self.until("!$('dialog')").await;
    }

    /// Waits until the list of jobs has this many rows.
    pub(crate) async fn lists(&self, jobs: usize) {
        self.until(&format!("$('#summary') && all('#listed tbody tr').length == {jobs}")).await;
    }

    pub(crate) async fn view(&self, name: &str) {
        let link = format!("header nav a[href='#{name}']");
        self.press(&link).await;
        self.until(&format!("$({link:?}).ariaCurrent && !$('.loading')")).await;
    }

    pub(crate) async fn resize(&self, width: i64, height: i64) {
        self.page
            .execute(SetDeviceMetricsOverrideParams::new(width, height, 1.0, false))
            .await
            .unwrap();
    }

    /// Sets the font size of the browser's settings, which is 16 by default.
    pub(crate) async fn font_size(&self, pixels: i64) {
        let sizes = FontSizes { standard: Some(pixels), fixed: Some(pixels) };
        self.page.execute(SetFontSizesParams::new(sizes)).await.unwrap();
    }

    pub(crate) async fn prefers(&self, what: &str, value: &str) {
        let feature = MediaFeature::new(format!("prefers-{what}"), value);
        self.page.emulate_media_features(vec![feature]).await.unwrap();
    }

    /// Waits for the next frame, and saves it if `MESHWORK_SCREENSHOTS` is set.
    pub(crate) async fn screenshot(&self, name: &str) {
        self.value(
            "scrollTo(0, 0), document.activeElement.blur(), new Promise(requestAnimationFrame)",
        )
        .await;
        if std::env::var_os("MESHWORK_SCREENSHOTS").is_none() {
            return;
        }
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("screenshots");
        std::fs::create_dir_all(&folder).unwrap();
        let path = folder.join(format!("{name}.png"));
        self.page.save_screenshot(ScreenshotParams::default(), path).await.unwrap();
    }

    /// Asserts that nothing extends beyond the right edge of the window. The tables of the live
    /// views are exempt, because they have their own scrollbars.
    pub(crate) async fn fits(&self, name: &str) {
        self.screenshot(name).await;
        let wider = "all('body *:not(.table *)').filter((it) => it.getBoundingClientRect().right > innerWidth)";
        let wider = self.value(&format!("{wider}.map((it) => it.outerHTML).join()")).await;
        assert_eq!(wider, "", "{name}");
        let overflow = "(({ scrollWidth, clientWidth }) => scrollWidth - clientWidth)(document.documentElement)";
        assert_eq!(self.value(overflow).await, 0, "{name}");
    }

    /// Asserts that the current view fits the window at phone and desktop size, in both colour
    /// schemes.
    pub(crate) async fn fits_everywhere(&self, name: &str) {
        for (width, height) in [(360, 1_400), (1_440, 900)] {
            self.resize(width, height).await;
            for scheme in ["dark", "light"] {
                self.prefers("color-scheme", scheme).await;
                self.fits(&format!("{name}-{width}-{scheme}")).await;
            }
        }
    }

    /// Asserts that every view fits a window that is 360 px wide, below two rows of tabs.
    pub(crate) async fn fits_a_phone(&self, name: &str) {
        self.resize(360, 1_400).await;
        let tabs = "all('header nav a')";
        self.until(&format!("new Set({tabs}.map((it) => it.offsetTop)).size == 2")).await;
        self.until(&format!("{tabs}.every((it) => it.scrollWidth <= it.clientWidth)")).await;
        for view in VIEWS {
            self.view(view).await;
            self.fits(&format!("{name}-360-{view}")).await;
        }
        self.resize(1_440, 900).await;
    }

    /// Returns the exceptions, console lines and requests to other hosts since the last call.
    pub(crate) fn errors(&self) -> Vec<String> {
        std::iter::from_fn(|| self.errors.borrow_mut().next().now_or_never().flatten()).collect()
    }

    pub(crate) async fn close(mut self) {
        assert_eq!(self.errors(), [""; 0]);
        // The browser may exit before it replies.
        let _ = self.browser.close().await;
        self.browser.wait().await.unwrap();
    }
}
