//! Examples, built for the tests that run them.

use std::path::PathBuf;
use std::process::Command;

/// Builds an example, in the profile of this test, and says where it is: cargo does so by itself
/// only when all tests are asked for.
pub(crate) fn example(name: &str) -> PathBuf {
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--quiet", "--example", name]);
    build.current_dir(env!("CARGO_MANIFEST_DIR"));
    // With other features, or with what cargo tells a test and build scripts watch, all would be built again.
    build.args(cfg!(all(feature = "otel", feature = "periodic")).then_some("--all-features"));
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| name.to_string_lossy().starts_with(it))
        {
            build.env_remove(name);
        }
    }
    if !cfg!(debug_assertions) {
        build.arg("--release");
    }
    assert!(build.status().expect("cargo runs").success(), "the example {name} builds");
    let mut path = std::env::current_exe().expect("this test has a path");
    path.pop();
    path.pop();
    path.join("examples").join(name)
}
