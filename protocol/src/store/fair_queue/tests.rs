//! Tests the fairness of `FairQueue`, by counting the batches and units that are served before a
//! request.

use proptest::prelude::*;

use super::*;
use crate::fair::bounds::TENANT_ACTIVE_FOR;

/// A queue in which each request is just the number of its tenant, or 0 if it has no tenant.
type Queue = FairQueue<usize>;

const NOW: Instant = Instant::ZERO;

fn tenant(n: usize) -> Option<Account> {
    let tenant = Tenant::new(format!("t{n}")).unwrap();
    (n > 0).then_some(Account { tenant, class: TrafficClass::Jobs })
}

fn joint() -> Option<Account> {
    Some(Account { tenant: joint_tenant(), class: TrafficClass::Jobs })
}

fn push(it: &mut Queue, of: usize, requests: usize, units: usize) {
    (0..requests).for_each(|_| it.push(NOW, tenant(of), units, of));
}

#[test]
fn batches_are_small_only_while_another_tenant_is_active() {
    let mut it = Queue::default();
    push(&mut it, 1, 3 * BATCH_UNITS_MAX, 1);
    assert_eq!(it.take(NOW, usize::MAX).len(), BATCH_UNITS_MAX);
    push(&mut it, 2, 1, 1);
    assert_eq!(it.take(NOW, usize::MAX), [2]);
    assert_eq!(it.take(NOW, usize::MAX).len(), SHARED_BATCH_UNITS);
    assert_eq!(it.take(NOW + TENANT_ACTIVE_FOR, usize::MAX).len(), BATCH_UNITS_MAX);
}

#[test]
fn quiet_tenant_gets_every_second_batch_while_other_tenants_flood_the_queue() {
    for (floods, units) in [(1, 1), (1, 4), (1, 100), (3, 200), (20, 1_000)] {
        let mut it = Queue::default();
        (1..=floods).for_each(|of| push(&mut it, of, 10_000 / units, units));
        push(&mut it, 99, 1, 1);
        for _ in 0..5 {
            assert_eq!(it.take(NOW, usize::MAX), [99]);
            let len = it.take(NOW, usize::MAX).len();
            assert!((1..=floods * SHARED_BATCH_UNITS.div_ceil(units)).contains(&len), "{len}");
            push(&mut it, 99, 1, 1);
        }
    }
}

#[test]
fn joint_requests_overtake_a_backlog_in_their_own_order() {
    let mut it = Queue::default();
    push(&mut it, 2, 1, 1);
    assert_eq!(it.take(NOW, usize::MAX), [2]);
    push(&mut it, 1, 30, 100);
    it.push(NOW, joint(), 40, 98);
    it.push(NOW, joint(), 1, 99);
    assert_eq!(it.take(NOW, usize::MAX), [98, 99]);
}

#[test]
fn joint_tenant_does_not_count_as_a_second_tenant() {
    let mut it = Queue::default();
    push(&mut it, 1, 1_000, 1);
    it.push(NOW, joint(), 1, 99);
    let batch = it.take(NOW, usize::MAX);
    assert_eq!((batch.len(), batch.last()), (1_001, Some(&99)));
}

#[test]
fn claim_beside_the_backlog_of_a_single_tenant_joins_the_next_full_batch() {
    let mut it = Queue::default();
    push(&mut it, 1, 3 * BATCH_UNITS_MAX, 1);
    it.push(NOW, joint(), 1, 99);
    let batch = it.take(NOW, usize::MAX);
    assert_eq!((batch.len(), batch.contains(&99)), (BATCH_UNITS_MAX, true));
}

#[test]
fn single_tenant_with_several_traffic_classes_gets_full_batches() {
    let mut it = Queue::default();
    push(&mut it, 1, 1_000, 1);
    it.push(NOW, tenant(1).map(|it| Account { class: TrafficClass::Output, ..it }), 1, 99);
    assert_eq!(it.take(NOW, usize::MAX).len(), 1_001);
}

#[test]
fn endless_stream_of_quiet_tenants_starves_no_large_request() {
    let mut it = Queue::default();
    push(&mut it, 1, 1, 1_000);
    let is_served = (2..4).any(|of| {
        push(&mut it, of, 1, 1);
        it.take(NOW, usize::MAX).contains(&1)
    });
    assert!(is_served);
}

#[test]
fn large_request_waits_in_proportion_to_its_size() {
    let mut it = Queue::default();
    push(&mut it, 1, 1, 8 * SHARED_BATCH_UNITS);
    let batches = (1..100).find(|_| {
        push(&mut it, 2, 1, QUIET_UNITS_MAX + 1);
        it.take(NOW, usize::MAX).contains(&1)
    });
    assert_eq!(batches, Some(8));
}

#[test]
fn busy_tenants_get_equal_units_whatever_the_size_of_their_requests() {
    let mut it = Queue::default();
    push(&mut it, 1, 100, 100);
    push(&mut it, 2, 10_000, 1);
    let served: Vec<_> = (0..20).flat_map(|_| it.take(NOW, usize::MAX)).collect();
    let [large, small] = [1, 2].map(|of| served.iter().filter(|it| **it == of).count());
    assert!(large > 10 && (100 * large).abs_diff(small) <= 100, "{large} and {small}");
}

#[test]
fn short_queue_is_served_as_one_batch_in_order_of_arrival() {
    let mut it = Queue::default();
    [(1, 20), (0, 10), (2, 1)].into_iter().for_each(|(of, units)| push(&mut it, of, 1, units));
    assert_eq!(it.take(NOW, usize::MAX), [1, 0, 2]);
}

proptest! {
    #[test]
    fn each_request_is_served_once_and_in_order_within_its_tenant(
        steps in prop::collection::vec((0..6_usize, prop_oneof![1..8_usize, 1..400_usize], 0..20_u32), 1..200),
    ) {
        let (mut it, mut now) = (FairQueue::default(), NOW);
        let (mut sent, mut served) = (0, Vec::new());
        for (of, units, pause) in steps {
            now = now + TENANT_ACTIVE_FOR * u32::from(pause == 0);
            if of < 4 {
                it.push(now, tenant(of), units, (sent, of));
                sent += 1;
            } else {
                served.extend(it.take(now, units));
            }
        }
        (0..sent).for_each(|_| served.extend(it.take(now, 1)));
        prop_assert_eq!((served.len(), it.units(), it.accounts.queued.len()), (sent, 0, 0));
        for (at, (number, of)) in served.iter().enumerate() {
            let mut overtaken = served[at..].iter().filter(|other| other.0 < *number);
            prop_assert!(overtaken.all(|other| *of != 0 && other.1 != *of));
        }
    }
}
