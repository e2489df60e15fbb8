//! The effects of the durable actor's message that the current task handles.

use std::cell::RefCell;

use meshwork_protocol::durable::Handled;

tokio::task_local! {
    /// The record before a message, and its effects afterwards. This takes them past the middleware.
    pub(crate) static EFFECTS: RefCell<Handled>;
}

pub(crate) fn is_in_actor() -> bool {
    EFFECTS.try_with(|_| ()).is_ok()
}
