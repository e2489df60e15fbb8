//! The delivery of requests through a `StoreHandle`.

use actix_rt::Arbiter;
use meshwork_actors::runtime::start::{DeathReporter, Unstarted};
use meshwork_actors::store::memory::MemoryStore;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::store::{Identify, StoreError};

#[test_macros::actix]
async fn request_to_a_full_mailbox_is_sent_when_polled_and_an_abandoned_one_is_skipped() {
    let unstarted = Unstarted::<MemoryStore>::new("MemoryStore", 1);
    let store = StoreHandle::of(&unstarted.addr());
    // The store accepts only the mesh that it sees first.
    let identify = |mesh: &str| store.call(Identify { mesh: mesh.into() });
    drop(identify("abandoned"));
    let (second, first, late) = (identify("second"), identify("first"), identify("first"));
    let (deaths, _reports) = DeathReporter::new();
    let running = unstarted.start(&Arbiter::current(), &deaths, |_| MemoryStore::default());
    first.await.unwrap();
    assert_eq!(second.await, Err(StoreError::OtherMesh("first".into())));
    running.stop().await;
    assert_eq!(late.await, Err(StoreError::Stopped));
}
