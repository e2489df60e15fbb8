//! The settings of the membership protocol, and their validation.

use std::time::Duration;

/// The upper limit on the configured number of indirect probers per probe.
pub const INDIRECT_PINGS_MAX: usize = 16;

/// The settings of the SWIM protocol, which tracks mesh membership and detects failed nodes.
///
/// Use the same settings on all nodes. If the settings differ, the mesh still works, but reacts
/// only as fast as the slower settings allow. Pass the value to `MeshBuilder::swim`. In the
/// formulas below, `N` is the number of members.
///
/// # Examples
///
/// ```
/// # use meshwork_protocol::membership::SwimConfig;
/// use std::time::Duration;
///
/// // Detect failures sooner, at the cost of more traffic.
/// let swim = SwimConfig { protocol_period: Duration::from_millis(200), ..SwimConfig::default() };
/// assert!(swim.validate().is_ok());
/// ```
#[doc(alias = "GossipConfig")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwimConfig {
    /// The interval at which a node probes one other member. Must be between 10 ms and 60 s.
    /// Defaults to 500 ms.
    ///
    /// A shorter period detects failures sooner but sends more datagrams. The period may be shorter
    /// than a round trip, because probe timeouts adapt to each member's measured round-trip time.
    #[doc(alias = "probe_interval")]
    pub protocol_period: Duration,
    /// The number of other members that are asked to ping a member which missed a direct ping. Must
    /// be between 0 and 16. Defaults to 3.
    ///
    /// A higher count tolerates more packet loss but sends more datagrams when a member really is
    /// dead.
    pub indirect_ping_count: usize,
    /// Scales how long a suspected member has before it is declared dead. Must be between 1 and 64.
    /// Defaults to 4.
    ///
    /// In a mesh of `N` members, a suspicion times out after `suspicion_multiplier * ln(N + 1)`
    /// protocol periods if other members confirm it. An unconfirmed suspicion lasts up to six times
    /// as long. Both timeouts are extended while this node's own
    /// [health](crate::membership::health::LocalHealth) is poor.
    ///
    /// A higher value gives a slow member more time to refute the suspicion, but detects a dead
    /// member later.
    pub suspicion_multiplier: u32,
    /// Controls how many times each gossip update is sent. In a mesh of `N` members, an update is
    /// sent `retransmit_multiplier * log2(N + 1)` times. Must be between 1 and 64. Defaults to 4.
    ///
    /// A higher value tolerates more packet loss, but the repeated updates take up datagram space
    /// that would otherwise carry the nodes' load reports.
    pub retransmit_multiplier: u32,
    /// The interval at which a node synchronizes its full member table with a random peer. Must be
    /// between one protocol period and 1 hour. Defaults to 30 s.
    ///
    /// This repairs anything that gossip missed. The nodes first compare digests (hashes) of their
    /// tables, and send a table only if the digests differ.
    #[doc(alias = "anti_entropy")]
    pub sync_interval: Duration,
    /// The maximum backoff between attempts to reconnect to a dead member or an unreachable seed.
    /// Must be between one protocol period and 1 hour. Defaults to 60 s.
    ///
    /// This limits how long the mesh stays split after a network partition has ended.
    pub redial_interval_max: Duration,
    /// How long a member that died or left is remembered. Must be between four sync intervals and
    /// 365 days. Defaults to 6 hours.
    ///
    /// After a partition that lasts longer than this, the two sides can find each other again only
    /// through their seeds.
    pub tombstone_retention: Duration,
}

impl Default for SwimConfig {
    fn default() -> Self {
        Self {
            protocol_period: Duration::from_millis(500),
            indirect_ping_count: 3,
            suspicion_multiplier: 4,
            retransmit_multiplier: 4,
            sync_interval: Duration::from_secs(30),
            redial_interval_max: Duration::from_secs(60),
            tombstone_retention: Duration::from_secs(6 * 3_600),
        }
    }
}

/// The error returned when a membership setting is out of range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A duration is out of its range.
    #[error("{field} is {value:?}, it must be {min:?} to {max:?}")]
    Duration {
        /// The name of the setting.
        field: &'static str,
        /// The rejected value.
        value: Duration,
        /// The minimum allowed value.
        min: Duration,
        /// The maximum allowed value.
        max: Duration,
    },
    /// A number is out of its range.
    #[error("{field} is {value}, it must be {min} to {max}")]
    Number {
        /// The name of the setting.
        field: &'static str,
        /// The rejected value.
        value: usize,
        /// The minimum allowed value.
        min: usize,
        /// The maximum allowed value.
        max: usize,
    },
}

impl SwimConfig {
    /// Checks that every setting is in range.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError`] for the first setting that is out of range.
    pub fn validate(&self) -> Result<(), ConfigError> {
        const HOUR: Duration = Duration::from_secs(3_600);
        let period = self.protocol_period;
        duration("protocol_period", period, Duration::from_millis(10), Duration::from_secs(60))?;
        number("indirect_ping_count", self.indirect_ping_count, 0, INDIRECT_PINGS_MAX)?;
        number("suspicion_multiplier", self.suspicion_multiplier as usize, 1, 64)?;
        number("retransmit_multiplier", self.retransmit_multiplier as usize, 1, 64)?;
        duration("sync_interval", self.sync_interval, period, HOUR)?;
        duration("redial_interval_max", self.redial_interval_max, period, HOUR)?;
        let retention = self.tombstone_retention;
        duration("tombstone_retention", retention, 4 * self.sync_interval, 24 * 365 * HOUR)
    }
}

fn duration(
    field: &'static str,
    value: Duration,
    min: Duration,
    max: Duration,
) -> Result<(), ConfigError> {
    if value < min || value > max {
        return Err(ConfigError::Duration { field, value, min, max });
    }
    Ok(())
}

fn number(field: &'static str, value: usize, min: usize, max: usize) -> Result<(), ConfigError> {
    if value < min || value > max {
        return Err(ConfigError::Number { field, value, min, max });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validation_accepts_the_defaults_and_names_any_setting_that_is_out_of_range() {
        assert_eq!(SwimConfig::default().validate(), Ok(()));
        let bad = SwimConfig { indirect_ping_count: 17, ..SwimConfig::default() };
        assert_eq!(
            bad.validate().unwrap_err().to_string(),
            "indirect_ping_count is 17, it must be 0 to 16"
        );
        let bad = SwimConfig { protocol_period: Duration::from_millis(9), ..SwimConfig::default() };
        assert_eq!(
            bad.validate().unwrap_err().to_string(),
            "protocol_period is 9ms, it must be 10ms to 60s"
        );
        let bad =
            SwimConfig { tombstone_retention: Duration::from_secs(1), ..SwimConfig::default() };
        assert!(bad.validate().is_err(), "a tombstone outlives the syncs that it guards against");
    }
}
