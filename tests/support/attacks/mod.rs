//! Harmless attack simulations, run against a real agent with the built-in rules.

pub mod agent;
mod aliases;
mod container;
mod correlations;
mod evasion;
mod host;
mod persistence;
mod report;
mod reverse_shells;

use clap::ValueEnum;

use crate::harness::workloads::attack_steps::{AttackStep, AttackTest, step, step_alerts};
use crate::harness::{builtin_rules_dir, missing_kernel_support};
pub use aliases::ALIASES;
pub use report::Report;
use report::{AttackResult, measure_delays};

/// The name and source of a setup script that runs before a suite's attacks and defines their
/// helper functions.
pub const PRELUDE: (&str, &str) = (
    "prelude",
    concat!(
        "cat > techniques.py <<'END'\n",
        include_str!("techniques.py"),
        "END\n",
        include_str!("prelude.sh")
    ),
);

const SENSITIVE_READ: &str = "Sensitive file read by unexpected program";

/// Arguments for the `attacks` command.
#[derive(Debug, clap::Args)]
pub struct AttacksArguments {
    /// Run only this suite; can be repeated.
    #[arg(long)]
    only: Vec<Suite>,
}

/// A group of attacks that run against the same agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Suite {
    /// Common attacks on a host.
    Host,
    /// Attacks in a privileged container.
    Container,
    /// Attempts to read /etc/shadow through alternate paths.
    Aliases,
    /// Techniques for planting a file.
    Persistence,
    /// Reverse shell techniques.
    ReverseShells,
    /// Unusual system calls, names and paths.
    Evasion,
    /// File reads during event floods, and file descriptor races.
    Races,
    /// Multi-step attacks.
    Correlations,
    /// Attacks on the agent itself.
    Agent,
}

impl Suite {
    /// Returns the suite's attacks as shell script steps. The `Agent` suite has no steps, because
    /// its attacks aren't shell scripts.
    pub fn steps(self) -> Vec<AttackStep> {
        match self {
            Self::Host => host::STEPS.to_vec(),
            Self::Container => container::STEPS.to_vec(),
            Self::Aliases => ALIASES
                .iter()
                .map(|(name, script)| step(name, SENSITIVE_READ, script))
                .collect(),
            Self::Persistence => persistence::steps(),
            Self::ReverseShells => reverse_shells::STEPS.to_vec(),
            Self::Evasion => evasion::STEPS.to_vec(),
            Self::Races => evasion::RACES.to_vec(),
            Self::Correlations => correlations::STEPS.to_vec(),
            Self::Agent => Vec::new(),
        }
    }

    /// Starts an agent and runs the attacks.
    ///
    /// # Errors
    /// Fails if the agent doesn't start or the attacks time out.
    pub fn run(self) -> anyhow::Result<Report> {
        let extra_rules = "";
        let rule_matching = "first";
        let test = AttackTest::start(
            "attacks",
            vec![builtin_rules_dir()],
            extra_rules,
            rule_matching,
        )?;
        if self == Self::Agent {
            return agent::run(&test.agent);
        }

        // The setup scripts run first, and the report has no results for them.
        let steps = self.steps();
        let build = (self == Self::Races).then_some(evasion::BUILD_RACES);
        let functions = (self == Self::Correlations).then_some(correlations::SHELL_FUNCTIONS);
        let setup_scripts = [PRELUDE].into_iter().chain(build).chain(functions);
        let scripts: Vec<_> = setup_scripts
            .chain(steps.iter().map(AttackStep::name_and_script))
            .collect();

        let alerts = measure_delays(&test.agent, || {
            if self == Self::Container {
                test.run_in_container(container::PROGRAMS, scripts)
            } else {
                test.run(scripts)
            }
        })?;

        let results = steps.iter().map(|step| {
            AttackResult::new(
                &step.name,
                step.rule,
                step.alerts_min,
                step_alerts(&step.name, &alerts),
            )
        });
        Ok(Report {
            results: results.collect(),
            alerts,
        })
    }
}

/// Runs the suites and prints a results table for each.
///
/// # Errors
/// Fails if a suite can't be run or an attack goes undetected.
pub fn run(arguments: &AttacksArguments) -> anyhow::Result<()> {
    if let Some(reason) = missing_kernel_support() {
        anyhow::bail!("failed to start the agent: {reason}");
    }

    let suites = if arguments.only.is_empty() {
        Suite::value_variants()
    } else {
        &arguments.only
    };
    let mut total = 0;
    let mut missed = 0;
    for suite in suites {
        let report = suite.run()?;
        println!("{suite:?}\n{report}");
        total += report.results.len();
        missed += report.missed().len();
    }

    println!("{} of {total} attacks were detected", total - missed);
    anyhow::ensure!(
        missed == 0,
        "{missed} attacks were missed; set TIERCEL_TEST_KEEP=1 to keep the alerts in /tmp"
    );
    Ok(())
}
