//! A log of timestamped handler actions, in a file next to the database. Each line is a single
//! write, so it survives if the process is killed.

use std::collections::HashMap;
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::str::FromStr;

use meshwork::JobId;
use meshwork_actors::runtime::clock::Clock;

/// An action of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunAction {
    Begin,
    Step,
    End,
}

/// The claim under which a job ran. It is unique among the job's runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) node: String,
    pub(crate) generation: u64,
    pub(crate) token: u64,
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, generation, token } = self;
        write!(f, "{node}/{generation}/{token}")
    }
}

impl FromStr for Claim {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split('/').collect::<Vec<_>>();
        let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
        match parts[..] {
            [node, generation, token] => Ok(Self {
                node: node.into(),
                generation: number(generation)?,
                token: number(token)?,
            }),
            _ => Err(format!("{text} is no claim")),
        }
    }
}

/// One run of a job, with the times of its first and last actions.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) claim: Claim,
    begun_us: u64,
    last_us: u64,
    pub(crate) has_ended: bool,
}

/// The ledger file, open for appending.
pub(crate) struct Ledger(File);

impl Ledger {
    pub(crate) fn open(path: &Path) -> Self {
        let file = OpenOptions::new().append(true).create(true).open(path);
        Self(file.expect("the ledger opens"))
    }

    pub(crate) async fn write(&self, job: JobId, claim: &Claim, what: RunAction) {
        let line = format!("{} {job} {claim} {what:?}\n", Clock.now().as_micros());
        // The node checks its lease before each poll. Yielding here ensures that a written line's
        // timestamp is within the lease, wherever the process is frozen.
        tokio::task::yield_now().await;
        (&self.0).write_all(line.as_bytes()).expect("the ledger takes it");
    }
}

/// The contents of the ledger: the runs of each job, in the order in which they started.
pub(crate) struct Runs(HashMap<String, Vec<Run>>);

impl Runs {
    pub(crate) fn read(path: &Path) -> Self {
        let mut runs = HashMap::<String, Vec<Run>>::new();
        for line in std::fs::read_to_string(path).expect("a ledger").lines() {
            let [at_us, job, claim, what] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!("half a line: {line}");
            };
            let (at_us, of_job) =
                (at_us.parse().expect("a time"), runs.entry(job.into()).or_default());
            let claim: Claim = claim.parse().expect("a claim");
            let known = of_job.iter().position(|run| run.claim == claim);
            if what == "Begin" {
                assert!(known.is_none(), "begun twice under one claim: {line}");
                of_job.push(Run { claim, begun_us: at_us, last_us: at_us, has_ended: false });
            } else {
                let run = &mut of_job[known.expect("it had begun")];
                run.last_us = at_us;
                run.has_ended |= what == "End";
            }
        }
        runs.values_mut().for_each(|runs| runs.sort_by_key(|run| run.begun_us));
        Self(runs)
    }

    pub(crate) fn count(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    pub(crate) fn of(&self, job: JobId) -> &[Run] {
        self.0.get(&job.to_string()).map_or(&[], Vec::as_slice)
    }
}

/// Returns two consecutive runs if the first was still active after the second had started.
pub(crate) fn overlap(runs: &[Run]) -> Option<&[Run]> {
    runs.windows(2).find(|pair| pair[0].last_us > pair[1].begun_us)
}

/// Returns the largest set of `runs` that were all active at one time.
pub(crate) fn peak<'a>(runs: impl Iterator<Item = &'a Run>) -> Vec<&'a Run> {
    let (mut runs, mut active, mut peak) = (Vec::from_iter(runs), Vec::<&Run>::new(), Vec::new());
    runs.sort_by_key(|run| run.begun_us);
    for run in runs {
        active.retain(|earlier| earlier.last_us > run.begun_us);
        active.push(run);
        if active.len() > peak.len() {
            peak.clone_from(&active);
        }
    }
    peak
}
