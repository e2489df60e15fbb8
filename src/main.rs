//! The `meshwork` binary. Its commands are in the library, because they use its internals.

fn main() -> std::process::ExitCode {
    meshwork::run_cli()
}
