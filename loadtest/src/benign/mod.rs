//! `tiercel-loadtest benign`: runs benign workloads under the default rules. Every alert is a false
//! positive.

mod report;
mod workload;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;
use jiff::Timestamp;

pub use report::Report;
pub use workload::{Outcome, Workload};

use tiercel_tests::harness::{
    Agent, AgentSetup, Scope, Scratch, default_rules, missing_kernel_support, run_bounded,
};

/// Arguments of `tiercel-loadtest benign`.
#[derive(Debug, Clone, clap::Args)]
pub struct BenignArguments {
    /// Duration in minutes; the last workload is completed.
    #[arg(long, default_value_t = 60)]
    pub minutes: u64,
    /// Run each workload once.
    #[arg(long, conflicts_with = "minutes")]
    pub once: bool,
    /// Run only these workloads.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<String>,
    /// Fail if there are more alerts. A warning always fails.
    #[arg(long, default_value_t = 4)]
    pub alerts_max: usize,
    /// Rule files or directories used instead of the default rules.
    #[arg(long)]
    pub rules: Vec<PathBuf>,
}

/// The rule that the control step must trigger. That step imitates an attack, to prove that the
/// agent is working.
const CONTROL_RULE: &str = "Cryptocurrency miner started";

/// Time limit of the control step.
const CONTROL_LIMIT: Duration = Duration::from_secs(10);

/// Runs workloads and prints the report.
///
/// # Errors
/// Fails if the agent cannot run on this machine, or if there are too many alerts.
pub fn run(arguments: &BenignArguments) -> anyhow::Result<()> {
    if let Some(why) = missing_kernel_support() {
        anyhow::bail!("cannot run the agent: {why}");
    }
    let report = run_workloads(arguments)?;
    #[expect(clippy::print_stdout, reason = "the result of the command")]
    {
        println!("{report}");
    }

    let alerts = report.alert_count();
    let warnings = report.warning_count();
    anyhow::ensure!(
        warnings == 0,
        "{warnings} alerts with the priority Warning or higher, expected none"
    );
    anyhow::ensure!(report.failures().is_empty(), "workloads failed");
    anyhow::ensure!(
        alerts <= arguments.alerts_max,
        "{alerts} alerts, expected at most {}",
        arguments.alerts_max
    );
    anyhow::ensure!(
        report.has_completed(),
        "all workloads were skipped or failed"
    );
    Ok(())
}

/// Runs workloads in turn while an agent monitors them.
///
/// # Errors
/// Fails if the agent cannot be started or a workload exceeds its time limit.
pub fn run_workloads(arguments: &BenignArguments) -> anyhow::Result<Report> {
    let workloads = selected(&arguments.only)?;
    let scratch = Scratch::new("benign")?;
    let rules = if arguments.rules.is_empty() {
        vec![default_rules()]
    } else {
        arguments.rules.clone()
    };
    let setup = AgentSetup {
        rules,
        // Capture by process tree and not by cgroup, because containers leave the cgroup of their
        // parent.
        scope: Scope::ProcessTree.section(),
        uplink: None,
    };
    let mut agent = Agent::start_with(&scratch.join("agent"), &setup, |config| {
        config["containers"] =
            serde_json::json!({ "sockets": { "docker": [scratch.join("shared/docker.sock")] } });
    })?;

    let deadline = Instant::now() + Duration::from_secs(arguments.minutes * 60);
    let mut report = Report::default();
    let runs_max = if arguments.once {
        workloads.len()
    } else {
        usize::MAX
    };
    for workload in workloads.iter().cycle().take(runs_max) {
        let started = Timestamp::now();
        report.add_workload(&workload.name, started, workload.run(scratch.path())?);
        if !arguments.once && Instant::now() >= deadline {
            break;
        }
    }
    report.add_metrics(&agent.metrics()?);

    // The control step starts a program that looks like a miner. Its alert proves that the agent
    // was watching, and is not counted.
    start_miner(scratch.path())?;
    // The agent evaluates all captured events before it exits. It also raises an alert about the
    // signal from this process, which is filtered out below.
    agent.terminate()?;

    let (control, alerts): (Vec<_>, Vec<_>) = agent
        .alerts()
        .into_iter()
        .filter(|alert| alert["output_fields"]["proc.pid"] != std::process::id())
        .partition(|alert| {
            alert["rule"] == CONTROL_RULE && alert["output_fields"]["proc.name"] == "xmrig"
        });
    anyhow::ensure!(
        !control.is_empty(),
        "the agent did not report the control step"
    );
    report.add_alerts(&alerts);
    Ok(report)
}

/// Runs the control step: a harmless program with the name of a miner, which the agent must report.
fn start_miner(directory: &Path) -> anyhow::Result<()> {
    let miner = directory.join("xmrig");
    std::fs::copy("/bin/true", &miner)
        .context("failed to create the program of the control step")?;
    run_bounded(&mut Command::new(miner), CONTROL_LIMIT)?;
    Ok(())
}

fn selected(only: &[String]) -> anyhow::Result<Vec<Workload>> {
    let mut workloads =
        Workload::all(&Path::new(env!("CARGO_MANIFEST_DIR")).join("benign-workloads"))?;
    if let Some(unknown) = only
        .iter()
        .find(|name| workloads.iter().all(|workload| workload.name != **name))
    {
        let names: Vec<&str> = workloads
            .iter()
            .map(|workload| workload.name.as_str())
            .collect();
        anyhow::bail!(
            "unknown workload `{unknown}`: expected one of {}",
            names.join(", ")
        );
    }
    workloads.retain(|workload| only.is_empty() || only.contains(&workload.name));
    Ok(workloads)
}
