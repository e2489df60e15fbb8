//! Builds one program against this source tree and against an earlier release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The commit of the newest release, which is the default for `--against`.
pub const PREVIOUS: &str = "566e6d00";

/// Builds `benches/FOLDER/NAME.rs` against `commit` and against this tree, and returns the two
/// programs in that order.
pub fn build_both(commit: &str, folder: &str, name: &str) -> [PathBuf; 2] {
    let root = meshwork_test_support::workspace();
    let old = root.join("target/releases").join(commit);
    export(root, commit, &old);
    add_program(root, &old, folder, name);
    [build(&old, name), build(root, name)]
}

/// Runs a command, asserts that it succeeds, and returns its output.
pub fn output(command: &mut Command) -> String {
    let output = command.stderr(Stdio::inherit()).output().expect("the program starts");
    assert!(output.status.success(), "{command:?} has failed");
    String::from_utf8(output.stdout).expect("the output is text")
}

fn export(root: &Path, commit: &str, tree: &Path) {
    if !tree.join("benches/Cargo.toml").exists() {
        let archive = tree.join("source.tar");
        fs::create_dir_all(tree).expect("the target folder is writable");
        output(Command::new("git").current_dir(root).args(["archive", commit, "-o"]).arg(&archive));
        output(Command::new("tar").current_dir(tree).arg("-xf").arg(&archive));
    }
}

/// Copies the program's folder into `tree`. Unchanged files keep their times, to avoid a rebuild.
fn add_program(root: &Path, tree: &Path, folder: &str, name: &str) {
    let [from, to] = [root, tree].map(|it| it.join("benches").join(folder));
    fs::create_dir_all(&to).expect("the target folder is writable");
    for file in fs::read_dir(from).expect("the benchmark has a folder").flatten() {
        let copy = to.join(file.file_name());
        if fs::read(&copy).ok() != fs::read(file.path()).ok() {
            fs::copy(file.path(), copy).expect("the target folder is writable");
        }
    }
    let manifest = tree.join("benches/Cargo.toml");
    let benches = fs::read_to_string(&manifest).expect("the release has benchmarks");
    let entry =
        format!("\n[[bench]]\nname = \"{name}\"\npath = \"{folder}/{name}.rs\"\nharness = false\n");
    if !benches.contains(&entry) {
        fs::write(manifest, benches + &entry).expect("the target folder is writable");
    }
}

/// Builds the benchmark `name` in `tree`, and returns its program.
pub fn build(tree: &Path, name: &str) -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    // With a shared target folder, cargo would confuse the crates of the two trees.
    cargo.current_dir(tree).arg("bench").arg("--target-dir").arg(tree.join("target"));
    // Both trees get the features that the benchmarks need, and not those of the binary.
    cargo.args(["-p", "meshwork-benches", "--bench", name, "--no-run"]);
    // Remove the variables that cargo has set for this benchmark. Build scripts watch some of them,
    // and would run again if the nested cargo inherited them.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| name.to_string_lossy().starts_with(it))
        {
            cargo.env_remove(name);
        }
    }
    let messages = output(cargo.arg("--message-format=json-render-diagnostics"));
    let program = |line| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        message["executable"].as_str().map(PathBuf::from)
    };
    messages.lines().rev().find_map(program).expect("cargo names the program")
}
