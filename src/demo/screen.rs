//! Prints the demo's terminal output: text, a progress bar, and live events.
//!
//! The progress bar is drawn on stderr, and only on a terminal. Text goes to stdout, or to stderr if
//! `--json` reserves stdout for the result.

use std::collections::HashMap;
use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};

use crate::cli::no_color;
use crate::cli::text::fit;
use crate::demo::report::{counted, grouped};
use crate::node::control::protocol::Change;

/// The maximum number of steals printed individually per [`STEAL_LINES_EVERY`]. The rest are
/// summarized in one line.
const STEAL_LINES_MAX: u32 = 4;
const STEAL_LINES_EVERY: Duration = Duration::from_millis(400);

/// The destination and verbosity of the output.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScreenOptions {
    pub(crate) headless: bool,
    /// Whether stdout is reserved for the JSON result.
    pub(crate) json: bool,
}

/// The demo's terminal output.
pub(crate) struct Screen {
    options: ScreenOptions,
    colored: bool,
    bar: ProgressBar,
    steals: Steals,
    last_printed: HashMap<String, Change>,
}

/// The steals since the last summary.
struct Steals {
    since: Instant,
    lines: u32,
    unprinted: u64,
    unprinted_jobs: u64,
}

impl Default for Steals {
    fn default() -> Self {
        Self { since: Instant::now(), lines: 0, unprinted: 0, unprinted_jobs: 0 }
    }
}

#[derive(Clone, Copy)]
enum Color {
    Red,
    Green,
    Yellow,
    Cyan,
}

impl Screen {
    pub(crate) fn new(options: ScreenOptions) -> Self {
        let terminal =
            if options.json { io::stderr().is_terminal() } else { io::stdout().is_terminal() };
        let dumb = std::env::var_os("TERM").is_none_or(|t| t == "dumb");
        Self {
            options,
            colored: terminal && !no_color() && !dumb,
            bar: ProgressBar::hidden(),
            steals: Steals::default(),
            last_printed: HashMap::new(),
        }
    }

    /// Prints text, even in headless mode.
    ///
    /// # Errors
    /// Returns an error if the output is closed.
    pub(crate) fn text(&self, text: &str) -> io::Result<()> {
        self.bar.suspend(|| {
            if self.options.json {
                write_whole(&mut io::stderr().lock(), &fit(text, io::stderr()))
            } else {
                write_whole(&mut io::stdout().lock(), &fit(text, io::stdout()))
            }
        })
    }

    /// Prints an error or warning to stderr.
    pub(crate) fn problem(&self, text: &str) {
        let line = format!("{}\n", self.paint(Color::Red, &fit(text, io::stderr())));
        // If stderr is closed, there is nowhere to report that.
        let _ = self.bar.suspend(|| write_whole(&mut io::stderr().lock(), &line));
    }

    /// Prints the JSON result as one line on stdout.
    ///
    /// # Errors
    /// Returns an error if stdout is closed.
    pub(crate) fn result(&self, json: &str) -> io::Result<()> {
        write_whole(&mut io::stdout().lock(), &format!("{json}\n"))
    }

    /// Prints a live event, except in headless mode.
    ///
    /// # Errors
    /// Returns an error if the output is closed.
    pub(crate) fn live(&self, text: &str) -> io::Result<()> {
        if self.options.headless { Ok(()) } else { self.text(&format!("  {text}\n")) }
    }

    fn live_in(&self, color: Color, text: &str) -> io::Result<()> {
        self.live(&self.paint(color, text))
    }

    /// Shows a progress bar for `jobs` jobs.
    pub(crate) fn start_bar(&mut self, jobs: usize) {
        if self.options.headless || !io::stderr().is_terminal() {
            return;
        }
        let template = if self.colored {
            "  {bar:24.cyan/black} {human_pos}/{human_len} jobs  {rate:.dim}  {msg}"
        } else {
            "  {bar:24} {human_pos}/{human_len} jobs  {rate}  {msg}"
        };
        let style = ProgressStyle::with_template(template).expect("the template is well formed");
        let target = ProgressDrawTarget::stderr();
        self.bar = ProgressBar::with_draw_target(Some(jobs as u64), target);
        let style = style.with_key("rate", |state: &ProgressState, w: &mut dyn fmt::Write| {
            // A failure to draw the bar is harmless.
            let _ = write!(w, "{:.0}/s", state.per_sec());
        });
        self.bar.set_style(style.progress_chars("━━─"));
    }

    /// Updates the bar with the numbers of finished and stolen jobs.
    pub(crate) fn progress(&self, done: usize, of: usize, stolen: u64) {
        if !self.bar.is_hidden() {
            self.bar.set_length(of as u64);
            self.bar.set_position(done as u64);
            self.bar.set_message(format!("{} stolen", grouped(stolen)));
        }
    }

    /// Removes the progress bar.
    pub(crate) fn end_bar(&mut self) {
        self.bar.finish_and_clear();
        self.bar = ProgressBar::hidden();
    }

    /// Prints a steal, or counts it for the next summary.
    ///
    /// # Errors
    /// Returns an error if the output is closed.
    pub(crate) fn steal(&mut self, thief: &str, victim: &str, jobs: u32) -> io::Result<()> {
        if self.steals.lines < STEAL_LINES_MAX {
            self.steals.lines += 1;
            return self.live_in(
                Color::Cyan,
                &format!("{thief} steals {} from {victim}", counted(jobs.into(), "job")),
            );
        }
        self.steals.unprinted += 1;
        self.steals.unprinted_jobs += u64::from(jobs);
        Ok(())
    }

    /// Summarizes the steals that were not printed, at most once per `STEAL_LINES_EVERY`.
    ///
    /// # Errors
    /// Returns an error if the output is closed.
    pub(crate) fn flush_steals(&mut self) -> io::Result<()> {
        if self.steals.since.elapsed() < STEAL_LINES_EVERY {
            return Ok(());
        }
        let Steals { unprinted, unprinted_jobs, .. } = std::mem::take(&mut self.steals);
        if unprinted == 0 {
            return Ok(());
        }
        let (steals, jobs) = (counted(unprinted, "more steal"), counted(unprinted_jobs, "job"));
        self.live_in(Color::Cyan, &format!("{steals} moved {jobs}"))
    }

    /// Prints a membership change when the first node reports it.
    ///
    /// # Errors
    /// Returns an error if the output is closed.
    pub(crate) fn membership(&mut self, by: &str, change: Change, member: &str) -> io::Result<()> {
        let (color, words) = match change {
            Change::Snapshot | Change::Updated => return Ok(()),
            Change::Joined => (Color::Green, "has joined"),
            Change::Suspected => (Color::Yellow, "is suspected"),
            Change::Recovered => (Color::Green, "has recovered"),
            Change::Died => (Color::Red, "is dead"),
            Change::Left => (Color::Yellow, "has left"),
            Change::Isolated => (Color::Red, "is isolated"),
            Change::Reconnected => (Color::Green, "has reconnected"),
        };
        let is_of_itself = matches!(change, Change::Isolated | Change::Reconnected);
        if (by == member && !is_of_itself)
            || self.last_printed.insert(member.into(), change) == Some(change)
        {
            return Ok(());
        }
        self.live_in(color, &format!("{member} {words}, reported by {by}"))
    }

    fn paint(&self, color: Color, text: &str) -> String {
        if !self.colored {
            return text.into();
        }
        let code = match color {
            Color::Red => 31,
            Color::Green => 32,
            Color::Yellow => 33,
            Color::Cyan => 36,
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }
}

fn write_whole<W: Write>(writer: &mut W, text: &str) -> io::Result<()> {
    writer.write_all(text.as_bytes())?;
    writer.flush()
}
