//! The stored weights of tenants.

use std::sync::Arc;

use meshwork_protocol::fair::{ClaimFilter, StoredWeights, TenantOptions, TenantOptionsMap};
use meshwork_protocol::store::limits::weights::{ListWeights, SetWeight};
use meshwork_protocol::store::*;

use super::mesh_limits::{of_tenant, store};
use crate::stores::*;

async fn set(t: &Subject, tenant: &str, weight: Option<u32>) -> bool {
    ask(&t.store, SetWeight { tenant: tenant.parse().unwrap(), weight }).await.unwrap()
}

pub(super) async fn renewal_reports_each_change_of_a_weight(t: Subject) {
    let [owner] = register(&t.store, ["a"]).await;
    for (weight, has_changed, version) in [
        (None, false, 0),
        (Some(3), true, 1),
        (Some(3), false, 1),
        (Some(1_000), true, 2),
        (None, true, 3),
        (None, false, 3),
    ] {
        assert_eq!(set(&t, "acme", weight).await, has_changed, "{weight:?}");
        let renewal = ask(&t.store, Renew { owner: owner.clone() }).await.unwrap();
        assert_eq!(renewal.weights_version, version, "{weight:?}");
        let listed = ask(&t.store, ListWeights::ALL).await.unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|it| it.weight)), Vec::from_iter(weight));
    }
}

pub(super) async fn weights_are_listed_in_pages_by_name(t: Subject) {
    for tenant in ["b", "a-z", "Z", "ab"] {
        set(&t, tenant, Some(2)).await;
    }
    for (after, expected) in
        [(None, &["Z", "a-z"][..]), (Some("a-z"), &["ab", "b"]), (Some("b"), &[])]
    {
        let after = after.map(|name| name.parse().unwrap());
        let listed = ask(&t.store, ListWeights { after, max: 2 }).await.unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|it| it.tenant.as_str())), expected);
    }
}

pub(super) async fn stored_weight_overrides_the_settings_in_a_claim(t: Subject) {
    let [owner] = register(&t.store, ["a"]).await;
    let tenants = ["x", "y", "z"];
    store(&t, (0..60).map(|n| of_tenant(n, tenants[n as usize % 3]))).await;
    set(&t, "x", Some(1)).await;
    set(&t, "y", Some(5)).await;
    let named = ["x", "z"].map(|name| (name.parse().unwrap(), TenantOptions::new().weight(3)));
    let except = Arc::new(ClaimFilter {
        options: Arc::new(TenantOptionsMap { named: named.into(), ..TenantOptionsMap::default() }),
        stored_weights: StoredWeights::new(2, ask(&t.store, ListWeights::ALL).await.unwrap()),
        ..ClaimFilter::default()
    });
    let jobs = ask(&t.store, ClaimDue { owner, max: 18, start: 0, except }).await.unwrap();
    let served = String::from_iter(jobs.iter().map(|job| job.spec.tenant.as_str()));
    assert_eq!(served, "xyyyyyzzzxyyyyyzzz");
}
