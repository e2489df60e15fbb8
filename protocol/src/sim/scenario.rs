//! Fault scenarios, written as lists of actions. The simulator runs them on virtual time with many
//! seeds, and an integration test runs them with real nodes and sockets.

use std::ops::Range;
use std::time::Duration;

use crate::member::MemberState;
use crate::membership::{Change, MembershipEvent, SwimConfig};
use crate::sim::invariants::converged;
use crate::sim::network::Faults;
use crate::sim::world::World;

/// A range of member numbers. Member 3 is named `n3`.
pub type MemberRange = Range<usize>;

/// A mesh, and a sequence of faults and checks to run on it.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The name of the scenario.
    pub name: &'static str,
    /// The number of members. All start at once, with the first as their seed.
    pub members: usize,
    /// The members' protocol period.
    pub period: Duration,
    /// The initial network conditions.
    pub network: LinkQuality,
    /// The actions to perform, in order.
    pub acts: Vec<ScenarioAction>,
    /// The allowed death declarations. In each pair, members in the first range may declare members
    /// in the second range dead.
    pub deaths: Vec<(MemberRange, MemberRange)>,
}

/// The latency and loss of every link. On streams, loss causes delay instead.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkQuality {
    /// The one-way latency.
    pub one_way: Duration,
    /// The fraction of datagrams that are lost, from 0 to 1.
    pub loss: f64,
}

/// One action of a scenario: a fault, a wait or a check.
#[derive(Clone, Debug)]
pub enum ScenarioAction {
    /// Waits for this many protocol periods.
    Pass(u32),
    /// Drops all traffic to a member.
    Deafen(usize),
    /// Drops all traffic from a member.
    Mute(usize),
    /// Restores all links.
    Heal,
    /// Pauses these members' processes.
    Stop(MemberRange),
    /// Resumes these members' processes.
    Continue(MemberRange),
    /// Kills these members' processes, without a graceful leave.
    Kill(MemberRange),
    /// Waits for a condition, and fails after this many protocol periods.
    Await(ViewCondition, u32),
    /// Checks that no member is suspected for this many protocol periods.
    Calm(u32),
}

/// A condition on the members' views of the mesh.
#[derive(Clone, Debug)]
pub enum ViewCondition {
    /// Every running member sees exactly the running members, all alive.
    Everybody,
    /// A member sees nobody but itself.
    Nobody(usize),
    /// This member reports that it is isolated.
    Isolated(usize),
}

const PERIOD: Duration = Duration::from_millis(100);

/// Returns all scenarios.
pub fn all() -> Vec<Scenario> {
    let cut_off = vec![ScenarioAction::Deafen(7), ScenarioAction::Mute(7)];
    let back = [
        ScenarioAction::Heal,
        ScenarioAction::Await(ViewCondition::Everybody, 200),
        ScenarioAction::Pass(50),
    ];
    let settle = [ScenarioAction::Await(ViewCondition::Everybody, 30), ScenarioAction::Pass(30)];
    let with_recovery = |acts: &[ScenarioAction]| [&settle, acts, &back].concat();
    let base = Scenario {
        name: "",
        members: 8,
        period: PERIOD,
        network: LinkQuality::default(),
        acts: Vec::new(),
        deaths: Vec::new(),
    };
    let one_that = |name, members, act: ScenarioAction| Scenario {
        name,
        members,
        acts: with_recovery(&[
            act,
            ScenarioAction::Await(ViewCondition::Isolated(3), 20),
            ScenarioAction::Pass(200),
        ]),
        deaths: vec![(3..4, 0..members), (0..members, 3..4)],
        ..base.clone()
    };
    vec![
        Scenario {
            name: "1 of 30 nodes is partitioned until it declares all others dead",
            members: 30,
            acts: with_recovery(
                &[
                    cut_off,
                    vec![
                        ScenarioAction::Await(ViewCondition::Isolated(7), 20),
                        ScenarioAction::Await(ViewCondition::Nobody(7), 400),
                    ],
                ]
                .concat(),
            ),
            deaths: vec![(7..8, 0..30), (0..30, 7..8)],
            ..base.clone()
        },
        one_that("1 of 6 nodes can send but not receive", 6, ScenarioAction::Deafen(3)),
        one_that("1 of 10 nodes can send but not receive", 10, ScenarioAction::Deafen(3)),
        one_that("1 of 20 nodes can send but not receive", 20, ScenarioAction::Deafen(3)),
        one_that("1 of 8 nodes can receive but not send", 8, ScenarioAction::Mute(3)),
        Scenario {
            name: "4 of 8 nodes stall for 60 periods",
            acts: with_recovery(&[
                ScenarioAction::Stop(4..8),
                ScenarioAction::Pass(60),
                ScenarioAction::Continue(4..8),
            ]),
            deaths: vec![(0..4, 4..8)],
            ..base.clone()
        },
        Scenario {
            name: "one-way latency is 300 ms, more than half a period",
            period: 5 * PERIOD,
            network: LinkQuality { one_way: Duration::from_millis(300), loss: 0.0 },
            acts: vec![
                ScenarioAction::Await(ViewCondition::Everybody, 10),
                ScenarioAction::Pass(20),
                ScenarioAction::Calm(120),
            ],
            ..base.clone()
        },
        Scenario {
            name: "30 % of datagrams are lost",
            network: LinkQuality { one_way: Duration::from_millis(1), loss: 0.3 },
            acts: vec![
                ScenarioAction::Await(ViewCondition::Everybody, 200),
                ScenarioAction::Pass(300),
            ],
            ..base.clone()
        },
        Scenario {
            name: "16 of 64 nodes are killed at once",
            members: 64,
            period: 5 * PERIOD,
            // Each member is probed within two rounds. The suspicion lasts 17 periods, and
            // gossiping the death takes a few more.
            acts: [
                &settle[..],
                &[
                    ScenarioAction::Kill(48..64),
                    ScenarioAction::Await(ViewCondition::Everybody, 60),
                    ScenarioAction::Pass(20),
                ],
            ]
            .concat(),
            deaths: vec![(0..64, 48..64)],
            ..base
        },
    ]
}

impl Scenario {
    /// Returns the members' SWIM settings.
    pub fn swim(&self) -> SwimConfig {
        SwimConfig {
            protocol_period: self.period,
            sync_interval: 50 * self.period,
            redial_interval_max: 50 * self.period,
            ..SwimConfig::default()
        }
    }

    /// Checks that member number `by` is allowed to observe `event`.
    ///
    /// # Errors
    /// Returns a description if the event is an unexpected death.
    pub fn judge(&self, by: usize, event: &MembershipEvent) -> Result<(), String> {
        let dead = event.member.id.as_str().trim_start_matches('n').parse::<usize>();
        let may = |(seer, mortal): &(MemberRange, MemberRange)| {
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

    /// Runs the scenario in the simulator.
    ///
    /// # Errors
    /// Returns a description of the first check that failed.
    pub fn simulate(&self, seed: u64) -> Result<(), String> {
        let LinkQuality { one_way, loss } = self.network;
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

    fn act(&self, world: &mut World, act: &ScenarioAction) -> Result<(), String> {
        let others = |of: usize| (0..self.members).filter(move |other| *other != of);
        match act {
            ScenarioAction::Pass(periods) => world.run_for(*periods * self.period),
            ScenarioAction::Deafen(of) => others(*of).for_each(|other| world.cut(other, *of)),
            ScenarioAction::Mute(of) => others(*of).for_each(|other| world.cut(*of, other)),
            ScenarioAction::Heal => world.network.unblock_all(),
            ScenarioAction::Stop(who) => who.clone().for_each(|host| world.pause(host)),
            ScenarioAction::Continue(who) => who.clone().for_each(|host| world.resume(host)),
            ScenarioAction::Kill(who) => who.clone().for_each(|host| world.crash(host)),
            ScenarioAction::Await(seen, periods) => {
                let took = world.run_until(*periods * self.period, |world| {
                    seen.is_met(&running(world), |number| view(world, number))
                });
                took.ok_or_else(|| {
                    let name = self.name;
                    format!("{name}: {seen:?} not within {periods} periods: {:?}", converged(world))
                })?;
            }
            ScenarioAction::Calm(periods) => {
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

fn view(world: &World, number: usize) -> MeshView {
    let seen = world.hosts()[number].members().snapshot();
    let present = seen.members.iter().map(|member| (member.id.to_string(), member.state));
    MeshView { present: present.collect(), is_isolated: seen.is_isolated }
}

impl ViewCondition {
    /// Checks the condition for the `running` nodes. Building a node's view is costly, so `view` is
    /// called only where needed.
    pub fn is_met(&self, running: &[usize], view: impl Fn(usize) -> MeshView) -> bool {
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

/// One member's view of the mesh.
#[derive(Clone, Debug)]
pub struct MeshView {
    /// The names and states of the present members, sorted by name.
    pub present: Vec<(String, MemberState)>,
    /// Whether the member reports that it is isolated.
    pub is_isolated: bool,
}
