//! Describes the links between nodes, for the overview, `doctor` and `meshwork nodes`.

use crate::id::NodeId;
use crate::report::REPORT_UNLINKED_MAX;
use crate::store::nodes::reports::{NodeState, NodeStatus};

const ADVICE: &str = "Some nodes share only the database. Every feature works between them. Linking \
    would add work stealing, direct calls to actors, faster detection of crashes and fewer queries. \
    To link nodes, give them the same key, and addresses at which they reach each other over UDP and TCP.";

fn is_live(node: &NodeStatus) -> bool {
    node.state != NodeState::Unreachable
}

/// Returns the live nodes that `node` is not linked to. Reports lag behind joins and departures, so
/// a pair counts as unlinked if either node reports the other as unlinked.
pub fn unlinked(node: &NodeStatus, all: &[NodeStatus]) -> Vec<NodeId> {
    let names = |one: &NodeStatus, other: &NodeStatus| one.unlinked.contains(&other.node);
    let live = all.iter().filter(|it| is_live(node) && is_live(it));
    let apart = live.filter(|it| names(node, it) || names(it, node));
    apart.take(REPORT_UNLINKED_MAX).map(|it| it.node.clone()).collect()
}

/// Describes how many other nodes `node` is linked to. Returns `None` if it is not live, has not
/// reported its links, or is the only node.
pub fn describe(node: &NodeStatus, all: &[NodeStatus]) -> Option<String> {
    let others = all.iter().filter(|it| is_live(it) && it.node != node.node).count();
    let apart = unlinked(node, all);
    let links = node.links.filter(|_| is_live(node) && others > 0)? as usize;
    let links = links.min(others.saturating_sub(apart.len()));
    let text = format!("`{}` is linked to {links} of {others} other nodes", node.node);
    let names: Vec<&str> = apart.iter().map(NodeId::as_str).collect();
    Some(if names.is_empty() { text } else { format!("{text}; not to {}", names.join(", ")) })
}

/// Explains what linking would gain, if some live nodes are unlinked.
pub fn advice(all: &[NodeStatus]) -> Option<String> {
    if all.iter().all(|it| it.unlinked.is_empty() || unlinked(it, all).is_empty()) {
        return None;
    }
    // Nodes compare their settings only in the handshake that links them, so unlinked nodes may
    // have different lease terms.
    let terms =
        || all.iter().filter(|it| is_live(it)).filter_map(|it| Some((it.lease_term?, &it.node)));
    Some(match terms().min().zip(terms().max()) {
        Some(((short, one), (long, other))) if short < long => format!(
            "{ADVICE} They also need the same lease_term, which is {short:?} on {one} but {long:?} \
             on {other}."
        ),
        _ => ADVICE.into(),
    })
}
