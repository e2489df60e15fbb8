//! Random bytes from the operating system, which are the only source of keys and nonces.

use meshwork_protocol::payload::Salt;
use zeroize::Zeroizing;

/// Returns `N` random bytes.
///
/// # Panics
/// Panics if the OS provides no randomness. Encryption is then impossible, and the node stops with
/// that reason.
pub fn random<const N: usize>() -> Zeroizing<[u8; N]> {
    let mut bytes = Zeroizing::new([0; N]);
    getrandom::fill(&mut *bytes).expect("the operating system failed to provide random bytes");
    bytes
}

/// Returns a salt for one payload.
pub fn random_salt() -> Salt {
    *random()
}
