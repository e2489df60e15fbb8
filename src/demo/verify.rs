//! Verifies a run by comparing the nodes' events, the database, and digests computed directly from the
//! files.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use meshwork_protocol::id::JobId;
use meshwork_protocol::job::JobState;

use crate::admin::JobRow;
use crate::cli::digest::{FileDigest, digest_file};
use crate::demo::ledger::{DigestOutcome, RunLedger};

/// The maximum number of problems that are printed. The rest are only counted.
const PROBLEMS_MAX: usize = 20;

/// The expected file digests, which the parent process computes itself to check the jobs' results.
#[derive(Debug)]
pub(crate) struct ReferenceDigests {
    files: Vec<PathBuf>,
    answers: Vec<Result<FileDigest, String>>,
}

impl ReferenceDigests {
    /// Digests the files.
    pub(crate) fn compute(files: Vec<PathBuf>) -> Self {
        let answers = files.iter().map(|path| direct(path)).collect();
        Self { files, answers }
    }

    /// Returns the file of job number `seq`. The jobs cycle through the files.
    pub(crate) fn file(&self, seq: usize) -> &Path {
        &self.files[seq % self.files.len()]
    }
}

fn direct(path: &Path) -> Result<FileDigest, String> {
    digest_file(path).map_err(|e| format!("{}: {e}", path.display()))
}

/// The result of verifying a run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Verification {
    /// The first [`PROBLEMS_MAX`] problems.
    pub(crate) problems: Vec<String>,
    /// The total number of problems.
    pub(crate) problem_count: usize,
    /// Files that changed during the run, so that their jobs may have digested either version.
    pub(crate) changed: BTreeSet<PathBuf>,
    /// Why jobs failed, each reason once with the number of jobs, in order of first appearance.
    pub(crate) failures: Vec<(String, usize)>,
    pub(crate) succeeded: u64,
    pub(crate) failed: u64,
    pub(crate) cancelled: u64,
    /// Jobs without an outcome.
    pub(crate) lost: u64,
    /// Jobs with two outcomes.
    pub(crate) duplicates: u64,
    /// The number of starts beyond each job's first.
    pub(crate) reruns: u64,
}

impl Verification {
    pub(crate) fn verified(&self) -> bool {
        self.problem_count == 0
    }

    /// Adds a problem with the run as a whole, at the front of the list.
    pub(crate) fn fail(&mut self, problem: String) {
        self.problem_count += 1;
        self.problems.insert(0, problem);
    }

    fn problem(&mut self, problem: String) {
        self.problem_count += 1;
        if self.problems.len() < PROBLEMS_MAX {
            self.problems.push(problem);
        }
    }
}

/// Compares the nodes' reports with the database's rows and with the files.
pub(crate) fn verify(
    ledger: &RunLedger,
    rows: &HashMap<JobId, JobRow>,
    direct_answers: &ReferenceDigests,
) -> Verification {
    let mut findings = Verification::default();
    let mut failures = HashMap::<&str, usize>::new();
    let mut now = HashMap::<&Path, Result<FileDigest, String>>::new();
    for (seq, job) in ledger.jobs.iter().enumerate() {
        let path = direct_answers.file(seq);
        let name = || format!("job {seq} ({}, {})", path.display(), job.id);
        let row = rows.get(&job.id);
        let begun = job.starts.max(row.map_or(0, |row| row.attempts));
        findings.reruns += u64::from(begun.saturating_sub(1));
        if job.outcomes > 1 {
            findings.duplicates += 1;
            findings.problem(format!("{}: {} outcomes were recorded", name(), job.outcomes));
        }
        let Some(outcome) = &job.outcome else {
            findings.lost += 1;
            let state = row.map_or("missing", |row| row.state.name());
            findings.problem(format!("{}: no outcome; in the database it is {state}", name()));
            continue;
        };
        match outcome {
            DigestOutcome::Succeeded(answer) => {
                findings.succeeded += 1;
                let before = &direct_answers.answers[seq % direct_answers.answers.len()];
                if before.as_ref() != Ok(answer) {
                    // The file may have changed since its reference digest was computed.
                    let after = now.entry(path).or_insert_with(|| direct(path));
                    if after == before {
                        findings.problem(format!(
                            "{}: the job returned digest {} ({} bytes), but the directly computed digest is {}",
                            name(),
                            answer.xxh3,
                            answer.bytes,
                            match after {
                                Ok(after) => format!("{} ({} bytes)", after.xxh3, after.bytes),
                                Err(e) => format!("unavailable: {e}"),
                            }
                        ));
                    } else {
                        findings.changed.insert(path.into());
                    }
                }
            }
            DigestOutcome::Cancelled => findings.cancelled += 1,
            DigestOutcome::Garbled(text) => {
                findings.failed += 1;
                findings.problem(format!("{}: the result is not a valid digest: {text}", name()));
            }
            DigestOutcome::Failed(reason) => {
                findings.failed += 1;
                if let Some(index) = failures.get(reason.as_str()) {
                    findings.failures[*index].1 += 1;
                } else {
                    failures.insert(reason, findings.failures.len());
                    findings.failures.push((reason.clone(), 1));
                }
            }
        }
        match row {
            None => findings.problem(format!("{}: missing from the database", name())),
            Some(row) => {
                let final_state = match outcome {
                    DigestOutcome::Failed(_) => JobState::Dead,
                    DigestOutcome::Cancelled => JobState::Cancelled,
                    _ => JobState::Succeeded,
                };
                let agrees = row.state == final_state
                    && row.recorded.as_ref().is_some_and(|r| DigestOutcome::from(r) == *outcome);
                if !agrees {
                    findings.problem(format!(
                        "{}: the node reported {outcome:?}, but the database has {} {:?}",
                        name(),
                        row.state,
                        row.recorded
                    ));
                }
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meshwork_protocol::id::NodeId;
    use meshwork_protocol::job::Recorded;

    use super::*;
    use crate::node::control::protocol::ControlJobEvent;

    fn id(n: u8) -> JobId {
        JobId::from_bytes([n; 16])
    }

    struct Case {
        dir: tempfile::TempDir,
        ledger: RunLedger,
        rows: HashMap<JobId, JobRow>,
        direct: ReferenceDigests,
    }

    impl Case {
        /// Creates a consistent run with two succeeded jobs for each of the files `x` and `y`.
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let files: Vec<_> = ["x", "y"].iter().map(|name| dir.path().join(name)).collect();
            for file in &files {
                std::fs::write(file, "one\ntwo\n").unwrap();
            }
            let ledger = RunLedger::new(&[NodeId::new("a").unwrap()], (0..4).map(id).collect());
            let direct = ReferenceDigests::compute(files);
            let mut case = Self { dir, ledger, rows: HashMap::new(), direct };
            for n in 0..4 {
                let answer = case.direct.answers[0].clone().unwrap();
                let json = serde_json::to_string(&answer).unwrap();
                case.end(n, Recorded::Succeeded(Arc::from(json)));
            }
            case
        }

        fn end(&mut self, n: u8, recorded: Recorded) {
            let job = id(n);
            let (attempt, stolen, at_us, ran_us) = (1, false, 1, 1);
            self.ledger.record_event(0, &ControlJobEvent::Started { at_us, job, attempt, stolen });
            let state = match recorded {
                Recorded::Succeeded(_) => JobState::Succeeded,
                _ => JobState::Dead,
            };
            self.row(n, state, Some(recorded.clone()));
            let (recorded, error) = (Some(recorded), None);
            self.ledger.record_event(
                0,
                &ControlJobEvent::Ended { at_us, job, attempt, stolen, ran_us, recorded, error },
            );
        }

        fn row(&mut self, n: u8, state: JobState, recorded: Option<Recorded>) {
            let row = JobRow {
                id: id(n),
                state,
                attempts: 1,
                recorded,
                last_error: None,
                progress: None,
            };
            self.rows.insert(id(n), row);
        }

        fn verify(&self) -> Verification {
            verify(&self.ledger, &self.rows, &self.direct)
        }
    }

    #[test]
    fn verification_passes_if_node_reports_database_and_files_agree() {
        let findings = Case::new().verify();
        assert_eq!(findings, Verification { succeeded: 4, ..Verification::default() });
        assert!(findings.verified());
    }

    #[test]
    fn wrong_file_digest_fails_verification() {
        let mut case = Case::new();
        let file = case.dir.path().join("y");
        std::fs::write(&file, "other").unwrap();
        case.direct.answers[1] = direct(&file);
        let findings = case.verify();
        assert_eq!((findings.problem_count, findings.verified()), (2, false));
        assert!(findings.problems[0].starts_with("job 1 ("), "{findings:?}");
    }

    #[test]
    fn file_that_changed_during_the_run_does_not_fail_verification() {
        let mut case = Case::new();
        case.direct.answers[1] = Err("not yet there".into());
        let findings = case.verify();
        assert!(findings.verified());
        assert_eq!(findings.changed, BTreeSet::from([case.dir.path().join("y")]));
    }

    #[test]
    fn job_without_an_outcome_is_counted_as_lost() {
        let mut case = Case::new();
        case.ledger.jobs[2].outcome = None;
        case.row(2, JobState::Running, None);
        let findings = case.verify();
        assert_eq!((findings.lost, findings.verified()), (1, false));
        assert!(findings.problems[0].ends_with("in the database it is running"), "{findings:?}");
    }

    #[test]
    fn job_with_two_outcomes_is_counted_as_a_duplicate_and_a_rerun() {
        let mut case = Case::new();
        let recorded = case.rows[&id(3)].recorded.clone().unwrap();
        case.end(3, recorded);
        let findings = case.verify();
        assert_eq!((findings.duplicates, findings.reruns, findings.verified()), (1, 1, false));
    }

    #[test]
    fn reported_outcome_that_differs_from_the_database_fails_verification() {
        for (state, recorded) in [
            (JobState::Queued, None),
            (JobState::Succeeded, Some(Recorded::Succeeded(Arc::from("{}")))),
            (JobState::Dead, Some(Recorded::Dead { error: "e".into(), attempts: 1 })),
        ] {
            let mut case = Case::new();
            case.row(0, state, recorded);
            assert_eq!(case.verify().problem_count, 1, "{state}");
        }
        let mut case = Case::new();
        case.rows.remove(&id(0));
        assert_eq!(case.verify().problem_count, 1);
    }

    #[test]
    fn failed_jobs_are_counted_by_reason_without_failing_verification() {
        let mut case = Case::new();
        let dead = || Recorded::Dead { error: "x: gone".into(), attempts: 1 };
        let mut ledger = RunLedger::new(&[NodeId::new("a").unwrap()], (0..4).map(id).collect());
        std::mem::swap(&mut case.ledger, &mut ledger);
        for n in 0..2 {
            let recorded = case.rows[&id(n)].recorded.clone().unwrap();
            case.end(n, recorded);
        }
        case.end(2, dead());
        case.end(3, dead());
        let findings = case.verify();
        assert!(findings.verified());
        assert_eq!((findings.succeeded, findings.failed), (2, 2));
        assert_eq!(findings.failures, [("x: gone".to_owned(), 2)]);
    }
}
