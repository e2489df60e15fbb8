//! Loads a node's encryption keys, and decides which addresses a node may bind without a key.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use meshwork_actors::platform::files;
use meshwork_protocol::payload::PayloadKeys;
use meshwork_protocol::transport::keyring::{Key, Keyring};
use zeroize::Zeroizing;

use crate::setup::config::{Config, ConfigError, redacted};

/// The maximum size of a key file or settings file, in bytes.
const SETTINGS_FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads a keyring from a key file, for use with [`Mesh::set_keyring`](crate::Mesh::set_keyring).
///
/// The file has one key per line, with the primary key first. `#` starts a comment. The file must
/// have mode 0600 or 0400. If root owns the file and the process runs as another user, the file may
/// also be readable by its group.
///
/// # Errors
///
/// Returns [`ConfigError::KeyFile`] if the file is unreadable, is accessible to other users, or has
/// an invalid key. The error gives the line number but never quotes the line. Returns
/// [`ConfigError::MisplacedKey`] if `path` is itself a key.
pub fn read_key_file(path: impl AsRef<Path>) -> Result<Keyring, ConfigError> {
    let path = path.as_ref();
    refuse_key_in("key_file", &path.to_string_lossy())?;
    let keyring = read_keys(path).and_then(|keys| Keyring::new(keys).map_err(|e| e.to_string()));
    keyring.map_err(|reason| ConfigError::KeyFile { path: shown(path), reason })
}

/// Reads the keys of payloads, for use with [`Store::encrypted`](crate::Store::encrypted). The file
/// has the format of [`read_key_file`].
///
/// # Errors
///
/// Fails like `read_key_file`, with [`ConfigError::PayloadKeyFile`].
pub fn read_payload_key_file(path: impl AsRef<Path>) -> Result<PayloadKeys, ConfigError> {
    let path = path.as_ref();
    refuse_key_in("payload_key_file", &path.to_string_lossy())?;
    let keys = read_keys(path).and_then(|keys| PayloadKeys::new(keys).map_err(|e| e.to_string()));
    keys.map_err(|reason| ConfigError::PayloadKeyFile { path: shown(path), reason })
}

fn shown(path: &Path) -> PathBuf {
    redacted(&path.to_string_lossy()).into()
}

fn read_keys(path: &Path) -> Result<Vec<Key>, String> {
    let advice = "copy it from another node, or for a new mesh run `meshwork keygen --out FILE`";
    let text = read_secret(path, advice)?;
    let mut keys = Vec::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        let key = line.split('#').next().unwrap_or_default().trim();
        if !key.is_empty() {
            keys.push(key.parse().map_err(|error| format!("line {number}: {error}"))?);
        }
    }
    Ok(keys)
}

/// Reads a file that may hold secrets. The returned metadata comes from the same open file.
pub(crate) fn read_text(path: &Path) -> io::Result<(Zeroizing<String>, Metadata)> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    // Allocate the full size at once, because reallocation would leave copies of the secret in
    // memory.
    let room = metadata.len().min(SETTINGS_FILE_BYTES_MAX) as usize + 64;
    let mut text = Zeroizing::new(String::with_capacity(room));
    if file.take(SETTINGS_FILE_BYTES_MAX + 1).read_to_string(&mut text)? as u64
        > SETTINGS_FILE_BYTES_MAX
    {
        return Err(io::Error::other(format!("the file exceeds {SETTINGS_FILE_BYTES_MAX} bytes")));
    }
    Ok((text, metadata))
}

/// Reads a secret file and checks its permissions. If the file does not exist, the error includes
/// `advice`.
pub(crate) fn read_secret(path: &Path, advice: &str) -> Result<Zeroizing<String>, String> {
    // Opening a named pipe would block until it has a writer.
    if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err("the path is not a regular file".into());
    }
    let (text, metadata) = read_text(path).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!("there is no such file; {advice}"),
        _ => error.to_string(),
    })?;
    check_private(&metadata).map(|()| text)
}

/// Checks that a file's permissions are strict enough for keys. The error names the remedy.
pub(crate) fn check_private(metadata: &Metadata) -> Result<(), String> {
    let Some(mode) = files::mode(metadata) else { return Ok(()) };
    // systemd and Kubernetes provide secrets as root-owned files that the group can read.
    let is_provided = files::is_provided_by_root(metadata);
    if mode & if is_provided { 0o037 } else { 0o077 } == 0 {
        return Ok(());
    }
    Err(format!(
        "other users have access to it (mode {mode:04o}), but it contains secrets; run `chmod \
         600` on it"
    ))
}

/// Rejects an encryption key that was mistakenly given as the value of the setting `what`. Errors
/// and logs would print that value.
pub(crate) fn refuse_key_in(what: &'static str, text: &str) -> Result<(), ConfigError> {
    let is_key = text.split([',', ' ', '\n']).any(|part| part.parse::<Key>().is_ok());
    if is_key { Err(ConfigError::MisplacedKey { what }) } else { Ok(()) }
}

/// Builds the keyring from `key_file` or `keys`.
pub(crate) fn keyring(config: &Config) -> Result<Keyring, ConfigError> {
    let keyring = match (&config.key_file, &config.keys) {
        (Some(_), Some(_)) => {
            return Err(ConfigError::Other(
                "both key_file and keys are set; remove one of them".into(),
            ));
        }
        (Some(path), None) => read_key_file(path)?,
        (None, Some(keys)) => Keyring::new(keys.iter().cloned())?,
        (None, None) if config.encryption.is_some() => {
            return Err(ConfigError::Other(
                "encryption is set, but there is no key; set key_file or keys".into(),
            ));
        }
        (None, None) => Keyring::default(),
    };
    Ok(keyring.with_encryption(config.encryption.unwrap_or_default()))
}

/// Returns the keys of payloads, from `payload_key_file` or from the store.
pub(crate) fn payload_keys(config: &Config) -> Result<Option<PayloadKeys>, ConfigError> {
    match (&config.payload_key_file, &config.payload_keys) {
        (Some(_), Some(_)) => Err(ConfigError::Other(
            "both payload_key_file and Store::encrypted are set; remove one of them".into(),
        )),
        (Some(path), None) => read_payload_key_file(path).map(Some),
        (None, keys) => Ok(keys.clone()),
    }
}

/// Whether other machines can reach a node, and whether that is allowed without an encryption key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Exposure {
    /// The first setting whose address is not loopback.
    reachable: Option<(&'static str, SocketAddr)>,
    insecure: bool,
}

impl Exposure {
    pub(crate) fn new(binds: [(&'static str, SocketAddr); 2], insecure: bool) -> Self {
        Self { reachable: binds.into_iter().find(|(_, addr)| !addr.ip().is_loopback()), insecure }
    }

    /// Returns the setting and address through which other machines could join without an
    /// encryption key, if any.
    pub(crate) fn open_at(&self, keyring: &Keyring) -> Option<(&'static str, SocketAddr)> {
        self.reachable.filter(|_| keyring.accepts(None))
    }

    /// Checks that the node may run with this keyring.
    pub(crate) fn check(&self, keyring: &Keyring) -> Result<(), ConfigError> {
        match self.open_at(keyring) {
            Some((what, addr)) if !self.insecure => Err(ConfigError::NotLoopback { what, addr }),
            _ => Ok(()),
        }
    }

    /// Logs the keyring in use, or a warning if the node is insecure.
    pub(crate) fn log(&self, keyring: &Keyring) {
        if let Some((_, addr)) = self.open_at(keyring) {
            let keys = keyring;
            tracing::warn!(
                %addr,
                %keys,
                runbook = "docs/runbook/nodes.md#insecure",
                "insecure: any process that reaches this node can join the mesh, read jobs and \
                 take them; configure a key to prevent this",
            );
        } else if keyring.encryption().is_some() {
            tracing::info!("the node {keyring}");
        }
    }
}
