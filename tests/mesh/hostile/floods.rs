//! Tests that an encrypted mesh loses no member when outsiders flood it, and that it spends only
//! bounded memory, file descriptors and CPU time on the flood.

use std::collections::VecDeque;

use actix::clock::sleep;
use futures_util::future::join_all;
use meshwork::encryption::Keyring;
use meshwork_protocol::transport::bounds::{HANDSHAKE_BYTES_MAX, HANDSHAKE_TIMEOUT};
use meshwork_protocol::transport::connections::{HANDSHAKES_MAX, HANDSHAKES_OF_SOURCE_MAX};
use meshwork_protocol::transport::handshake::Port;
use meshwork_test_support::wait::eventually;
use meshwork_test_support::{role, sized};
use tokio::io::AsyncWriteExt;

use super::attacker::{answer_to, until_closed};
use super::cluster::{Cluster, thread_time};
use meshwork_test_support::specimens::keyring;

/// The allowed memory growth, including the growth caused by concurrent jobs. In a flood of a
/// million datagrams, this allows less than 20 bytes per datagram.
const GROWTH_KB_MAX: u64 = 16 << 10;

fn resident_kb() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    status.split("RssAnon:").nth(1).unwrap().split_whitespace().next().unwrap().parse().unwrap()
}

fn descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd").unwrap().count()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn datagram_flood_loses_no_member_and_uses_bounded_memory() {
    role::isolated(|| actix::System::new().block_on(flood_with_datagrams()));
}

async fn flood_with_datagrams() {
    let to_read: u64 = sized(20_000, 1_000_000);
    let cluster = Cluster::start(4, &[1]).await;
    let mut attacker = cluster.attacker(keyring(&[1]));
    let good = attacker.ping();
    let (memory, time) = (resident_kb(), cluster.control_time().await);
    let flood = tokio::task::spawn_blocking(move || {
        let (mut random, mut bytes, began) =
            (fastrand::Rng::with_seed(1), [0; 1_400], thread_time());
        for sent in 1..20 * to_read as u32 {
            // The OS drops some datagrams, so keep sending until the node has read enough.
            if sent.is_multiple_of(10_000) && attacker.refused() >= to_read {
                return (attacker, sent, (thread_time() - began) / sent);
            }
            let len = random.usize(..=bytes.len());
            random.fill(&mut bytes[..len]);
            // Half of the datagrams copy a valid header, which forces the node to verify an
            // authentication tag.
            if random.bool() {
                bytes[..8].copy_from_slice(&good[..8]);
            }
            attacker.udp.send(&bytes[..len]).unwrap();
        }
        panic!("the node has read {} of them", attacker.refused())
    });
    let (attacker, sent, to_send) = cluster.working(flood).await.unwrap();
    let (read, grown) = (attacker.refused(), resident_kb().saturating_sub(memory));
    let to_drop = (cluster.control_time().await - time) / read as u32;
    println!(
        "{read} of {sent} were read, {to_drop:?} each ({to_send:?} to send); memory grew by {grown} KB; {} jobs were \
         done, {} probes failed",
        cluster.sum(|it| it.jobs_succeeded),
        cluster.sum(|it| it.probes_failed),
    );
    assert!(grown < GROWTH_KB_MAX && to_drop < 20 * to_send);
    assert!(cluster.sum(|it| it.steals_succeeded) > 0);
    assert_eq!(attacker.answers(), 0);
    cluster.end_unharmed().await;
}

#[test_macros::actix]
async fn slow_or_oversized_handshake_is_disconnected() {
    let cluster = Cluster::start(2, &[1]).await;
    let mut attacker = cluster.attacker(keyring(&[1]));
    let mut streams = Vec::new();
    for port in [Port::Gossip, Port::Steal].repeat(20) {
        streams.push((attacker.connect(port).await, attacker.opening(port).1));
        let handshake = attacker.handshake(port).await;
        streams.push((handshake.stream, handshake.confirmation));
    }
    // The bytes are valid and each arrives well within the handshake timeout, but together they
    // take too long.
    let trickles = streams.into_iter().map(async |(mut stream, bytes)| {
        for byte in bytes {
            stream.write_u8(byte).await?;
            sleep(HANDSHAKE_TIMEOUT / 5).await;
        }
        std::io::Result::Ok(())
    });
    assert!(cluster.working(join_all(trickles)).await.iter().all(Result::is_err));

    let mut silent = attacker.connect(Port::Gossip).await;
    let mut long = attacker.connect(Port::Gossip).await;
    long.write_u32(HANDSHAKE_BYTES_MAX as u32 + 1).await.unwrap();
    tokio::select! {
        biased;
        _ = until_closed(&mut silent) => panic!("what was announced was waited for"),
        said = until_closed(&mut long) => assert_eq!(said, b""),
    }
    cluster.end_unharmed().await;
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn node_joins_and_steals_during_connection_flood() {
    role::isolated(|| actix::System::new().block_on(flood_with_connections()));
}

async fn flood_with_connections() {
    /// The number of connections that the attacker keeps open, which exceeds the limit on
    /// concurrent handshakes.
    const HELD: usize = 3 * HANDSHAKES_MAX;
    for (sources, handshakes_max) in [(1, HANDSHAKES_OF_SOURCE_MAX), (1_000, HANDSHAKES_MAX)] {
        let mut cluster = Cluster::start(1, &[1]).await;
        // Start the newcomer without the encryption key. If it had the key, it would find the
        // target through the store and join before the flood.
        let newcomer = cluster.builder("n1", &[]).start().await.unwrap();
        let mut attacker = cluster.attacker(Keyring::default());
        attacker.sources = sources;
        let (memory, before, mut most, mut held) =
            (resident_kb(), descriptors(), 0, VecDeque::new());
        let flood = async {
            for round in 0..1_000 {
                for port in [Port::Gossip, Port::Steal].repeat(25) {
                    held.push_front(attacker.connect(port).await);
                    held.truncate(HELD);
                }
                most = most.max(descriptors().saturating_sub(before + held.len()));
                if round == 20 {
                    newcomer
                        .set_keyring(Keyring::clone(&cluster.target().keyring()))
                        .await
                        .unwrap();
                    newcomer.join(vec![cluster.target().gossip_addr().to_string()]).unwrap();
                }
                if round >= sized(40, 200) && newcomer.metrics().steals_succeeded > 0 {
                    return;
                }
            }
            panic!("the newcomer was kept out: {:?}", newcomer.joining());
        };
        cluster.working(flood).await;
        let (grown, displaced) =
            (resident_kb().saturating_sub(memory), cluster.sum(|it| it.streams_displaced));
        println!(
            "from {sources} addresses: {displaced} displaced, at most {most} descriptors, {grown} KB more"
        );
        // The margin covers the two nodes' own streams, and descriptors that are counted twice
        // during the listing.
        assert!(most <= 2 * handshakes_max + 64 && grown < GROWTH_KB_MAX && displaced > 0);
        drop(held);
        eventually("all are closed", async || descriptors() <= before + 8).await;
        cluster
            .events
            .borrow_mut()
            .retain(|event| event.change != meshwork::membership::Change::Joined);
        cluster.nodes.push(newcomer);
        cluster.end_unharmed().await;
    }
}

#[test_macros::actix]
async fn replayed_handshake_opening_gets_no_reply_from_any_address() {
    let cluster = Cluster::start(2, &[1]).await;
    let mut attacker = cluster.attacker(keyring(&[1]));
    let (_, recorded) = attacker.opening(Port::Gossip);
    for sent in 0..sized(200, 2_000) {
        let reply = answer_to(attacker.connect(Port::Gossip).await, &[&recorded]).await;
        assert_eq!(reply.is_empty(), sent > 0);
    }
    cluster.end_unharmed().await;
}
