//! Fuzzes the settings file. Any input must be either rejected, or printed as TOML that parses to
//! the same settings.
#![no_main]

use std::io::Write;

use libfuzzer_sys::fuzz_target;
use meshwork::setup::SettingError;
use meshwork::{Mesh, MeshBuilder};
use tempfile::NamedTempFile;

fn read(bytes: &[u8]) -> Result<MeshBuilder, SettingError> {
    let mut file = NamedTempFile::new().expect("a temporary file");
    file.write_all(bytes).expect("room for it");
    Mesh::builder("node").store(meshwork::Store::memory()).settings_file(file.path())
}

fuzz_target!(|bytes: &[u8]| {
    let Ok(Ok(printed)) = read(bytes).map(|builder| builder.to_toml()) else { return };
    if printed.contains("\n# keys: not shown") {
        return;
    }
    let again = read(printed.as_bytes()).unwrap_or_else(|error| panic!("{printed}\n{error}"));
    let again = again.to_toml().unwrap_or_else(|error| panic!("{printed}\n{error}"));
    assert_eq!(printed, again);
});
