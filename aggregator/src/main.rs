//! `tiercel-aggregator`: one member of the aggregator cluster.
//!
//! The member itself lives in the `tiercel_aggregator` library, and `cli` implements the
//! subcommands. `cli/setup` turns a host into a member: `init` creates the CAs and bootstraps the
//! cluster, and `join` uses a join token to fetch the CA keys from an existing member. Neither
//! command leaves `cluster.bootstrap` set in `aggregator.yaml`, so a later start can't bootstrap
//! another cluster.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the CLI prints to the terminal"
)]

mod cli;

use std::process::ExitCode;

/// Alerts are allocated on one thread and freed on another. glibc's allocator handles that slowly
/// and holds on to the freed memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cli::main()
}
