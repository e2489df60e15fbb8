//! Fuzzes the recovery of a corrupt pass directory, whose processes died with passes in flight. The
//! directory must be either rejected or usable, without a panic or a hang. The outcomes of corrupt
//! passes are not checked.
//!
//! The input is one byte of options, followed by records of [`RECORD_BYTES`] each. See [`damage`].
#![no_main]

use std::fs::{self, File};
use std::hint::black_box;
use std::os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use meshwork_actors::passes::client::pass::Pass;
use meshwork_actors::passes::client::{ClientOptions, PassClient};
use meshwork_actors::passes::directory::host::PassHost;
use meshwork_actors::passes::directory::recovery::{ReclaimReport, Reclaimer, ReclaimerOptions};
use meshwork_actors::passes::directory::snapshot::PassRates;
use meshwork_actors::passes::memory::bytes::ClaimedCall;
use meshwork_actors::passes::memory::seat::WorkerSeat;
use meshwork_protocol::passes::files::{FILE_NAME, LOCK_NAME};
use meshwork_protocol::passes::frame::{ReplyDescriptor, ReplyStatus};
use meshwork_protocol::passes::layout::{Geometry, Layout};
use meshwork_protocol::passes::recovery::Effect;
use meshwork_protocol::passes::{ClientIndex, ClosureId, WorkerIndex};
use meshwork_protocol::time::Instant;
use tempfile::TempDir;

const GEOMETRY: Geometry =
    Geometry { clients: 2, slots_per_client: 64, workers: 64, payload_bytes: 4_096 };
const CLOSURE: ClosureId = ClosureId(9);
const RECORD_BYTES: usize = 10;

/// The files of a directory with queued, running and finished passes.
struct Files {
    layout: Layout,
    /// The contents of the memory-mapped file, excluding the payload buffers.
    map: Vec<u8>,
    lock: Vec<u8>,
}

static INTACT: LazyLock<Files> = LazyLock::new(|| {
    let directory = directory();
    let host = PassHost::open(directory.path(), Some(GEOMETRY)).expect("a new directory");
    host.ring().closure_row(CLOSURE, "echo");
    let client = join(&host, "first").expect("a free row");
    let mut seat = host.join_worker("worker").expect("a free row");
    submit(&client);
    assert!(echo(&mut seat) && echo(&mut seat));
    let _running = seat.claim(|_| true).expect("a pass waits");
    let read = |name| fs::read(directory.path().join(name)).expect("it was made");
    let layout = *host.ring().layout();
    Files { layout, map: read(FILE_NAME)[..layout.fixed_bytes].to_vec(), lock: read(LOCK_NAME) }
});

fuzz_target!(|bytes: &[u8]| {
    let Some((choices, records)) = bytes.split_first() else { return };
    let directory = directory();
    damage(directory.path(), records);
    let before = PassHost::look(directory.path());
    if let Ok(host) = PassHost::open(directory.path(), (choices & 1 == 0).then_some(GEOMETRY)) {
        if choices & 2 != 0 {
            reclaim(&host);
        }
        work(&host, if choices & 4 == 0 { "first" } else { "second" });
    }
    if let (Ok(before), Ok(after)) = (before, PassHost::look(directory.path())) {
        black_box([PassRates::between(&before, &after), PassRates::between(&after, &before)]);
        serde_json::to_string(&before).expect("a snapshot can be printed");
    }
});

fn directory() -> TempDir {
    let private = fs::Permissions::from_mode(0o700);
    tempfile::Builder::new().permissions(private).tempdir().expect("a temporary directory")
}

/// Writes a corrupt copy of the files.
///
/// Each record changes one 64-bit word. The record's first byte selects a section of the files (low
/// nibble) and an operation (high nibble). It is followed by the word's index in that section, and
/// an eight-byte value.
fn damage(directory: &Path, records: &[u8]) {
    let at = &INTACT.layout;
    let (mut map, mut lock, mut length) = (INTACT.map.clone(), INTACT.lock.clone(), at.file_bytes);
    let sections = [
        0,
        at.workers,
        at.clients,
        at.closures,
        at.beats,
        at.sleepers,
        at.completions,
        at.rings,
        at.cells,
        at.cells.midpoint(at.slots),
        at.slots,
        at.extras,
        at.fixed_bytes,
    ];
    for &[kind, index, ref value @ ..] in records.as_chunks::<RECORD_BYTES>().0 {
        let (index, value) = (usize::from(index), u64::from_le_bytes(*value));
        let section = match usize::from(kind & 15) {
            12 => &mut lock[..],
            13 => {
                lock.resize(index, 0);
                continue;
            }
            14 => {
                length = value as usize % (2 * at.file_bytes);
                continue;
            }
            15 => &mut map[value as usize % at.fixed_bytes..],
            section => &mut map[sections[section]..sections[section + 1]],
        };
        let words = section.as_chunks_mut().0;
        let Some(index) = index.checked_rem(words.len()) else { continue };
        let word = u64::from_ne_bytes(words[index]);
        words[index] = u64::to_ne_bytes(match kind >> 4 & 3 {
            0 => value,
            1 => word ^ value,
            2 => word ^ 1 << (value % 64),
            _ => u64::MAX - value % 4,
        });
    }
    for (name, bytes, length) in [(FILE_NAME, &map, length), (LOCK_NAME, &lock, lock.len())] {
        let path = directory.join(name);
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let file = file.expect("a new file");
        file.write_all_at(bytes, 0).and_then(|()| file.set_len(length as u64)).expect("room");
    }
}

/// Runs the recovery actions of a watchdog.
fn reclaim(host: &Arc<PassHost>) {
    let reclaimer = Reclaimer::new(host, ReclaimerOptions::default());
    let (client, left_by) = (ClientIndex(0), Instant::from_micros(u64::MAX));
    for effect in [
        Effect::ProbeWorker(WorkerIndex(0)),
        Effect::ProbeWorker(WorkerIndex(1)),
        Effect::Rehint(vec![client]),
        Effect::ReclaimClient { client, left_by },
    ] {
        reclaimer.execute(effect, &mut ReclaimReport::default()).expect("locks can be taken");
    }
}

fn work(host: &Arc<PassHost>, name: &str) {
    let (Some(client), Ok(mut seat)) = (join(host, name), host.join_worker("next")) else { return };
    host.ring().closure_row(CLOSURE, "echo");
    submit(&client);
    client.cancel_tagged(1);
    while echo(&mut seat) {}
    client.poll(|end| drop(black_box(end.into_owned())));
    host.leave_worker(seat);
}

fn join(host: &Arc<PassHost>, name: &str) -> Option<PassClient> {
    PassClient::join(host, ClientOptions { name: name.into(), ..ClientOptions::default() }).ok()
}

/// Submits plain, timed and low-priority passes, with both inline and buffered arguments.
fn submit(client: &PassClient) {
    for bytes in [1, 100] {
        let pass = || Pass::new(CLOSURE, vec![7; bytes]);
        let timed = pass().deadline(Duration::from_secs(3_600));
        for pass in [pass(), timed, pass().low_priority().tag(bytes as u64)] {
            // This can fail, because the corruption may have left the client without a free pass
            // slot.
            let _ = client.submit(&pass);
        }
    }
}

/// Runs one queued pass, and returns whether there was one.
fn echo(seat: &mut WorkerSeat) -> bool {
    seat.claim(|_| true).map(reply).is_some() || seat.scan(|_| true).map(reply).is_some()
}

fn reply(mut call: ClaimedCall<'_>) {
    let (args, mut writer) = call.parts();
    writer.write(args);
    let bytes = args.len() as u32;
    call.complete(ReplyDescriptor { status: ReplyStatus::Returned, bytes, cut: false });
}
