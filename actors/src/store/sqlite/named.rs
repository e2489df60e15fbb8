//! Lets a constant statement name states and flags. Partial indexes need them as literals.

/// Concatenates string literals and the numbers for the names between them.
macro_rules! sql {
    (@ SCHEDULED) => { 0 };
    (@ QUEUED) => { 1 };
    (@ CLAIMED) => { 2 };
    (@ RUNNING) => { 3 };
    (@ SUCCEEDED) => { 4 };
    (@ FAILED) => { 5 };
    (@ DEAD) => { 6 };
    (@ CANCELLED) => { 7 };
    (@ UNFINISHED) => { "(0, 1, 2, 3, 5)" };
    // The bits of `due_by`.
    (@ STEADY) => { 1 };
    (@ BEHIND) => { 2 };
    (@ BLOCKED) => { 4 };
    (@ $text:literal) => { $text };
    ($($part:tt)+) => { concat!($(sql!(@ $part)),+) };
}
