//! Macros that let constant SQL statements refer to states and flags by name. The names expand to
//! literals, because partial indexes do not match bound parameters.

/// Concatenates string literals and names such as `QUEUED`, replacing each name with its stored
/// number. A predicate takes its operands as literals, as in `{IS_SIGNAL("m.source")}`.
macro_rules! sql {
    (@ SCHEDULED) => { 0 };
    (@ QUEUED) => { 1 };
    (@ CLAIMED) => { 2 };
    (@ RUNNING) => { 3 };
    (@ SUCCEEDED) => { 4 };
    (@ FAILED) => { 5 };
    (@ DEAD) => { 6 };
    (@ CANCELLED) => { 7 };
    (@ UNFINISHED) => { "(0, 1, 2, 3, 5)" };
    (@ FINISHED) => { "(4, 6, 7)" };
    // The values of `cause`.
    (@ INTERRUPTED) => { 1 };
    (@ EXPIRED) => { 2 };
    (@ PREREQUISITE_FAILED) => { 3 };
    // The highest `postponement` from which a flow resumes.
    (@ REPLAY) => { 4 };
    // The bits of `due_by`.
    (@ MONOTONIC) => { 1 };
    (@ BEHIND) => { 2 };
    (@ BLOCKED) => { 4 };
    // Predicates for the states in `meshwork_protocol::job::encoding`. `$now_ms` is on the monotonic
    // clock.
    (@ {IS_HALTED($state:literal, $due_ms:literal, $now_ms:literal)}) => {
        concat!($state, " = ", sql!(@ FAILED), " AND ", sql!(@ {IS_DISTANT($due_ms, $now_ms)}))
    };
    (@ {IS_DISTANT($due_ms:literal, $now_ms:literal)}) => { concat!($due_ms, " > ", $now_ms, " + ", sql!(@ HORIZON_MS)) };
    (@ {NOT_DISTANT($due_ms:literal, $now_ms:literal)}) => { concat!($due_ms, " <= ", $now_ms, " + ", sql!(@ HORIZON_MS)) };
    (@ HORIZON_MS) => { "31536000000000" };
    (@ {IS_TIMER($origin:literal)}) => { concat!($origin, " = '(timer)'") };
    (@ {IS_SIGNAL($source:literal)}) => { concat!($source, " GLOB 'signal *'") };
    (@ {NOT_SIGNAL($source:literal)}) => { concat!($source, " NOT GLOB 'signal *'") };
    (@ {IS_CHILD($source:literal)}) => { concat!($source, " GLOB 'children *'") };
    (@ {IS_COMPENSATION($source:literal)}) => { concat!($source, " GLOB 'undo *'") };
    (@ {IS_ADOPTED($source:literal)}) => { concat!($source, " GLOB 'adopted*'") };
    (@ {NOT_ADOPTED($source:literal)}) => { concat!($source, " NOT GLOB 'adopted*'") };
    // A mailbox source is a prefix, followed by the name of a step.
    (@ CHILD_PREFIX) => { "'children '" };
    (@ ADOPTED_PREFIX) => { "'adopted '" };
    // The counterparts of `MailSource::discarded` and `MailSource::adopted`.
    (@ DISCARDED_SOURCE) => { "'adopted'" };
    (@ {ADOPTED_SOURCE($source:literal)}) => { concat!("'adopted' || substr(", $source, ", instr(", $source, ", ' '))") };
    (@ $text:literal) => { $text };
    (@ $other:tt) => { compile_error!(concat!("add `", stringify!($other), "` to `sql!` in named.rs")) };
    ($($part:tt)+) => { concat!($(sql!(@ $part)),+) };
}

/// Matches the row of the job with id `?1`.
macro_rules! of_job {
    () => {
        " WHERE seq = (SELECT seq FROM jobs WHERE id = ?1)"
    };
}

/// Matches job `?1` if owner `?3` has claimed it with token `?2` and has not started it.
macro_rules! unstarted {
    () => {
        concat!(of_job!(), sql!(" AND state = " CLAIMED " AND token = ?2 AND owner = ?3"))
    };
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use meshwork_protocol::job::JobState;
    use meshwork_protocol::job::encoding::{Halted, MailKind, TimerOrigin};

    /// Splits source code into words, parameters, operators and punctuation, without comments.
    fn tokens(source: &str) -> Vec<&[u8]> {
        let is_word = |c: &u8| c.is_ascii_alphanumeric() || b"_?".contains(c);
        let is_sign = |c: &u8| b"<>=!".contains(c);
        let joins = |a: &u8, b: &u8| is_word(a) && is_word(b) || is_sign(a) && is_sign(b);
        let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
        code.flat_map(str::split_whitespace).flat_map(|it| it.as_bytes().chunk_by(joins)).collect()
    }

    /// Returns whether the first operand in `tokens` is a number, or a list or `iif` that contains
    /// one.
    fn is_number(tokens: &[&[u8]]) -> bool {
        let ([b"(", list @ ..] | [b"iif", b"(", list @ ..]) = tokens else {
            return matches!(tokens, [[b'0'..=b'9'], ..]);
        };
        let mut depth = 0;
        for (at, token) in list.iter().enumerate() {
            match *token {
                b"(" => depth += 1,
                b")" if depth == 0 => break,
                b")" => depth -= 1,
                b"," if depth == 0 && is_number(&list[at + 1..]) => return true,
                _ => {}
            }
        }
        is_number(list)
    }

    /// Returns the first piece of `source` that writes a state as a number.
    fn bare_state(source: &str) -> Option<String> {
        let tokens = tokens(source);
        let at = (0..tokens.len()).find(|at| match &tokens[*at..] {
            [b"state", b"NOT", _, rest @ ..]
            | [b"state", b"IS", b"NOT", rest @ ..]
            | [b"state", b"IN" | b"IS" | b"BETWEEN" | b"WHEN", rest @ ..]
            | [b"state", [b'<' | b'>' | b'=' | b'!', ..], rest @ ..] => is_number(rest),
            [[b'0'..=b'9'], b"AS" | b"=", b"state", ..] => true,
            _ => false,
        })?;
        let piece = tokens[at..tokens.len().min(at + 12)].join(&b' ');
        Some(String::from_utf8_lossy(&piece).into_owned())
    }

    #[test]
    fn sql_statements_write_job_states_as_names_instead_of_numbers() {
        let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("src/store/sqlite")];
        while let Some(path) = paths.pop() {
            // Migrations may write states as numbers, and this file contains deliberate examples of
            // that.
            if path.ends_with("schema") || path.ends_with("named.rs") {
                continue;
            }
            if path.is_dir() {
                let entries = fs::read_dir(path).expect("the store's sources");
                paths.extend(entries.map(|it| it.expect("a directory entry").path()));
            } else if path.extension().is_some_and(|it| it == "rs") {
                let source = fs::read_to_string(&path).expect("a source file");
                assert_eq!(bare_state(&source), None, "name the state with `sql!` in {path:?}");
            }
        }
    }

    #[test]
    fn job_states_written_as_numbers_are_detected() {
        for bare in [
            "s.state=1",
            "state\n<> 4",
            "state NOT IN (0)",
            "state IN (DEAD, 7)",
            "state = iif(f(x), DEAD, 5)",
            "5 AS state",
        ] {
            assert!(bare_state(bare).is_some(), "{bare}");
        }
        for named in ["state = ?1", "state(row, 1)", "state = iif(x = 0, DEAD, ?2), 1"] {
            assert_eq!(bare_state(named), None);
        }
    }

    #[test]
    fn predicates_use_the_same_encodings_as_rust() {
        let glob = |kind: MailKind| format!("x GLOB '{}'", kind.encode("*"));
        let horizon = format!("?1 + {}", Halted::HORIZON.as_millis());
        assert_eq!(sql!({ IS_HALTED("s", "x", "?1") }), format!("s = 5 AND x > {horizon}"));
        assert_eq!(sql!({ NOT_DISTANT("x", "?1") }), format!("x <= {horizon}"));
        assert_eq!(sql!({ IS_TIMER("x") }), format!("x = '{}'", TimerOrigin::Timer.node()));
        assert_eq!(sql!({ IS_SIGNAL("x") }), glob(MailKind::Signal));
        assert_eq!(sql!({ IS_CHILD("x") }), glob(MailKind::Child));
        assert_eq!(sql!({ IS_COMPENSATION("x") }), glob(MailKind::Compensation));
        assert_eq!(sql!({ IS_ADOPTED("x") }), format!("x GLOB '{}*'", MailKind::Adopted.word()));
    }

    #[test]
    fn state_names_in_sql_expand_to_the_stored_numbers() {
        for state in JobState::ALL {
            let named = match state {
                JobState::Scheduled => sql!(SCHEDULED),
                JobState::Queued => sql!(QUEUED),
                JobState::Claimed => sql!(CLAIMED),
                JobState::Running => sql!(RUNNING),
                JobState::Succeeded => sql!(SUCCEEDED),
                JobState::Failed => sql!(FAILED),
                JobState::Dead => sql!(DEAD),
                JobState::Cancelled => sql!(CANCELLED),
                _ => panic!("{state:?} has no name in SQL"),
            };
            assert_eq!(named, state.number().to_string());
            assert_eq!(sql!(FINISHED).contains(named), state.is_final());
            assert_ne!(sql!(UNFINISHED).contains(named), state.is_final());
        }
    }
}
