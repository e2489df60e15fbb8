//! Child processes for tests under the standard harness.
//!
//! A child process runs the same test program, filtered to the test that started the child. That
//! test begins with [`play`], which makes the child run its role instead of the test. A role
//! therefore needs no `#[test]` function of its own. Such a function would be listed and counted as
//! a test.

use std::process::Command;

/// The variable that holds a child's role and its arguments, one per line.
pub(crate) const ROLE: &str = "MESHWORK_TEST_ROLE";

/// Returns a command that starts this program in `role`.
///
/// Call it on the thread of a test that begins with [`play`] for that role.
pub fn command(role: &str, arguments: &[&str]) -> Command {
    assert!(std::env::var_os(ROLE).is_none(), "the test must begin with role::play({role:?}, ..)");
    let thread = std::thread::current();
    let test = thread.name().expect("the harness names each test's thread after the test");
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "--nocapture", test])
        .env(ROLE, [&[role], arguments].concat().join("\n"));
    command
}

/// Runs `main` and exits, if this process was started in `role`. Otherwise does nothing.
pub fn play(role: &str, main: fn(&[&str])) {
    let Ok(lines) = std::env::var(ROLE) else { return };
    let lines: Vec<&str> = lines.split('\n').collect();
    if lines[0] == role {
        // Start a new line, because the harness may have printed the test's name without a line
        // break.
        println!();
        // Run the role on a new thread, because an async test has already entered a runtime on this
        // one.
        let played = std::thread::scope(|scope| scope.spawn(|| main(&lines[1..])).join());
        std::process::exit(played.is_err().into());
    }
}

/// Runs `test` in a process of its own.
///
/// Use it for a test that measures or changes its whole process: memory, file descriptors, the global subscriber.
pub fn isolated(test: fn()) {
    const ISOLATED: &str = "isolated";
    // The exit status of a passed test. It is not 0, because the harness also returns 0 when its
    // filter matches no test.
    const PASSED: i32 = 77;
    if std::env::var(ROLE).is_ok_and(|role| role == ISOLATED) {
        test();
        std::process::exit(PASSED);
    }
    let output = command(ISOLATED, &[]).output().unwrap();
    print!("{}", String::from_utf8_lossy(&output.stdout));
    assert_eq!(output.status.code(), Some(PASSED), "{}", String::from_utf8_lossy(&output.stderr));
}
