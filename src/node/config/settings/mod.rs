//! The settings of a node: one list, from which follow their keys in a file, their variables, their flags,
//! their defaults and ranges, and the table in `docs/SETTINGS.md`.

mod list;
#[cfg(feature = "settings")]
mod read;
mod setting;

#[cfg(feature = "settings")]
pub use read::parse_duration;
#[cfg(feature = "settings")]
pub(crate) use setting::NONE;
pub use setting::Setting;
