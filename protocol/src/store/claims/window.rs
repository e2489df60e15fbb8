//! A cache of due jobs for backends that are accessed over a network.
//!
//! [`ClaimTurns`](super::ClaimTurns) examines due jobs one lookup at a time, which would cost such
//! a backend a round trip each. Instead the backend reads many jobs into a window, and the claim is
//! decided against that. If the window lacks something, the decision reports it ([`Unread`]). The
//! backend then reads the missing part, and the claim is decided again from the start.
//!
//! Invariant: a window gives the same answer as the database, or reports that it cannot answer. Its
//! rows must not change until the claim is complete, so they are locked.

use std::collections::BTreeMap;

use super::{Affinity, DueJob, DueJobs};
use crate::fair::AtLimit;
use crate::id::{HandlerName, Tenant};

/// The due jobs of a handler at a priority, of one node or of all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Area<H> {
    /// Whose jobs.
    pub affinity: Affinity,
    /// The handler, as the store names it.
    pub handler: H,
    /// The priority.
    pub level: i16,
}

/// What a decision lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unread<H> {
    /// The highest priority below this one that is due of a handler.
    Level(H, i16),
    /// The lowest priority that is due of a handler; where one is given, of those above it.
    Lowest(H, Option<i16>),
    /// The tenants after one, or the first ones, and some of their jobs.
    Tenants(Area<H>, Option<Tenant>),
    /// At least this number of the oldest jobs of each of these tenants.
    Jobs(Area<H>, Vec<Tenant>, usize),
}

/// Tenants that follow each other by name, without a gap.
#[derive(Clone, Debug)]
struct Run {
    /// They come after this one, or are the first.
    after: Option<Tenant>,
    tenants: Vec<Tenant>,
    /// Whether none comes after them.
    is_end: bool,
}

/// The oldest jobs of a tenant.
#[derive(Clone, Debug, Default)]
struct Oldest {
    jobs: Vec<DueJob>,
    /// Whether there are no others.
    are_all: bool,
}

/// Due jobs that were read.
#[derive(Clone, Debug)]
pub struct Window<'a, H> {
    /// Tenants and handlers whose jobs the claim leaves out.
    except: &'a AtLimit,
    names: &'a BTreeMap<H, HandlerName>,
    levels: BTreeMap<(H, i16), Option<i16>>,
    lowest: BTreeMap<(H, Option<i16>), Option<i16>>,
    runs: BTreeMap<Area<H>, Vec<Run>>,
    jobs: BTreeMap<Area<H>, BTreeMap<Tenant, Oldest>>,
}

impl<'a, H: Copy + Ord> Window<'a, H> {
    /// Nothing is read yet. `names` are those of the handlers that are looked at.
    pub fn new(except: &'a AtLimit, names: &'a BTreeMap<H, HandlerName>) -> Self {
        let (levels, lowest) = (BTreeMap::new(), BTreeMap::new());
        Self { except, names, levels, lowest, runs: BTreeMap::new(), jobs: BTreeMap::new() }
    }

    /// The tenants whose jobs need not be read of a handler.
    pub fn left_out(&self, handler: H) -> Vec<Tenant> {
        let kinds = self.except.kinds.iter();
        let kinds = kinds.filter(|(_, name)| self.names.get(&handler) == Some(name));
        let kinds = kinds.map(|(tenant, _)| tenant);
        self.except.tenants.iter().chain(kinds).cloned().collect()
    }

    /// The answer to [`Unread::Level`].
    pub fn put_level(&mut self, of: H, below: i16, level: Option<i16>) {
        self.levels.insert((of, below), level);
    }

    /// The answer to [`Unread::Lowest`].
    pub fn put_lowest(&mut self, of: H, above: Option<i16>, level: Option<i16>) {
        self.lowest.insert((of, above), level);
    }

    /// The answer to [`Unread::Tenants`]: those that follow, and whether there are no more.
    pub fn put_tenants(
        &mut self,
        area: Area<H>,
        after: Option<Tenant>,
        tenants: Vec<Tenant>,
        is_end: bool,
    ) {
        self.runs.entry(area).or_default().push(Run { after, tenants, is_end });
    }

    /// The oldest jobs of a tenant, in their order, of which `asked` were asked for.
    pub fn put_jobs(&mut self, area: Area<H>, tenant: Tenant, jobs: Vec<DueJob>, asked: usize) {
        let are_all = jobs.len() < asked;
        self.jobs.entry(area).or_default().insert(tenant, Oldest { jobs, are_all });
    }

    fn leaves_out(&self, tenant: &Tenant, handler: H) -> bool {
        let name = self.names.get(&handler);
        name.is_some_and(|name| self.except.kinds.contains(&(tenant.clone(), name.clone())))
    }

    /// The tenant after one; `None` where that was not read.
    fn next(&self, area: &Area<H>, after: Option<&Tenant>) -> Option<Option<Tenant>> {
        let next = |run: &Run| {
            let at = if run.after.as_ref() == after {
                0
            } else {
                run.tenants.binary_search(after?).ok()? + 1
            };
            match run.tenants.get(at) {
                Some(tenant) => Some(Some(tenant.clone())),
                None => run.is_end.then_some(None),
            }
        };
        self.runs.get(area)?.iter().find_map(next)
    }
}

impl<H: Copy + Ord> DueJobs for Window<'_, H> {
    type Handler = H;
    type Error = Unread<H>;

    fn level(&mut self, of: H, below: i16) -> Result<Option<i16>, Unread<H>> {
        self.levels.get(&(of, below)).copied().ok_or(Unread::Level(of, below))
    }

    fn lowest(&mut self, of: H, above: Option<i16>) -> Result<Option<i16>, Unread<H>> {
        self.lowest.get(&(of, above)).copied().ok_or(Unread::Lowest(of, above))
    }

    fn tenant(
        &mut self,
        affinity: Affinity,
        handler: H,
        level: i16,
        after: Option<&Tenant>,
    ) -> Result<Option<Tenant>, Unread<H>> {
        let area = Area { affinity, handler, level };
        let mut after = after.cloned();
        loop {
            match self.next(&area, after.as_ref()) {
                None => return Err(Unread::Tenants(area, after)),
                Some(Some(tenant)) if self.leaves_out(&tenant, handler) => after = Some(tenant),
                Some(next) => return Ok(next),
            }
        }
    }

    fn jobs(
        &mut self,
        affinity: Affinity,
        handler: H,
        level: i16,
        tenant: &Tenant,
        max: usize,
    ) -> Result<Vec<DueJob>, Unread<H>> {
        if self.leaves_out(tenant, handler) {
            return Ok(Vec::new());
        }
        let area = Area { affinity, handler, level };
        let suffices = |oldest: &Oldest| oldest.are_all || oldest.jobs.len() >= max;
        let read = self.jobs.get(&area);
        if let Some(oldest) = read.and_then(|jobs| jobs.get(tenant)).filter(|jobs| suffices(jobs)) {
            return Ok(oldest.jobs.iter().take(max).cloned().collect());
        }
        // Those of its neighbours will be asked for next.
        let mut short = vec![tenant.clone()];
        let others = read.into_iter().flatten().filter(|(_, oldest)| !suffices(oldest));
        short.extend(others.map(|(other, _)| other).filter(|other| *other != tenant).cloned());
        Err(Unread::Jobs(area, short, max))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use proptest::prelude::*;

    use super::super::{ClaimTurns, DueSet};
    use super::*;

    /// Due jobs of two handlers, of the claiming node and of others.
    #[derive(Clone, Default)]
    struct Database {
        own: [DueSet; 2],
        any: [DueSet; 2],
        except: AtLimit,
    }

    impl Database {
        fn of(&self, affinity: Affinity, handler: usize) -> &DueSet {
            match affinity {
                Affinity::Own => &self.own[handler],
                Affinity::Any => &self.any[handler],
            }
        }
    }

    fn names() -> BTreeMap<usize, HandlerName> {
        [(0, "f"), (1, "g")].map(|(n, name)| (n, HandlerName::new(name).unwrap())).into()
    }

    impl DueJobs for Database {
        type Handler = usize;
        type Error = Infallible;

        fn level(&mut self, of: usize, below: i16) -> Result<Option<i16>, Infallible> {
            Ok(self.any[of].level(below))
        }

        fn lowest(&mut self, of: usize, above: Option<i16>) -> Result<Option<i16>, Infallible> {
            Ok(self.any[of].lowest(above))
        }

        fn tenant(
            &mut self,
            affinity: Affinity,
            of: usize,
            level: i16,
            after: Option<&Tenant>,
        ) -> Result<Option<Tenant>, Infallible> {
            let mut next = self.of(affinity, of).tenant(level, after);
            while let Some(tenant) = &next
                && self.except.kinds.contains(&(tenant.clone(), names()[&of].clone()))
            {
                next = self.of(affinity, of).tenant(level, next.as_ref());
            }
            Ok(next)
        }

        fn jobs(
            &mut self,
            affinity: Affinity,
            of: usize,
            level: i16,
            tenant: &Tenant,
            max: usize,
        ) -> Result<Vec<DueJob>, Infallible> {
            let is_left_out = self.except.kinds.contains(&(tenant.clone(), names()[&of].clone()));
            let max = if is_left_out { 0 } else { max };
            Ok(self.of(affinity, of).jobs(level, tenant, max))
        }
    }

    /// Reads what a decision lacked, as a store does: `run` tenants at once, some jobs of each.
    fn read(
        database: &Database,
        window: &mut Window<'_, usize>,
        unread: Unread<usize>,
        run: usize,
    ) {
        match unread {
            Unread::Level(of, below) => {
                window.put_level(of, below, database.any[of].level(below));
            }
            Unread::Lowest(of, above) => {
                window.put_lowest(of, above, database.any[of].lowest(above));
            }
            Unread::Tenants(area, after) => {
                let due = database.of(area.affinity, area.handler);
                let mut tenants = Vec::new();
                while tenants.len() < run
                    && let Some(next) = due.tenant(area.level, tenants.last().or(after.as_ref()))
                {
                    tenants.push(next);
                }
                let is_end = tenants.len() < run;
                let left_out = window.left_out(area.handler);
                for tenant in tenants.iter().filter(|tenant| !left_out.contains(tenant)) {
                    let jobs = due.jobs(area.level, tenant, 2);
                    window.put_jobs(area, tenant.clone(), jobs, 2);
                }
                window.put_tenants(area, after, tenants, is_end);
            }
            Unread::Jobs(area, tenants, max) => {
                for tenant in tenants {
                    let due = database.of(area.affinity, area.handler);
                    let jobs = due.jobs(area.level, &tenant, max);
                    window.put_jobs(area, tenant, jobs, max);
                }
            }
        }
    }

    proptest! {
        /// Whatever is due, and however much is read at a time: a claim over a window takes what it takes
        /// from the database, and has the same turns afterwards.
        #[test]
        fn a_claim_over_a_window_is_the_claim_over_the_database(
            jobs in prop::collection::vec((0usize..5, 0usize..2, -1i16..2, any::<bool>()), 0..50),
            claims in prop::collection::vec(0usize..20, 1..12),
            kinds in prop::collection::btree_set((0usize..5, 0usize..2), 0..3),
            at_limit in prop::collection::btree_set(0usize..5, 0..2),
            run in 1usize..6,
        ) {
            let tenants = ["a", "b", "c", "d", "e"].map(|name| Tenant::new(name).unwrap());
            let names = names();
            let mut database = Database::default();
            let kind = |(tenant, of): (usize, usize)| (tenants[tenant].clone(), names[&of].clone());
            database.except.kinds = kinds.into_iter().map(kind).collect();
            database.except.tenants = at_limit.into_iter().map(|n| tenants[n].clone()).collect();
            for ((tenant, of, level, is_own), seq) in jobs.into_iter().zip(1..) {
                let job = DueJob { due_ms: seq / 3, seq, tenant: tenants[tenant].clone() };
                database.any[of].insert(level, job.clone());
                if is_own {
                    database.own[of].insert(level, job);
                }
            }
            let except = database.except.clone();
            let levels: Vec<_> =
                (0..2).filter_map(|of| Some((of, database.any[of].highest()?))).collect();
            let (mut direct, mut windowed) = (ClaimTurns::default(), ClaimTurns::default());
            for max in claims {
                let Ok(expected) = direct.take(&mut database, levels.clone(), &except, max);
                let mut window = Window::new(&except, &names);
                let mut reads = 0;
                let taken = loop {
                    let mut turns = windowed.clone();
                    match turns.take(&mut window, levels.clone(), &except, max) {
                        Ok(taken) => {
                            windowed = turns;
                            break taken;
                        }
                        Err(unread) => read(&database, &mut window, unread, run),
                    }
                    reads += 1;
                    prop_assert!(reads < 200, "it asks for what it was given");
                };
                prop_assert_eq!(taken, expected);
            }
        }
    }
}
