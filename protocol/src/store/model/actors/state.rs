//! Reads and writes keyed states.

use crate::store::actors::state::{State, StateKey};
use crate::store::model::JobTable;

impl JobTable {
    /// Returns a state, without its record if it has the `known` version.
    pub(crate) fn read_state(&self, key: &StateKey, known: i64) -> State {
        let mut state = self.states.get(key).cloned().unwrap_or_default();
        state.record.take_if(|_| state.version == known);
        state
    }

    pub(crate) fn write_state(&mut self, key: &StateKey, state: &State) {
        match state.record {
            Some(_) => self.states.insert(key.clone(), state.clone()),
            None => self.states.remove(key),
        };
    }
}
