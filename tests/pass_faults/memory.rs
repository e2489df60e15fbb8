//! Tests how much shared memory passes use, and when it is released.

use std::fs;
use std::os::unix::fs::MetadataExt;

use meshwork::passes::{Pass, PassOutcome};
use meshwork_test_support::harness::Named;
use meshwork_test_support::passes::{collect, join, open};
use meshwork_test_support::wait::until;

use crate::hostile::Mounted;
use crate::pool::{Pool, Program, returned, worker};

pub(crate) const TESTS: &[Named<fn()>] = &[
    ("memory::grows_with_the_payload_and_is_released_when_idle", proportional),
    ("memory::of_a_client_is_freed_after_the_client_leaves", departed),
    ("memory::a_pass_finishes_as_no_space_if_its_result_does_not_fit_the_filesystem", no_space),
];

fn used(pool: &Pool) -> u64 {
    512 * fs::metadata(pool.directory.join("passes.map")).unwrap().blocks()
}

/// An allowance, in bytes, for the blocks in which a filesystem such as ext4 stores the extents of
/// a sparse file.
const OVERHEAD: u64 = 64 << 10;

fn fill(bytes: usize) -> Pass<'static> {
    Pass::named("fill", bytes.to_le_bytes().to_vec())
}

fn proportional() {
    let pool = Pool::new();
    let (_worker, empty) = (pool.worker(1), used(&pool));
    for round in 0..2 {
        (0..512).for_each(|_| pool.submit(&Pass::named("echo", vec![round; 100])));
        until("all have run", || pool.host.snapshot().unwrap().in_flight.done == 512);
        println!("512 passes of 100 bytes: {} bytes, {empty} when empty", used(&pool));
        assert!(used(&pool) < 8_000_000);
        assert!(
            collect(&pool.client, 512).iter().all(|end| end.outcome == returned(&[round; 100]))
        );
        pool.submit(&fill(65_536));
        assert!(pool.next().outcome == returned(&[7; 65_536]));
        until("the memory is released", || {
            pool.client.poll(|end| panic!("{end:?}"));
            used(&pool) <= empty + OVERHEAD
        });
    }
}

fn departed() {
    let pool = Pool::new();
    let (_worker, empty) = (pool.worker(1), used(&pool));
    let client = join(&pool.host, "brief");
    client.keep_replies_for(std::time::Duration::ZERO);
    for _ in 0..100 {
        client.submit(&fill(60_000)).unwrap();
    }
    until("all have run", || pool.host.snapshot().unwrap().in_flight.done == 100);
    assert!(used(&pool) > empty + 6_000_000);
    drop(client);
    until("the memory is released", || used(&pool) <= empty + OVERHEAD);
}

fn no_space() {
    let Some(mounted) = Mounted::of_bytes(1 << 20) else { return };
    let client = join(&open(mounted.path()), "client");
    for bytes in [65_536, 4_096] {
        client.submit(&fill(bytes)).unwrap();
    }
    let filler = mounted.path().join("filler");
    assert!(fs::write(&filler, vec![1; 1 << 20]).is_err());
    let _worker = Program::spawn(&mut worker(mounted.path(), &[]));
    let ends = collect(&client, 2);
    assert!(ends[0].outcome == PassOutcome::NoSpace && ends[1].outcome == returned(&[7; 4_096]));
    fs::remove_file(filler).unwrap();
    client.submit(&fill(65_536)).unwrap();
    assert!(collect(&client, 1)[0].outcome == returned(&[7; 65_536]));
}
