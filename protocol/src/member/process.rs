//! The identity of a node's process, which is stored with each of its leases.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The number of random bits in a token. The bits above them hold the time.
const RANDOM_BITS: u32 = 22;

/// A number that identifies one process of a node, generated at startup. A later process has a
/// greater token, provided that the clocks agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ProcessToken([u8; 8]);

impl ProcessToken {
    /// Creates a token from the wall-clock time and a random number.
    pub fn new(unix_ms: u64, random: u32) -> Self {
        Self(((unix_ms << RANDOM_BITS) | u64::from(random % (1 << RANDOM_BITS))).to_be_bytes())
    }
}

/// The process that holds a lease. Its stored form is `#TOKEN LOCAL_NAME`, in which either part can
/// be missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProcessId {
    /// Identifies the process to its peers. Leases that early releases stored have no token.
    pub token: Option<ProcessToken>,
    /// The name by which other processes on the same machine can check whether it has exited.
    pub local_name: Option<String>,
}

impl fmt::Display for ProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(ProcessToken(bytes)) = self.token {
            write!(f, "#{:016x} ", u64::from_be_bytes(bytes))?;
        }
        f.write_str(self.local_name.as_deref().unwrap_or_default())
    }
}

impl From<&str> for ProcessId {
    fn from(stored: &str) -> Self {
        let with_token = || {
            let (digits, name) = stored.strip_prefix('#')?.split_once(' ')?;
            Some((Some(ProcessToken(u64::from_str_radix(digits, 16).ok()?.to_be_bytes())), name))
        };
        let (token, name) = with_token().unwrap_or((None, stored));
        Self { token, local_name: (!name.is_empty()).then(|| name.to_owned()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_id_round_trips_without_a_token_or_without_a_local_name() {
        let token = Some(ProcessToken::new(1, 10));
        for (token, name, stored) in [
            (token, Some("boot 1 2 3"), "#000000000040000a boot 1 2 3"),
            (token, None, "#000000000040000a "),
            (None, Some("b007 1 2 3"), "b007 1 2 3"),
        ] {
            let process = ProcessId { token, local_name: name.map(str::to_owned) };
            assert_eq!(process.to_string(), stored);
            assert_eq!(ProcessId::from(stored), process);
        }
    }
}
