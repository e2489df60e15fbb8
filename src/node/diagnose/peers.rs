//! Checks the node's ports and keys, and performs a handshake with each peer to compare versions,
//! keys, stores and settings.

use std::time::Duration;

use actix_rt::time::timeout;
use futures_util::{StreamExt, stream};
use meshwork_actors::transport::channel::Endpoint;
use meshwork_actors::transport::links::LinkError;
use meshwork_protocol::id::{Generation, NodeId, StoreId};
use meshwork_protocol::overview::linking;
use meshwork_protocol::store::{NodeState, NodeStatus};
use meshwork_protocol::transport::handshake::Port;
use meshwork_protocol::wire::datagram::Sender;
use meshwork_protocol::wire::mesh_identity::MeshIdentity;
use meshwork_protocol::wire::stream::StreamError;
use meshwork_protocol::wire::version::VERSION;
use tokio::net::TcpStream;

use super::store::StoredMesh;
use crate::node::lifecycle::start::{Ports, remove_own_seeds};
use crate::setup::config::Config;
use crate::setup::config::check::CheckedConfig;
use crate::setup::finding::{Finding, Severity};

/// The timeout for resolving a name and connecting.
const CONNECT_LIMIT: Duration = Duration::from_secs(3);
/// The maximum number of concurrent handshakes.
const HANDSHAKES_MAX: usize = 32;

pub(super) fn keys(CheckedConfig { keyring, exposure, .. }: &CheckedConfig) -> Finding {
    match exposure.open_at(keyring) {
        Some((_, addr)) => Severity::Warning.of(
            "keys",
            format!(
                "any process that reaches {addr} can join; require a key (see `meshwork keygen`)"
            ),
        ),
        None => Severity::Ok.of("keys", keyring),
    }
}

/// Describes the links that the running nodes have reported. Also compares their lease terms with
/// this node's, because unlinked nodes perform no handshake that would detect a mismatch.
fn links(config: &Config, nodes: &[NodeStatus]) -> Vec<Finding> {
    let texts =
        nodes.iter().filter_map(|it| linking::describe(it, nodes)).chain(linking::advice(nodes));
    let own = config.lease_term;
    let differs = nodes.iter().filter(|it| it.state != NodeState::Unreachable).find_map(|it| {
        let term = it.lease_term.filter(|term| term.as_millis() != own.as_millis())?;
        let text = format!(
            "lease_term is {term:?} on `{}` but {own:?} on this node, so the two cannot link",
            it.node
        );
        Some(Severity::Warning.of("peers", text))
    });
    texts.map(|text| Severity::Ok.of("peers", text)).chain(differs).collect()
}

pub(super) async fn examine(
    config: &Config,
    checked: &CheckedConfig,
    known: Option<StoredMesh>,
) -> Vec<Finding> {
    let leases = known.iter().flat_map(|known| &known.leases).filter(|lease| !lease.reaped);
    let of_leases = leases.filter_map(|lease| Some(lease.gossip?.to_string()));
    let mut others: Vec<String> = of_leases.chain(config.seeds.clone()).collect();
    let own = checked.advertise.unwrap_or(checked.bind);
    remove_own_seeds(&mut others, own).await;
    let reported = known.as_ref().map_or_default(|it| links(config, &it.nodes));
    let has_key = checked.keyring.sends_with().is_some();
    // If the store does not exist yet, use a placeholder id. No peer can share that store, so each
    // handshake reports a mismatch.
    let of_new = || MeshIdentity::new(&config.mesh_name, StoreId(0), config.virtual_nodes);
    let mesh = known.map_or_else(|| of_new().with_lease_term(config.lease_term), |it| it.mesh);
    let me = Sender { node: checked.id.clone(), generation: Generation::default() };
    let me = Endpoint::without_lease(mesh, me, checked.bind, checked.keyring.clone());

    let mut found = vec![match Ports::bind(checked).map(drop) {
        Ok(()) => Severity::Ok.of(
            "ports",
            format!(
                "the gossip address {} and the work-stealing address {} are available",
                checked.bind, checked.steal_bind
            ),
        ),
        Err(error) => match handshake_with(&me, &own.to_string()).await {
            Ok(node) if node == checked.id => Severity::Ok
                .of("ports", format!("{own} is in use by this node, which is already running")),
            Err(LinkError::Stream(differs))
                if !matches!(differs, StreamError::Foreign | StreamError::TooLong(_)) =>
            {
                Severity::Error
                    .of("ports", format!("{own} is in use by an incompatible node: {differs}"))
            }
            _ => Severity::Error.of("ports", error),
        },
    }];
    let judge = async |address: &String| {
        match handshake_with(&me, address).await {
        Ok(node) if node == checked.id => Severity::Warning.of(
            "peers",
            format!(
                "a node with the same id, `{node}`, is already running at {address}; a second \
                 node needs another id"
            ),
        ),
        Ok(node) => Severity::Ok.of(
            "peers",
            format!(
                "{address}: `{node}` answers over TCP; keys and store match, and it is compatible with wire version {VERSION}"
            ),
        ),
        Err(LinkError::Stream(error)) => Severity::Error.of("peers", format!("{address}: {error}")),
        Err(error) if !has_key && config.seeds.is_empty() => Severity::Ok
            .of("peers", format!("{address}: {error}; this node does not need to reach it")),
        Err(error) => Severity::Warning.of(
            "peers",
            format!(
                "{address}: {error}; check the address, start that node, or open its port for \
                 UDP and TCP"
            ),
        ),
    }
    };
    if config.seeds.is_empty() {
        let text = if has_key {
            "no seeds are set; the node finds other nodes through the store"
        } else {
            "no key and no seeds are set; the node works with other nodes through the store alone"
        };
        found.push(Severity::Ok.of("peers", text));
    }
    found.extend(reported);
    found.extend(
        stream::iter(&others).map(judge).buffered(HANDSHAKES_MAX).collect::<Vec<_>>().await,
    );
    found
}

async fn handshake_with(me: &Endpoint, address: &str) -> Result<NodeId, LinkError> {
    let stream = timeout(CONNECT_LIMIT, TcpStream::connect(address)).await;
    let stream = stream.map_err(std::io::Error::from)??;
    Ok(me.initiate(Port::Gossip, Box::new(stream)).await?.1.node)
}
