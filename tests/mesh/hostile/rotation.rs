//! Tests adding the first encryption key to a running mesh, and rotating it. See Serf issue 579.

use std::assert_matches;
use std::time::Duration;

use meshwork::encryption::{Encryption, Keyring};
use meshwork::setup::ConfigError;
use meshwork_protocol::transport::handshake::Port;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::attacker::{Handshake, answer_to};
use super::cluster::Cluster;
use meshwork_test_support::sized;
use meshwork_test_support::specimens::{key, keyring, steal_frames};
use meshwork_test_support::wait::eventually;

#[test_macros::actix]
async fn key_rollout_and_rotation_under_load_cause_no_suspicion_or_failed_steal() {
    let cluster = Cluster::start(sized(3, 8), &[]).await;
    let roll_out = Encryption::ALL.map(|phase| keyring(&[1]).with_encryption(phase));
    let phases = async {
        for phase in roll_out.into_iter().chain([keyring(&[1, 2]), keyring(&[2, 1]), keyring(&[2])])
        {
            let before = cluster.sum(|it| it.steals_succeeded);
            for (n, node) in cluster.nodes.iter().enumerate() {
                node.set_keyring(phase.clone()).await.unwrap();
                cluster.burst(n).await;
            }
            eventually("a node steals in this stage", async || {
                let has_stolen = cluster.sum(|it| it.steals_succeeded) > before;
                if !has_stolen {
                    cluster.burst(0).await;
                }
                has_stolen
            })
            .await;
        }
    };
    cluster.working(phases).await;
    assert_eq!(cluster.events.take(), []);
    assert_eq!(cluster.sum(|it| it.steals_failed), 0);
    assert_eq!(
        cluster.sum(|it| it.streams_refused + it.datagrams_wrong_key + it.datagrams_unauthentic),
        0
    );
    assert!(cluster.sum(|it| it.datagrams_other_stage) > 0);
    cluster.end_unharmed().await;
}

#[test_macros::actix]
async fn node_can_rejoin_with_the_new_key_after_missing_a_key_rotation() {
    let mut cluster = Cluster::start(3, &[1]).await;
    cluster.nodes.pop().unwrap().shutdown(Duration::ZERO).await;
    for phase in [&[1, 2][..], &[2, 1], &[2]] {
        for node in &cluster.nodes {
            node.set_keyring(keyring(phase)).await.unwrap();
        }
    }
    let late = cluster.joiner("n2", &[1]).start().await.unwrap();
    let (_, why) = &late.joining().unreachable[0];
    assert!(why.contains(&key(1).id().to_string()), "{why}");
    late.set_keyring(keyring(&[2])).await.unwrap();
    cluster.nodes.push(late);
    cluster.all_see_all().await;
    cluster.end().await;
}

#[test_macros::actix]
async fn removed_encryption_key_is_rejected_even_on_an_open_connection() {
    let cluster = Cluster::start(1, &[2, 1]).await;
    let mut attacker = cluster.attacker(keyring(&[1]));
    let Handshake { mut stream, mut cipher, confirmation, .. } =
        attacker.handshake(Port::Steal).await;
    let mut request = || cipher.seal(&steal_frames()[0]).unwrap();
    stream.write_all(&[confirmation, request()].concat()).await.unwrap();
    let mut offer = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut offer).await.unwrap();
    cluster.target().set_keyring(keyring(&[2])).await.unwrap();
    assert_eq!(answer_to(stream, &[&request()]).await, b"");
    let ping = attacker.ping();
    attacker.assert_rejected([ping]).await;
    cluster.end_unharmed().await;
}

#[test_macros::actix]
async fn non_loopback_address_requires_mandatory_encryption() {
    let cluster = Cluster::start(0, &[]).await;
    for phase in [Encryption::Accept, Encryption::Send] {
        // The configuration is rejected before any socket is bound.
        let started =
            cluster.builder("a", &[1]).encryption(phase).bind("192.0.2.1:7946").start().await;
        assert_matches!(
            started,
            Err(meshwork::StartError::Config(ConfigError::NotLoopback { .. }))
        );
    }
    // On a loopback address, any keyring is allowed.
    let node = cluster.builder("a", &[1]).start().await.unwrap();
    node.set_keyring(Keyring::default()).await.unwrap();
    assert!(!node.is_insecure());
    node.shutdown(Duration::ZERO).await;
    cluster.end().await;
}
