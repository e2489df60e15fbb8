//! Identifies a process, so that other processes on the same machine can check whether it has
//! exited.

use std::io::ErrorKind;

use meshwork_protocol::member::process::{ProcessId, ProcessToken};

use crate::platform::{files, procfs};
use crate::runtime::clock::unix_ms;

/// Returns the id of this process's namespace of the given kind, such as `pid`, or 0 if `/proc`
/// does not provide it.
pub fn namespace(kind: &str) -> u64 {
    let link = procfs::metadata(&format!("self/ns/{kind}")).ok();
    link.as_ref().and_then(files::identity).map_or(0, |(_, inode)| inode)
}

/// Returns the start time of a process, in clock ticks since boot. Returns 0 if the process does
/// not exist, is a zombie, or cannot be read from `/proc`.
pub fn start_of(pid: u32) -> u64 {
    start_in(&procfs::read(&format!("{pid}/stat")).unwrap_or_default())
}

fn start_in(stat: &str) -> u64 {
    // Field 2 is the program name in parentheses, and may contain any character. Field 3 is the
    // process state, and field 22 the start time.
    let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let mut fields = after_name.split_whitespace();
    match fields.next() {
        Some("Z" | "X") | None => 0,
        Some(_) => fields.nth(18).and_then(|start| start.parse().ok()).unwrap_or(0),
    }
}

/// Returns `true` unless `hidepid` hides other users' processes. Checks PID 1, which exists in
/// every namespace.
fn shows_others() -> bool {
    procfs::metadata("1/stat").is_ok()
}

/// Returns the machine's boot id, or `None` if `/proc` does not provide it.
fn boot_id() -> Option<String> {
    let boot_id = procfs::read("sys/kernel/random/boot_id").ok()?;
    Some(boot_id.trim().to_owned())
}

/// Returns the boot id and the PID namespace, or `None` if `/proc` does not provide them.
fn pid_scope() -> Option<String> {
    let (boot_id, namespace) = (boot_id()?, namespace("pid"));
    (namespace != 0).then(|| format!("{boot_id} {namespace}"))
}

/// Returns the boot id and the time namespace, or `None` if `/proc` does not provide them.
/// Processes with the same value read the same uptime.
pub fn uptime_clock_id() -> Option<String> {
    // On a kernel without time namespaces, the id is 0 and all processes share one clock.
    boot_id().map(|boot_id| format!("{boot_id} {}", namespace("time")))
}

/// Returns this process's name: its boot id, PID namespace, PID and start time. Returns `None` if
/// `/proc` does not provide them.
pub fn this() -> Option<String> {
    let pid = std::process::id();
    let start = start_of(pid);
    pid_scope().filter(|_| start != 0).map(|pid_scope| format!("{pid_scope} {pid} {start}"))
}

/// The prefix of the process name of a node that runs handlers in worker processes, which can
/// outlive the node's own process.
const WITH_WORKERS: &str = "workers ";

/// Returns the identity that a starting node registers in the store, with a new token.
/// `has_workers` is set if the node runs handlers in worker processes.
pub fn of_node(has_workers: bool) -> ProcessId {
    let local_name =
        this().map(|name| if has_workers { format!("{WITH_WORKERS}{name}") } else { name });
    let random = getrandom::u32().unwrap_or_else(|_| fastrand::u32(..));
    ProcessId { token: Some(ProcessToken::new(unix_ms(), random)), local_name }
}

/// Returns `true` if all handlers of a node have certainly stopped. `name` is the process name that
/// the node registered.
pub fn have_handlers_ended(name: &str) -> bool {
    !name.starts_with(WITH_WORKERS) && has_ended(name) == Some(true)
}

/// Returns whether the named process has exited, or `None` if that is unknown, for example because
/// it runs on another machine or in another container.
pub fn has_ended(name: &str) -> Option<bool> {
    let name = name.trim_prefix(WITH_WORKERS);
    let (before, start) = name.rsplit_once(' ')?;
    let (machine, pid) = before.rsplit_once(' ')?;
    let (start, pid): (u64, u32) = (start.parse().ok()?, pid.parse().ok()?);
    if machine != pid_scope()? {
        return None;
    }
    match procfs::read(&format!("{pid}/stat")) {
        Ok(stat) => Some(start_in(&stat) != start),
        // Other errors, such as a lack of file descriptors, say nothing about the process.
        Err(error) => (error.kind() == ErrorKind::NotFound && shows_others()).then_some(true),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn exit_is_detected_for_local_processes_only() {
        let this = this().unwrap();
        assert_eq!(has_ended(&this), Some(false));
        let mut child = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        let (pid, start) = (child.id(), start_of(child.id()));
        let name = format!("{} {pid} {start}", pid_scope().unwrap());
        assert_eq!(has_ended(&name), Some(false));
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(has_ended(&name), Some(true));
        let with_workers = format!("{WITH_WORKERS}{name}");
        assert_eq!(has_ended(&with_workers), Some(true));
        assert_eq!(
            [&name, &with_workers, &this].map(|it| have_handlers_ended(it)),
            [true, false, false]
        );
        assert_eq!(has_ended(&format!("another-machine 1 {pid} {start}")), None);
        for text in ["", "1", "a b c d", "x 1 -1 7"] {
            assert_eq!(has_ended(text), None, "{text}");
        }
    }
}
