//! The stored result of a step that has started children.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The result of a step that has started children. Its serialized form must stay compatible.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct StartedChildren {
    /// The number of children.
    pub children: usize,
    /// The run in which the step was stored, or `None` for the first run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<u32>,
    /// Identifies the children, if the flow is declared and there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<ChildrenDigest>,
}

impl StartedChildren {
    /// Reads a step's result, if it has this form.
    pub(super) fn read(result: &str) -> Option<Self> {
        serde_json::from_str(Some(result).filter(|it| it.starts_with(r#"{"children":"#))?).ok()
    }
}

/// Two hashes of a list of children. If only `list` differs between two digests, they describe the
/// same children in a different order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChildrenDigest {
    /// Depends on the order of the children.
    pub(super) list: u64,
    /// Does not depend on their order.
    pub(super) set: u64,
}

impl ChildrenDigest {
    /// Adds a child to both hashes. `address` has the values that identify the child besides its
    /// arguments, such as its handler and its keys.
    pub fn push(&mut self, address: &[&str], arguments: &str) {
        // Sort the keys before hashing, because a `HashMap` serializes its entries in a different
        // order each time.
        let sorted = serde_json::from_str(arguments).map(|mut value: Value| {
            value.sort_all_objects();
            value.to_string()
        });
        let parts = address.iter().copied().chain([sorted.as_deref().unwrap_or(arguments)]);
        let child = parts.fold(0, |seed, part| xxh3_64_with_seed(part.as_bytes(), seed));
        self.list = xxh3_64_with_seed(&child.to_le_bytes(), self.list);
        self.set = self.set.wrapping_add(child);
    }
}
