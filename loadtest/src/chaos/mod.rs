//! `tiercel-loadtest chaos`: injects seeded random faults into a real cluster, then checks that
//! every alert and notification is accounted for.

mod agents;
mod checks;
mod nemesis;
mod observer;
mod plan;
mod receiver;
mod trial;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tiercel_tests::harness::{Network, Scratch, SkewedClock};

/// Arguments for `tiercel-loadtest chaos`.
#[derive(Debug, Clone, clap::Args)]
pub struct ChaosArguments {
    /// First seed. The seed determines the faults and their timing.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Number of consecutive seeds to run.
    #[arg(long, default_value_t = 1)]
    pub seeds: u64,
    /// How long to inject faults for each seed, in seconds.
    #[arg(long, default_value_t = 20)]
    pub seconds: u64,
    /// Number of clusters to test in parallel.
    #[arg(long, default_value_t = 1)]
    pub jobs: u64,
}

/// Runs all seeds and prints one line for each.
///
/// # Errors
/// Fails if any check fails. The failing seed's directory and logs are kept.
pub fn run(arguments: &ChaosArguments) -> anyhow::Result<()> {
    if let Some(reason) = Network::missing_requirement() {
        tiercel_skip::skip(format!("network and disk faults: {reason}"));
    }
    if SkewedClock::new(0).is_none() {
        tiercel_skip::skip("clock faults: libfaketime is not installed");
    }

    let next_offset = AtomicU64::new(0);
    let failed = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let workers = (0..arguments.jobs.max(1))
            .map(|_| scope.spawn(|| run_worker(arguments, &next_offset, &failed)));
        let workers: Vec<_> = workers.collect();
        workers.into_iter().try_for_each(|worker| {
            worker
                .join()
                .unwrap_or_else(|_| anyhow::bail!("a trial panicked"))
        })
    })?;

    let failed = failed.into_inner();
    anyhow::ensure!(failed == 0, "{failed} of {} seeds failed", arguments.seeds);
    Ok(())
}

/// Runs one seed after another, on a dedicated virtual network if the machine supports it. The
/// workers share `next_offset`, so each seed runs only once.
fn run_worker(
    arguments: &ChaosArguments,
    next_offset: &AtomicU64,
    failed: &AtomicU64,
) -> anyhow::Result<()> {
    let temp_dir = Scratch::new("chaos-network")?;
    let network = match Network::missing_requirement() {
        None => Some(Network::create(trial::MEMBERS, temp_dir.path())?),
        Some(_) => None,
    };
    loop {
        let offset = next_offset.fetch_add(1, Ordering::Relaxed);
        if offset >= arguments.seeds {
            return Ok(());
        }
        let seed = arguments.seed.saturating_add(offset);
        if !run_seed(seed, arguments.seconds, network.as_ref()) {
            failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Runs one seed, prints its report and returns whether it passed.
fn run_seed(seed: u64, seconds: u64, network: Option<&Network>) -> bool {
    let mut temp_dir = match Scratch::new(&format!("chaos-{seed}")) {
        Ok(temp_dir) => temp_dir,
        Err(error) => {
            print_line(&format!("seed {seed}: {error:#}"));
            return false;
        }
    };
    let config = trial::TrialConfig {
        directory: temp_dir.path(),
        network,
        duration: Duration::from_secs(seconds),
    };
    let outcome = trial::run(seed, &config);

    // Print the report in one call so that it doesn't interleave with output from other threads.
    let mut report = match &outcome {
        Ok(outcome) => {
            let mut text = outcome.to_string();
            for violation in &outcome.violations {
                text += &format!("\n  {} {}", violation.count, violation.description);
            }
            text
        }
        Err(error) => format!("seed {seed}: aborted: {error:#}"),
    };

    let passed = outcome.is_ok_and(|outcome| outcome.violations.is_empty());
    if !passed {
        temp_dir.keep();
        report += &format!("\n  logs: {}", temp_dir.path().display());
        report +=
            &format!("\n  reproduce: tiercel-loadtest chaos --seed {seed} --seconds {seconds}");
    }
    print_line(&report);
    passed
}

#[expect(clippy::print_stdout, reason = "command output")]
fn print_line(line: &str) {
    println!("{line}");
}
