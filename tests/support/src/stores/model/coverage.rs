//! Tracks which write requests have had an effect that the comparison could observe.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The names of the write requests that have not yet had an observable effect in any sequence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Unobserved(RefCell<BTreeSet<String>>);

impl Unobserved {
    /// Lists all write requests, which are those that SQLite does not schedule as reads. The names
    /// come from the source code, so a new request cannot be forgotten.
    pub(super) fn all_writes() -> Self {
        let mut writes = implementations(&crate::workspace().join("protocol/src/store"), "Request");
        let sqlite = crate::workspace().join("actors/src/store/sqlite");
        for (name, text) in implementations(&sqlite, "Operation") {
            if text.contains("const PRECEDENCE: Precedence = Precedence::Read;") {
                writes.remove(&name);
            }
        }
        assert!(writes.contains_key("Insert"), "the definitions of the requests were not found");
        Self(RefCell::new(writes.into_keys().collect()))
    }

    pub(super) fn contains<R>(&self) -> bool {
        self.0.borrow().contains(name_of::<R>())
    }

    pub(super) fn remove<R>(&self) {
        self.0.borrow_mut().remove(name_of::<R>());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }
}

fn name_of<R>() -> &'static str {
    std::any::type_name::<R>().rsplit("::").next().unwrap()
}

/// Finds the implementations of a trait under `folder`, and returns their code by type name.
fn implementations(folder: &Path, trait_name: &str) -> BTreeMap<String, String> {
    let mut by_type = BTreeMap::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            by_type.extend(implementations(&path, trait_name));
        } else if path.extension().is_some_and(|it| it == "rs") {
            let text = std::fs::read_to_string(path).unwrap();
            for rest in text.split(&format!("\nimpl {trait_name} for ")).skip(1) {
                let (name, code) = rest.split("\n}").next().unwrap().split_once(' ').unwrap();
                by_type.insert(name.to_owned(), code.to_owned());
            }
        }
    }
    by_type
}
