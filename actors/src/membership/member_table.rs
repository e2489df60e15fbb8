//! An immutable snapshot of the member table, which can be read without sending a message.

use std::sync::Arc;

use arc_swap::ArcSwap;
use meshwork_protocol::id::{Generation, NodeId};
use meshwork_protocol::member::Member;

/// A snapshot of the mesh's members as this node knows them. Returned by `Mesh::members`.
#[derive(Clone, Debug, Default)]
pub struct MemberTable {
    /// The sequence number of the latest membership event included in this snapshot.
    pub epoch: u64,
    /// All member records, sorted by id. This includes the tombstones of members that died or left.
    pub members: Arc<[Member]>,
}

/// Returns whether this generation of `node` is a member that has neither died nor left.
pub(crate) fn is_member(
    table: &ArcSwap<MemberTable>,
    node: &NodeId,
    generation: Generation,
) -> bool {
    table.load().get(node).is_some_and(|m| m.is_present() && m.generation == generation)
}

impl MemberTable {
    /// Returns the record of the member `id`, which may be a tombstone.
    pub fn get(&self, id: &NodeId) -> Option<&Member> {
        let at = self.members.binary_search_by(|m| m.id.cmp(id)).ok()?;
        self.members.get(at)
    }

    /// Returns the members that have neither died nor left. Suspected members are included.
    pub fn present(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|m| m.is_present())
    }
}
