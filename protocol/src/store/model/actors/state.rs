//! Reads and writes the states of durable actors, which are stored by tenant and actor key.

use crate::store::actors::state::{State, StateKey};
use crate::store::model::JobTable;

impl JobTable {
    /// Returns a state. Its record is omitted if the stored version equals `known`.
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
