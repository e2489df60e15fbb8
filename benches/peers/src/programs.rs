//! Builds the programs for the libraries that cannot be linked into this one.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Returns meshwork's program: the one that `MESHWORK_PEERS_OURS` names, or a fresh build.
pub(crate) fn ours() -> Result<PathBuf> {
    env::var_os("MESHWORK_PEERS_OURS").map_or_else(|| build("ours"), |path| Ok(path.into()))
}

/// Returns awa's program: the one that `MESHWORK_PEERS_AWA` names, or a fresh build.
pub(crate) fn awa() -> Result<PathBuf> {
    env::var_os("MESHWORK_PEERS_AWA").map_or_else(|| build("awa"), |path| Ok(path.into()))
}

fn build(folder: &str) -> Result<PathBuf> {
    let manifest = format!("{}/{folder}/Cargo.toml", env!("CARGO_MANIFEST_DIR"));
    let program = env::current_exe()?;
    let release = program.ancestors().find(|folder| folder.ends_with("release"));
    let target = release.and_then(Path::parent).context("the benchmark must be a release build")?;
    let mut build = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    build.args(["build", "--release", "--locked", "--manifest-path", &manifest]);
    let status = build.arg("--target-dir").arg(target).status()?;
    ensure!(status.success(), "failed to build {manifest}");
    Ok(target.join(format!("release/meshwork-peers-{folder}")))
}
