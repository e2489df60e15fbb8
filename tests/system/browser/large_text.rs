//! Tests that the views stay readable if the reader doubles the size of the text.

use meshwork::actors::ActorVersion;
use meshwork::admin::JobState;
use meshwork::prelude::*;
use meshwork::{Limit, Schedule, Tenant};

use super::actors::{Account, Deposit};
use super::flows::{Order, retrying};
use super::shop::{LATER, charge, failing, node, open, until_stored};

/// An expression that lists the texts that overlap another text or a control, or leave the window.
const FAULTS: &str = "(() => {
    const root = $('dialog') ?? document.body, boxes = [], faults = [];
    const add = (element, name, { left, right, top, bottom }, inset) => {
        [top, bottom] = [top + inset * (bottom - top), bottom - inset * (bottom - top)];
        for (let it = element; it != root; it = it.parentElement) {
            const { overflow, clipPath } = getComputedStyle(it), clip = it.getBoundingClientRect();
            if (clipPath.startsWith('inset')) return;
            if (overflow == 'visible') continue;
            [left, right] = [Math.max(left, clip.left), Math.min(right, clip.right)];
            [top, bottom] = [Math.max(top, clip.top), Math.min(bottom, clip.bottom)];
        }
        if (right > left && bottom > top) boxes.push({ element, name, left, right, top, bottom });
    };
    for (const element of [...root.querySelectorAll('*')].filter((it) => it.checkVisibility())) {
        if (element.matches('button, input, select')) add(element, element.outerHTML, element.getBoundingClientRect(), 0);
        for (const node of [...element.childNodes].filter((it) => it.nodeType == Node.TEXT_NODE && it.data.trim())) {
            const range = new Range();
            range.selectNode(node);
            // A line's box is taller than its letters.
            for (const line of range.getClientRects()) add(element, node.data, line, 0.15);
        }
    }
    boxes.forEach((a, at) => {
        if (a.left < 0 || a.right > innerWidth) faults.push(`${a.name} leaves the window`);
        for (const b of boxes.slice(at + 1)) {
            const isOwn = [a, b].some((it) => it.element.matches('button') && it.element.contains(a.element) && it.element.contains(b.element));
            // A text with an ellipsis reports its box twice.
            const isSame = a.element == b.element && a.name == b.name;
            const width = Math.min(a.right, b.right) - Math.max(a.left, b.left), height = Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top);
            if (!isOwn && !isSame && width > 1 && height > 1) faults.push(`${a.name} overlaps ${b.name}`);
        }
    });
    return faults;
})()";

#[test_macros::actix]
async fn doubled_text_overlaps_nothing() {
    let mesh = node("a").job(retrying).actor::<Account, Deposit>().start().await.unwrap();
    let flow = mesh.enqueue(Enqueue::new(&Order).unique("order-1042")).await.unwrap();
    mesh.enqueue(failing("ada", "the card was declined")).await.unwrap();
    mesh.pause_queue("newsletters").await.unwrap();
    let jobs = [charge("bob").queue("newsletters"), charge("eve").run_after(LATER)];
    mesh.enqueue_all(jobs).await.unwrap();
    mesh.set_limit("partner", Limit::new().concurrency(1)).await.unwrap();
    mesh.add_schedule("leap", Schedule::cron("0 0 29 2 *").unwrap(), charge("ada")).await.unwrap();
    let tenant = Tenant::default_tenant();
    mesh.replace_actor(&tenant, "ada", ActorVersion::NONE, &Account::default()).await.unwrap();
    until_stored(&mesh, 1, JobState::Dead).await;
    until_stored(&mesh, 1, JobState::Failed).await;
    let (tab, _page) = open(&mesh).await;

    let job = format!("jobs/{}", flow.id());
    let mut faults = Vec::new();
    for (name, view, part) in [
        ("overview", "overview", "#queues td"),
        ("jobs", "jobs", "#listed td"),
        ("dead", "dead", "#groups td"),
        ("job", &job, "#steps li"),
        ("actors", "actors", "#actor-list td"),
        ("actor", "actors/account%2Fada", "#actor pre"),
        ("history", "history", ".plot"),
        ("schedules", "schedules", "#schedule-list td"),
        ("nodes", "nodes", "#node-list td"),
        ("mesh", "mesh", "#members td"),
        ("throughput", "flow", "#charts"),
        ("limits", "limits", "#limit-list td"),
        ("dialog", "limits", "dialog"),
    ] {
        tab.go(view).await;
        if name == "dialog" {
            tab.press("#limit-list .bar button").await;
        }
        tab.until(&format!("$({part:?}) && !$('.loading')")).await;
        // The browser's setting also changes media queries, but a reader's style sheet does not.
        for (setting, style) in [(32, ""), (16, "200%")] {
            tab.font_size(setting).await;
            tab.value(&format!("document.documentElement.style.fontSize = {style:?}")).await;
            for width in [390, 768, 1_280, 1_920] {
                tab.resize(width, 1_600).await;
                let place = format!("large-text-{name}-{setting}-{width}");
                tab.screenshot(&place).await;
                let found = tab.value(FAULTS).await;
                faults.extend(found.as_array().unwrap().iter().map(|it| format!("{place}: {it}")));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    tab.close().await;
}
