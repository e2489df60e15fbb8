//! Tests keyboard focus, and that a hidden tab sends no requests.

use super::shop::{LATER, charge, node, open};

#[test_macros::actix]
async fn focus_survives_refreshes_and_is_restored_after_dialogs() {
    const PAUSE: &str = "[aria-label='Pause queue mail']";
    let mesh = node("a").start().await.unwrap();
    let later = |queue| charge("ada").queue(queue).run_after(LATER);
    mesh.enqueue_all(["mail", "mail", "sms"].map(later)).await.unwrap();
    let (tab, _page) = open(&mesh).await;
    let has_focus = async |selector: &str| tab.until(&format!("focused({selector:?})")).await;

    // The focused row moves when another queue overtakes it.
    tab.tab_to("#queues th a[href$='sort=scheduled']").await;
    tab.key("Enter").await;
    tab.tab_to(PAUSE).await;
    mesh.enqueue_all(["sms", "sms"].map(later)).await.unwrap();
    tab.until("$('#queues tbody tr').dataset.key == 'sms'").await;
    has_focus(PAUSE).await;

    tab.key("Enter").await;
    has_focus("#confirm").await;
    for (key, reached) in [
        ("Tab", "dialog [type=button]"),
        ("Shift+Tab", "#confirm"),
        ("Shift+Tab", "dialog [type=button]"),
    ] {
        tab.key(key).await;
        has_focus(reached).await;
    }
    tab.key("Escape").await;
    has_focus(PAUSE).await;
    assert!(mesh.queues().await.unwrap().iter().all(|queue| queue.paused_ms.is_none()));
    tab.key("Enter").await;
    has_focus("#confirm").await;
    tab.key("Enter").await;
    has_focus("#queues [aria-label='Resume queue mail']").await;

    // Resuming the queue removes its alert, including the focused button. The enclosing section
    // then gets the focus.
    mesh.enqueue(charge("bob").queue("mail")).await.unwrap();
    tab.press("[data-kind=paused_queue] button").await;
    tab.confirm("Resume queue mail?").await;
    has_focus("#attention").await;

    // A refresh preserves a half-typed filter. The dialog of a destructive action initially focuses
    // its safe button.
    tab.view("jobs").await;
    has_focus("main").await;
    tab.tab_to("#filter [name=tenant]").await;
    tab.key("Space").await;
    mesh.enqueue(later("sms")).await.unwrap();
    tab.lists(7).await;
    assert_eq!(tab.value("document.activeElement.value").await, " ");
    tab.tab_to("#listed tr:has(.badge.muted) .id").await;
    tab.key("Enter").await;
    tab.tab_to("#delete").await;
    tab.key("Enter").await;
    has_focus("dialog [type=button]").await;
    tab.key("Enter").await;
    has_focus("#delete").await;
    assert_eq!(mesh.counts().await.unwrap().total(), 7);
    tab.close().await;
}

#[test_macros::actix]
async fn hidden_tab_sends_no_requests() {
    const RECORD: &str = "((real) => window.fetch = (url, options) =>
        (sent.push({ url, ...options }), real(url, options)))(fetch, window.sent = [])";
    let mesh = node("a").start().await.unwrap();
    let (tab, _page) = open(&mesh).await;
    let set_hidden = async |value: bool| {
        tab.value(&format!(
            "Object.defineProperty(document, 'hidden', {{ value: {value}, configurable: true }})
                .dispatchEvent(new Event('visibilitychange')), sent.length"
        ))
        .await
    };
    tab.value(RECORD).await;

    let before = set_hidden(true).await;
    // Timers fire in order, so a scheduled refresh of the overview would run before this timer
    // fires.
    tab.value("new Promise((resolve) => setTimeout(resolve, 2500))").await;
    assert_eq!(tab.value("sent.length").await, before);
    assert!(set_hidden(false).await.as_u64() > before.as_u64(), "it refreshes at once");

    let open_streams =
        "sent.filter((it) => it.url == 'api/v1/dashboard/events' && !it.signal.aborted).length";
    tab.view("mesh").await;
    tab.shows("#members", "alive").await;
    set_hidden(true).await;
    assert_eq!(tab.value(open_streams).await, 0);
    set_hidden(false).await;
    assert_eq!(tab.value(open_streams).await, 1);
    tab.view("nodes").await;
    assert_eq!(tab.value(open_streams).await, 0);
    tab.close().await;
}
