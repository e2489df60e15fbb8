//! Implements `meshwork doctor`, which reports problems that would affect a node with the given settings.

use std::process::ExitCode;

use actix_rt::System;
use meshwork_actors::platform::require_passes;

use crate::cli::args::DoctorArgs;
use crate::cli::{output, settings, text};
use crate::node::control::ndjson::to_line;
use crate::setup::{Finding, Severity};

pub(crate) fn run(args: &DoctorArgs) -> ExitCode {
    if args.passes.is_some()
        && let Err(error) = require_passes()
    {
        return output::exit_code(Err(format!("--passes: {error}")));
    }
    let builder = match settings::configure("doctor", args.config.as_deref(), &args.settings) {
        Ok((builder, _)) => builder,
        Err(error) => {
            output::err(&format!("error: {error}"));
            return ExitCode::from(2);
        }
    };
    #[cfg(target_os = "linux")]
    let builder = match &args.passes {
        Some(directory) => builder.passes(crate::passes::Passes::builder(directory)),
        None => builder,
    };
    let found = System::new().block_on(builder.diagnose());
    let line = |it: &Finding| if args.json { to_line(it) } else { format_finding(it).into_bytes() };
    let printed = text::print(&found.iter().flat_map(line).collect::<Vec<_>>());
    output::exit_code(printed.and(
        match found.iter().filter(|it| it.severity == Severity::Error).count() {
            0 => Ok(()),
            errors => Err(format!("{errors} of {} checks failed", found.len())),
        },
    ))
}

fn format_finding(Finding { severity, topic, text, .. }: &Finding) -> String {
    let (word, text) = match severity {
        Severity::Ok => ("ok", text.clone()),
        Severity::Warning => ("warning", text.clone()),
        Severity::Error => ("ERROR", settings::with_flag(text)),
    };
    format!("{word:<7}  {topic:<8}  {text}\n")
}
