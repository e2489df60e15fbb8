//! Finds the `meshwork` binary and the examples, and builds them if they are out of date.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// Cargo's output folder. The first access brings the binary and the examples up to date.
///
/// Cargo builds them automatically only when it builds all tests.
static BUILT: LazyLock<PathBuf> = LazyLock::new(|| {
    // Skip the build under ./tests/run. It has just built everything, possibly with other settings,
    // and building here would replace those binaries.
    if std::env::var_os("MESHWORK_TEST_BUILT").is_none() {
        build();
    }
    let program = std::env::current_exe().unwrap();
    program.ancestors().find(|folder| folder.join("examples").is_dir()).unwrap().to_owned()
});

fn build() {
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--quiet", "--bins", "--examples"]).current_dir(crate::workspace());
    if cfg!(feature = "system") {
        build.args(["--workspace", "--all-features"]);
    }
    if !cfg!(debug_assertions) {
        build.arg("--release");
    }
    // Remove the variables that cargo sets for a test. Build scripts watch some of them, so passing
    // them on would make those scripts run again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| name.to_string_lossy().starts_with(it))
        {
            build.env_remove(name);
        }
    }
    assert!(build.status().expect("cargo runs").success(), "{build:?} failed");
}

/// Returns the path of the `meshwork` binary.
pub fn meshwork_path() -> &'static Path {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| {
        // Cargo sets this variable for the tests of the binary's own package.
        std::env::var_os("CARGO_BIN_EXE_meshwork")
            .map_or_else(|| BUILT.join("meshwork"), PathBuf::from)
    });
    &PATH
}

/// Returns a command that runs the `meshwork` binary, without the `MESHWORK_*` variables of this process.
pub fn meshwork() -> Command {
    let mut command = Command::new(meshwork_path());
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("MESHWORK_") {
            command.env_remove(name);
        }
    }
    command
}

/// Returns the path of an example program.
pub fn example(name: &str) -> PathBuf {
    BUILT.join("examples").join(name)
}
