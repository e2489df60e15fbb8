//! Tests that forged, modified or replayed messages have no effect on an encrypted mesh.

use std::assert_matches;
use std::time::Duration;

use meshwork::StartError;
use meshwork::encryption::Keyring;
use meshwork::membership::{Generation, Member, MemberState};
use meshwork_protocol::store::Register;
use meshwork_protocol::transport::handshake::Port;
use meshwork_protocol::wire::codec::encoded_len;
use meshwork_protocol::wire::datagram::{DatagramBody, Sender};
use meshwork_protocol::wire::stream::{GossipFrame, StealFrame, encode_frame};
use meshwork_test_support::ports;
use meshwork_test_support::sized;
use meshwork_test_support::wait::eventually;
use serde::Serialize;
use tokio::io::{AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::attacker::{Attacker, Handshake, answer_to, until_closed};
use super::cluster::Cluster;
use meshwork_test_support::specimens::{
    bodies, damage, damaged, damages, gossip_frames, key, keyring, lookalike, member, steal_frames,
};

/// The only reply that an unauthenticated peer receives: a frame length, and a header that
/// identifies no encryption key.
const REFUSAL: &[u8] = b"\0\0\0\x04mw\x09\0";

#[test_macros::actix]
async fn node_with_a_wrong_or_missing_encryption_key_is_told_why_it_cannot_join() {
    let cluster = Cluster::start(2, &[1]).await;
    let wrong = format!("the peer does not have key {}", key(2).id());
    for (keys, why) in [(&[2][..], wrong.as_str()), (&[], "the peer requires encryption")] {
        let node = cluster.joiner("outsider", keys).start().await.unwrap();
        let joining = node.joining();
        assert!(!joining.joined && joining.unreachable[0].1.starts_with(why), "{joining:?}");
        assert_eq!(node.members().members.len(), 1, "it has learnt of nobody");
        node.shutdown(Duration::ZERO).await;
        // Without the key, a node cannot confirm over the network that `n1` is running, because a
        // refused handshake is not authenticated. It has to check /proc, so this part needs Linux.
        if cfg!(target_os = "linux") {
            let twin = cluster.joiner("n1", keys).start().await;
            assert_matches!(twin, Err(StartError::IdInUse { .. }));
        }
    }
    cluster.end_unharmed().await;
}

#[test_macros::actix]
async fn member_updates_from_a_peer_without_the_encryption_key_are_ignored() {
    let cluster = Cluster::start(3, &[1]).await;
    let table = cluster.target().members();
    let [target, second, third] = [0, 1, 2].map(|n| table.members[n].clone());
    let forged = [
        Member { generation: Generation(1_000), ..target },
        Member { state: MemberState::Left, ..second.clone() },
        Member { state: MemberState::Dead, ..third },
        member("stranger"),
    ];
    let chunk = GossipFrame::Chunk { members: forged.to_vec(), last: true };
    let tell = [encode_frame(&()), encode_frame(&GossipFrame::Push), encode_frame(&chunk)];
    let tell = tell.map(Result::unwrap).concat();
    for keys in [Keyring::default(), keyring(&[2]), Keyring::new([lookalike(&key(1))]).unwrap()] {
        let mut attacker = cluster.attacker(keys);
        attacker.me = Sender { node: second.id.clone(), generation: second.generation };
        for body in bodies(cluster.target().id()) {
            let datagram = attacker.datagram(body, &forged);
            attacker.assert_rejected([datagram]).await;
        }
        for port in [Port::Gossip, Port::Steal] {
            let (stream, (_, opening)) = (attacker.connect(port).await, attacker.opening(port));
            assert_eq!(answer_to(stream, &[&opening, &tell]).await, REFUSAL);
        }
        assert_eq!(attacker.answers(), 0);
    }
    assert_eq!(cluster.target().members().members, table.members);
    assert_eq!(cluster.events.take(), []);

    let mut member = cluster.attacker(keyring(&[1]));
    let datagram = member.datagram(DatagramBody::Updates, &forged[3..]);
    member.udp.send(&datagram).unwrap();
    eventually("it is believed", async || cluster.target().members().members.len() == 4).await;
    cluster.end().await;
}

#[test_macros::actix]
async fn corrupt_or_truncated_datagrams_are_rejected() {
    let cluster = Cluster::start(3, &[1]).await;
    let mut attacker = cluster.attacker(keyring(&[1]));
    for body in bodies(cluster.target().id()) {
        let datagram = attacker.datagram(body, &[member("stranger")]);
        attacker.assert_rejected(damaged(&datagram)).await;
    }
    println!("{} damaged datagrams were refused", attacker.refused());
    assert_eq!(attacker.answers(), 0);
    cluster.end_unharmed().await;
}

/// Sends corrupt variants of `frame`, each after a new handshake. Returns the number of variants.
async fn damage_frame(attacker: &mut Attacker, port: Port, frame: &impl Serialize) -> usize {
    let ways = damages(4 + encoded_len(frame) + 16).step_by(sized(11, 1));
    for way in ways.clone() {
        let Handshake { stream, mut cipher, confirmation, .. } = attacker.handshake(port).await;
        let damaged = damage(&cipher.seal(frame).unwrap(), way);
        assert_eq!(answer_to(stream, &[&confirmation, &damaged]).await, b"");
    }
    ways.len()
}

#[test_macros::actix]
#[cfg_attr(not(target_os = "linux"), ignore = "exceeds the handshake rate of one loopback address")]
async fn corrupt_or_truncated_frames_are_rejected() {
    let cluster = Cluster::start(3, &[1]).await;
    let (mut attacker, mut sent) = (cluster.attacker(keyring(&[1])), 0);
    for port in [Port::Gossip, Port::Steal] {
        for opening in damaged(&attacker.opening(port).1) {
            assert!(
                REFUSAL.starts_with(&answer_to(attacker.connect(port).await, &[&opening]).await)
            );
            sent += 1;
        }
    }
    for way in damages(4 + 16) {
        let Handshake { stream, mut cipher, confirmation, .. } =
            attacker.handshake(Port::Gossip).await;
        let join = cipher.seal(&GossipFrame::Join(member("stranger"))).unwrap();
        assert_eq!(answer_to(stream, &[&damage(&confirmation, way), &join]).await, b"");
        sent += 1;
    }
    for frame in gossip_frames("stranger") {
        sent += damage_frame(&mut attacker, Port::Gossip, &frame).await;
    }
    for frame in steal_frames() {
        sent += damage_frame(&mut attacker, Port::Steal, &frame).await;
    }
    eventually("every one is counted", async || {
        cluster.target().metrics().streams_refused >= sent as u64
    })
    .await;
    println!("{sent} damaged frames were refused");
    cluster.end_unharmed().await;
}

#[test_macros::actix]
async fn replayed_messages_get_no_reply_from_any_node() {
    let cluster = Cluster::start(2, &[1]).await;
    let mut attacker = cluster.attacker(keyring(&[1]));
    let recorded = bodies(cluster.target().id()).into_iter().map(|it| attacker.datagram(it, &[]));
    let recorded: Vec<_> = recorded.collect();
    recorded.iter().for_each(|bytes| drop(attacker.udp.send(bytes)));
    eventually("the ping is answered", async || attacker.answers() == 1).await;
    let elsewhere = Attacker::new(cluster.nodes[1].clone(), cluster.identity, Keyring::default());
    for attacker in [&attacker, &elsewhere] {
        attacker.assert_rejected(recorded.iter().cloned().cycle().take(1_000)).await;
        assert_eq!(attacker.answers(), 0);
    }

    let Handshake { stream, mut cipher, opening, confirmation } =
        attacker.handshake(Port::Gossip).await;
    let sync = cipher.seal(&GossipFrame::Sync { digest: 0 }).unwrap();
    assert_ne!(answer_to(stream, &[&confirmation, &sync]).await, b"", "the table");
    let again =
        answer_to(attacker.connect(Port::Gossip).await, &[&opening, &confirmation, &sync]).await;
    assert_eq!(again, b"");
    cluster.end_unharmed().await;
}

/// The restarted node has no record that the member died, so its membership rules alone would
/// accept a replayed update about that member.
#[test_macros::actix]
async fn replay_attack_on_restarted_node_revives_no_member() {
    let mut cluster = Cluster::start(2, &[1]).await;
    let mut attacker = cluster.attacker(keyring(&[1]));
    let recorded = bodies(cluster.target().id()).into_iter();
    let recorded: Vec<_> = recorded.map(|it| attacker.datagram(it, &[member("zombie")])).collect();
    // Rejoin through the second node, so that the restarted node is in the same link group that the
    // recorded datagrams name.
    let seed = cluster.nodes[1].gossip_addr().to_string();
    cluster.target().shutdown(Duration::ZERO).await;
    cluster.nodes[0] = cluster.builder("n0", &[1]).seed(seed).start().await.unwrap();
    let attacker = cluster.attacker(Keyring::default());
    attacker.udp.send(&recorded[0]).unwrap();
    eventually("the ping is answered", async || attacker.answers() == 1).await;
    attacker.assert_rejected(recorded).await;
    assert_eq!(cluster.target().members().members.len(), 2);
    cluster.end().await;
}

#[test_macros::actix]
async fn thief_with_the_encryption_key_is_served_only_if_it_is_a_current_member() {
    let cluster = Cluster::start(2, &[1]).await;
    let (node, generation) = (cluster.nodes[1].id().clone(), cluster.nodes[1].generation());
    let mut attacker = cluster.attacker(keyring(&[1]));
    for (me, is_served) in [
        (attacker.me.clone(), false),
        (Sender { node: node.clone(), generation: generation.next() }, false),
        (Sender { node, generation }, true),
    ] {
        attacker.me = me;
        let Handshake { stream, mut cipher, confirmation, .. } =
            attacker.handshake(Port::Steal).await;
        let answer =
            answer_to(stream, &[&confirmation, &cipher.seal(&steal_frames()[0]).unwrap()]).await;
        let Ok(StealFrame::Offer(offer)) = cipher.open(&answer[4..]) else { panic!("{answer:?}") };
        // An offer only has a load report if the request reached the deque.
        assert_eq!((offer.jobs.len(), offer.load.is_some()), (0, is_served));
    }
    cluster.end_unharmed().await;
}

#[test_macros::actix]
async fn impostor_seed_learns_nothing_and_does_not_block_startup() {
    let cluster = Cluster::start(0, &[]).await;
    let in_the_clear = b"\0\0\0\x05mw\x09\0\0".to_vec();
    let forged = [&b"\0\0\0\x47mw\x09\x9b"[..], &[7; 0x43]].concat();
    for (reply, why) in [
        (Vec::new(), "timed out waiting for a response"),
        (vec![0, 1, 0, 0], "does not speak meshwork"),
        (in_the_clear, "forged"),
        (forged, "forged"),
    ] {
        let seed = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let node =
            cluster.builder("secret-name", &[1]).seed(seed.local_addr().unwrap().to_string());
        let stranger = async {
            let (mut stream, _) = seed.accept().await.unwrap();
            stream.write_all(&reply).await.unwrap();
            until_closed(&mut stream).await
        };
        let (node, heard) = tokio::join!(node.start(), stranger);
        assert_eq!(heard.len(), 4 + usize::from(heard[3]), "the opening, and no more");
        assert!(!String::from_utf8_lossy(&heard).contains("secret"));
        let node = node.unwrap();
        eventually(why, async || {
            node.joining().unreachable.iter().any(|(_, said)| said.contains(why))
        })
        .await;
        node.shutdown(Duration::ZERO).await;
    }
    cluster.end().await;
}

#[test_macros::actix]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the address 127.0.0.2")]
async fn node_does_not_mistake_itself_for_a_duplicate_at_its_old_address() {
    let cluster = Cluster::start(0, &[]).await;
    let old = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let new = std::net::SocketAddr::from(([127, 0, 0, 2], ports::reserved().port()));
    // Simulate a lease left behind by a process on another machine.
    let register = Register {
        node: member("a").id,
        at_least: Generation(1),
        gossip: Some(old.local_addr().unwrap()),
        over: None,
        ended: true,
        process: None,
        slots: 1,
        handlers: Default::default(),
        term: None,
    };
    cluster.store.call(register).await.unwrap();
    let relay = async {
        let (mut asks, _) = old.accept().await.unwrap();
        // The connection may be reset.
        let _ = copy_bidirectional(&mut asks, &mut TcpStream::connect(new).await.unwrap()).await;
    };
    // The node waits for the old lease to expire.
    let node = cluster.builder("a", &[1]).lease_term(Duration::from_secs(2));
    let (node, ()) = tokio::join!(node.bind(new.to_string()).start(), relay);
    node.unwrap().shutdown(Duration::ZERO).await;
    cluster.end().await;
}
