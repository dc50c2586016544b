//! `tiercel-agent`: the daemon, plus tools for working with rules and capture files.
//!
//! This binary only parses the command line and prints results. The agent itself lives in the
//! `tiercel_agent` library. Start reading at `cli/mod.rs`, which has one module per subcommand.
//! `cli/falco` translates Falco's flags and `falco.yaml` into an agent configuration.

#![expect(
    clippy::print_stderr,
    reason = "a command-line tool writes to the terminal"
)]

mod cli;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::main()
}
