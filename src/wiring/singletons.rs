//! Connects the router of singletons and their hosts.

use std::collections::BTreeMap;

use meshwork_actors::jobs::runner::Extensions;
use meshwork_actors::runtime::fair::FairContext;
use meshwork_actors::singletons::host::{SingletonHost, StoreRecipients};
use meshwork_actors::singletons::instance::Instance;
use meshwork_actors::singletons::{Setup, SingletonRouter};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::durable::singleton::candidate::Config;
use meshwork_protocol::time::Instant;
use tokio::sync::watch;

use crate::setup::placement::Arbiters;
use crate::wiring::record::{STORE, Wiring};
use crate::wiring::shared::Shared;
use crate::wiring::unstarted::UnstartedNode;

const ROUTER: &str = "SingletonRouter";

/// Creates an actor from its fencing token and the node's data.
type Create = Box<dyn Fn(u64, Extensions) -> Box<dyn Instance> + Send>;

/// A registered singleton, without its actor's type.
pub(crate) struct SingletonDefinition {
    pub(crate) create: Create,
    pub(crate) revision: u32,
    /// The reason why the definition is invalid, which makes startup fail.
    pub(crate) problem: Option<String>,
}

/// The definitions and settings of a node's singletons.
pub(crate) struct Singletons {
    pub(crate) definitions: BTreeMap<String, SingletonDefinition>,
    pub(crate) crash_budget: usize,
    pub(crate) extensions: Extensions,
    /// The deadline of the drain, once it is requested.
    pub(crate) shutdown: watch::Receiver<Option<Instant>>,
}

impl Singletons {
    /// Returns the function that builds the router on its arbiter.
    pub(super) fn connect(
        self,
        w: &mut Wiring,
        to: &UnstartedNode,
        shared: &Shared,
        store: &StoreHandle,
        arbiters: &Arbiters,
    ) -> impl FnOnce(&mut FairContext<SingletonRouter>) -> SingletonRouter + Send + use<> {
        let Self { definitions, crash_budget, extensions, shutdown } = self;
        let identity = w.reads(ROUTER, &shared.identity);
        let store = StoreRecipients {
            read: w.given(ROUTER, STORE, &store.read_chunk),
            commit: w.given(ROUTER, STORE, &store.commit_chunk),
            lease_of: w.given(ROUTER, STORE, &store.lease_of),
        };
        let hosts =
            definitions.into_iter().map(|(name, SingletonDefinition { create, revision, .. })| {
                let extensions = extensions.clone();
                SingletonHost {
                    name,
                    create: Box::new(move |token| create(token, extensions.clone())),
                    config: Config { first: identity.owner(), crash_budget, revision },
                    identity: identity.clone(),
                    store: store.clone(),
                    shutdown: shutdown.clone(),
                }
            });
        let hosts = hosts.zip(arbiters.tenants.iter().cloned().cycle()).collect();
        let setup = Setup {
            identity,
            table: w.reads(ROUTER, &shared.table),
            dispatch: w.recipient(ROUTER, &to.courier),
            read: store.read,
        };
        move |_| SingletonRouter::new(setup, hosts)
    }
}
