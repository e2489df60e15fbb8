//! Opens and closes the turns of durable actors, each batch in one round trip.
//! `docs/internals/actors.md` explains the design.

mod close;
mod open;
mod parameters;
