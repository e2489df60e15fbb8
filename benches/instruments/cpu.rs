//! Reads the CPU time of a local PostgreSQL server from `/proc`.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

/// The unit of the times in `/proc/PID/stat`, which Linux fixes at 100 Hz for user space.
const TICK: Duration = Duration::from_millis(10);

/// The processes of a server, except for the backend that serves the benchmark's own queries.
pub struct ServerCpu {
    postmaster: u32,
    excluded: u32,
}

impl ServerCpu {
    /// Finds the server that `backend` belongs to.
    pub fn excluding(backend: u32) -> Result<Self> {
        let name = fs::read_to_string(format!("/proc/{backend}/comm")).unwrap_or_default();
        ensure!(name.starts_with("post"), "the server must run on this machine to measure its CPU");
        let postmaster = Stat::read(backend).context("the monitoring backend exited")?.parent;
        Ok(Self { postmaster, excluded: backend })
    }

    /// Returns the CPU time of the postmaster's children, including those that have exited.
    pub fn read(&self) -> Result<Duration> {
        let reaped = || Stat::read(self.postmaster).map(|stat| stat.reaped);
        loop {
            let before = reaped().context("the server exited")?;
            let running: Duration = fs::read_dir("/proc")?
                .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
                .filter(|&pid| pid != self.excluded)
                .filter(|&pid| Stat::read(pid).is_some_and(|stat| stat.parent == self.postmaster))
                .filter_map(run_time)
                .sum();
            // Scan again if a child exited meanwhile, because its time may be missing from both
            // `running` and `before`.
            if reaped() == Some(before) {
                return Ok(running + before);
            }
        }
    }
}

struct Stat {
    parent: u32,
    /// The user and system time of the children that the process has waited for.
    reaped: Duration,
}

impl Stat {
    fn read(pid: u32) -> Option<Self> {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // Fields are numbered as in proc(5). The second is a name that can contain spaces.
        let (_, rest) = text.rsplit_once(") ")?;
        let field = |number: usize| rest.split(' ').nth(number - 3)?.parse::<u32>().ok();
        Some(Self { parent: field(4)?, reaped: TICK * (field(16)? + field(17)?) })
    }
}

fn run_time(pid: u32) -> Option<Duration> {
    let text = fs::read_to_string(format!("/proc/{pid}/schedstat")).ok()?;
    Some(Duration::from_nanos(text.split(' ').next()?.parse().ok()?))
}
