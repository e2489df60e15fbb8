//! Fault scenarios, written as lists of steps. The simulator runs them on virtual time with many
//! seeds, and an integration test runs them with real nodes and sockets.

use std::ops::Range;
use std::time::Duration;

use crate::member::MemberState;
use crate::membership::{Change, MembershipEvent, SwimConfig};
use crate::sim::invariants::converged;
use crate::sim::network::Faults;
use crate::sim::world::World;

/// Numbers by their numbers: number 3 is called `n3`.
pub type Numbers = Range<usize>;

/// A mesh, and what befalls it.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// What it is called.
    pub name: &'static str,
    /// How many members start, at once, with the first as their seed.
    pub members: usize,
    /// Their protocol period.
    pub period: Duration,
    /// The network that they start on.
    pub network: Link,
    /// What happens, in order.
    pub acts: Vec<Act>,
    /// Who may take whom for dead. Nobody else ever does.
    pub deaths: Vec<(Numbers, Numbers)>,
}

/// What a link does to datagrams. What streams carry is late where datagrams are lost.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Link {
    /// How long one way takes.
    pub one_way: Duration,
    /// The share that is lost, 0 to 1.
    pub loss: f64,
}

/// One thing that happens, or that is waited for.
#[derive(Clone, Debug)]
pub enum Act {
    /// This number of periods passes.
    Pass(u32),
    /// What all others send to a member is lost.
    Deafen(usize),
    /// What a member sends is lost.
    Mute(usize),
    /// All links are whole again.
    Heal,
    /// Their processes stand still.
    Stop(Numbers),
    /// They go on.
    Continue(Numbers),
    /// Their processes end, without a word.
    Kill(Numbers),
    /// This is so before this number of periods has passed.
    Await(Seen, u32),
    /// Nobody is suspected for this number of periods.
    Calm(u32),
}

/// What members see.
#[derive(Clone, Debug)]
pub enum Seen {
    /// All that run see each other alive, and nobody else.
    Everybody,
    /// A member sees nobody but itself.
    Nobody(usize),
    /// A member says that nobody answers it.
    Isolated(usize),
}

const PERIOD: Duration = Duration::from_millis(100);

/// All scenarios.
pub fn all() -> Vec<Scenario> {
    let cut_off = vec![Act::Deafen(7), Act::Mute(7)];
    let back = [Act::Heal, Act::Await(Seen::Everybody, 200), Act::Pass(50)];
    let settle = [Act::Await(Seen::Everybody, 30), Act::Pass(30)];
    let story = |acts: &[Act]| [&settle, acts, &back].concat();
    let base = Scenario {
        name: "",
        members: 8,
        period: PERIOD,
        network: Link::default(),
        acts: Vec::new(),
        deaths: Vec::new(),
    };
    let one_that = |name, members, act: Act| Scenario {
        name,
        members,
        acts: story(&[act, Act::Await(Seen::Isolated(3), 20), Act::Pass(200)]),
        deaths: vec![(3..4, 0..members), (0..members, 3..4)],
        ..base.clone()
    };
    vec![
        Scenario {
            name: "1 of 30 nodes is partitioned until it declares all others dead",
            members: 30,
            acts: story(
                &[
                    cut_off,
                    vec![Act::Await(Seen::Isolated(7), 20), Act::Await(Seen::Nobody(7), 400)],
                ]
                .concat(),
            ),
            deaths: vec![(7..8, 0..30), (0..30, 7..8)],
            ..base.clone()
        },
        one_that("1 of 6 nodes can send but not receive", 6, Act::Deafen(3)),
        one_that("1 of 10 nodes can send but not receive", 10, Act::Deafen(3)),
        one_that("1 of 20 nodes can send but not receive", 20, Act::Deafen(3)),
        one_that("1 of 8 nodes can receive but not send", 8, Act::Mute(3)),
        Scenario {
            name: "4 of 8 nodes stall for 60 periods",
            acts: story(&[Act::Stop(4..8), Act::Pass(60), Act::Continue(4..8)]),
            deaths: vec![(0..4, 4..8)],
            ..base.clone()
        },
        Scenario {
            name: "one-way latency is 300 ms, more than half a period",
            period: 5 * PERIOD,
            network: Link { one_way: Duration::from_millis(300), loss: 0.0 },
            acts: vec![Act::Await(Seen::Everybody, 10), Act::Pass(20), Act::Calm(120)],
            ..base.clone()
        },
        Scenario {
            name: "30 % of datagrams are lost",
            network: Link { one_way: Duration::from_millis(1), loss: 0.3 },
            acts: vec![Act::Await(Seen::Everybody, 200), Act::Pass(300)],
            ..base.clone()
        },
        Scenario {
            name: "16 of 64 nodes are killed at once",
            members: 64,
            period: 5 * PERIOD,
            // A member's turn comes within two rounds; the suspicion lasts 17 periods and is told in some more.
            acts: [
                &settle[..],
                &[Act::Kill(48..64), Act::Await(Seen::Everybody, 60), Act::Pass(20)],
            ]
            .concat(),
            deaths: vec![(0..64, 48..64)],
            ..base
        },
    ]
}

impl Scenario {
    /// The settings of its members.
    pub fn swim(&self) -> SwimConfig {
        SwimConfig {
            protocol_period: self.period,
            sync_interval: 50 * self.period,
            redial_interval_max: 50 * self.period,
            ..SwimConfig::default()
        }
    }

    /// Whether member number `by` may see this happen.
    ///
    /// # Errors
    /// What is wrong, in words.
    pub fn judge(&self, by: usize, event: &MembershipEvent) -> Result<(), String> {
        let dead = event.member.id.as_str().trim_start_matches('n').parse::<usize>();
        let may = |(seer, mortal): &(Numbers, Numbers)| {
            seer.contains(&by) && dead.as_ref().is_ok_and(|dead| mortal.contains(dead))
        };
        if event.change == Change::Died && !self.deaths.iter().any(may) {
            return Err(format!(
                "{}: node n{by} wrongly declared {} dead",
                self.name, event.member.id
            ));
        }
        Ok(())
    }

    /// Plays it in the simulator.
    ///
    /// # Errors
    /// What did not come to pass, or should not have.
    pub fn simulate(&self, seed: u64) -> Result<(), String> {
        let Link { one_way, loss } = self.network;
        let jitter = (one_way / 30).max(Duration::from_micros(200));
        let faults = Faults {
            loss,
            delay: one_way.saturating_sub(jitter)..=one_way + jitter,
            ..Faults::none()
        };
        let mut world = World::mesh(seed, self.swim(), faults, self.members);
        world.allow_false_deaths();
        for act in &self.acts {
            self.act(&mut world, act)?;
        }
        for (by, host) in world.hosts().iter().enumerate() {
            host.events.iter().try_for_each(|(_, event)| self.judge(by, event))?;
        }
        Ok(())
    }

    fn act(&self, world: &mut World, act: &Act) -> Result<(), String> {
        let others = |of: usize| (0..self.members).filter(move |other| *other != of);
        match act {
            Act::Pass(periods) => world.run_for(*periods * self.period),
            Act::Deafen(of) => others(*of).for_each(|other| world.cut(other, *of)),
            Act::Mute(of) => others(*of).for_each(|other| world.cut(*of, other)),
            Act::Heal => world.network.unblock_all(),
            Act::Stop(who) => who.clone().for_each(|host| world.pause(host)),
            Act::Continue(who) => who.clone().for_each(|host| world.resume(host)),
            Act::Kill(who) => who.clone().for_each(|host| world.crash(host)),
            Act::Await(seen, periods) => {
                let took = world.run_until(*periods * self.period, |world| {
                    seen.is_so(&running(world), |number| view(world, number))
                });
                took.ok_or_else(|| {
                    let name = self.name;
                    format!("{name}: {seen:?} not within {periods} periods: {:?}", converged(world))
                })?;
            }
            Act::Calm(periods) => {
                let from = world.now();
                world.run_for(*periods * self.period);
                let mut events = world.hosts().iter().flat_map(|host| &host.events);
                let suspected =
                    events.find(|(at, event)| *at > from && event.change == Change::Suspected);
                if let Some((_, event)) = suspected {
                    return Err(format!("{}: {:?} is suspected", self.name, event.member));
                }
            }
        }
        Ok(())
    }
}

fn running(world: &World) -> Vec<usize> {
    (0..world.hosts().len()).filter(|number| world.hosts()[*number].machines.is_some()).collect()
}

fn view(world: &World, number: usize) -> View {
    let seen = world.hosts()[number].members().snapshot();
    let present = seen.members.iter().map(|member| (member.id.to_string(), member.state));
    View { present: present.collect(), is_isolated: seen.is_isolated }
}

impl Seen {
    /// Checks the condition for the `running` nodes. Views are costly, so it requests only those that it needs.
    pub fn is_so(&self, running: &[usize], view: impl Fn(usize) -> View) -> bool {
        let of = |number: &usize| running.contains(number).then(|| view(*number));
        match self {
            Self::Everybody => {
                let mut all: Vec<_> = running
                    .iter()
                    .map(|number| (format!("n{number}"), MemberState::Alive))
                    .collect();
                all.sort();
                running.iter().all(|number| view(*number).present == all)
            }
            Self::Nobody(it) => of(it).is_some_and(|view| view.present.len() == 1),
            Self::Isolated(it) => of(it).is_some_and(|view| view.is_isolated),
        }
    }
}

/// What one member sees.
#[derive(Clone, Debug)]
pub struct View {
    /// The names of those that it takes to be present, in order.
    pub present: Vec<(String, MemberState)>,
    /// Whether it says that nobody answers it.
    pub is_isolated: bool,
}
