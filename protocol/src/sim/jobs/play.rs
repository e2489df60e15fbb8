//! The scripted behaviour of a simulated handler, encoded in the job's arguments.

use std::sync::Arc;
use std::time::Duration;

/// What the attempts of a job are to do, one after the other; the last one is repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Play {
    /// How long each takes, and how it ends.
    pub attempts: Vec<(Duration, Act)>,
}

/// How an attempt ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// With a result.
    Succeed,
    /// With an error, to be tried again.
    Retry,
    /// By its time-out.
    TimeOut,
    /// With an error that no attempt mends.
    Fail,
    /// With a result, and without an await: its arbiter runs nothing else meanwhile.
    Block,
    /// With the end of its node.
    Crash,
    /// Registers compensations, waits for signals, and starts and awaits children.
    Flow,
    /// Is a flow whose script is generated from this seed.
    Script(u32),
}

impl Play {
    /// As the arguments of a job.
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

    /// What attempt number `attempt` (from 1) of a job with these arguments does.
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
