//! Validates a configuration, and parses its text values, before anything is started.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use meshwork_protocol::dispatch::lease::LeaseConfig;
use meshwork_protocol::fair::TenantOptionsMap;
use meshwork_protocol::id::{NodeId, QueueName, Tenant};
use meshwork_protocol::member::tags::Tags;
use meshwork_protocol::membership::bounds::SEEDS_MAX;
use meshwork_protocol::payload::PayloadKeys;
use meshwork_protocol::store::QueueSet;
use meshwork_protocol::transport::keyring::Keyring;

use crate::setup::config::keys;
use crate::setup::config::keys::Exposure;
use crate::setup::config::settings::Setting;
use crate::setup::config::{Config, ConfigError, address, check_seed, queues, tags_of};

/// The parsed forms of a configuration's text values.
#[derive(Debug)]
pub(crate) struct CheckedConfig {
    pub(crate) id: NodeId,
    pub(crate) bind: SocketAddr,
    pub(crate) steal_bind: SocketAddr,
    pub(crate) advertise: Option<SocketAddr>,
    pub(crate) keyring: Keyring,
    pub(crate) payload_keys: Option<PayloadKeys>,
    pub(crate) exposure: Exposure,
    pub(crate) lease: LeaseConfig,
    pub(crate) tenants: TenantOptionsMap,
    pub(crate) tags: Tags,
    pub(crate) queues: QueueSet,
    pub(crate) queue_slots: BTreeMap<Option<QueueName>, u32>,
}

/// Checks everything that can be checked without the network.
pub(crate) fn check(given: &Config) -> Result<CheckedConfig, ConfigError> {
    let id = NodeId::new(&given.id).map_err(ConfigError::Id)?;
    let bind = address("bind", &given.bind)?;
    let steal_bind = match &given.steal_bind {
        Some(text) => address("steal_bind", text)?,
        None => SocketAddr::new(bind.ip(), 0),
    };
    let advertise =
        given.advertise.as_deref().map(|text| address("advertise", text)).transpose()?;
    let keyring = keys::keyring(given)?;
    let exposure = Exposure::new([("bind", bind), ("steal_bind", steal_bind)], given.insecure);
    exposure.check(&keyring)?;
    if bind.ip().is_unspecified() && advertise.is_none() {
        return Err(ConfigError::NothingToAdvertise(bind));
    }
    if let Some(advertise) = advertise
        && advertise.ip().is_unspecified()
    {
        return Err(ConfigError::NothingToAdvertise(advertise));
    }
    for seed in &given.seeds {
        check_seed(seed)?;
    }
    let seeds = given.seeds.len();
    if seeds > SEEDS_MAX {
        return Err(out_of_range("the number of seeds", seeds, 0, SEEDS_MAX));
    }
    let mut config = given.clone();
    for setting in Setting::all() {
        setting.check(&mut config)?;
    }
    config.reconcile();
    if config.steal_threshold > config.buffer {
        return Err(out_of_range("steal_threshold", given.steal_threshold, 0, given.buffer));
    }
    let lease = LeaseConfig::with_term(given.lease_term)
        .map_err(|e| ConfigError::Other(format!("lease_term: {e}")))?;
    config.swim.validate().map_err(|e| ConfigError::Other(e.to_string()))?;
    let (tenants, tags) = (check_tenants(given)?, tags_of(&given.tags)?);
    let (queues, queue_slots) = (queues::served(&given.queues)?, queues::caps(&given.queue_slots)?);
    queues::check_caps_are_served(given)?;
    Ok(CheckedConfig {
        queues,
        queue_slots,
        id,
        bind,
        steal_bind,
        advertise,
        keyring,
        payload_keys: keys::payload_keys(given)?,
        exposure,
        lease,
        tenants,
        tags,
    })
}

fn check_tenants(given: &Config) -> Result<TenantOptionsMap, ConfigError> {
    let wrong = |tenant: &str| {
        let tenant = tenant.to_owned();
        move |error| ConfigError::Tenant { tenant, error }
    };
    given.other_tenants.check().map_err(wrong("others"))?;
    let mut tenants =
        TenantOptionsMap { others: given.other_tenants, ..TenantOptionsMap::default() };
    for (name, options) in &given.tenants {
        let tenant = Tenant::new(name)
            .map_err(|error| ConfigError::TenantName { name: name.clone(), error })?;
        let options = options.over(*tenants.of(&tenant));
        options.check().map_err(wrong(name))?;
        tenants.named.insert(tenant, options);
    }
    Ok(tenants)
}

fn out_of_range(what: &'static str, value: usize, min: usize, max: usize) -> ConfigError {
    ConfigError::OutOfRange { what, value: value.to_string(), range: format!("{min} to {max}") }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn check(change: impl FnOnce(&mut Config)) -> String {
        let mut config = Config::new("a");
        change(&mut config);
        super::check(&config).map_or_else(|e| e.to_string(), |_| "fine".into())
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        assert_eq!(check(|_| {}), "fine");
        assert_eq!(
            check(|c| c.id = "a b".into()),
            "node id: a name must be visible text without spaces, but this one contains ' '"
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
            check(|c| c.retention = [("dead".into(), Some(Duration::from_secs(1)))].into()),
            "retention.dead is 1s, must be 1m or more"
        );
        assert!(check(|c| c.max_steal_batch = 0).starts_with("max_steal_batch is 0"));
    }
}
