//! Opens and closes the turns of durable actors, each batch in one round trip. See `ACTORS.md`.

mod close;
mod open;
mod parameters;
