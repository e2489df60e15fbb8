//! Validates the demo's command line and works out the input files, the number of jobs and the node names.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use meshwork_protocol::sort::CollectOrdered;

use super::plots::REPORT_START;
use crate::cli::args::{DemoArgs, JOBS_DEFAULT, JOBS_MAX, TENANTS_JOBS_DEFAULT};
use crate::demo::files::{self, FoundFiles};
use crate::demo::regions;
use crate::demo::report::grouped;
use crate::demo::tenants::{self, TenantPlan};

/// The demo's validated workload.
pub(super) struct DemoWorkload {
    pub(super) names: Vec<String>,
    pub(super) kill: Option<usize>,
    pub(super) root: PathBuf,
    pub(super) found: FoundFiles,
    pub(super) jobs: usize,
    /// The assignment of jobs to tenants, with `--tenants`.
    pub(super) tenants: Option<TenantPlan>,
    /// The `--out` file. It is opened early, so that a bad path fails before the run.
    pub(super) out: Option<File>,
}

impl DemoWorkload {
    /// Finds the input files and validates the command line.
    pub(super) fn find(args: &DemoArgs) -> Result<Self, String> {
        let names: Vec<_> = (0..usize::from(args.nodes)).map(regions::node_name).collect();
        let kill = match &args.kill {
            None => None,
            Some(_) if names.len() < 2 => {
                return Err("--kill: cannot kill the only node; set --nodes to 2 or more".into());
            }
            Some(kill) => {
                Some(names.iter().position(|name| *name == kill.node).ok_or_else(|| {
                    format!(
                        "--kill: there is no node {:?}; the nodes are {}",
                        kill.node,
                        names.join(", ")
                    )
                })?)
            }
        };
        let root = args.path.clone().unwrap_or_else(|| ".".into());
        let except = output_files(args);
        let wanted = match (&args.path, args.jobs) {
            (_, Some(jobs)) => jobs,
            _ if args.tenants => TENANTS_JOBS_DEFAULT,
            (None, None) => JOBS_DEFAULT,
            (Some(_), None) => JOBS_MAX,
        } as usize;
        let shown = root.display();
        let found = files::regular_files(&root, wanted, &except)
            .map_err(|e| format!("PATH: {shown}: {e}"))?;
        if found.files.is_empty() {
            return Err(format!(
                "PATH: {shown} contains no regular files (`.git` and directories with a CACHEDIR.TAG are skipped)"
            ));
        }
        let one_a_file = args.path.is_some() && args.jobs.is_none() && !args.tenants;
        if one_a_file && found.more {
            return Err(format!(
                "PATH: {shown} contains more than {} files; choose a smaller directory, or pass --jobs",
                grouped(u64::from(JOBS_MAX))
            ));
        }
        let jobs = if one_a_file { found.files.len() } else { wanted };
        if args.tenants && jobs < tenants::JOBS_MIN {
            return Err(format!(
                "--tenants: {jobs} jobs are too few to give the large tenant 100 times as many as \
                 the small one; pass --jobs {} or more",
                tenants::JOBS_MIN
            ));
        }
        let tenants = args.tenants.then(|| TenantPlan::new(jobs));
        let named = [
            args.out.as_deref(),
            args.report.as_deref(),
            args.db.as_ref().and_then(|db| db.file()),
        ];
        let named: Vec<_> = named.into_iter().flatten().flat_map(std::path::absolute).collect();
        if named.iter().collect_ordered::<BTreeSet<_>>().len() < named.len() {
            return Err("--out, --report and --db must name different files".into());
        }
        let out = args.out.as_deref().map(|path| create("--out", path, ROW_START)).transpose()?;
        if let Some(path) = &args.report {
            create("--report", path, REPORT_START.as_bytes())?;
        }
        if let Some(folder) = &args.svg {
            std::fs::create_dir_all(folder)
                .map_err(|e| format!("--svg: {}: {e}", folder.display()))?;
        }
        Ok(Self { names, kill, root, found, jobs, tenants, out })
    }
}

/// Opens the output file of `flag` without truncating it. A non-empty file must begin with `start`,
/// which marks it as the output of an earlier run.
fn create(flag: &str, path: &Path, start: &[u8]) -> Result<File, String> {
    let failed = |e: std::io::Error| format!("{flag}: {}: {e}", path.display());
    if is_foreign_file(path, start).map_err(failed)? {
        return Err(format!(
            "{flag}: {} exists and is not the output of an earlier demo; choose another file",
            path.display()
        ));
    }
    File::options().write(true).create(true).truncate(false).open(path).map_err(failed)
}

/// Returns `true` if `out` is a non-empty file that no earlier run wrote.
fn is_foreign_file(out: &Path, start: &[u8]) -> std::io::Result<bool> {
    // Check the file type first, because opening a FIFO would block.
    match std::fs::metadata(out) {
        Ok(found) if found.is_file() => {}
        Ok(_) => return Ok(false),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        Err(e) => return Err(e),
    }
    let mut head = Vec::new();
    File::open(out)?.take(start.len() as u64).read_to_end(&mut head)?;
    Ok(!head.is_empty() && head != start)
}

/// The prefix of each row of `--out`.
const ROW_START: &[u8] = b"{\"seq\":";

/// Returns the files that the demo writes during a run, which are excluded from its input.
fn output_files(args: &DemoArgs) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::new();
    if let Some(db) = args.db.as_ref().and_then(|db| std::path::absolute(db.file()?).ok()) {
        for suffix in ["", "-wal", "-shm", "-journal", "-turn"] {
            let mut name = db.clone().into_os_string();
            name.push(suffix);
            files.insert(name.into());
        }
    }
    files.extend([&args.out, &args.report].into_iter().flatten().flat_map(std::path::absolute));
    files
}
