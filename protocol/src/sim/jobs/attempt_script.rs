//! The scripted behaviour of a simulated handler, encoded in the job's arguments.

use std::sync::Arc;
use std::time::Duration;

/// The scripted behaviour of a job's attempts, in order. Further attempts repeat the last entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptScript {
    /// The duration and behaviour of each attempt.
    pub attempts: Vec<(Duration, AttemptAction)>,
}

/// The behaviour of one simulated attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptAction {
    /// Returns a result.
    Succeed,
    /// Fails with a retryable error.
    Retry,
    /// Times out.
    TimeOut,
    /// Fails permanently.
    Fail,
    /// Blocks its arbiter for its whole duration, and then returns a result.
    Block,
    /// Crashes its node.
    Crash,
    /// Registers compensations, waits for signals, and starts and awaits children.
    Flow,
    /// Runs a flow whose script is generated from this seed.
    Script(u32),
}

impl AttemptScript {
    /// Encodes the script as job arguments.
    pub fn arguments(&self) -> Arc<str> {
        let attempt = |(takes, act): &(Duration, AttemptAction)| {
            let end = match act {
                AttemptAction::Succeed => 's',
                AttemptAction::Retry => 'r',
                AttemptAction::TimeOut => 't',
                AttemptAction::Fail => 'f',
                AttemptAction::Block => 'b',
                AttemptAction::Crash => 'c',
                AttemptAction::Flow => 'w',
                AttemptAction::Script(seed) => return format!("{seed}g"),
            };
            format!("{}{end}", takes.as_millis())
        };
        let attempts: Vec<String> = self.attempts.iter().map(attempt).collect();
        format!("\"{}\"", attempts.join(" ")).into()
    }

    /// Decodes the duration and behaviour of an attempt from a job's arguments. `attempt` starts at
    /// 1. The job of a failure handler has no script, and succeeds.
    pub(super) fn of(arguments: &str, attempt: u32) -> (Duration, AttemptAction) {
        if arguments.starts_with('{') {
            return (Duration::from_millis(20), AttemptAction::Succeed);
        }
        let text = arguments.trim().trim_matches('"');
        let attempts: Vec<&str> = text.split_whitespace().collect();
        let nth = usize::try_from(attempt).unwrap_or(usize::MAX).clamp(1, attempts.len()) - 1;
        let (ms, end) = attempts[nth].split_at(attempts[nth].len() - 1);
        let act = match end {
            "s" => AttemptAction::Succeed,
            "r" => AttemptAction::Retry,
            "t" => AttemptAction::TimeOut,
            "b" => AttemptAction::Block,
            "c" => AttemptAction::Crash,
            "w" => AttemptAction::Flow,
            "g" => return (Duration::ZERO, AttemptAction::Script(ms.parse().expect("a seed"))),
            _ => AttemptAction::Fail,
        };
        (Duration::from_millis(ms.parse().expect("milliseconds")), act)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_round_trips_through_arguments_and_repeats_its_last_attempt() {
        let ms = Duration::from_millis;
        let attempts = vec![
            (ms(20), AttemptAction::Retry),
            (ms(5), AttemptAction::TimeOut),
            (ms(0), AttemptAction::Succeed),
        ];
        let arguments = AttemptScript { attempts: attempts.clone() }.arguments();
        assert_eq!(&*arguments, "\"20r 5t 0s\"");
        let played: Vec<_> =
            (1..=4).map(|attempt| AttemptScript::of(&arguments, attempt)).collect();
        assert_eq!(played, [attempts[0], attempts[1], attempts[2], attempts[2]]);
    }
}
