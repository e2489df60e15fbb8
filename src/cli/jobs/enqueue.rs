//! Implements `meshwork enqueue`, which stores one job from the command line, or many from a file or stdin.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use actix_rt::time::timeout;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use meshwork_actors::store::messages::StoreHandle;
use meshwork_protocol::backoff::backoff;
use meshwork_protocol::id::{Generation, Owner};
use meshwork_protocol::store::{Insert, Inserted, Leases, NewJob};
use serde_json::json;
use tokio::sync::mpsc;

use crate::cli::database;
use crate::cli::jobs::args::EnqueueArgs;
use crate::cli::jobs::spec::Maker;
use crate::cli::output;
use crate::cli::signals::{self, Signals};

/// Jobs that are stored together: enough that commits cost little, few enough that nodes which share the
/// database are not kept waiting.
const BATCH_JOBS_MAX: usize = 1_000;
/// Bytes that are read at once, and stored together at most, but for a line that goes on past them.
const BUFFER_BYTES: usize = 1 << 20;
/// Longest line: the largest arguments, with room for what stands beside them.
const LINE_BYTES_MAX: u64 = 2 << 20;
/// Lines that are named because they are no jobs. With more of them the input is something else.
const BAD_LINES_MAX: u64 = 100;
/// The pause after the first failure of a store that may come back; it doubles with each further one.
const AWAY_PAUSE: Duration = Duration::from_millis(50);
/// The pause grows no further than this.
const AWAY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long a store that was sent jobs has to answer who is to end.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Stores what the arguments say.
pub(crate) fn run(args: EnqueueArgs) -> ExitCode {
    let db = args.store.db.clone();
    database::ask(db.as_ref(), async |store| {
        let leases = store.call(Leases).await.map_err(|e| e.to_string())?;
        let maker = Maker::new(args.handler, args.options, leases);
        match &args.from {
            None => {
                let arguments = args.arguments.as_deref().unwrap_or("null");
                one(store, &maker, arguments, args.store.json).await
            }
            Some(from) => many(store, maker, from, args.store.json).await,
        }
    })
}

/// Stores one job, and prints its id.
async fn one(
    store: &StoreHandle,
    maker: &Maker,
    arguments: &str,
    json: bool,
) -> Result<ExitCode, String> {
    let job = maker.of_flags(arguments)?;
    let (owner, id) = (owner(maker), job.spec.id);
    let inserted = store.call(Insert { owner, jobs: vec![job] }).await;
    let inserted = inserted.map_err(|e| {
        format!("{e}; the job may still have been stored; check with `meshwork jobs {id}`")
    })?;
    let (id, there_before) = match inserted.first() {
        Some(Inserted::Duplicate) => (id, Some("id")),
        Some(Inserted::Another(other)) => (*other, Some("unique key")),
        _ => (id, None),
    };
    if json {
        output::out(&json!({ "id": id, "duplicate": there_before.is_some() }).to_string());
    } else {
        output::out(&id.to_string());
        if let Some(what) = there_before {
            output::err(&format!("a job with this {what} already exists; nothing was stored"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn owner(maker: &Maker) -> Owner {
    Owner { node: maker.origin(), generation: Generation::default() }
}

/// Whether nothing was stored, for a job of the same id or unique key.
fn was_there(inserted: &Inserted) -> bool {
    matches!(inserted, Inserted::Duplicate | Inserted::Another(_))
}

/// Jobs that were read together.
#[derive(Default)]
struct Batch {
    jobs: Vec<NewJob>,
    /// The lines that are none, by their numbers, and why.
    bad: Vec<(u64, String)>,
    /// The number of the last line.
    line: u64,
    bytes: usize,
}

/// What became of the input so far.
#[derive(Default)]
struct Stored {
    jobs: u64,
    /// Of these ids or unique keys there were jobs before. An attempt whose answer was lost may have stored them.
    duplicates: u64,
    bad: u64,
    /// All up to this line is stored, or was named.
    line: u64,
}

/// Why it ended before its input did.
struct Stopped {
    status: u8,
    reason: String,
    /// The last line of those of which nobody can say whether they are stored.
    unknown: Option<u64>,
}

impl Stopped {
    fn new(status: u8, reason: impl Into<String>) -> Self {
        Self { status, reason: reason.into(), unknown: None }
    }

    fn interrupted(signal: i32) -> Self {
        Self::new(signals::exit_status(signal), "interrupted")
    }
}

async fn many(
    store: &StoreHandle,
    maker: Maker,
    from: &Path,
    json: bool,
) -> Result<ExitCode, String> {
    let mut signals =
        Signals::new().map_err(|e| format!("failed to install signal handlers: {e}"))?;
    let (input, length): (Box<dyn Read + Send>, _) = if from.as_os_str() == "-" {
        (Box::new(io::stdin()), None)
    } else {
        let cannot = |e| format!("--from: cannot read {}: {e}", from.display());
        let file = File::open(from).map_err(cannot)?;
        let about = file.metadata().map_err(cannot)?;
        (Box::new(file), about.is_file().then_some(about.len()))
    };
    let bar = bar(length);
    let owner = owner(&maker);
    let (sender, mut batches) = mpsc::channel(2);
    // A thread of its own: nobody waits for a reader of stdin when the program ends.
    let input = BufReader::with_capacity(BUFFER_BYTES, input);
    std::thread::spawn(move || read(input, &maker, &sender));

    let mut stored = Stored::default();
    let stopped = loop {
        let batch: Result<Batch, io::Error> = tokio::select! {
            biased;
            signal = signals.next() => break Some(Stopped::interrupted(signal)),
            batch = batches.recv() => match batch {
                Some(batch) => batch,
                None => break None,
            },
        };
        let Batch { jobs, bad, line, bytes } = match batch {
            Ok(batch) => batch,
            Err(e) => break Some(Stopped::new(1, format!("--from: {e}"))),
        };
        let mut interrupted = None;
        if !jobs.is_empty() {
            let insert = Insert { owner: owner.clone(), jobs };
            let inserted = match store_all(store, &insert, &mut signals, &bar).await {
                Ok((inserted, signal)) => {
                    interrupted = signal;
                    inserted
                }
                Err(stopped) => break Some(Stopped { unknown: Some(line), ..stopped }),
            };
            let duplicates = inserted.iter().filter(|job| was_there(job)).count() as u64;
            stored.duplicates += duplicates;
            stored.jobs += inserted.len() as u64 - duplicates;
        }
        stored.bad += bad.len() as u64;
        stored.line = line;
        bar.suspend(|| {
            for (line, error) in bad {
                output::err(&format!("line {line}: {error}"));
            }
        });
        bar.inc(bytes as u64);
        bar.set_message(format!("{} jobs", stored.jobs));
        if let Some(signal) = interrupted {
            break Some(Stopped::interrupted(signal));
        }
        if stored.bad > BAD_LINES_MAX {
            break Some(Stopped::new(1, format!("more than {BAD_LINES_MAX} lines are invalid")));
        }
    };
    bar.finish_and_clear();
    Ok(tell(&stored, stopped, json))
}

/// Stores these jobs, however long the store is away: by their ids each is stored once, whatever became of an
/// attempt that failed. Returns also the signal that came meanwhile, after which nothing more is wanted.
async fn store_all(
    store: &StoreHandle,
    insert: &Insert,
    signals: &mut Signals,
    bar: &ProgressBar,
) -> Result<(Vec<Inserted>, Option<i32>), Stopped> {
    let mut failures = 0;
    loop {
        let mut call = pin!(store.call(insert.clone()));
        let answer = tokio::select! {
            biased;
            answer = &mut call => answer,
            signal = signals.next() => {
                // A store that is there answers soon, and then it is known what is stored.
                return match timeout(ANSWER_LIMIT, call).await {
                    Ok(Ok(inserted)) => Ok((inserted, Some(signal))),
                    _ => Err(Stopped::interrupted(signal)),
                };
            }
        };
        let error = match answer {
            Ok(inserted) => return Ok((inserted, None)),
            Err(e) if e.is_retryable() => e,
            Err(e) => return Err(Stopped::new(1, e.to_string())),
        };
        if failures == 0 {
            let told = format!("{error}; retrying until the store is available");
            bar.suspend(|| output::err(&told));
        }
        tokio::select! {
            signal = signals.next() => return Err(Stopped::interrupted(signal)),
            () = actix_rt::time::sleep(backoff(AWAY_PAUSE, failures, AWAY_PAUSE_MAX)) => {}
        }
        failures += 1;
    }
}

/// Says what is stored, and where to go on if that is not all.
fn tell(stored: &Stored, stopped: Option<Stopped>, json: bool) -> ExitCode {
    let Stored { jobs, duplicates, bad, line } = stored;
    if json {
        let told =
            json!({ "stored": jobs, "duplicates": duplicates, "left_out": bad, "lines": line });
        output::out(&told.to_string());
    } else {
        let mut told = format!("stored: {jobs}");
        for (n, what) in [(duplicates, "duplicates"), (bad, "skipped")] {
            if *n > 0 {
                told.push_str(&format!(", {what}: {n}"));
            }
        }
        output::out(&told);
    }
    match stopped {
        Some(Stopped { status, reason, unknown }) => {
            let unknown =
                unknown.map(|last| format!("; lines {} to {last} may already be stored", line + 1));
            let unknown = unknown.unwrap_or_default();
            output::err(&format!("error: {reason}; resume after line {line}{unknown}"));
            ExitCode::from(status)
        }
        None => ExitCode::from(u8::from(*bad > 0)),
    }
}

/// Reads lines until the input ends, or nobody wants more.
fn read(
    mut input: BufReader<impl Read>,
    maker: &Maker,
    batches: &mpsc::Sender<Result<Batch, io::Error>>,
) {
    let (mut batch, mut text) = (Batch::default(), Vec::new());
    loop {
        text.clear();
        let read = input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut text);
        let is_cut = text.len() as u64 == LINE_BYTES_MAX && !text.ends_with(b"\n");
        let read = read.and_then(|_| if is_cut { input.skip_until(b'\n') } else { Ok(0) });
        let (rest, failed) = read.map_or_else(|e| (0, Some(e)), |rest| (rest, None));
        let is_end = text.is_empty() || failed.is_some();
        if !is_end {
            batch.line += 1;
            batch.bytes += text.len() + rest;
            if is_cut {
                let error = format!("the line exceeds the limit of {LINE_BYTES_MAX} bytes");
                batch.bad.push((batch.line, error));
            } else if !text.trim_ascii().is_empty() {
                match maker.of_line(&text) {
                    Ok(job) => batch.jobs.push(job),
                    Err(error) => batch.bad.push((batch.line, error)),
                }
            }
        }
        // What has come is stored, though more may follow, or the rest of a line.
        let has_more = input.buffer().contains(&b'\n');
        let is_full = batch.jobs.len() == BATCH_JOBS_MAX || batch.bad.len() as u64 > BAD_LINES_MAX;
        if is_end || is_full || !has_more {
            let next = Batch { line: batch.line, ..Batch::default() };
            let read = std::mem::replace(&mut batch, next);
            if batches.blocking_send(Ok(read)).is_err() {
                return;
            }
        }
        if let Some(error) = failed {
            // Who has stopped listens to no reason.
            let _ = batches.blocking_send(Err(error));
        }
        if is_end {
            return;
        }
    }
}

/// The progress, on a terminal.
fn bar(length: Option<u64>) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let target = ProgressDrawTarget::stderr();
    let bar = ProgressBar::with_draw_target(length, target);
    let template = match length {
        Some(_) => "  {bar:32} {percent}%  {msg}",
        None => "  {spinner} {msg}",
    };
    let style = ProgressStyle::with_template(template).expect("the template is well formed");
    bar.with_style(style.progress_chars("━━─"))
}
