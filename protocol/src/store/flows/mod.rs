//! The requests and rules for steps, mailboxes, families and compensation.

pub mod compensation;
pub mod family;
pub mod mailbox;
pub mod resume;
pub mod runs;
pub mod signals;
pub mod steps;
pub mod successors;
pub mod wake;
