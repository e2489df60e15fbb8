//! Receives Unix signals, or the console events that replace them on Windows.

#[cfg(unix)]
pub use self::unix::{Signal, ignores_hangup};
#[cfg(windows)]
pub use self::windows::{Signal, ignores_hangup};

/// A signal, with its POSIX number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignalKind {
    /// SIGHUP. It never arrives on Windows.
    Hangup = 1,
    /// SIGINT, or Ctrl-C.
    Interrupt = 2,
    /// SIGTERM. On Windows: Ctrl-Break, a closed console, or a system shutdown.
    Terminate = 15,
}

#[cfg(unix)]
mod unix {
    use std::io;
    use std::process::Command;

    use actix_rt::signal::unix;

    use super::SignalKind;
    use crate::platform::procfs;

    /// A listener for one kind of signal.
    #[derive(Debug)]
    pub struct Signal(unix::Signal);

    impl Signal {
        /// Starts to listen, which replaces the signal's default action.
        pub fn new(kind: SignalKind) -> io::Result<Self> {
            unix::signal(unix::SignalKind::from_raw(kind as i32)).map(Self)
        }

        /// Waits for the next signal. This is cancel safe.
        pub async fn recv(&mut self) -> Option<()> {
            self.0.recv().await
        }
    }

    /// Returns whether this process ignores SIGHUP, as it does under `nohup`.
    pub fn ignores_hangup() -> bool {
        // SIGHUP is the lowest bit.
        ignored().map_or_else(|| survives_hangup(&mut Command::new("/bin/sh")), |set| set & 1 == 1)
    }

    fn ignored() -> Option<u64> {
        let status = procfs::read("self/status").ok()?;
        let set = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
        u64::from_str_radix(set.trim(), 16).ok()
    }

    /// Tests whether a child shell survives SIGHUP, because children inherit ignored signals.
    /// Calling `sigaction` instead would need unsafe code.
    fn survives_hangup(shell: &mut Command) -> bool {
        shell.args(["-c", "kill -HUP $$"]).output().is_ok_and(|it| it.status.success())
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn ignored_hangup_is_detected_without_procfs() {
            let ignoring = ["-c", "trap '' HUP; exec /bin/sh \"$@\"", "sh"];
            assert!(survives_hangup(Command::new("/bin/sh").args(ignoring)));
            assert_eq!(survives_hangup(&mut Command::new("/bin/sh")), ignores_hangup());
        }
    }
}

#[cfg(windows)]
mod windows {
    use std::io;

    use tokio::signal::windows::{
        CtrlBreak, CtrlC, CtrlClose, CtrlShutdown, ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown,
    };

    use super::SignalKind;

    /// A listener for one kind of signal.
    #[derive(Debug)]
    pub struct Signal(Events);

    #[derive(Debug)]
    enum Events {
        None,
        Interrupt(CtrlC),
        Terminate(CtrlBreak, CtrlClose, CtrlShutdown),
    }

    impl Signal {
        /// Starts to listen, which replaces the events' default action.
        pub fn new(kind: SignalKind) -> io::Result<Self> {
            Ok(Self(match kind {
                SignalKind::Hangup => Events::None,
                SignalKind::Interrupt => Events::Interrupt(ctrl_c()?),
                SignalKind::Terminate => {
                    Events::Terminate(ctrl_break()?, ctrl_close()?, ctrl_shutdown()?)
                }
            }))
        }

        /// Waits for the next event. This is cancel safe.
        pub async fn recv(&mut self) -> Option<()> {
            match &mut self.0 {
                Events::None => std::future::pending().await,
                Events::Interrupt(key) => key.recv().await,
                Events::Terminate(key, close, shutdown) => tokio::select! {
                    event = key.recv() => event,
                    event = close.recv() => event,
                    event = shutdown.recv() => event,
                },
            }
        }
    }

    /// Returns `true`, because Windows has no SIGHUP.
    pub fn ignores_hangup() -> bool {
        true
    }
}
