//! The entries of a job's output, and the form in which they are stored and announced.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::envelope::Locked;
use crate::redaction::{DataKind, Redactor};
use crate::store::{StoreError, StoreResult};

/// An item that a handler has emitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OutputItem<T> {
    /// The position in the job's output, starting at 0. To resume, read from `offset + 1`.
    pub offset: u64,
    /// The run of the flow. It is 1 until the flow continues or is rewound.
    pub run: u32,
    /// The attempt that emitted the item.
    pub attempt: u32,
    /// The innermost step that emitted the item, if any.
    pub step: Option<Arc<str>>,
    /// The emitted value.
    pub value: T,
}

/// Withdraws earlier items, because the code that emitted them runs again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reset {
    /// The position of the reset itself in the job's output.
    pub offset: u64,
    /// The step whose items are replaced, or `None` for items outside of steps.
    pub step: Option<Arc<str>>,
    /// The offset of the first replaced item.
    pub from: u64,
}

impl Reset {
    /// Returns `true` if a reader should discard `item`.
    pub fn replaces<T>(&self, item: &OutputItem<T>) -> bool {
        item.step == self.step && (self.from..self.offset).contains(&item.offset)
    }
}

/// An item whose value is still JSON.
pub type RawItem = OutputItem<Box<RawValue>>;

impl Redactor<'_> {
    /// Redacts an item of a job's output.
    pub fn item(&mut self, item: &mut RawItem, owner: &str) {
        let OutputItem { offset: _, run: _, attempt: _, step: _, value } = item;
        self.raw(value, owner, DataKind::Output);
    }
}

/// Returns `item` with another value.
pub fn with_value<T>(item: RawItem, value: T) -> OutputItem<T> {
    let OutputItem { offset, run, attempt, step, .. } = item;
    OutputItem { offset, run, attempt, step, value }
}

/// One entry of a job's output.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutputEntry {
    /// A value that the handler has emitted.
    Item(RawItem),
    /// A withdrawal of earlier items.
    Reset(Reset),
}

impl OutputEntry {
    /// Returns the entry's position in the job's output.
    pub fn offset(&self) -> u64 {
        match self {
            Self::Item(item) => item.offset,
            Self::Reset(reset) => reset.offset,
        }
    }
}

/// The contents of a chunk of output, which stores do not interpret.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChunkBody {
    /// The run that wrote the chunk.
    pub run: u32,
    /// The offset and the size in bytes of the output when the flow last continued in a new run.
    pub base: (u64, u64),
    /// Consecutive entries.
    pub entries: Vec<OutputEntry>,
}

impl ChunkBody {
    /// Parses the JSON of a chunk.
    ///
    /// # Errors
    /// Fails if the chunk is damaged, which means that something other than a node has written it,
    /// or if it is encrypted.
    pub fn parse(json: &str) -> StoreResult<Self> {
        Locked::check(json)?;
        serde_json::from_str(json).map_err(|_| {
            StoreError::Unusable("the job's stored output is damaged; delete the job".into())
        })
    }
}

/// Returns the items that no reset has replaced.
pub fn current(entries: impl IntoIterator<Item = OutputEntry>) -> Vec<RawItem> {
    let mut items = Vec::new();
    for entry in entries {
        match entry {
            OutputEntry::Item(item) => items.push(item),
            OutputEntry::Reset(reset) => items.retain(|item| !reset.replaces(item)),
        }
    }
    items
}
