//! Implements `meshwork enqueue --from`, which imports jobs from a file or stdin in bounded memory.
//!
//! An [`ImportReader`] on its own thread decodes the text, detects its format, and splits it into
//! jobs. An [`ImportWriter`] stores them in batches. JSON objects are stored as they arrive, and an
//! invalid one is skipped. A JSON array or a CSV file is first read to its end, so that nothing is
//! stored if it is malformed.

mod array;
mod backlog;
mod batch;
mod format;
mod lines;
mod objects;
mod reader;
mod record;
mod report;
mod rows;
mod spool;
mod suspects;
mod table;
mod writer;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use meshwork_actors::store::messages::StoreHandle;
use tokio::sync::mpsc;

use self::backlog::ImportBacklog;
use self::reader::{ImportReader, ImportSource};
use self::report::ImportReport;
use self::writer::ImportWriter;
use crate::cli::jobs::args::EnqueueArgs;
use crate::cli::jobs::spec::JobFactory;
use crate::cli::signals::ShutdownSignals;

/// Imports the jobs in `from`, and prints the counts.
pub(super) async fn run(
    store: &StoreHandle,
    maker: JobFactory,
    from: &Path,
    args: &EnqueueArgs,
) -> Result<ExitCode, String> {
    let signals =
        ShutdownSignals::new().map_err(|e| format!("failed to install signal handlers: {e}"))?;
    let (bytes, length): (Box<dyn Read + Send>, _) = if from.as_os_str() == "-" {
        (Box::new(io::stdin()), None)
    } else {
        let cannot = |e| format!("--from: cannot read {}: {e}", from.display());
        let file = File::open(from).map_err(cannot)?;
        let about = file.metadata().map_err(cannot)?;
        (Box::new(file), about.is_file().then_some(about.len()))
    };
    let extension = from.extension().unwrap_or_default();
    let is_named_csv = ["csv", "tsv"].iter().any(|it| extension.eq_ignore_ascii_case(it));
    let EnqueueArgs { encoding, format, suspect_rows, .. } = *args;
    let may_wait = length.is_none();
    let source = ImportSource { bytes, may_wait, encoding, format, suspect_rows, is_named_csv };
    let backlog =
        ImportBacklog::new().map_err(|e| format!("cannot open a temporary database: {e}"))?;

    let (maker, bar) = (Arc::new(maker), bar(length));
    let (sender, batches) = mpsc::channel(2);
    let reader = ImportReader { maker: maker.clone(), bar: bar.clone(), batches: sender };
    // The thread is detached, so that the program can exit while a read from stdin blocks.
    std::thread::spawn(move || reader.run(source));
    let (released, report) = (BTreeMap::new(), ImportReport::default());
    let mut writer =
        ImportWriter { store, maker, bar, signals, signal: None, backlog, released, report };
    let stopped = writer.run(batches).await.err();
    writer.bar.finish_and_clear();
    if stopped.is_some() {
        writer.abandon_held();
    }
    Ok(writer.report.print(stopped, args.store.json))
}

/// Returns a progress bar, which is hidden unless stderr is a terminal.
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
