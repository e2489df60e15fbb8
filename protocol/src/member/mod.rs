//! The membership record of a node, and the rules for merging two records of the same node.

pub mod links;
pub mod load;
pub mod process;
pub mod tags;

use std::borrow::Cow;
use std::fmt;
use std::net::SocketAddr;

use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::bounds::ACCUSERS_MAX;
use crate::id::{Generation, Incarnation, NodeId};
use crate::job::handlers::HandlersDigest;
use crate::member::tags::Tags;

/// The membership record of one node in the mesh, as spread by gossip.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name of the node.
    pub id: NodeId,
    /// The generation of the node, which increases when it restarts.
    pub generation: Generation,
    /// The version of this record, which orders records that have the same generation. The node
    /// increments the version to publish new tags. It also does so to announce that it is alive, if
    /// other nodes suspect that it has failed.
    pub incarnation: Incarnation,
    /// Whether the node is considered alive, suspect or dead, or has left.
    pub state: MemberState,
    /// The members that suspect this node because it did not answer their probes. Applies only if
    /// the node is suspect or dead.
    pub accusers: Accusers,
    /// The node's gossip address, which receives UDP datagrams as well as TCP connections for joins
    /// and state exchanges.
    pub gossip: SocketAddr,
    /// The address at which the node accepts work-stealing requests.
    pub steal: SocketAddr,
    /// A digest of the set of handlers that the node runs.
    pub handlers: HandlersDigest,
    /// The key-value tags that the node publishes.
    pub tags: Tags,
}

impl Member {
    /// Returns the sort key that decides between two records of the same node. The greater key
    /// wins.
    ///
    /// Records are compared by generation, then gossip address, then incarnation, then severity of
    /// the state. The address is a tie-breaker: two processes with the same node name can get the
    /// same generation if they use different stores, and all members must still agree on which
    /// record wins.
    #[doc(hidden)]
    pub fn precedence(&self) -> (GenerationAt, Incarnation, MemberState) {
        (self.generation_at(), self.incarnation, self.state)
    }

    /// Returns the generation and gossip address, which together identify this run of the node.
    #[doc(hidden)]
    pub fn generation_at(&self) -> GenerationAt {
        GenerationAt { generation: self.generation, gossip: self.gossip }
    }

    /// Returns `true` if the node is considered part of the mesh, that is, alive or suspect.
    pub fn is_present(&self) -> bool {
        matches!(self.state, MemberState::Alive | MemberState::Suspect)
    }

    /// Merges `said`, a record of the same member received from a peer, into this record. Returns
    /// the result, or `None` if `said` adds nothing.
    ///
    /// The record with the greater [precedence](Self::precedence) wins, with one exception: if
    /// `said` reports the member as dead while this record has it as alive or suspect, the result
    /// is only suspect. The fault may lie with the reporting peer's own network, so the member gets
    /// time to show that it is alive.
    ///
    /// If both records have the same generation and incarnation, the result lists the accusers (the
    /// members that suspect this one) from both.
    pub fn after(&self, said: &Self) -> Option<Self> {
        let is_second_hand = said.state == MemberState::Dead && self.is_present();
        let state = if is_second_hand { MemberState::Suspect } else { said.state };
        let of = (said.generation_at(), said.incarnation);
        let is_same = of == (self.generation_at(), self.incarnation);
        let confirms = || {
            let both = self.state == MemberState::Suspect && state == MemberState::Suspect;
            is_same && both && self.accusers.lacks(&said.accusers)
        };
        if (of.0, of.1, state) <= self.precedence() && !confirms() {
            return None;
        }
        let mut after = Self { state, ..said.clone() };
        if is_same {
            after.accusers = self.accusers.clone();
            said.accusers.0.iter().for_each(|accuser| {
                after.accusers.add(accuser);
            });
        }
        if said.tags.is_empty() && state != MemberState::Alive && self.generation == said.generation
        {
            after.tags = self.tags.clone();
        }
        Some(after)
    }

    /// Returns the record as it is sent in a datagram. The tags of a member that is not alive are
    /// omitted, because peers already know them and they would displace other updates.
    pub(crate) fn for_datagram(&self) -> Cow<'_, Self> {
        if self.state == MemberState::Alive || self.tags.is_empty() {
            return Cow::Borrowed(self);
        }
        Cow::Owned(Self { tags: Tags::default(), ..self.clone() })
    }
}

/// The members that suspect a node because it did not answer their probes. The set holds up to four
/// names ([`ACCUSERS_MAX`]).
///
/// The more members suspect a node, the sooner it is declared dead. This rule comes from Lifeguard,
/// an extension of the SWIM membership protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Accusers(Vec<NodeId>);

impl Accusers {
    /// Adds an accuser. Returns `false` if it is already in the set or the set is full.
    pub fn add(&mut self, accuser: &NodeId) -> bool {
        match self.0.binary_search(accuser) {
            Err(at) if self.0.len() < ACCUSERS_MAX => {
                self.0.insert(at, accuser.clone());
                true
            }
            _ => false,
        }
    }

    /// Returns `true` if this set is not full and lacks an accuser that `others` has.
    pub(crate) fn lacks(&self, others: &Self) -> bool {
        self.0.len() < ACCUSERS_MAX && others.0.iter().any(|other| !self.0.contains(other))
    }

    /// Iterates over the accusers, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &NodeId> {
        self.0.iter()
    }

    /// Returns the number of accusers.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns `true` if there are no accusers.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<NodeId> for Accusers {
    fn from_iter<T: IntoIterator<Item = NodeId>>(accusers: T) -> Self {
        let mut all = Self::default();
        for accuser in accusers {
            all.add(&accuser);
        }
        all
    }
}

impl<'de> Deserialize<'de> for Accusers {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct Names;

        impl<'de> Visitor<'de> for Names {
            type Value = Accusers;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "at most {ACCUSERS_MAX} names")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Accusers, A::Error> {
                let mut accusers = Accusers::default();
                for _ in 0..ACCUSERS_MAX {
                    let Some(accuser) = seq.next_element()? else { return Ok(accusers) };
                    accusers.add(&accuser);
                }
                match seq.next_element::<NodeId>()? {
                    Some(_) => Err(A::Error::invalid_length(ACCUSERS_MAX + 1, &self)),
                    None => Ok(accusers),
                }
            }
        }

        d.deserialize_seq(Names)
    }
}

/// A node's generation and gossip address, which distinguish it from other processes that have used
/// the same name. Greater values are newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GenerationAt {
    /// The generation of the node.
    pub generation: Generation,
    /// The gossip address of the node.
    pub gossip: SocketAddr,
}

/// The liveness of a member as seen by this node. The variants are ordered by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// The member is responding.
    Alive,
    /// The member failed to answer a probe. It still has time to refute the suspicion.
    Suspect,
    /// The member did not refute a suspicion in time, and was removed from the hash ring.
    Dead,
    /// The member announced that it was leaving. Other nodes do not try to reconnect to it.
    Left,
}

impl MemberState {
    /// Returns the lowercase name of the state, as shown in command output and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec;

    fn member(incarnation: u64, state: MemberState, accusers: &[&str]) -> Member {
        let id = |name: &&str| NodeId::new(name).unwrap();
        Member {
            id: id(&"x"),
            generation: Generation(1),
            incarnation: Incarnation(incarnation),
            state,
            accusers: accusers.iter().map(id).collect(),
            gossip: "127.0.0.1:1".parse().unwrap(),
            steal: "127.0.0.1:2".parse().unwrap(),
            handlers: HandlersDigest::default(),
            tags: Tags::default(),
        }
    }

    #[test]
    fn merging_records_combines_accusers_and_treats_a_reported_death_as_a_suspicion() {
        use MemberState::{Alive, Dead, Suspect};
        let suspect = |accusers: &[&str]| member(3, Suspect, accusers);
        for (known, said, after) in [
            (member(3, Alive, &[]), suspect(&["a"]), Some(suspect(&["a"]))),
            (suspect(&["a"]), suspect(&["a"]), None),
            (suspect(&["b"]), suspect(&["a"]), Some(suspect(&["a", "b"]))),
            (suspect(&["a", "b", "c"]), suspect(&["d", "e"]), Some(suspect(&["a", "b", "c", "d"]))),
            (suspect(&["a", "b", "c", "d"]), suspect(&["e"]), None),
            (suspect(&["a"]), member(3, Dead, &["a"]), None),
            (suspect(&["a"]), member(3, Dead, &["b"]), Some(suspect(&["a", "b"]))),
            (member(3, Alive, &[]), member(3, Dead, &["b"]), Some(suspect(&["b"]))),
            (member(3, Dead, &["a"]), suspect(&["b"]), None),
            (member(3, Dead, &["a"]), member(4, Alive, &[]), Some(member(4, Alive, &[]))),
            (suspect(&["a"]), member(4, Suspect, &["b"]), Some(member(4, Suspect, &["b"]))),
        ] {
            assert_eq!(known.after(&said), after, "{known:?} after {said:?}");
        }
    }

    #[test]
    fn receiver_keeps_the_tags_of_a_suspect_member_although_datagrams_omit_them() {
        let tags = Tags::new([("zone", "eu")]).unwrap();
        let alive = Member { tags: tags.clone(), ..member(0, MemberState::Alive, &[]) };
        let suspect = Member { state: MemberState::Suspect, ..alive.clone() };
        assert_eq!(alive.for_datagram().tags, tags);
        assert!(suspect.for_datagram().tags.is_empty());
        assert_eq!(alive.after(&suspect.for_datagram()), Some(suspect));
    }

    #[test]
    fn decoded_accusers_are_sorted_deduplicated_and_bounded() {
        let names = ["b", "a", "b"].map(|name| NodeId::new(name).unwrap());
        let read: Accusers = codec::decode::<_, 1_000>(&codec::encode(&names.to_vec())).unwrap();
        assert_eq!(read.iter().map(NodeId::as_str).collect::<Vec<_>>(), ["a", "b"]);
        let many = vec![names[0].clone(); ACCUSERS_MAX + 1];
        assert!(codec::decode::<Accusers, 1_000>(&codec::encode(&many)).is_err());
    }
}
