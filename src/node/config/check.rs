//! Whether a configuration can be used, before anything is started.

use std::net::SocketAddr;

use meshwork_protocol::fair::Tenants;
use meshwork_protocol::id::{NodeId, Tenant};
use meshwork_protocol::jobs::lease::LeaseConfig;
use meshwork_protocol::limits::SEEDS_MAX;
use meshwork_protocol::tags::Tags;
use meshwork_protocol::transport::keyring::Keyring;

use crate::node::config::keys::Exposure;
use crate::node::config::settings::Setting;
use crate::node::config::{Config, ConfigError, address, check_seed, tags_of};

/// The parts of a configuration that were text.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) id: NodeId,
    pub(crate) bind: SocketAddr,
    pub(crate) steal_bind: SocketAddr,
    pub(crate) advertise: Option<SocketAddr>,
    pub(crate) keyring: Keyring,
    pub(crate) exposure: Exposure,
    pub(crate) lease: LeaseConfig,
    pub(crate) tenants: Tenants,
    pub(crate) tags: Tags,
}

impl Config {
    /// Checks everything that can be checked without the network.
    pub(crate) fn check(&self) -> Result<Checked, ConfigError> {
        let id = NodeId::new(&self.id).map_err(ConfigError::Id)?;
        let bind = address("bind", &self.bind)?;
        let steal_bind = match &self.steal_bind {
            Some(text) => address("steal_bind", text)?,
            None => SocketAddr::new(bind.ip(), 0),
        };
        let advertise =
            self.advertise.as_deref().map(|text| address("advertise", text)).transpose()?;
        let keyring = self.keyring()?;
        let exposure = Exposure::new([("bind", bind), ("steal_bind", steal_bind)], self.insecure);
        exposure.check(&keyring)?;
        if bind.ip().is_unspecified() && advertise.is_none() {
            return Err(ConfigError::NothingToAdvertise(bind));
        }
        if let Some(advertise) = advertise
            && advertise.ip().is_unspecified()
        {
            return Err(ConfigError::NothingToAdvertise(advertise));
        }
        for seed in &self.seeds {
            check_seed(seed)?;
        }
        let seeds = self.seeds.len();
        if seeds > SEEDS_MAX {
            return Err(out_of_range("the number of seeds", seeds, 0, SEEDS_MAX));
        }
        let mut config = self.clone();
        for setting in Setting::all() {
            setting.check(&mut config)?;
        }
        config.reconcile();
        if config.steal_threshold > config.buffer {
            return Err(out_of_range("steal_threshold", self.steal_threshold, 0, self.buffer));
        }
        let lease = LeaseConfig::with_term(self.lease_term)
            .map_err(|e| ConfigError::Other(format!("lease_term: {e}")))?;
        config.swim.validate().map_err(|e| ConfigError::Other(e.to_string()))?;
        let (tenants, tags) = (self.check_tenants()?, tags_of(&self.tags)?);
        Ok(Checked { id, bind, steal_bind, advertise, keyring, exposure, lease, tenants, tags })
    }

    /// Where one setting bounds another, and only one of the two was changed, the bounded one follows: no setting
    /// fails for the default of another. Two that were both changed are left to [`check`](Self::check).
    pub(crate) fn reconcile(&mut self) {
        let (default, given) = (Self::new(""), self.swim.clone());
        if self.buffer == default.buffer || self.steal_threshold == default.steal_threshold {
            self.steal_threshold = self.steal_threshold.min(self.buffer);
        }
        let (swim, default) = (&mut self.swim, default.swim);
        let is_usual = given.protocol_period == default.protocol_period;
        if is_usual || given.sync_interval == default.sync_interval {
            swim.sync_interval = swim.sync_interval.max(swim.protocol_period);
        }
        if is_usual || given.redial_interval_max == default.redial_interval_max {
            swim.redial_interval_max = swim.redial_interval_max.max(swim.protocol_period);
        }
        if given.sync_interval == default.sync_interval {
            swim.tombstone_retention = swim.tombstone_retention.max(4 * swim.sync_interval);
        }
    }

    fn check_tenants(&self) -> Result<Tenants, ConfigError> {
        let wrong = |tenant: &str| {
            let tenant = tenant.to_owned();
            move |error| ConfigError::Tenant { tenant, error }
        };
        self.other_tenants.check().map_err(wrong("others"))?;
        let mut tenants = Tenants { others: self.other_tenants, ..Tenants::default() };
        for (name, options) in &self.tenants {
            let tenant = Tenant::new(name)
                .map_err(|error| ConfigError::TenantName { name: name.clone(), error })?;
            options.check().map_err(wrong(name))?;
            tenants.named.insert(tenant, *options);
        }
        Ok(tenants)
    }
}

fn out_of_range(what: &'static str, value: usize, min: usize, max: usize) -> ConfigError {
    ConfigError::OutOfRange { what, value: value.to_string(), range: format!("{min} to {max}") }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use meshwork_protocol::store::retention::Retention;

    use super::*;

    fn check(change: impl FnOnce(&mut Config)) -> String {
        let mut config = Config::new("a");
        change(&mut config);
        config.check().map_or_else(|e| e.to_string(), |_| "fine".into())
    }

    #[test]
    fn what_is_wrong_is_named() {
        assert_eq!(check(|_| {}), "fine");
        assert_eq!(
            check(|c| c.id = "a b".into()),
            "node id: a name is visible text without spaces, this one has ' '"
        );
        assert!(check(|c| c.bind = "localhost".into()).starts_with("bind: `localhost` is not"));
        assert!(check(|c| c.bind = "0.0.0.0:1".into()).contains("not a loopback address"));
        let open = |c: &mut Config| {
            c.bind = "0.0.0.0:1".into();
            c.insecure = true;
        };
        assert!(check(open).starts_with("advertise: "));
        assert_eq!(
            check(|c| {
                open(c);
                c.advertise = Some("10.0.0.1:1".into());
            }),
            "fine"
        );
        assert_eq!(check(|c| c.slots = 1 << 17), "slots is 131072, must be 0 to 65536");
        assert_eq!(
            check(|c| c.retention = Retention::new().dead(Duration::from_secs(1))),
            "retention.dead is 1s, must be 1m or more"
        );
        assert!(check(|c| c.max_steal_batch = 0).starts_with("max_steal_batch is 0"));
    }
}
