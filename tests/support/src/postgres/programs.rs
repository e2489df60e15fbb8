//! Finds the programs of PostgreSQL and PgBouncer, and runs them as an unprivileged user.

use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

/// The variable that names the folder of the server's programs.
const CHOICE: &str = "MESHWORK_TEST_POSTGRES_BIN";

/// The folder in which Debian installs PostgreSQL, with one subfolder per version.
const DEBIAN: &str = "/usr/lib/postgresql";

/// Returns the folder of the server's programs.
pub(super) fn binaries() -> PathBuf {
    if let Some(chosen) = env::var_os(CHOICE).filter(|chosen| !chosen.is_empty()) {
        let chosen = std::path::absolute(chosen).unwrap();
        assert!(chosen.join("initdb").exists(), "{CHOICE}: {} has no initdb", chosen.display());
        return chosen;
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let mut folders: Vec<PathBuf> = env::split_paths(&path).collect();
    if let Ok(versions) = fs::read_dir(DEBIAN) {
        let mut versions: Vec<_> =
            versions.flatten().map(|version| version.path().join("bin")).collect();
        versions.sort();
        folders.extend(versions.into_iter().rev());
    }
    let found = folders.into_iter().find(|folder| folder.join("initdb").exists());
    let found = found.expect("PostgreSQL's server is not installed; ./tests/run installs it");
    // Resolve symlinks, because the folder on the `PATH` may link to only some of the programs.
    fs::canonicalize(found.join("initdb")).unwrap().parent().unwrap().to_owned()
}

/// Returns the user and group to switch to if this process runs as root. PostgreSQL and PgBouncer
/// refuse to run as root.
pub(super) fn user() -> Option<(u32, u32)> {
    if fs::metadata("/proc/self").map(|me| std::os::unix::fs::MetadataExt::uid(&me)).ok()? != 0 {
        return None;
    }
    let users = fs::read_to_string("/etc/passwd").unwrap();
    let of = |name: &str| {
        let line = users.lines().find(|line| line.split(':').next() == Some(name))?;
        let mut fields = line.split(':').skip(2);
        Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
    };
    of("postgres").or_else(|| of("nobody"))
}

pub(super) fn as_user(command: &mut Command, user: Option<(u32, u32)>) -> &mut Command {
    if let Some((uid, gid)) = user {
        command.uid(uid).gid(gid);
    }
    command.current_dir("/")
}

pub(super) fn run(command: &mut Command) {
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {error}");
}

pub(super) fn pgbouncer() -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    let folders = env::split_paths(&path).chain([PathBuf::from("/usr/sbin")]);
    let found = folders.map(|folder| folder.join("pgbouncer")).find(|program| program.exists());
    found.expect("PgBouncer is not installed; ./tests/run installs it")
}

/// Creates a temporary folder that belongs to [`user`]. The caller removes it.
pub(super) fn new_folder() -> PathBuf {
    let folder = tempfile::Builder::new().prefix("meshwork-pg").tempdir().unwrap().keep();
    if let Some((uid, gid)) = user() {
        chown(&folder, Some(uid), Some(gid)).unwrap();
    }
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o755)).unwrap();
    folder
}
