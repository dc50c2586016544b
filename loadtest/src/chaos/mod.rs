//! `tiercel-loadtest chaos`: injects faults derived from a seed into a real cluster, and checks all
//! counters afterwards.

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

/// Arguments of `tiercel-loadtest chaos`.
#[derive(Debug, Clone, clap::Args)]
pub struct ChaosArguments {
    /// First seed. A seed determines the faults and their times.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Number of seeds.
    #[arg(long, default_value_t = 1)]
    pub seeds: u64,
    /// Duration of the fault injection per seed, in seconds.
    #[arg(long, default_value_t = 20)]
    pub seconds: u64,
    /// Number of clusters tested in parallel.
    #[arg(long, default_value_t = 1)]
    pub jobs: u64,
}

/// Runs all seeds and prints one line for each.
///
/// # Errors
/// Fails if a check failed; the directory of the seed with all logs is kept.
pub fn run(arguments: &ChaosArguments) -> anyhow::Result<()> {
    if let Some(why) = Network::missing_requirement() {
        tiercel_skip::skip(format!("network and disk faults: {why}"));
    }
    if SkewedClock::new(0).is_none() {
        tiercel_skip::skip("clock faults: libfaketime is not installed");
    }

    let next = AtomicU64::new(0);
    let failed = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let workers =
            (0..arguments.jobs.max(1)).map(|_| scope.spawn(|| work(arguments, &next, &failed)));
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

/// Takes seeds from `next` and runs them one after the other, in a virtual network of its own.
fn work(arguments: &ChaosArguments, next: &AtomicU64, failed: &AtomicU64) -> anyhow::Result<()> {
    let scratch = Scratch::new("chaos-network")?;
    let network = match Network::missing_requirement() {
        None => Some(Network::create(trial::MEMBERS, scratch.path())?),
        Some(_) => None,
    };
    loop {
        let turn = next.fetch_add(1, Ordering::Relaxed);
        if turn >= arguments.seeds {
            return Ok(());
        }
        let seed = arguments.seed.saturating_add(turn);
        if !run_seed(seed, arguments.seconds, network.as_ref()) {
            failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Runs one seed, prints its report, and returns whether it has passed.
fn run_seed(seed: u64, seconds: u64, network: Option<&Network>) -> bool {
    let mut scratch = match Scratch::new(&format!("chaos-{seed}")) {
        Ok(scratch) => scratch,
        Err(error) => {
            say(&format!("seed {seed}: {error:#}"));
            return false;
        }
    };
    let setting = trial::Setting {
        directory: scratch.path(),
        network,
        duration: Duration::from_secs(seconds),
    };
    let outcome = trial::run(seed, &setting);

    // The report is printed in one piece, so that it does not mix with those of other threads.
    let mut report = match &outcome {
        Ok(outcome) => {
            let mut text = outcome.to_string();
            for finding in &outcome.findings {
                text += &format!("\n  {} {}", finding.count, finding.what);
            }
            text
        }
        Err(error) => format!("seed {seed}: aborted: {error:#}"),
    };

    let has_passed = outcome.is_ok_and(|outcome| outcome.findings.is_empty());
    if !has_passed {
        scratch.keep();
        report += &format!("\n  logs: {}", scratch.path().display());
        report +=
            &format!("\n  reproduce: tiercel-loadtest chaos --seed {seed} --seconds {seconds}");
    }
    say(&report);
    has_passed
}

#[expect(clippy::print_stdout, reason = "output of the command")]
fn say(line: &str) {
    println!("{line}");
}
