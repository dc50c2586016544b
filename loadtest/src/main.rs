//! `tiercel-loadtest`: load and fault tests.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tiercel_loadtest::{bench, chaos, day, storm};
use tiercel_tests::attacks;

/// Run load and fault tests against real Tiercel programs.
#[derive(Debug, Parser)]
#[command(version, after_help = EXAMPLES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Try attacks under the default rules, and print for each the alert, its delay and the process
    /// that it names. Briefly creates harmless files in /etc and /usr/bin: do not use on production
    /// machines.
    Attacks(attacks::AttacksArguments),
    /// Measure throughput, failover and memory of three aggregators on this machine, and compare
    /// with Alertmanager. Takes about five minutes; `make bench-cluster` runs an optimized build.
    Bench(bench::BenchArguments),
    /// Inject faults into a cluster of three aggregators, then check that no alert was lost,
    /// invented or notified twice.
    Chaos(chaos::ChaosArguments),
    /// Send the alerts of a realistic day at once: 50 hosts with backups, deployments and
    /// administrators, and four attacks.
    Day(day::DayArguments),
    /// Send alerts as a synthetic agent and print the counters.
    Storm(storm::StormArguments),
}

const EXAMPLES: &str = "Examples:
  tiercel-loadtest attacks --only reverse-shells
  tiercel-loadtest bench --only accept --only failover
  tiercel-loadtest chaos --seed 7 --seconds 30
  tiercel-loadtest day --aggregator localhost:5050 --http-input http://localhost:2801 --certs certs
  tiercel-loadtest storm --aggregator 127.0.0.1:5050 --ca ca.pem --certificate agent-web-1.pem --key agent-web-1.key --alerts 10000";

fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Command::Attacks(arguments) => attacks::run(&arguments),
        Command::Bench(arguments) => bench::run(&arguments),
        Command::Chaos(arguments) => chaos::run(&arguments),
        Command::Day(arguments) => day::run(&arguments),
        Command::Storm(arguments) => storm::run(&arguments),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            #[expect(clippy::print_stderr, reason = "error message of a command")]
            {
                eprintln!("tiercel-loadtest: {error:#}");
            }
            ExitCode::FAILURE
        }
    }
}
