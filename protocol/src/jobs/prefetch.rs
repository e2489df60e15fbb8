//! Prefetching: decides when to claim jobs from the store, and how many.
//!
//! [`Prefetcher`] needs a deque permit for each job. Invariant: it holds permits only while a claim
//! is in flight, and passes each one on exactly once: with a claimed job, in [`Effect::FindWork`],
//! or in [`Effect::Release`]. No permit therefore sits idle here while it could be used to steal
//! from a peer. Permits can come with an allowance of jobs that the first claim may also start. The
//! same rule applies to that allowance, which is passed on in [`Effect::Push`].
//!
//! Three events trigger it:
//!
//! - The deque runs low and hands over permits ([`Input::Idle`]). Unless the store is known to be
//!   empty, the prefetcher claims immediately, and repeats while claims come back full. Leftover
//!   permits go to the thief.
//! - A nudge reports that the store has jobs, or will have at a given time. The prefetcher requests
//!   permits ([`Effect::Acquire`]) and names the waiting priority, so that jobs of lower priority
//!   make room. It continues while claims return jobs of that priority.
//! - The poll timer fires, which covers lost nudges. If the deque wants work, the prefetcher
//!   requests permits. Otherwise it only checks what the store holds ([`Effect::Look`]), so that a
//!   high-priority job does not wait behind a full deque.
//!
//! After a short claim the store is nearly empty, so the next claim takes only this node's share
//! ([`adaptive_prefetch_size`]). After a full claim, the next one is sized by the node's throughput
//! ([`Pace::claim`]), whatever the number of peers.
//!
//! No wake-up is lost, because both sides remember their state regardless of the permits available.
//! The prefetcher remembers that the store may have jobs until a claim comes back short, and a
//! nudge that arrives during a claim stays pending after it. The deque remembers that permits are
//! wanted: if it answers [`Effect::Acquire`] with none, it hands some over as soon as it runs low,
//! which triggers a claim.
//!
//! A claim belongs to the generation that requested it. If the lease was lost in the meantime, the
//! claimed jobs are not run and go back to the store.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use crate::backoff::backoff;
use crate::fair::AtLimit;
use crate::id::{Generation, NodeId};
use crate::job::{Claim, ClaimedJob};
use crate::jobs::nudge::Nudge;
use crate::jobs::pace::Pace;
use crate::limits::{CLAIM_BACKOFF, CLAIM_BACKOFF_MAX};
use crate::machine::Machine;
use crate::membership::MembershipEvent;
use crate::store::Upcoming;
use crate::time::Instant;

/// For how many polls the store's word holds that nothing becomes due before a time. What is put there meanwhile is
/// nudged for.
const LOOKS_KEPT: u32 = 10;

/// The size of a claim from a nearly empty store: a quarter of the deque, shared with the other nodes.
/// `max(1, capacity / 4 / (peers + 1))`.
pub const fn adaptive_prefetch_size(capacity: usize, peers: usize) -> usize {
    let size = capacity / 4 / peers.saturating_add(1);
    if size == 0 { 1 } else { size }
}

/// A node's own part of its poll interval, so that nodes that went idle together do not poll
/// together: `xxh3_64(id) % (period / 2)`, in whole milliseconds.
pub fn poll_jitter(id: &NodeId, period: Duration) -> Duration {
    let half_ms = u64::try_from(period.as_millis() / 2).unwrap_or(u64::MAX);
    let jitter_ms = xxh3_64(id.as_str().as_bytes()).checked_rem(half_ms);
    Duration::from_millis(jitter_ms.unwrap_or(0))
}

/// How a prefetcher is set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrefetchConfig {
    /// Capacity of the deque, in jobs.
    pub capacity: usize,
    /// Time from a claim that found the store empty to the next look, before jitter. Shorter finds
    /// jobs sooner whose nudge was lost; each look is a query.
    pub poll_interval: Duration,
    /// The protocol period, of which up to half is added as jitter.
    pub protocol_period: Duration,
}

impl Default for PrefetchConfig {
    fn default() -> Self {
        Self {
            capacity: 64,
            poll_interval: Duration::from_secs(1),
            protocol_period: Duration::from_millis(500),
        }
    }
}

/// The store did not answer a claim, or failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimFailed;

/// What a prefetcher is told.
#[derive(Clone, Debug)]
pub enum Input {
    /// The generation that this node's claims are made under, from now on.
    Generation(Generation),
    /// Members come and go.
    Membership(MembershipEvent),
    /// The deque wants work, and gives this number of permits beyond those before. Or, with none, in
    /// answer to [`Effect::Acquire`], it does not want any.
    Idle {
        /// Permits that come with this.
        permits: usize,
        /// The jobs, no more than permits, that a claim for them may start.
        starts: usize,
    },
    /// Who is at a limit on this node from now on: claims leave them out.
    AtLimit(Arc<AtLimit>),
    /// The executor's current pace.
    Pace(Pace),
    /// The store has jobs for this node, or will have.
    Nudged(Nudge),
    /// The answer to [`Effect::Claim`].
    Claimed {
        /// The generation that asked.
        generation: Generation,
        /// The jobs that came.
        answer: Result<Vec<ClaimedJob>, ClaimFailed>,
    },
    /// The answer to [`Effect::Look`].
    NextDue(Upcoming),
}

/// What a prefetcher asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Claim due jobs; [`Input::Claimed`] is the answer.
    Claim {
        /// The generation to claim for.
        generation: Generation,
        /// Most jobs to claim, at least 1.
        max: usize,
        /// Of the first jobs, how many to start as well.
        start: usize,
        /// Whose jobs to leave out.
        except: Arc<AtLimit>,
    },
    /// Put these jobs into the deque, for permits that were acquired.
    Push {
        /// The jobs, claimed by this node's present generation. None where only starts come back.
        jobs: Vec<ClaimedJob>,
        /// The starts that are in hand no more, whether jobs have used them or not.
        starts: usize,
    },
    /// Give these claims back to the store: the generation that made them is over.
    ReleaseClaims {
        /// The generation that made them.
        generation: Generation,
        /// The claims.
        claims: Vec<Claim>,
    },
    /// Release permits of the deque.
    Release {
        /// Their number, at least 1.
        permits: usize,
    },
    /// Acquire permits of the deque; [`Input::Idle`] is the answer, without permits if there are none.
    Acquire {
        /// The priority of a job that waits in the store, where one is known to.
        above: Option<i16>,
    },
    /// See what waits in the store; [`Input::NextDue`] is the answer.
    Look,
    /// The store has nothing for these permits: they are the thief's now.
    FindWork {
        /// Their number, at least 1.
        permits: usize,
    },
    /// A claim came back short: nothing that was due at [`Prefetcher::asked_at`] waits in the store.
    Drained,
}

/// Decides when to claim.
#[derive(Debug)]
pub struct Prefetcher {
    capacity: usize,
    /// The poll interval with this node's jitter.
    interval: Duration,
    generation: Generation,
    /// The present members, this node included.
    present: BTreeSet<NodeId>,
    /// Permits in hand; 0 unless a claim is in flight.
    permits: usize,
    /// Starts in hand; 0 unless a claim is in flight.
    starts: usize,
    /// Who is at a limit.
    except: Arc<AtLimit>,
    pace: Pace,
    /// Whether the last claim came back full, which indicates a backlog.
    was_full: bool,
    /// What the claim in flight asked for.
    asked: Option<usize>,
    asked_at: Instant,
    /// A nudge came while that claim was in flight, so its answer may be older than the nudge.
    nudged: bool,
    /// The highest priority that a nudge told of, since permits were asked for last.
    urgent: Option<i16>,
    /// The same of the request for permits, and of the claim that came of it.
    claiming: Option<i16>,
    /// When jobs become due that a nudge told of, and their highest priority.
    expected: Option<(Instant, i16)>,
    /// The deque wanted work when it was last heard of.
    wants_work: bool,
    /// When to look into the store while the deque wants nothing.
    look_at: Instant,
    /// Until then nothing more becomes due in the store, as far as it has said.
    quiet_until: Instant,
    /// No nudge has come since the store was asked what becomes due.
    is_look_fresh: bool,
    /// Until then the store is known to have nothing.
    empty_until: Instant,
    /// Until then no claim is sent, because some failed.
    blocked_until: Instant,
    /// Until then a request for permits may still be answered.
    acquiring_until: Instant,
    failures: u32,
    /// The last claim did not bring the job that room was made for.
    has_missed: bool,
    effects: VecDeque<Effect>,
}

impl Prefetcher {
    /// A prefetcher on the node `id`, whose claims are made under `generation`. It is alone until it
    /// hears of peers.
    pub fn new(id: &NodeId, generation: Generation, config: PrefetchConfig) -> Self {
        Self {
            capacity: config.capacity,
            interval: config.poll_interval.saturating_add(poll_jitter(id, config.protocol_period)),
            generation,
            present: BTreeSet::new(),
            permits: 0,
            starts: 0,
            except: Arc::default(),
            pace: Pace::default(),
            was_full: false,
            asked: None,
            asked_at: Instant::ZERO,
            nudged: false,
            urgent: None,
            claiming: None,
            expected: None,
            wants_work: false,
            look_at: Instant::FAR_FUTURE,
            quiet_until: Instant::ZERO,
            is_look_fresh: false,
            empty_until: Instant::ZERO,
            blocked_until: Instant::ZERO,
            acquiring_until: Instant::ZERO,
            failures: 0,
            has_missed: false,
            effects: VecDeque::new(),
        }
    }

    /// When the last claim was asked for.
    pub fn asked_at(&self) -> Instant {
        self.asked_at
    }

    fn membership(&mut self, MembershipEvent { member, .. }: &MembershipEvent) {
        if member.is_present() {
            self.present.insert(member.id.clone());
        } else {
            self.present.remove(&member.id);
        }
    }

    fn idle(&mut self, now: Instant, permits: usize, starts: usize) {
        self.acquiring_until = Instant::ZERO;
        if permits == 0 {
            self.claiming = None;
            self.is_content(now);
            return;
        }
        self.permits += permits;
        self.starts += starts;
        self.advance(now);
    }

    /// The deque wants nothing.
    fn is_content(&mut self, now: Instant) {
        self.wants_work = false;
        self.look_at = now + self.interval;
    }

    fn nudged(&mut self, now: Instant, Nudge { priority, due_in }: Nudge) {
        // Of several that become due the first alone is remembered: the store has to say when the next one is.
        (self.quiet_until, self.is_look_fresh) = (Instant::ZERO, false);
        if due_in > Duration::ZERO {
            let (at, highest) = self.expected.unwrap_or((Instant::FAR_FUTURE, priority));
            self.expected = Some((at.min(now + due_in), highest.max(priority)));
            return;
        }
        self.empty_until = Instant::ZERO;
        self.urgent = self.urgent.max(Some(priority));
        if self.asked.is_some() {
            self.nudged = true;
            return;
        }
        self.wants_work = true;
        self.acquire_if_due(now);
    }

    fn upcoming(&mut self, now: Instant, Upcoming { due_in, highest }: Upcoming) {
        if std::mem::take(&mut self.is_look_fresh) {
            let kept = self.interval.saturating_mul(LOOKS_KEPT);
            self.quiet_until = now + due_in.unwrap_or(Duration::MAX).min(kept);
        }
        if self.wants_work {
            if let Some(after) = due_in {
                self.empty_until = self.empty_until.min(now + after);
            }
            return;
        }
        // Which priority becomes due is not known: the deque's lowest gives way to it once.
        if let Some(due_in) = due_in.filter(|due_in| *due_in < self.interval) {
            self.nudged(now, Nudge { priority: i16::MAX, due_in });
        }
        if let Some(priority) = highest {
            self.nudged(now, Nudge::now(priority));
        }
    }

    /// Jobs came: they are the deque's, or, of a generation that is over, the store's again. Either
    /// way their permits leave.
    fn deliver(&mut self, generation: Generation, jobs: Vec<ClaimedJob>) {
        if generation == self.generation {
            return self.push(jobs);
        }
        if !jobs.is_empty() {
            self.effects.push_back(Effect::Release { permits: jobs.len() });
            let claims = jobs.iter().map(ClaimedJob::claim).collect();
            self.effects.push_back(Effect::ReleaseClaims { generation, claims });
        }
    }

    /// Sends jobs to the deque, and with them, or without any, the starts.
    fn push(&mut self, jobs: Vec<ClaimedJob>) {
        let starts = std::mem::take(&mut self.starts);
        if starts > 0 || !jobs.is_empty() {
            self.effects.push_back(Effect::Push { jobs, starts });
        }
    }

    fn claimed(
        &mut self,
        now: Instant,
        generation: Generation,
        answer: Result<Vec<ClaimedJob>, ClaimFailed>,
    ) {
        let claiming = self.claiming.take();
        let mut missed = false;
        let answer = answer.map(|jobs| {
            // Not the one that room was made for: another may have it, or the claim was one of those that
            // begin at the other end. `MAX` stands for any.
            let highest = jobs.iter().map(|job| job.spec.priority).max();
            missed =
                highest.zip(claiming).is_some_and(|(got, above)| got < above && above < i16::MAX);
            let (got, lowest) = (jobs.len(), jobs.iter().map(|job| job.spec.priority).min());
            if lowest.is_some_and(|lowest| claiming.is_some_and(|above| lowest >= above)) {
                // Where one came, more may wait.
                self.urgent = self.urgent.max(claiming);
            }
            self.deliver(generation, jobs);
            got
        });
        // Those that no job has used: of a claim that has failed, or of a generation that is over.
        self.push(Vec::new());
        let Some(asked) = self.asked.take() else { return };
        match answer {
            Ok(got) => {
                self.failures = 0;
                self.permits -= got.min(asked);
                self.was_full = got >= asked;
                if self.was_full && (1..=got).contains(&self.pace.claim) && self.permits > 0 {
                    // A small claim for the rest would cost a round trip of its own.
                    let permits = std::mem::take(&mut self.permits);
                    self.effects.push_back(Effect::Release { permits });
                }
                if got < asked && !self.nudged {
                    self.urgent = None;
                    self.empty_until = now + self.interval;
                    self.effects.push_back(Effect::Drained);
                    if now < self.quiet_until {
                        self.empty_until = self.empty_until.min(self.quiet_until);
                    } else {
                        self.look();
                    }
                }
            }
            Err(ClaimFailed) => {
                let pause = backoff(CLAIM_BACKOFF, self.failures, CLAIM_BACKOFF_MAX);
                self.failures = self.failures.saturating_add(1);
                self.blocked_until = now + pause;
            }
        }
        self.advance(now);
        // Once: what waits may be nobody's to begin here now.
        if missed && !self.has_missed {
            self.look_at = now;
        }
        self.has_missed = missed;
    }

    fn claim_size(&self) -> usize {
        let share = adaptive_prefetch_size(self.capacity, self.present.len().saturating_sub(1));
        // No other node would start much sooner the jobs that run here at once, or very soon.
        let share = share.max(self.starts).max(self.pace.capacity / 4);
        if self.was_full { share.max(self.pace.claim) } else { share }
    }

    /// Spends the permits in hand: on a claim if that may bring something, else they are the thief's.
    fn advance(&mut self, now: Instant) {
        if self.asked.is_some() {
            return;
        }
        if self.permits == 0 {
            // All were used. The deque gives more when it runs low.
            self.is_content(now);
            if self.urgent.is_some() {
                self.wants_work = true;
                self.acquire_if_due(now);
            }
        } else if now >= self.empty_until && now >= self.blocked_until {
            let max = self.permits.min(self.claim_size());
            (self.asked, self.asked_at) = (Some(max), now);
            self.nudged = false;
            let (generation, except) = (self.generation, self.except.clone());
            let start = self.starts.min(max);
            self.effects.push_back(Effect::Claim { generation, max, start, except });
        } else {
            self.wants_work = true;
            let permits = std::mem::take(&mut self.permits);
            self.push(Vec::new());
            self.effects.push_back(Effect::FindWork { permits });
        }
    }
}

impl Prefetcher {
    /// When to ask for permits; none while there is nothing to ask for.
    fn acquire_at(&self) -> Option<Instant> {
        let waits = self.wants_work && self.asked.is_none();
        waits.then(|| self.empty_until.max(self.blocked_until).max(self.acquiring_until))
    }

    fn acquire_if_due(&mut self, now: Instant) {
        if self.acquire_at().is_some_and(|due| now >= due) {
            // Should the answer get lost, the deque is asked again.
            self.acquiring_until = now + self.interval;
            self.claiming = self.urgent.take();
            self.effects.push_back(Effect::Acquire { above: self.claiming });
        }
    }

    fn look(&mut self) {
        self.is_look_fresh = true;
        self.effects.push_back(Effect::Look);
    }

    /// Whether it looks into the store from time to time.
    fn looks(&self) -> bool {
        !self.wants_work && self.asked.is_none() && self.look_at < Instant::FAR_FUTURE
    }
}

impl Machine for Prefetcher {
    type Input = Input;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Generation(generation) => self.generation = generation,
            Input::Membership(event) => self.membership(&event),
            Input::Idle { permits, starts } => self.idle(now, permits, starts),
            Input::AtLimit(at_limit) => self.except = at_limit,
            Input::Pace(pace) => self.pace = pace,
            Input::Nudged(nudge) => self.nudged(now, nudge),
            Input::Claimed { generation, answer } => self.claimed(now, generation, answer),
            Input::NextDue(upcoming) => self.upcoming(now, upcoming),
        }
    }

    /// Asks for permits, or looks, when it is time to.
    fn handle_timeout(&mut self, now: Instant) {
        if let Some((_, priority)) = self.expected.take_if(|(at, _)| *at <= now) {
            self.nudged(now, Nudge::now(priority));
        }
        self.acquire_if_due(now);
        if self.looks() && now >= self.look_at {
            self.look_at = now + self.interval;
            self.look();
        }
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let look = self.looks().then_some(self.look_at);
        let expected = self.expected.map(|(at, _)| at);
        [self.acquire_at(), look, expected].into_iter().flatten().min()
    }
}

#[cfg(test)]
mod tests;
