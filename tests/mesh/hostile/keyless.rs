//! Tests that a mesh without an encryption key, which anyone can join, still survives invalid
//! traffic.

use meshwork::encryption::Keyring;
use meshwork_protocol::bounds::FRAME_BYTES_MAX;
use meshwork_protocol::id::StoreId;
use meshwork_protocol::transport::handshake::Port;
use meshwork_protocol::wire::mesh_identity::MeshIdentity;
use meshwork_protocol::wire::stream::{GossipFrame, encode_frame};
use meshwork_test_support::sized;
use meshwork_test_support::wait::eventually;

use super::attacker::{Attacker, answer_to};
use super::cluster::Cluster;
use meshwork_test_support::specimens::{damaged, keyring};

fn of_another_mesh(cluster: &Cluster) -> Attacker {
    let mesh = MeshIdentity::new("another mesh", StoreId(1), 150);
    Attacker::new(cluster.target().clone(), mesh, Keyring::default())
}

#[test_macros::actix]
async fn foreign_datagrams_are_counted_and_dropped() {
    let cluster = Cluster::start(1, &[]).await;
    let mut attacker = cluster.attacker(Keyring::default());
    let (good, mut random) = (attacker.ping(), fastrand::Rng::with_seed(7));
    // macOS refuses a datagram that exceeds the send buffer, which has 9,216 bytes by default.
    rustix::net::sockopt::set_socket_send_buffer_size(&attacker.udp, 1 << 17).unwrap();
    let mut rubbish = vec![
        Vec::new(),
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        of_another_mesh(&cluster).ping(),
        cluster.attacker(keyring(&[1])).ping(),
        vec![0x6d; 60_000],
    ];
    rubbish.extend((1..good.len()).map(|len| good[..len].to_vec()));
    // Flip each bit of the header, except where that yields an adjacent wire version, which is
    // valid.
    rubbish.extend(damaged(&good).take(64).filter(|it| it[2].abs_diff(good[2]) != 1));
    rubbish.extend((0..100).map(|_| (0..random.usize(0..1_400)).map(|_| random.u8(..)).collect()));
    attacker.assert_rejected(rubbish).await;
    cluster.end_unharmed().await;
}

/// Decoding a datagram of this mesh takes time, so each source address is rate limited.
#[test_macros::actix]
async fn flood_from_one_address_is_rate_limited_before_it_is_decoded() {
    let cluster = Cluster::start(1, &[]).await;
    let [mut flood, other] = [(); 2].map(|()| cluster.attacker(Keyring::default()));
    let good = flood.ping();
    eventually("it is over its rate", async || {
        // Send in an inner loop, because the growing pauses of `eventually` would slow the flood to
        // below the rate limit.
        for _ in 0..100 {
            (0..200).for_each(|_| drop(flood.udp.send(&good)));
            if cluster.sum(|it| it.datagrams_over_rate) > 0 {
                return true;
            }
            tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        }
        false
    })
    .await;
    let received = cluster.sum(|it| it.datagrams_received);
    assert!(received < 60_000, "{received} were read");
    // Retry, because replies to unknown peers are limited per period, and the node is still
    // replying to the flood.
    eventually("others are heard", async || other.udp.send(&good).is_ok() && other.answers() > 0)
        .await;
    cluster.end_unharmed().await;
}

#[test_macros::actix]
async fn invalid_frames_close_only_the_connection_that_carried_them() {
    let cluster = Cluster::start(1, &[]).await;
    let mut attacker = cluster.attacker(Keyring::default());
    let handshake =
        |by: &Attacker| [by.opening(Port::Gossip).1, encode_frame(&()).unwrap()].concat();
    let (good, too_long) = (handshake(&attacker), (FRAME_BYTES_MAX as u32 + 1).to_be_bytes());
    let after = |frame: &[u8]| [&good, frame].concat();
    let mut cases = vec![
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        too_long.to_vec(),
        u32::MAX.to_be_bytes().to_vec(),
        handshake(&of_another_mesh(&cluster)),
        // A frame length whose payload is never sent.
        after(&[0, 1, 0, 0]),
        after(&too_long),
        after(&[0, 0, 0, 3, 0xff, 0xff, 0xff]),
        after(&encode_frame(&GossipFrame::Pong).unwrap()),
    ];
    cases.extend((1..good.len()).map(|len| good[..len].to_vec()));
    for case in &cases {
        for port in [Port::Gossip, Port::Steal] {
            answer_to(attacker.connect(port).await, &[case]).await;
        }
    }
    let count = 2 * cases.len() as u64;
    eventually("every one is counted", async || cluster.sum(|it| it.streams_refused) == count)
        .await;
    cluster.end_unharmed().await;
}

#[test_macros::actix]
async fn flood_of_invalid_datagrams_causes_no_false_deaths() {
    let cluster = Cluster::start(2, &[]).await;
    let socket = cluster.attacker(Keyring::default()).udp;
    let flood = move || (0..sized(10_000, 50_000)).for_each(|_| drop(socket.send(&[0x6d; 600])));
    tokio::task::spawn_blocking(flood).await.unwrap();
    assert!(cluster.sum(|it| it.datagrams_foreign) > 0);
    let heard = cluster.sum(|it| it.datagrams_received);
    eventually("both probe again", async || cluster.sum(|it| it.datagrams_received) >= heard + 8)
        .await;
    cluster.end_unharmed().await;
}
