//! Tests lease renewal, reaping and orphan recovery, including under clock drift.

use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::bounds::LEASES_MAX;
use crate::dispatch::audit::Audit;
use crate::dispatch::bounds::ORPHANS_MAX;
use crate::id::{FencingToken, Generation, JobId, NodeId, Owner};
use crate::job::{Claim, Disposition};
use crate::member::MemberState;
use crate::store::Holdings;
use crate::time::Instant;

const fn at(ms: u64) -> Instant {
    Instant::from_micros(ms * 1_000)
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn owner(node: &str, generation: u64) -> Owner {
    Owner { node: NodeId::new(node).unwrap(), generation: Generation(generation) }
}

/// Returns a term of 15 s. The holder stops after 14,235 ms, and an observer reaps after 15,015 ms.
fn config() -> LeaseConfig {
    LeaseConfig::default()
}

#[test]
fn lease_holder_stops_before_an_observer_can_reap_its_lease() {
    let config = config();
    assert_eq!((config.term(), config.period()), (ms(15_000), ms(5_000)));
    assert_eq!((config.valid(), config.unchanged()), (ms(14_235), ms(15_015)));
    let short = LeaseConfig::with_term(ms(3_000)).unwrap();
    assert_eq!((short.valid(), short.unchanged()), (ms(2_847), ms(3_003)));
}

#[test]
fn invalid_term_or_excessive_margin_is_rejected() {
    assert_eq!(LeaseConfig::with_term(ms(99)), Err(LeaseConfigError::Term(ms(99))));
    assert_eq!(LeaseConfig::with_term(Duration::MAX), Err(LeaseConfigError::Term(Duration::MAX)));
    assert!(LeaseConfig::new(ms(900), 0, ms(300)).is_ok());
    assert_eq!(
        LeaseConfig::new(ms(900), 0, ms(301)),
        Err(LeaseConfigError::TooLittleLeft { term: ms(900), valid: ms(599) })
    );
    assert_eq!(
        LeaseConfig::new(ms(1_000), u32::MAX, Duration::ZERO),
        Err(LeaseConfigError::TooLittleLeft { term: ms(1_000), valid: Duration::ZERO })
    );
}

mod held {
    use super::*;

    fn effects(lease: &mut HeldLease) -> Vec<HeldLeaseEffect> {
        std::iter::from_fn(|| lease.poll_effect()).collect()
    }

    fn renew(sent_ms: u64) -> HeldLeaseEffect {
        HeldLeaseEffect::Renew { sent_at: at(sent_ms) }
    }

    #[test]
    fn renewal_extends_the_lease_from_the_time_at_which_it_was_sent() {
        let mut lease = HeldLease::new(config(), at(1_000));
        assert_eq!(lease.deadline(), at(15_235));
        assert_eq!(lease.poll_timeout(), Some(at(6_000)));
        lease.handle_timeout(at(5_999));
        assert_eq!(effects(&mut lease), []);
        lease.handle_timeout(at(6_000));
        assert_eq!(effects(&mut lease), [renew(6_000)]);
        assert_eq!(lease.poll_timeout(), Some(at(11_000)));
        lease.handle_renewed(at(9_000), at(6_000), RenewOutcome::Renewed);
        assert_eq!(lease.deadline(), at(20_235));
        assert!(lease.is_valid(at(20_234)));
        assert!(!lease.is_valid(at(20_235)));
    }

    #[test]
    fn late_or_repeated_renewal_replies_never_shorten_the_lease() {
        let mut lease = HeldLease::new(config(), at(0));
        lease.handle_timeout(at(5_000));
        lease.handle_timeout(at(10_000));
        assert_eq!(effects(&mut lease), [renew(5_000), renew(10_000)]);
        lease.handle_renewed(at(10_100), at(10_000), RenewOutcome::Renewed);
        assert_eq!(lease.deadline(), at(24_235));
        lease.handle_renewed(at(10_200), at(5_000), RenewOutcome::Renewed);
        lease.handle_renewed(at(10_200), at(10_000), RenewOutcome::Renewed);
        assert_eq!(lease.deadline(), at(24_235));
        lease.handle_renewed(at(10_300), at(999_000), RenewOutcome::Renewed);
        assert_eq!(lease.deadline(), at(24_535), "nothing was sent in the future");
    }

    #[test]
    fn a_failed_renewal_is_tried_again_soon() {
        let mut lease = HeldLease::new(config(), at(0));
        lease.handle_timeout(at(5_000));
        lease.handle_renewed(at(5_500), at(5_000), RenewOutcome::Failed);
        assert_eq!(lease.poll_timeout(), Some(at(6_500)));
        lease.handle_timeout(at(6_500));
        assert_eq!(effects(&mut lease), [renew(5_000), renew(6_500)]);
        lease.handle_renewed(at(6_600), at(5_000), RenewOutcome::Failed);
        assert_eq!(lease.poll_timeout(), Some(at(11_500)), "a later one is in flight");
    }

    #[test]
    fn lease_loss_is_reported_once_and_is_final() {
        let lost = |reason| [HeldLeaseEffect::Lost { reason }];
        let mut reaped = HeldLease::new(config(), at(0));
        reaped.handle_timeout(at(5_000));
        reaped.handle_renewed(at(5_001), at(5_000), RenewOutcome::Lost);
        assert_eq!(effects(&mut reaped), lost(LossReason::Reaped), "a renewal is pointless now");
        assert!(!reaped.is_valid(at(5_001)));

        let mut expired = HeldLease::new(config(), at(0));
        expired.handle_timeout(at(14_234));
        expired.handle_timeout(at(14_235));
        assert_eq!(effects(&mut expired), lost(LossReason::Expired));

        let mut late = HeldLease::new(config(), at(0));
        late.handle_timeout(at(5_000));
        late.handle_renewed(at(14_235), at(5_000), RenewOutcome::Renewed);
        assert_eq!(effects(&mut late), lost(LossReason::Expired), "handlers have stopped by then");

        for mut lease in [reaped, expired, late] {
            let deadline = lease.deadline();
            lease.handle_timeout(at(20_000));
            lease.handle_renewed(at(20_000), at(20_000), RenewOutcome::Renewed);
            lease.handle_renewed(at(20_000), at(20_000), RenewOutcome::Lost);
            lease.handle_renewed(at(20_000), at(20_000), RenewOutcome::Failed);
            assert_eq!(effects(&mut lease), []);
            assert_eq!((lease.deadline(), lease.poll_timeout()), (deadline, None));
            assert!(!lease.is_valid(at(0)));
        }
    }
}

mod observer {
    use super::*;

    fn observer() -> Observer {
        let mut observer = Observer::new(config(), owner("me", 3), 1, at(0));
        observer.handle_timeout(at(0));
        assert_eq!(effects(&mut observer), [ObserverEffect::Scan]);
        observer
    }

    fn effects(observer: &mut Observer) -> Vec<ObserverEffect> {
        std::iter::from_fn(|| observer.poll_effect()).collect()
    }

    fn reap(node: &str, renewals: u64) -> ObserverEffect {
        ObserverEffect::Reap { owner: owner(node, 1), renewals, ended: false }
    }

    #[test]
    fn observer_reaps_after_the_longer_of_the_two_configured_lease_terms() {
        for (term_s, due_ms) in [(1, 15_015), (15, 15_015), (60, 60_060)] {
            let term = Some(Duration::from_secs(term_s));
            // The holder's term must apply even if only a later listing includes that term.
            for first in [term, None] {
                let mut observer = observer();
                observer.handle_leases(at(0), [(owner("a", 1), 7, first)]);
                observer.handle_leases(at(due_ms - 1), [(owner("a", 1), 7, term)]);
                assert_eq!(effects(&mut observer), []);
                observer.handle_leases(at(due_ms), [(owner("a", 1), 7, term)]);
                assert_eq!(effects(&mut observer), [reap("a", 7)]);
            }
        }
    }

    #[test]
    fn only_leases_unrenewed_for_a_whole_term_are_reaped() {
        let mut observer = observer();
        observer.handle_leases(at(10), [(owner("dead", 1), 7, None), (owner("live", 1), 7, None)]);
        observer
            .handle_leases(at(5_000), [(owner("dead", 1), 7, None), (owner("live", 1), 8, None)]);
        observer
            .handle_leases(at(15_024), [(owner("dead", 1), 7, None), (owner("live", 1), 8, None)]);
        assert_eq!(effects(&mut observer), []);
        observer
            .handle_leases(at(15_025), [(owner("dead", 1), 7, None), (owner("live", 1), 8, None)]);
        assert_eq!(effects(&mut observer), [reap("dead", 7)]);
        observer
            .handle_leases(at(15_900), [(owner("dead", 1), 7, None), (owner("live", 1), 9, None)]);
        assert_eq!(effects(&mut observer), [], "the reaping is in flight");
        observer.handle_reaped(at(16_000), &owner("dead", 1), ReapOutcome::Reaped);
        observer.handle_leases(at(30_900), [(owner("live", 1), 9, None)]);
        assert_eq!(effects(&mut observer), []);
    }

    #[test]
    fn observer_scans_as_soon_as_a_lease_may_have_expired_but_at_a_limited_rate() {
        let mut observer = observer();
        observer.handle_leases(at(10), [(owner("dead", 1), 7, None)]);
        let mut scans = Vec::new();
        while scans.last() < Some(&15_025) {
            let due = observer.poll_timeout().unwrap();
            observer.handle_timeout(due);
            assert_eq!(effects(&mut observer), [ObserverEffect::Scan]);
            scans.push(due.as_micros() / 1_000);
        }
        assert_eq!(scans.last(), Some(&15_025), "{scans:?}");
        assert!(scans.windows(2).all(|pair| (1_000..=5_000).contains(&(pair[1] - pair[0]))));
        // The answer to the last scan is lost. The next scan waits for the minimum interval,
        // although the lease may have expired.
        assert_eq!(observer.poll_timeout(), Some(at(16_025)));
    }

    #[test]
    fn any_change_to_a_lease_restarts_its_expiry_timer() {
        let mut observer = observer();
        observer.handle_leases(at(0), [(owner("a", 1), 7, None), (owner("b", 1), 7, None)]);
        observer.handle_leases(at(8_000), [(owner("a", 1), 8, None)]);
        observer.handle_leases(at(9_000), [(owner("a", 1), 8, None), (owner("b", 1), 7, None)]);
        observer.handle_leases(at(16_000), [(owner("a", 1), 8, None), (owner("b", 1), 7, None)]);
        observer.handle_leases(at(16_001), [(owner("a", 2), 0, None), (owner("b", 1), 7, None)]);
        assert_eq!(effects(&mut observer), []);
        observer.handle_leases(at(24_015), [(owner("a", 2), 0, None), (owner("b", 1), 7, None)]);
        assert_eq!(effects(&mut observer), [reap("b", 7)]);
    }

    #[test]
    fn stale_lease_listing_does_not_restart_the_expiry_timer() {
        let mut observer = observer();
        observer.handle_leases(at(0), [(owner("a", 1), 8, None)]);
        observer.handle_leases(at(10), [(owner("a", 1), 7, None)]);
        observer.handle_leases(at(15_015), [(owner("a", 1), 8, None)]);
        assert_eq!(effects(&mut observer), [reap("a", 8)]);
    }

    #[test]
    fn reap_is_retried_after_a_failure_but_not_if_the_lease_was_renewed() {
        let mut observer = observer();
        let lease = [(owner("a", 1), 7, None)];
        observer.handle_leases(at(0), lease.clone());
        observer.handle_leases(at(16_000), lease.clone());
        assert_eq!(effects(&mut observer), [reap("a", 7)]);
        observer.handle_reaped(at(16_100), &owner("a", 1), ReapOutcome::Failed);
        observer.handle_leases(at(17_099), lease.clone());
        assert_eq!(effects(&mut observer), []);
        observer.handle_leases(at(17_100), lease.clone());
        assert_eq!(effects(&mut observer), [reap("a", 7)]);
        observer.handle_leases(at(22_100), lease.clone());
        assert_eq!(effects(&mut observer), [reap("a", 7)], "no answer in a third of the term");
        observer.handle_reaped(at(22_200), &owner("a", 1), ReapOutcome::Moved);
        observer.handle_leases(at(22_300), lease);
        assert_eq!(effects(&mut observer), [], "it is counted from the beginning");
    }

    #[test]
    fn death_reported_by_gossip_triggers_a_lease_scan_but_no_early_reap() {
        let mut observer = observer();
        observer.handle_leases(at(10), [(owner("a", 1), 7, None)]);
        observer.handle_member(at(20), &NodeId::new("a").unwrap(), MemberState::Dead);
        let release = ObserverEffect::ReleaseUnstarted(owner("a", 1));
        assert_eq!(effects(&mut observer), [release], "it has just looked");
        assert_eq!(observer.poll_timeout(), Some(at(1_000)));
        observer.handle_timeout(at(1_000));
        assert_eq!(effects(&mut observer), [ObserverEffect::Scan]);
        observer.handle_leases(at(1_010), [(owner("a", 1), 7, None)]);
        assert_eq!(effects(&mut observer), [ObserverEffect::CheckProcess(owner("a", 1))]);
        observer.handle_member(at(3_000), &NodeId::new("b").unwrap(), MemberState::Dead);
        assert_eq!(effects(&mut observer), [ObserverEffect::Scan], "at once");
        observer.handle_member(at(4_500), &NodeId::new("me").unwrap(), MemberState::Dead);
        assert_eq!(effects(&mut observer), []);
    }

    #[test]
    fn lease_of_a_suspected_member_is_reaped_at_once_if_its_process_has_exited() {
        let mut observer = third();
        assert_eq!(effects(&mut observer), []);
        observer.handle_member(at(20), &owner("a", 1).node, MemberState::Suspect);
        observer.handle_leases(at(30), [(owner("a", 1), 7, None), (owner("b", 1), 7, None)]);
        assert_eq!(effects(&mut observer), [ObserverEffect::CheckProcess(owner("a", 1))]);
        observer.handle_exited(at(31), &owner("a", 1));
        observer.handle_exited(at(32), &owner("a", 1));
        assert_eq!(
            effects(&mut observer),
            [ObserverEffect::Reap { owner: owner("a", 1), renewals: 7, ended: true }]
        );
    }

    /// An observer that is third by id, and whose first scan has shown the leases of `a` and `b`.
    fn third() -> Observer {
        let mut observer = observer();
        for node in ["a", "b"] {
            observer.handle_member(at(0), &owner(node, 1).node, MemberState::Alive);
        }
        observer.handle_leases(at(10), [(owner("a", 1), 7, None), (owner("b", 1), 7, None)]);
        observer
    }

    #[test]
    fn member_that_is_not_a_watcher_scans_every_three_terms_unless_a_scan_fails() {
        let mut observer = third();
        let due = observer.poll_timeout().unwrap();
        assert!((at(43_750)..=at(45_000)).contains(&due), "{due:?}");
        observer.handle_timeout(due);
        assert_eq!(effects(&mut observer), [ObserverEffect::Scan]);
        assert!(observer.poll_timeout().unwrap() <= due + ms(5_000));
    }

    #[test]
    fn next_member_starts_scanning_leases_as_soon_as_a_watcher_is_suspected() {
        let mut observer = third();
        observer.handle_member(at(2_000), &owner("z", 1).node, MemberState::Suspect);
        assert_eq!(effects(&mut observer), []);
        observer.handle_member(at(2_000), &owner("a", 1).node, MemberState::Suspect);
        assert_eq!(effects(&mut observer), [ObserverEffect::Scan]);
        observer.handle_leases(at(2_010), []);
        assert!(observer.poll_timeout().unwrap() <= at(7_000));
    }

    #[test]
    fn even_a_non_watcher_schedules_a_scan_for_the_lease_expiry_of_a_dead_node() {
        let mut observer = third();
        observer.handle_member(at(2_000), &owner("z", 1).node, MemberState::Dead);
        assert_eq!(effects(&mut observer), [ObserverEffect::Scan]);
        observer.handle_leases(at(2_010), [(owner("a", 1), 7, None), (owner("z", 1), 7, None)]);
        assert_eq!(observer.poll_timeout(), Some(at(17_025)));
    }

    #[test]
    fn observer_reaps_its_older_generations_but_not_its_current_one() {
        let mut observer = observer();
        let mine = |generation| (owner("me", generation), 5, None);
        observer.handle_leases(at(0), [mine(2), mine(3)]);
        observer.handle_leases(at(15_015), [mine(2), mine(3)]);
        let old = ObserverEffect::Reap { owner: owner("me", 2), renewals: 5, ended: false };
        assert_eq!(effects(&mut observer), [old]);
        observer.handle_registered(owner("me", 4));
        observer.handle_leases(at(16_000), [mine(3), mine(4)]);
        observer.handle_leases(at(31_015), [mine(3), mine(4)]);
        let old = ObserverEffect::Reap { owner: owner("me", 3), renewals: 5, ended: false };
        assert_eq!(effects(&mut observer), [old]);
    }

    #[test]
    fn scan_times_are_jittered() {
        let first_scan = |seed| {
            let mut observer = Observer::new(config(), owner("me", 1), seed, at(0));
            observer.handle_timeout(at(0));
            observer.poll_timeout().unwrap()
        };
        let scans: std::collections::HashSet<_> = (0..8).map(first_scan).collect();
        assert_eq!(scans.len(), 8);
        assert!(scans.iter().all(|scan| (at(3_750)..=at(5_000)).contains(scan)));
    }

    #[test]
    fn number_of_tracked_leases_is_bounded() {
        let mut observer = observer();
        let lease = |i: usize| (owner(&format!("n{i:06}"), 1), 1, None);
        let listing = || (0..LEASES_MAX + 100).rev().map(lease);
        observer.handle_leases(at(0), listing());
        observer.handle_leases(at(16_000), listing());
        let reaped = effects(&mut observer);
        assert_eq!(reaped.len(), LEASES_MAX);
        assert_eq!(reaped[0], reap("n000000", 1));
    }
}

mod orphans {
    use super::*;

    fn claim(n: u16) -> Claim {
        let mut bytes = [0; 16];
        bytes[..2].copy_from_slice(&n.to_be_bytes());
        Claim { job: JobId::from_bytes(bytes), token: FencingToken(1) }
    }

    fn effects(orphans: &mut Orphans) -> Vec<OrphansEffect> {
        std::iter::from_fn(|| orphans.poll_effect()).collect()
    }

    /// Returns an audit in which the node holds none of the listed jobs. Running jobs with even
    /// numbers are on their last attempt.
    fn audit(sent_ms: u64, unstarted: &[u16], running: &[u16]) -> Audit {
        let mut holdings = Holdings::default();
        unstarted.iter().for_each(|&n| holdings.add(claim(n), false, false));
        running.iter().for_each(|&n| holdings.add(claim(n), true, n % 2 == 0));
        Audit::new(Generation(1), at(sent_ms), holdings)
    }

    /// Returns the repairs for an audit that completes without delay.
    fn repairs(orphans: &mut Orphans, audit: Audit) -> Vec<OrphansEffect> {
        orphans.handle_audit(audit.sent_at, audit);
        effects(orphans)
    }

    #[test]
    fn node_audits_its_claims_once_per_term_unless_it_is_idle() {
        let mut orphans = Orphans::new(config(), at(0));
        let mut listed = Vec::new();
        for term in 1..=14 {
            assert_eq!(orphans.poll_timeout(), Some(at(term * 15_000)));
            if term == 7 {
                orphans.handle_activity();
            }
            orphans.handle_timeout(at(term * 15_000));
            if effects(&mut orphans) == [OrphansEffect::List { sent_at: at(term * 15_000) }] {
                listed.push(term);
                // One listing fails.
                if term != 11 {
                    repairs(&mut orphans, audit(term * 15_000, &[], &[]));
                }
            }
        }
        assert_eq!(listed, [1, 5, 7, 11, 12]);
    }

    #[test]
    fn node_recovers_a_claim_that_two_successive_audits_show_as_untracked() {
        let mut orphans = Orphans::new(config(), at(0));
        assert_eq!(repairs(&mut orphans, audit(1_000, &[2, 3], &[])), [], "a reply may be late");
        assert_eq!(orphans.poll_timeout(), Some(at(8_500)));
        let mut listed = |ms, unstarted| repairs(&mut orphans, audit(ms, unstarted, &[]));
        let readopt = |n| [OrphansEffect::Readopt(vec![claim(n)])];
        assert_eq!(listed(8_499, &[2, 3]), []);
        assert_eq!(listed(8_500, &[3, 4]), readopt(3));
        assert_eq!(listed(45_000, &[2, 4]), readopt(4), "2 was absent in between");
        assert_eq!(listed(60_000, &[4]), readopt(4), "the readoption may have failed");
        let mut moved = audit(75_000, &[4], &[]);
        moved.forgotten[0].token = FencingToken(2);
        assert_eq!(repairs(&mut orphans, moved), [], "another token is another claim");
    }

    #[test]
    fn audit_interrupts_an_untracked_job_only_if_no_start_request_is_pending() {
        let mut orphans = Orphans::new(config(), at(0));
        let starting =
            |ms, since| Audit { starting_since: Some(at(since)), ..audit(ms, &[], &[1, 2]) };
        assert_eq!(repairs(&mut orphans, audit(1_000, &[1, 2], &[])), []);
        assert_eq!(repairs(&mut orphans, starting(10_000, 9_000)), [], "they were unstarted");
        assert_eq!(repairs(&mut orphans, starting(20_000, 9_000)), []);
        let retried = Disposition::RetryAfter { delay: ms(0), error: STRANDED.into() };
        let dead = Disposition::Interrupted(format!("{STRANDED}, and it has no attempt left"));
        let ended = OrphansEffect::Interrupt(vec![(claim(1), retried), (claim(2), dead)]);
        assert_eq!(repairs(&mut orphans, starting(30_000, 29_000)), [ended]);
    }

    #[test]
    fn audit_cancels_a_handler_only_if_the_claims_were_listed_after_it_started() {
        let mut orphans = Orphans::new(config(), at(0));
        let unlisted = |ms| Audit { disowned: vec![claim(1)], ..audit(ms, &[], &[]) };
        orphans.handle_audit(at(20_000), unlisted(1_000));
        orphans.handle_audit(at(40_000), unlisted(16_000));
        assert_eq!(effects(&mut orphans), []);
        assert_eq!(
            repairs(&mut orphans, unlisted(41_000)),
            [OrphansEffect::Disown(vec![claim(1)])]
        );
    }

    #[test]
    fn number_of_tracked_mismatches_is_bounded() {
        let mut orphans = Orphans::new(config(), at(0));
        let listing: Vec<u16> = (0..u16::MAX).rev().collect();
        repairs(&mut orphans, audit(0, &listing, &[]));
        let [OrphansEffect::Readopt(claims)] =
            &repairs(&mut orphans, audit(15_000, &listing, &[]))[..]
        else {
            panic!("one readoption");
        };
        assert_eq!((claims.len(), claims[0]), (ORPHANS_MAX, claim(0)));
    }
}

/// Simulates a holder, an observer and their store in true time. Each node sees only its own
/// drifting clock.
struct World {
    rng: fastrand::Rng,
    now_us: u64,
    holder_clock_us: u64,
    observer_clock_us: u64,
    lease: HeldLease,
    observer: Observer,
    renewals: u64,
    reaped: bool,
    /// The messages in flight, each with its arrival in true time.
    messages: Vec<(u64, Message)>,
    term_us: u64,
    renewals_get_through: bool,
}

#[derive(Clone, Copy)]
enum Message {
    Renew(Instant),
    Renewed(Instant, RenewOutcome),
    Scan,
    Listed(Option<u64>),
    Reap(u64),
    Reaped(ReapOutcome),
}

/// The drift between the two clocks. It is exaggerated, so that its effect shows within 20 terms.
const DRIFT_PPM: u32 = 50_000;

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let config = LeaseConfig::new(ms(1_000), DRIFT_PPM, ms(20)).unwrap();
        let (holder_clock_us, observer_clock_us) = (rng.u64(..1 << 40), rng.u64(..1 << 40));
        let observer_seed = rng.u64(..);
        Self {
            rng,
            now_us: 0,
            holder_clock_us,
            observer_clock_us,
            lease: HeldLease::new(config, Instant::from_micros(holder_clock_us)),
            observer: Observer::new(
                config,
                owner("reaper", 1),
                observer_seed,
                Instant::from_micros(observer_clock_us),
            ),
            renewals: 0,
            reaped: false,
            messages: Vec::new(),
            term_us: 1_000_000,
            renewals_get_through: true,
        }
    }

    fn holder_now(&self) -> Instant {
        Instant::from_micros(self.holder_clock_us)
    }

    fn observer_now(&self) -> Instant {
        Instant::from_micros(self.observer_clock_us)
    }

    fn post(&mut self, message: Message) {
        let delay = match self.rng.u8(..10) {
            0 => return,
            1..4 => self.rng.u64(..self.term_us * 4 / 5),
            _ => self.rng.u64(..self.term_us / 50),
        };
        self.messages.push((self.now_us + delay, message));
    }

    /// Advances true time by 4 ms. The holder's clock is slow by `holder_ppm`, and the observer's
    /// is fast by `observer_ppm`.
    fn step(&mut self, holder_ppm: i64, observer_ppm: i64) -> Result<(), TestCaseError> {
        self.now_us += 4_000;
        self.holder_clock_us += 4_000_u64.saturating_add_signed(-4_000 * holder_ppm / 1_000_000);
        self.observer_clock_us += 4_000_u64.saturating_add_signed(4_000 * observer_ppm / 1_000_000);
        let (arrived, waiting) = std::mem::take(&mut self.messages)
            .into_iter()
            .partition(|(due, _)| *due <= self.now_us);
        self.messages = waiting;
        let mut arrived: Vec<(u64, Message)> = arrived;
        self.rng.shuffle(&mut arrived);
        for (_, message) in arrived {
            self.deliver(message)?;
        }
        // Now and then a machine stalls, and its timers are late.
        if self.rng.u8(..4) > 0 {
            self.lease.handle_timeout(self.holder_now());
        }
        if self.rng.u8(..4) > 0 {
            self.observer.handle_timeout(self.observer_now());
        }
        while let Some(effect) = self.lease.poll_effect() {
            if let HeldLeaseEffect::Renew { sent_at } = effect
                && self.renewals_get_through
            {
                self.post(Message::Renew(sent_at));
            }
        }
        while let Some(effect) = self.observer.poll_effect() {
            match effect {
                ObserverEffect::ReleaseUnstarted(_) | ObserverEffect::CheckProcess(_) => {}
                ObserverEffect::Scan => self.post(Message::Scan),
                ObserverEffect::Reap { renewals, .. } => self.post(Message::Reap(renewals)),
            }
        }
        Ok(())
    }

    fn deliver(&mut self, message: Message) -> Result<(), TestCaseError> {
        let held = owner("holder", 1);
        match message {
            Message::Renew(sent_at) => {
                self.renewals += u64::from(!self.reaped);
                let outcome = if self.reaped { RenewOutcome::Lost } else { RenewOutcome::Renewed };
                let failed = self.rng.u8(..8) == 0;
                let outcome = if failed { RenewOutcome::Failed } else { outcome };
                self.post(Message::Renewed(sent_at, outcome));
            }
            Message::Renewed(sent_at, outcome) => {
                let before = self.lease.deadline();
                self.lease.handle_renewed(self.holder_now(), sent_at, outcome);
                prop_assert!(self.lease.deadline() >= before);
            }
            Message::Scan => {
                let listed = (!self.reaped).then_some(self.renewals);
                self.post(Message::Listed(listed));
            }
            Message::Listed(listed) => {
                let leases = listed.map(|renewals| (held, renewals, None));
                self.observer.handle_leases(self.observer_now(), leases);
            }
            Message::Reap(renewals) => {
                let reaps = !self.reaped && self.renewals == renewals;
                if reaps {
                    prop_assert!(
                        !self.lease.is_valid(self.holder_now()),
                        "reaped while the holder's lease was valid, at {} us",
                        self.now_us
                    );
                    self.reaped = true;
                }
                self.post(Message::Reaped(if reaps {
                    ReapOutcome::Reaped
                } else {
                    ReapOutcome::Moved
                }));
            }
            Message::Reaped(outcome) => {
                self.observer.handle_reaped(self.observer_now(), &held, outcome);
            }
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn no_lease_is_reaped_while_its_holder_thinks_it_valid(
        seed: u64,
        // Each clock drifts by under half of `DRIFT_PPM` either way, so the two rates differ by no
        // more than `DRIFT_PPM`.
        drifts in prop::collection::vec((-24_000_i64..=24_000, -24_000_i64..=24_000), 20),
    ) {
        for run in 0..20 {
            let mut world = World::new(seed.wrapping_add(run));
            for (holder_ppm, observer_ppm) in &drifts {
                for _ in 0..250 {
                    world.step(*holder_ppm, *observer_ppm)?;
                }
                if world.reaped {
                    break;
                }
            }
            // The holder dies or is partitioned, so its lease must eventually be reaped.
            world.renewals_get_through = false;
            for _ in 0..250 * 40 {
                if world.reaped {
                    break;
                }
                world.step(0, 0)?;
            }
            prop_assert!(world.reaped);
            prop_assert!(!world.lease.is_valid(world.holder_now()));
        }
    }
}
