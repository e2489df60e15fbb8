//! Measures the cost of encryption for one full-size datagram.

use std::hint::black_box;
use std::time::Instant;

use meshwork::NodeId;
use meshwork::encryption::{Key, Keyring};
use meshwork::membership::Generation;
use meshwork_actors::platform::entropy::random;
use meshwork_bench_support::median::median;
use meshwork_protocol::bounds::{DATAGRAM_BODY_BYTES_MAX, DATAGRAM_HEADER_BYTES};
use meshwork_protocol::transport::seal::{open, seal};
use meshwork_protocol::wire::datagram::Addressee;
use meshwork_protocol::wire::datagram::to_clear;
use meshwork_protocol::wire::mesh_identity::MeshId;

const MESSAGE: [u8; DATAGRAM_BODY_BYTES_MAX] = [0x5a; _];

pub(crate) fn key() -> Key {
    Key::from_bytes(&[1; 32])
}

fn addressee() -> Addressee {
    Addressee { node: NodeId::new("us-east-1").expect("a name"), generation: Generation(1) }
}

/// Returns everything that follows the header of a full-size datagram, including the link group.
fn payload(mesh: MeshId) -> Vec<u8> {
    to_clear(mesh, &MESSAGE).split_off(DATAGRAM_HEADER_BYTES)
}

/// Returns a full-size datagram that fails authentication. A node has to read the whole datagram to
/// find that out.
pub(crate) fn forged(mesh: MeshId) -> Vec<u8> {
    seal(&key(), mesh, &addressee(), 1, &random(), &payload(mesh))
}

/// Returns the microseconds to seal and open a datagram, including nonce generation, and the bytes
/// that sealing adds.
pub(crate) fn seal_and_open() -> (f64, usize) {
    const BATCH: u32 = 2_000;
    let (key, to, mesh) = (key(), addressee(), MeshId(1));
    let keyring = Keyring::new([key.clone()]).expect("one key");
    let payload = payload(mesh);
    let batches = (0..101).map(|_| {
        let began = Instant::now();
        for sequence in 0..BATCH {
            let mut bytes = seal(&key, mesh, &to, sequence.into(), &random(), black_box(&payload));
            black_box(open(&keyring, mesh, &to.node, &mut bytes).expect("it opens"));
        }
        began.elapsed().as_secs_f64() * 1e6 / f64::from(BATCH)
    });
    (median(batches), forged(mesh).len() - to_clear(mesh, &MESSAGE).len())
}
