//! Decides when a worker may run a pass that must run alone in its process.
//!
//! Such a pass stays in the queue until a process is empty, so the first process to become empty
//! takes it. Meanwhile, every process that could run it stops claiming other passes.
//!
//! Passes that the process itself submitted are exempt, unless they too must run alone. A running
//! closure may be waiting for one of them, so holding them back could deadlock the process.

/// What one worker of a process is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The worker claims ordinary passes, and may be running one.
    Free,
    /// The worker claims only exempt passes, for the sake of another worker.
    Held,
    /// The worker is held, and waits for its turn to run a pass alone.
    Waiting,
    /// The worker runs a pass alone.
    Alone,
}

/// Returns the next standing of a worker that is between two passes.
///
/// `has_suspect` says whether a queued pass that the worker can run must run alone. `others` are
/// the standings of the process's other workers. The caller must record the result before another
/// worker of the process calls this function.
pub fn next_standing(has_suspect: bool, others: &[Standing]) -> Standing {
    let any = |standing| others.contains(&standing);
    match has_suspect {
        true if any(Standing::Free) || any(Standing::Alone) => Standing::Waiting,
        true => Standing::Alone,
        false if any(Standing::Waiting) || any(Standing::Alone) => Standing::Held,
        false => Standing::Free,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn step(workers: &mut [Standing; 4], worker: usize, has_suspect: bool) {
        let mut others = workers.to_vec();
        others.remove(worker);
        workers[worker] = next_standing(has_suspect, &others);
    }

    fn count(workers: &[Standing], standing: Standing) -> usize {
        workers.iter().filter(|it| **it == standing).count()
    }

    proptest! {
        #[test]
        fn a_suspect_gets_the_process_to_itself_and_then_all_resume(
            steps in prop::collection::vec((0..4_usize, any::<bool>()), 0..60),
        ) {
            let mut workers = [Standing::Free; 4];
            for (worker, has_suspect) in steps {
                step(&mut workers, worker, has_suspect);
                let (alone, free) = (count(&workers, Standing::Alone), count(&workers, Standing::Free));
                prop_assert!(alone == 0 || (alone, free) == (1, 0), "{workers:?}");
            }
            // Only the first worker has the suspect's closure.
            (0..5).for_each(|turn| step(&mut workers, turn % 4, turn % 4 == 0));
            prop_assert_eq!(workers[0], Standing::Alone);
            (0..8).for_each(|turn| step(&mut workers, turn % 4, false));
            prop_assert_eq!(workers, [Standing::Free; 4]);
        }
    }
}
