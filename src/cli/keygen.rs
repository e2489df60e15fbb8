//! Implements `meshwork keygen`, which generates a mesh key from the operating system's random source.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use meshwork_actors::platform::entropy::random;
use meshwork_actors::platform::files;
use meshwork_protocol::transport::keyring::{Key, key_text};

use crate::cli::args::KeygenArgs;
use crate::cli::output;

/// Generates a key and writes it to stdout or to the `--out` file.
pub(crate) fn run(args: &KeygenArgs) -> ExitCode {
    let bytes = random();
    let (id, text) = (Key::from_bytes(&bytes).id(), key_text(&bytes));
    let written = match &args.out {
        None => writeln!(io::stdout(), "{}", *text).map_err(|error| format!("stdout: {error}")),
        Some(path) => create(path, &text)
            .inspect(|()| output::out(&format!("key {id} written to {}", path.display())))
            .map_err(|error| match error.kind() {
                io::ErrorKind::AlreadyExists => format!(
                    "--out: {0} already exists; to append a key to it, run: meshwork keygen >> {0}",
                    path.display()
                ),
                _ => format!("--out: {}: {error}", path.display()),
            }),
    };
    output::exit_code(written)
}

fn create(path: &Path, key: &str) -> io::Result<()> {
    let mut file = files::private_file().write(true).create_new(true).open(path)?;
    writeln!(file, "{key}").and_then(|()| file.sync_all()).inspect_err(|_| {
        // Report the write error, not a failure to clean up.
        let _ = fs::remove_file(path);
    })
}
