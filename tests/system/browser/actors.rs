//! Tests the views of actors and singletons.

use meshwork::actors::ActorVersion;
use meshwork::prelude::*;
use meshwork::web::Access;
use meshwork::{Client, DurableActor, DurableContext, Handles, Tenant};
use meshwork_protocol::durable::Holder;
use meshwork_protocol::store::actors::state::State;
use meshwork_protocol::store::jobs::serial_chunks::CommitSerialChunk;
use serde::{Deserialize, Serialize};

use super::shop::{LATER, node, open, open_with};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Account {
    balance: u64,
}

impl DurableActor for Account {
    const NAME: &'static str = "account";
}

#[derive(Serialize, Deserialize)]
pub(super) struct Deposit(u64);

impl Job for Deposit {
    const NAME: &'static str = "deposit";
    type Output = ();
}

impl Handles<Deposit> for Account {
    async fn handle(
        &mut self,
        Deposit(amount): Deposit,
        cx: &mut DurableContext<Self>,
    ) -> Result<(), JobError> {
        cx.set_interval("interest", LATER, &Deposit(1))?;
        self.balance += amount;
        Ok(())
    }
}

struct Feed;

impl actix::Actor for Feed {
    type Context = actix::Context<Self>;
}

#[test_macros::actix]
async fn an_unreadable_actor_is_found_and_repaired() {
    const KEY: &str = "vip/<b>?#%2F é";
    let mesh = node("a").actor::<Account, Deposit>().start().await.unwrap();
    let tenant = Tenant::default_tenant();
    for balance in 0..51 {
        mesh.replace_actor(
            &tenant,
            &format!("eu-{balance}"),
            ActorVersion::NONE,
            &Account { balance },
        )
        .await
        .unwrap();
    }
    let deposit = |amount| Account::message(KEY, &Deposit(amount));
    mesh.call(deposit(7)).await.unwrap();
    let (tab, _page) = open(&mesh).await;
    let lists = async |rows: usize| {
        tab.until(&format!("all('#actor-list tbody tr').length == {rows}")).await;
    };
    let edit = async |balance: &str| {
        tab.press("#replace").await;
        tab.until("focused('textarea')").await;
        tab.value(&format!(r#"$('textarea').value = '{{"balance": {balance}}}'"#)).await;
    };

    tab.view("actors").await;
    tab.shows("#actor-types", "account52").await;
    lists(50).await;
    tab.press("#next-page").await;
    lists(2).await;
    tab.fits_everywhere("actors").await;
    tab.write("#actor-query [name=prefix]", "vip").await;
    lists(1).await;
    tab.press("#actor-list td a").await;
    tab.shows("#actor-head h2", KEY).await;
    tab.shows("#actor-timers", "every 1 h").await;

    // An edit cannot overwrite a concurrent change, even if the page behind the dialog already
    // shows that change.
    edit("0").await;
    mesh.call(deposit(10)).await.unwrap();
    tab.shows("#actor pre", "17").await;
    tab.press("#confirm").await;
    tab.shows("dialog [role=alert]", "nothing was written").await;
    tab.key("Escape").await;
    tab.until("!$('dialog')").await;
    assert!(tab.errors().iter().all(|it| it.contains("409")));

    edit("true").await;
    tab.confirm("Replace the state").await;
    tab.shows("#actor pre", "true").await;
    mesh.enqueue_all([2, 100].map(deposit)).await.unwrap();
    tab.shows("#actor-head h2", "unreadable").await;
    tab.fits_everywhere("actor").await;
    tab.press("#actor-messages tr:nth-child(2) [aria-label^=Cancel]").await;
    tab.confirm("Cancel message deposit").await;
    // A JavaScript number cannot hold this balance.
    edit("9007199254740993").await;
    tab.confirm("Replace the state").await;
    tab.shows("#actor pre", "9007199254740995").await;
    tab.shows("#actor-messages", "No stored message").await;
    tab.press("[aria-label='Fire timer interest']").await;
    tab.confirm("Fire timer interest?").await;
    tab.shows("#actor pre", "9007199254740996").await;

    tab.press("#delete").await;
    tab.shows("dialog", "deletes 1 timer").await;
    tab.confirm("Delete the state").await;
    tab.shows("#actor", "has no state").await;
    tab.shows("#actor-timers", "No timer").await;
    tab.close().await;
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Customer {
    city: String,
    pin: u64,
}

impl DurableActor for Customer {
    const NAME: &'static str = "customer";
}

#[test_macros::actix]
async fn editing_a_partly_redacted_state_keeps_its_hidden_fields() {
    let mesh = node("a").start().await.unwrap();
    let (tenant, pin) = (Tenant::default_tenant(), u64::MAX);
    let customer = |city: &str| Customer { city: city.into(), pin };
    mesh.replace_actor(&tenant, "ada", ActorVersion::NONE, &customer("Lodnon")).await.unwrap();
    let (tab, _page) = open_with(&mesh, Access::local().redact_fields(["pin"])).await;

    tab.go("actors/customer%2Fada").await;
    tab.press("#replace").await;
    tab.until("$('textarea')?.value.includes('[redacted]')").await;
    tab.value("$('textarea').value = $('textarea').value.replace('Lodnon', 'London')").await;
    tab.confirm("Replace the state").await;
    tab.shows("#actor pre", "London").await;
    tab.shows("#actor pre", "[redacted]").await;
    assert_eq!(mesh.actor_state(&tenant, "ada").await.unwrap(), Some(customer("London")));
    tab.close().await;
}

#[test_macros::actix]
async fn a_halted_singleton_is_resumed_and_shows_its_restart() {
    let folder = tempfile::tempdir().unwrap();
    let store = || Store::sqlite(folder.path().join("jobs.db"));
    let _first = node("a")
        .status_socket(None)
        .store(store())
        .singleton("clock", |_| Feed)
        .start()
        .await
        .unwrap();
    let halted =
        Holder { token: 1, restarts: 2, halted_until_ms: Some(1 << 42), ..Holder::default() };
    let change = Some((Holder::key("feed"), 0, halted.encode(&State::default(), 1)));
    let client = Client::connect(store()).await.unwrap();
    client
        .store()
        .call(CommitSerialChunk { change, ..CommitSerialChunk::default() })
        .await
        .unwrap();
    let mesh = node("b")
        .status_socket(None)
        .store(store())
        .singleton("feed", |_| Feed)
        .start()
        .await
        .unwrap();
    let (tab, _page) = open(&mesh).await;

    tab.view("singletons").await;
    tab.shows("[data-key=clock]", "running").await;
    tab.shows("[data-key=feed]", "halted").await;
    tab.fits_everywhere("singletons").await;
    tab.press("[aria-label='Resume singleton feed']").await;
    tab.confirm("Resume singleton feed?").await;
    for (column, text) in [("Node", "b"), ("Restarts", "3"), ("Last start", "ago")] {
        tab.shows(&format!("[data-key=feed] [data-title='{column}']"), text).await;
    }
    tab.until("!$('#singleton-list button')").await;
    tab.close().await;
}
