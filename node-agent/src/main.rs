//! `tiercel-agent`: the daemon, and tools for rules and capture files.
//!
//! This binary only parses the command line and prints results; the agent itself is the library
//! `tiercel_agent`. Start reading at `cli/mod.rs`, which has one module for each subcommand.
//! `cli/falco` accepts Falco's flags and `falco.yaml`, and translates them into the configuration
//! of the agent.

#![expect(
    clippy::print_stderr,
    reason = "a command-line tool writes to the terminal"
)]

mod cli;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::main()
}
