//! `tiercel-aggregator`: one member of the aggregator cluster.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line tool talks to the terminal"
)]

mod cli;

use std::process::ExitCode;

/// Alerts are allocated on one thread and freed on another. The allocator of glibc is slow at this,
/// and keeps the freed memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli::main()
}
