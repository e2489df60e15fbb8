//! Tests the search box, which looks its text up as everything that the text can be.

use meshwork::Tenant;
use meshwork::actors::ActorVersion;

use super::actors::{Account, Deposit};
use super::shop::{LATER, charge, node, open};

#[test_macros::actix]
async fn search_finds_whatever_its_text_names() {
    const UUID: &str = "7c9e6679-7425-40de-944b-e07fc1f90ae7";
    let mesh = node("a").actor::<Account, Deposit>().start().await.unwrap();
    let later = |customer| charge(customer).run_after(LATER);
    let first = mesh.enqueue(later("ada").unique(UUID)).await.unwrap();
    let id = first.id().to_string();
    let others = [
        later("bob").unique("YQ=="),
        later("eve").unique("order=7"),
        later("joe").metadata("order", "7"),
        later("max").unique(&id),
    ];
    mesh.enqueue_all(others).await.unwrap();
    let tenant = Tenant::new("acme").unwrap();
    for key in ["ada", "adam"] {
        mesh.replace_actor(&tenant, key, ActorVersion::NONE, &Account::default()).await.unwrap();
    }
    let (tab, _page) = open(&mesh).await;
    let find = async |text: &str| {
        tab.view("overview").await;
        tab.view("jobs").await;
        tab.write("#by-id input", text).await;
    };

    for (key, customer) in [(UUID, "ada"), ("YQ==", "bob")] {
        find(key).await;
        tab.lists(1).await;
        tab.shows("#listed", customer).await;
    }
    find("account/ada").await;
    tab.shows("#actor-head", "acme").await;
    assert_eq!(tab.value("text('#actor-head h2').trim()").await, "account/ada");

    // The user chooses among several matches.
    let matches = "all('#findings li').map((it) => it.textContent)";
    find("order=7").await;
    tab.until("$('#findings li')").await;
    let expected = ["1 job with this unique key", "1 job with this metadata"];
    assert_eq!(tab.value(matches).await, serde_json::json!(expected));
    find(&id).await;
    tab.until("all('#findings li').length == 2").await;
    tab.fits_everywhere("find").await;
    tab.press("#findings a").await;
    tab.shows("#arguments", "ada").await;

    find("account/nobody").await;
    tab.shows("#findings", "Nothing matches “account/nobody”.").await;
    tab.close().await;
}
