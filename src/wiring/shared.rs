//! The state that a node's actors share directly, without sending messages.

use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use meshwork_actors::live::handle::Live;
use meshwork_actors::membership::member_table::MemberTable;
use meshwork_actors::runtime::identity::Identity;
use meshwork_actors::runtime::load_cell::LoadCell;
use meshwork_actors::runtime::metrics::Metrics;
use meshwork_actors::runtime::weights::TenantWeights;
use meshwork_actors::transport::linker::Linker;
use meshwork_actors::transport::links::Connector;
use meshwork_protocol::flow::cache::FlowCache;
use meshwork_protocol::membership::hash_ring::HashRing;
use meshwork_protocol::payload::PayloadKeys;
use meshwork_protocol::transport::keyring::Keyring;

#[derive(Clone)]
pub(super) struct Shared {
    pub(super) identity: Arc<Identity>,
    pub(super) keyring: Arc<ArcSwap<Keyring>>,
    pub(super) linker: Arc<Linker>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) load: Arc<LoadCell>,
    pub(super) flows: Arc<Mutex<FlowCache>>,
    pub(super) weights: Arc<TenantWeights>,
    pub(super) table: Arc<ArcSwap<MemberTable>>,
    pub(super) ring: Arc<ArcSwap<HashRing>>,
    pub(super) connector: Arc<dyn Connector>,
    pub(super) live: Live,
    pub(super) payload_keys: Option<PayloadKeys>,
}
