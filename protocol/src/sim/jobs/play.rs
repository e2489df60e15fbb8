//! The scripted behaviour of a simulated handler, encoded in the job's arguments.

use std::sync::Arc;
use std::time::Duration;

/// The scripted behaviour of a job's attempts, in order. Further attempts repeat the last entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Play {
    /// The duration and behaviour of each attempt.
    pub attempts: Vec<(Duration, Act)>,
}

/// The behaviour of one simulated attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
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

impl Play {
    /// Encodes the script as job arguments.
    pub fn arguments(&self) -> Arc<str> {
        let attempt = |(takes, act): &(Duration, Act)| {
            let end = match act {
                Act::Succeed => 's',
                Act::Retry => 'r',
                Act::TimeOut => 't',
                Act::Fail => 'f',
                Act::Block => 'b',
                Act::Crash => 'c',
                Act::Flow => 'w',
                Act::Script(seed) => return format!("{seed}g"),
            };
            format!("{}{end}", takes.as_millis())
        };
        let attempts: Vec<String> = self.attempts.iter().map(attempt).collect();
        format!("\"{}\"", attempts.join(" ")).into()
    }

    /// Decodes the duration and behaviour of an attempt from a job's arguments. `attempt` starts at
    /// 1.
    pub(super) fn of(arguments: &str, attempt: u32) -> (Duration, Act) {
        let text = arguments.trim().trim_matches('"');
        let attempts: Vec<&str> = text.split_whitespace().collect();
        let nth = usize::try_from(attempt).unwrap_or(usize::MAX).clamp(1, attempts.len()) - 1;
        let (ms, end) = attempts[nth].split_at(attempts[nth].len() - 1);
        let act = match end {
            "s" => Act::Succeed,
            "r" => Act::Retry,
            "t" => Act::TimeOut,
            "b" => Act::Block,
            "c" => Act::Crash,
            "w" => Act::Flow,
            "g" => return (Duration::ZERO, Act::Script(ms.parse().expect("a seed"))),
            _ => Act::Fail,
        };
        (Duration::from_millis(ms.parse().expect("milliseconds")), act)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_play_travels_in_arguments_and_its_last_attempt_is_repeated() {
        let ms = Duration::from_millis;
        let attempts = vec![(ms(20), Act::Retry), (ms(5), Act::TimeOut), (ms(0), Act::Succeed)];
        let arguments = Play { attempts: attempts.clone() }.arguments();
        assert_eq!(&*arguments, "\"20r 5t 0s\"");
        let played: Vec<_> = (1..=4).map(|attempt| Play::of(&arguments, attempt)).collect();
        assert_eq!(played, [attempts[0], attempts[1], attempts[2], attempts[2]]);
    }
}
