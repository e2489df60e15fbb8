//! Runs an actix actor on one node of the mesh at a time.
//!
//! The store names the lease of the node that holds the singleton. The actor is polled only while that
//! lease is valid, and other nodes take over only after it has ended.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use actix_rt::time::sleep;
use futures_util::future::LocalBoxFuture;
use meshwork_actors::runtime::clock::{Clock, unix_ms};
use meshwork_actors::runtime::guard::Guarded;
use meshwork_actors::runtime::identity::Identity;
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::durable::Holder;
use meshwork_protocol::id::{Owner, Tenant};
use meshwork_protocol::store::limits::SINGLETON_POLL_EVERY;
use meshwork_protocol::store::turns::{CommitTurn, Committed, ReadTurn, State, StateKey};
use meshwork_protocol::store::{LeaseOf, StoreError, StoreResult};

/// Creates the future of the actor from its fencing token.
pub(crate) type Create = Box<dyn Fn(u64) -> LocalBoxFuture<'static, ()> + Send>;

pub(crate) struct Singleton {
    pub(crate) name: String,
    pub(crate) create: Create,
    pub(crate) store: StoreHandle,
    pub(crate) identity: Arc<Identity>,
}

impl Singleton {
    /// Competes for the singleton until `stop` completes, and then releases it.
    pub(crate) async fn run(self, stop: impl Future<Output = ()>) {
        let mut held = None;
        let compete = async {
            loop {
                let me = self.identity.owner();
                // The lease keeper reports a store that fails.
                if let Ok(Some((state, token))) = self.acquire(&me).await {
                    held = Some((state, token));
                    self.host(&me, token).await;
                }
                sleep(SINGLETON_POLL_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            () = stop => {}
            () = compete => {}
        }
        if let Some((state, token)) = held {
            // Otherwise the end of the lease releases it.
            let _ = self.swap(&state, &Holder { lease: None, token }).await;
        }
    }

    /// No address of an actor has a space before its first slash.
    fn key(&self) -> StateKey {
        StateKey {
            tenant: Tenant::default_tenant(),
            key: format!("singleton {}", self.name).into(),
        }
    }

    async fn acquire(&self, me: &Owner) -> StoreResult<Option<(State, u64)>> {
        let (state, _) = self.store.call(ReadTurn::state(self.key())).await?;
        let holder: Option<Holder> = state
            .record
            .as_deref()
            .map(serde_json::from_str)
            .transpose()
            .map_err(|error| StoreError::Unusable(error.to_string()))?;
        let holder = holder.unwrap_or_default();
        let lease = match holder.lease.clone() {
            Some((node, _)) => self.store.call(LeaseOf { node }).await?,
            None => None,
        };
        let Some(next) =
            holder.succeed(me, lease.as_ref(), unix_ms()).filter(|_| self.is_leased(me))
        else {
            return Ok(None);
        };
        Ok(self.swap(&state, &next).await?.map(|state| (state, next.token)))
    }

    async fn swap(&self, old: &State, holder: &Holder) -> StoreResult<Option<State>> {
        let new = old.with(Some(serde_json::json!(holder).to_string().into()), fastrand::i64(..));
        let change = Some((self.key(), old.version, new.clone()));
        let committed = self.store.call(CommitTurn { change, ..CommitTurn::default() }).await?;
        Ok(matches!(committed, Committed::Done { .. }).then_some(new))
    }

    fn is_leased(&self, me: &Owner) -> bool {
        self.identity.lease_holds(me.generation, Clock.now())
    }

    /// Runs the actor until it stops or the lease runs out.
    async fn host(&self, me: &Owner, token: u64) {
        tracing::info!(singleton = self.name, token, "starting a singleton on this node");
        let mut actor = pin!(Guarded::new(async { (self.create)(token).await }));
        let mut leased =
            poll_fn(
                |cx| if self.is_leased(me) { actor.as_mut().poll(cx) } else { Poll::Ready(Ok(())) },
            );
        // The timeout makes an idle actor notice the end of the lease.
        let end = loop {
            if let Ok(end) = actix_rt::time::timeout(SINGLETON_POLL_EVERY / 5, &mut leased).await {
                break end;
            }
        };
        if let Err(panic) = end {
            tracing::error!(
                singleton = self.name,
                panic,
                runbook = "docs/RUNBOOK.md#panic",
                "a singleton panicked; starting it again",
            );
        }
    }
}
