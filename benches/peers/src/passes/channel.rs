//! The baseline for submitting: a `std::sync::mpsc::sync_channel` that another thread drains.

use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;

use anyhow::Result;

use super::common::echo::ARG_BYTES;
use super::common::pinning::as_worker;
use super::common::scenario::Client;

/// The channel's capacity, which equals that of subetha-cxc's ring buffers.
const CAPACITY: usize = 1_024;

/// How a message carries its arguments.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Payload {
    /// Arguments of any length on the heap, as in subetha-cxc's benchmark.
    Vec,
    /// Fixed-length arguments inside the message, which need no allocation.
    Array,
}

/// A message with the same shape as subetha-cxc's passes.
enum Call {
    Vec { closure: u32, args: Vec<u8> },
    Array { closure: u32, args: [u8; ARG_BYTES] },
}

/// A channel's sender, and the thread that receives its messages.
pub(super) struct Channel {
    payload: Payload,
    sender: Option<SyncSender<Call>>,
    /// The message to resend, because the channel was full.
    refused: Option<Call>,
    drained: Arc<Drained>,
    collected: u64,
    thread: Option<JoinHandle<()>>,
}

/// How many messages were drained, on a cache line of its own.
#[repr(align(128))]
#[derive(Default)]
struct Drained(AtomicU64);

impl Channel {
    /// Creates a channel and starts a thread that drains it.
    pub(super) fn open(payload: Payload) -> Result<Self> {
        let (sender, receiver) = sync_channel(CAPACITY);
        let drained = Arc::new(Drained::default());
        let count = Arc::clone(&drained);
        let drain = move || {
            for (index, call) in (1..).zip(receiver) {
                match call {
                    Call::Vec { closure, args } => drop(black_box((closure, args))),
                    Call::Array { closure, args } => {
                        black_box((closure, args));
                    }
                }
                count.0.store(index, Release);
            }
        };
        let thread =
            as_worker(|| std::thread::Builder::new().name("drain".to_owned()).spawn(drain))?;
        Ok(Self {
            payload,
            sender: Some(sender),
            refused: None,
            drained,
            collected: 0,
            thread: Some(thread),
        })
    }
}

impl Client for Channel {
    #[inline]
    fn submit(&mut self) -> bool {
        let Some(sender) = &self.sender else { return false };
        let call = self.refused.take().unwrap_or_else(|| match self.payload {
            Payload::Vec => Call::Vec { closure: 1, args: vec![7; ARG_BYTES] },
            Payload::Array => Call::Array { closure: 1, args: [7; ARG_BYTES] },
        });
        match sender.try_send(call) {
            Ok(()) => true,
            Err(TrySendError::Full(call)) => {
                self.refused = Some(call);
                false
            }
            Err(TrySendError::Disconnected(_)) => panic!("the draining thread is gone"),
        }
    }

    /// Counts the drained messages, because the channel has no replies.
    #[inline]
    fn collect(&mut self) -> u64 {
        let drained = self.drained.0.load(Acquire);
        let collected = drained - self.collected;
        self.collected = drained;
        collected
    }

    fn wrong(&self) -> u64 {
        0
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        drop(self.sender.take());
        if let Some(thread) = self.thread.take() {
            // The thread does not panic, and the benchmark is finished anyway.
            let _ = thread.join();
        }
    }
}
