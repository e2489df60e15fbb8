//! The model's code for steps, mailboxes, families and compensation.

pub(super) mod compensation;
pub(super) mod family;
pub(super) mod mailbox;
pub(super) mod resume;
pub(super) mod runs;
pub(super) mod signals;
pub(super) mod steps;
pub(super) mod successors;
pub(super) mod wake;
