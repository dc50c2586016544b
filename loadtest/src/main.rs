//! `tiercel-loadtest`: load and fault injection tests.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tiercel_loadtest::{bench, chaos, day, storm};
use tiercel_tests::attacks;

/// Run load and fault injection tests against real Tiercel binaries.
#[derive(Debug, Parser)]
#[command(version, after_help = EXAMPLES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Simulate attacks against the built-in rules, and print each alert with its latency and
    /// process. Briefly creates harmless files in /etc and /usr/bin, so don't run this in
    /// production.
    Attacks(attacks::AttacksArguments),
    /// Measure the throughput, failover and memory usage of a local three-member cluster, and
    /// compare it with Alertmanager. Takes about ten minutes; `make bench-cluster` runs an
    /// optimized build.
    Bench(bench::BenchArguments),
    /// Inject faults into a three-member cluster, then check for lost alerts, phantom alerts and
    /// duplicate notifications.
    Chaos(chaos::ChaosArguments),
    /// Send a realistic day's worth of alerts in one burst: backups, deployments and admin activity
    /// on 50 hosts, plus four attacks.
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
            #[expect(clippy::print_stderr, reason = "CLI error output")]
            {
                eprintln!("tiercel-loadtest: {error:#}");
            }
            ExitCode::FAILURE
        }
    }
}
