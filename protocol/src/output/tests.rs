//! Tests the entries that attempts append to a job's output.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use serde_json::value::to_raw_value;

use super::bounds::OUTPUT_BYTES_MAX;
use super::entry::{ChunkBody, OutputEntry};
use super::writer::{
    CHUNK_BYTES, ITEM_BYTES_MAX, ITEM_OVERHEAD, OutputWriter, TooLarge, UNSTORED_BYTES,
};
use crate::flow::Journal;
use crate::id::JobId;
use crate::store::StepRecord;
use crate::store::flows::runs::StoredFlow;
use crate::store::jobs::output::{OutputChunk, ReadOutput};

fn resume(log: &[OutputChunk], (run, fresh_run): (u32, u32), steps: &str) -> OutputWriter {
    let step = |name: &str| StepRecord::new(name.into(), 1, 0, Some("0".into()), None);
    let steps = steps.split_whitespace().map(step).collect();
    let mut writer = OutputWriter::new(run, 1);
    {
        let read = async |request: ReadOutput| Ok(request.wanted.select(log));
        let load = pin!(writer.load(JobId::from_bytes([1; 16]), fresh_run, read));
        assert_eq!(load.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(())));
    }
    writer.resume(&Journal::new(StoredFlow { run, fresh_run, steps, ..StoredFlow::default() }, 0));
    writer
}

fn flush(writer: &mut OutputWriter, log: &mut Vec<OutputChunk>) {
    while let Some(chunk) = writer.chunk() {
        log.retain(|it| it.bytes >= writer.keeps_from());
        writer.confirm(chunk.next);
        log.push(chunk);
    }
}

/// Runs one attempt from a script, and returns the new entries. In the script, `a` starts step `a`,
/// `a:1` emits 1 in that step, and `:1` emits 1 outside steps.
fn attempt(log: &mut Vec<OutputChunk>, runs: (u32, u32), steps: &str, script: &str) -> String {
    let (mut writer, before) = (resume(log, runs, steps), log.len());
    flush(&mut writer, log);
    for word in script.split_whitespace() {
        match word.split_once(':') {
            Some((step, n)) => {
                let step = (!step.is_empty()).then(|| step.into());
                writer.emit(step, serde_json::from_str(n).unwrap()).unwrap();
            }
            None => writer.begin_step(word),
        }
        flush(&mut writer, log);
    }
    let entries = log[before..].iter().flat_map(|it| ChunkBody::parse(&it.body).unwrap().entries);
    let words = entries.map(|entry| match entry {
        OutputEntry::Item(it) => format!("{}:{}", it.step.unwrap_or_default(), it.value),
        OutputEntry::Reset(it) => format!("{}<{}", it.step.unwrap_or_default(), it.from),
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn later_attempt_replaces_only_the_output_of_code_that_runs_again() {
    for (runs, steps, script, appended) in [
        ((1, 1), "a b", "", ""),
        ((1, 1), "a", "b b:7 b b:8", "b<4 b:7 b<7 b:8"),
        ((1, 1), "", ":0", "a<1 b<4 <0 :0"),
        ((2, 1), "a", "", "b<4 <5"),
        ((2, 2), "", "a a:1", "a:1"),
    ] {
        let log = &mut Vec::new();
        attempt(log, (1, 1), "", ":0 a a:1 a:2 :3 b b:4 :5");
        assert_eq!(attempt(log, runs, steps, script), appended, "{script}");
        assert_eq!(attempt(log, runs, "a b", ""), "", "the replay of {script}");
    }
}

#[test]
fn next_attempt_always_withdraws_the_output_of_an_unfinished_step() {
    for (script, appended) in [("b b:7", "b<2 b:7"), ("c c:7", "b<2 c:7"), ("", "b<2")] {
        let log = &mut Vec::new();
        attempt(log, (1, 1), "", ":0 a a:1 b b:2 :3");
        assert_eq!(attempt(log, (1, 1), "a", script), appended, "{script}");
    }
}

#[test]
fn output_chunk_is_resent_unchanged_until_the_store_confirms_it() {
    let mut writer = OutputWriter::new(1, 1);
    writer.emit(None, to_raw_value(&1).unwrap()).unwrap();
    let first = writer.chunk();
    writer.emit(None, to_raw_value(&2).unwrap()).unwrap();
    assert_eq!((writer.chunk(), writer.unstored()), (first, 0..2));
    writer.confirm(1);
    assert_eq!((writer.chunk().unwrap().next, writer.unstored()), (2, 1..2));
}

#[test]
fn output_size_limit_counts_only_the_current_items_of_the_current_run() {
    let item = |bytes: usize| to_raw_value(&"x".repeat(bytes - 2)).unwrap();
    let (mut writer, mut log) = (OutputWriter::new(1, 1), Vec::new());
    assert_eq!(
        writer.emit(None, item(ITEM_BYTES_MAX + 1)),
        Err(TooLarge::Item(ITEM_BYTES_MAX + 1))
    );
    let large = item(CHUNK_BYTES as usize - ITEM_OVERHEAD);
    while writer.emit(None, large.clone()).is_ok() {
        assert_eq!(writer.is_ahead(), writer.unstored().end * CHUNK_BYTES >= UNSTORED_BYTES);
    }
    flush(&mut writer, &mut log);
    assert_eq!(log.len() as u64, OUTPUT_BYTES_MAX / CHUNK_BYTES);
    assert_eq!(resume(&log, (1, 1), "a").emit(Some("b".into()), item(2)), Err(TooLarge::Output));
    assert_eq!(resume(&log, (1, 1), "").emit(None, item(2)), Ok(()));
    assert_eq!(resume(&log, (2, 2), "").emit(None, item(2)), Ok(()));
}

#[test]
fn retry_frees_the_space_of_withdrawn_output_but_never_deletes_current_items() {
    const ITEMS_MAX: usize = (OUTPUT_BYTES_MAX / CHUNK_BYTES) as usize;
    let item = to_raw_value(&"x".repeat(CHUNK_BYTES as usize - ITEM_OVERHEAD - 3)).unwrap();
    for (finished, kept) in [("", 0), ("a", 4), ("b", 3)] {
        let (mut writer, mut log) = (OutputWriter::new(1, 1), Vec::new());
        for step in "a a b b a a b".split(' ') {
            writer.emit(Some(step.into()), item.clone()).unwrap();
        }
        flush(&mut writer, &mut log);
        for _ in 0..2 {
            let mut writer = resume(&log, (1, 1), finished);
            let emitted = std::iter::from_fn(|| writer.emit(Some("c".into()), item.clone()).ok());
            assert_eq!(emitted.count(), ITEMS_MAX - kept);
            flush(&mut writer, &mut log);
        }
        let entries = log.iter().flat_map(|it| ChunkBody::parse(&it.body).unwrap().entries);
        assert_eq!(super::entry::current(entries).len(), ITEMS_MAX);
        assert!(kept > 0 || log.len() == ITEMS_MAX + 1, "withdrawn chunks are deleted");
    }
}
