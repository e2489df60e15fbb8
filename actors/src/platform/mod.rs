//! The differences between Linux, macOS and Windows, with one module per concern.
//!
//! Each module has the same interface on every system, so its callers need no `cfg`.

pub(crate) mod clock;
pub mod entropy;
pub mod files;
pub mod filesystem;
pub mod local_socket;
pub mod network;
pub mod procfs;
pub mod signals;

/// Checks that this system supports passes.
///
/// # Errors
/// Returns `Unsupported` on every system but Linux.
pub fn require_passes() -> std::io::Result<()> {
    if cfg!(target_os = "linux") {
        return Ok(());
    }
    let text = "passes need Linux; use a Linux container or virtual machine";
    Err(std::io::Error::new(std::io::ErrorKind::Unsupported, text))
}
