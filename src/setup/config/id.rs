//! Generates the id of a node that was given none.

use std::hash::{BuildHasher, RandomState};

use meshwork_actors::platform::procfs;

/// The length of an id's random suffix, in base-36 digits. The id must also differ from those of
/// all departed nodes, which stay in the store.
const RANDOM_DIGITS: usize = 8;
/// The maximum number of bytes taken from the host name.
const HOST_BYTES_MAX: usize = 40;

/// Returns the host's name with a random suffix, such as `web-1-k3x9a0qz`.
pub(super) fn generate() -> String {
    let variable =
        || ["HOSTNAME", "COMPUTERNAME"].into_iter().find_map(|it| std::env::var(it).ok());
    of_host(&procfs::read("sys/kernel/hostname").ok().or_else(variable).unwrap_or_default())
}

fn of_host(host: &str) -> String {
    let host = host.trim_start_matches('-').chars();
    let host = host.take_while(|c| c.is_ascii_alphanumeric() || *c == '-');
    let host: String = host.take(HOST_BYTES_MAX).collect();
    // Seed the generator from the operating system, because fastrand's default seed can be the same
    // in identical replicas.
    let mut rng = fastrand::Rng::with_seed(RandomState::new().hash_one(0_u8));
    let suffix: String = (0..RANDOM_DIGITS).map(|_| rng.digit(36)).collect();
    format!("{}-{suffix}", if host.is_empty() { "node" } else { host.as_str() })
}

#[cfg(test)]
mod tests {
    use meshwork_protocol::id::NodeId;

    use super::*;

    #[test]
    fn any_host_name_gives_valid_and_distinct_ids() {
        let long = "x".repeat(255);
        for (host, start) in [
            ("web-1.example.org\n", "web-1-"),
            ("", "node-"),
            ("-ü /", "node-"),
            (long.as_str(), "xx"),
        ] {
            let id = of_host(host);
            assert!(id.starts_with(start) && NodeId::new(&id).is_ok(), "{id}");
            assert_ne!(id, of_host(host));
        }
    }
}
