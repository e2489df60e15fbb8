//! Tests passes with the pass ring in private heap memory instead of a mapped file.
//!
//! On its own, this checks the replies. Under a memory checker (`tests/release` uses valgrind; Miri
//! needs a nightly toolchain), it also detects out-of-bounds accesses and reads of uninitialized
//! memory, because the ring is a heap allocation.
#![cfg(target_os = "linux")]

use std::collections::HashMap;
use std::sync::Arc;

use meshwork_actors::passes::client::pass::{Pass, PassOutcome};
use meshwork_actors::passes::client::{ClientOptions, PassClient};
use meshwork_actors::passes::directory::host::PassHost;
use meshwork_actors::passes::memory::locks::LockFile;
use meshwork_actors::passes::memory::seat::WorkerSeat;
use meshwork_protocol::passes::frame::{ReplyDescriptor, ReplyStatus};
use meshwork_protocol::passes::layout::{Geometry, Layout};
use meshwork_protocol::passes::{ClientIndex, ClosureId, PassId};
use proptest::prelude::*;
use proptest::test_runner::TestRunner;

const PAYLOAD: usize = 4_096;

/// Payload lengths around two boundaries: a pass slot's inline capacity, and the size of its
/// buffer.
const LENGTHS: [usize; 9] = [0, 1, 47, 48, 49, 50, 2_000, PAYLOAD - 1, PAYLOAD];

#[derive(Clone, Copy, Debug)]
enum Step {
    Submit {
        args: usize,
        low: bool,
    },
    Cancel,
    /// A worker claims a pass, and writes a reply of `result` bytes in `parts` parts.
    Run {
        result: usize,
        parts: usize,
    },
    /// A worker claims a pass, writes half a reply and dies.
    Die,
    Collect,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let length = proptest::sample::select(&LENGTHS[..]);
    let step = prop_oneof![
        4 => (length.clone(), any::<bool>()).prop_map(|(args, low)| Step::Submit { args, low }),
        1 => Just(Step::Cancel),
        4 => (length, 1usize..4).prop_map(|(result, parts)| Step::Run { result, parts }),
        1 => Just(Step::Die),
        2 => Just(Step::Collect),
    ];
    proptest::collection::vec(step, 1..80)
}

/// Returns a byte sequence that is unique to the pass with this tag.
fn bytes_of(tag: u64, length: usize) -> Vec<u8> {
    (0..length as u64).map(|index| (tag.wrapping_mul(31) ^ index.wrapping_mul(7)) as u8).collect()
}

/// The tag of a pass, and the lengths of its arguments and its reply.
#[derive(Debug, PartialEq)]
struct InFlight {
    tag: u64,
    args: usize,
    answer: Option<usize>,
}

struct Bench {
    host: Arc<PassHost>,
    client: PassClient,
    next_tag: u64,
    in_flight: HashMap<PassId, InFlight>,
    _directory: tempfile::TempDir,
}

impl Bench {
    fn new() -> Self {
        let geometry = Geometry {
            clients: 2,
            slots_per_client: 64,
            workers: 64,
            payload_bytes: PAYLOAD as u32,
        };
        let directory = tempfile::tempdir().unwrap();
        let locks = LockFile::open(&directory.path().join("locks")).unwrap();
        let host = PassHost::on_heap(Layout::new(geometry).unwrap(), locks);
        // Give the client the last range of pass slots, so that an access past the end of the range
        // is also outside the allocation.
        let first = PassClient::join(&host, ClientOptions::default()).unwrap();
        let client = PassClient::join(&host, ClientOptions::default()).unwrap();
        assert_eq!(client.index(), ClientIndex(1));
        drop(first);
        Self { host, client, next_tag: 0, in_flight: HashMap::new(), _directory: directory }
    }

    fn seat(&self) -> WorkerSeat {
        self.host.join_worker("w").unwrap()
    }

    fn step(&mut self, step: Step, last: &mut Option<PassId>) {
        match step {
            Step::Submit { args, low } => {
                let tag = self.next_tag;
                let pass = Pass::new(ClosureId(9), bytes_of(tag, args)).tag(tag).attempts(63);
                let pass = if low { pass.low_priority() } else { pass };
                if self.client.room() > 0 {
                    let id = self.client.submit(&pass).unwrap();
                    *last = Some(id);
                    self.next_tag += 1;
                    self.in_flight.insert(id, InFlight { tag, args, answer: None });
                }
            }
            Step::Cancel => {
                if let Some(pass) = last.take() {
                    self.client.cancel(pass);
                }
            }
            Step::Run { result, parts } => {
                let mut seat = self.seat();
                if let Some(mut call) = seat.claim(|_| true) {
                    let in_flight = self.in_flight.get_mut(&call.pass()).unwrap();
                    let (args, mut writer) = call.parts();
                    assert_eq!(args, bytes_of(in_flight.tag, in_flight.args));
                    let bytes = bytes_of(in_flight.tag + 1, result);
                    for part in bytes.chunks(result.div_ceil(parts).max(1)) {
                        writer.write(part);
                    }
                    in_flight.answer = Some(result);
                    let reply = ReplyDescriptor {
                        status: ReplyStatus::Returned,
                        bytes: result as u32,
                        cut: false,
                    };
                    call.complete(reply);
                }
                self.host.leave_worker(seat);
            }
            Step::Die => {
                let mut seat = self.seat();
                if let Some(mut call) = seat.claim(|_| true) {
                    call.parts().1.write(&[0xdd; PAYLOAD]);
                }
                // This releases the worker's lock. The next worker to take over its row in the
                // worker table recovers the claimed pass.
                drop(seat);
            }
            Step::Collect => self.collect(),
        }
    }

    fn collect(&mut self) {
        let in_flight = &mut self.in_flight;
        self.client.poll(|end| {
            let pass = in_flight.remove(&end.pass).expect("it was in flight");
            assert_eq!(end.tag, pass.tag);
            match (end.outcome, pass.answer) {
                (PassOutcome::Returned(bytes), Some(length)) => {
                    assert_eq!(bytes, bytes_of(pass.tag + 1, length));
                }
                (PassOutcome::Cancelled, None) => {}
                (outcome, answer) => panic!("{outcome:?} for {answer:?}"),
            }
        });
    }

    /// Runs and collects the remaining passes.
    fn end(mut self) {
        let run = Step::Run { result: 1, parts: 1 };
        for _ in 0..2 * self.next_tag + 2 {
            self.step(run, &mut None);
            self.collect();
        }
        assert_eq!(self.in_flight, HashMap::new(), "passes that never came back");
    }
}

#[test]
fn heap_ring_accesses_stay_in_bounds() {
    // A memory checker makes each step many times slower.
    let cases = if std::env::var_os("MESHWORK_MEMORY_CHECKED").is_some() { 12 } else { 128 };
    let mut runner = TestRunner::new(ProptestConfig { cases, ..ProptestConfig::default() });
    let run = runner.run(&steps(), |steps| {
        let (mut bench, mut last) = (Bench::new(), None);
        for step in steps {
            bench.step(step, &mut last);
        }
        bench.end();
        Ok(())
    });
    if let Err(error) = run {
        panic!("{error}");
    }
}

/// Fills every buffer completely, which also touches the last byte of the allocation.
#[test]
fn every_pass_slot_of_a_client_can_hold_the_maximum_payload() {
    let mut bench = Bench::new();
    for step in [
        Step::Submit { args: PAYLOAD, low: false },
        Step::Run { result: PAYLOAD, parts: 1 },
        Step::Collect,
    ] {
        (0..64).for_each(|_| bench.step(step, &mut None));
    }
    assert_eq!(bench.in_flight, HashMap::new());
    bench.end();
}
