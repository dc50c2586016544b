//! `tiercel-agent`: the daemon, and tools for rules and capture files.

#![expect(
    clippy::print_stderr,
    reason = "a command-line tool writes to the terminal"
)]

mod cli;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::main()
}
