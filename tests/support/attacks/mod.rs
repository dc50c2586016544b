//! Harmless forms of attacks, run against a real agent with the default rules.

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

use crate::harness::workloads::attack_steps::{AttackStep, AttackTest, alerts_of, step};
use crate::harness::{default_rules, missing_kernel_support};
pub use aliases::ALIASES;
pub use report::Report;
use report::{Attempt, with_delays};

/// The first step (name and script), which defines functions for the others.
pub const PRELUDE: (&str, &str) = (
    "prelude",
    concat!(
        "cat > ways.py <<'END'\n",
        include_str!("ways.py"),
        "END\n",
        include_str!("prelude.sh")
    ),
);

const SENSITIVE_READ: &str = "Sensitive file read by unexpected program";

/// Arguments of `attacks`.
#[derive(Debug, clap::Args)]
pub struct AttacksArguments {
    /// Run only this suite; can be repeated.
    #[arg(long)]
    only: Vec<Suite>,
}

/// Attacks that are run against one agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Suite {
    /// Common attacks on a host.
    Host,
    /// Attacks in a privileged container.
    Container,
    /// Reads of /etc/shadow under other names.
    Aliases,
    /// Ways to put a file into place.
    Persistence,
    /// Ways to connect a shell to the network.
    ReverseShells,
    /// Unusual system calls, names and paths.
    Evasion,
    /// Reads during floods, and with descriptors that other threads replace.
    Races,
    /// Attacks that consist of several events.
    Correlations,
    /// Attacks on the agent itself.
    Agent,
}

impl Suite {
    /// Returns the attacks. The suite `Agent` has none, because its attacks are not scripts.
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
    /// Fails if the agent does not start, or the attacks exceed their time limit.
    pub fn run(self) -> anyhow::Result<Report> {
        let more_rules = "";
        let rule_matching = "first";
        let test = AttackTest::start("attacks", vec![default_rules()], more_rules, rule_matching)?;
        if self == Self::Agent {
            return agent::run(&test.agent);
        }

        // The first scripts only prepare the attacks, so no alerts are expected for them.
        let steps = self.steps();
        let build = (self == Self::Races).then_some(evasion::BUILD);
        let functions = (self == Self::Correlations).then_some(correlations::FUNCTIONS);
        let preparation = [PRELUDE].into_iter().chain(build).chain(functions);
        let scripts: Vec<_> = preparation
            .chain(steps.iter().map(AttackStep::script))
            .collect();

        let alerts = with_delays(&test.agent, || {
            if self == Self::Container {
                test.run_in_container(container::PROGRAMS, scripts)
            } else {
                test.run(scripts)
            }
        })?;

        let attempts = steps.iter().map(|step| {
            Attempt::new(
                &step.name,
                step.rule,
                step.times,
                alerts_of(&step.name, &alerts),
            )
        });
        Ok(Report {
            attempts: attempts.collect(),
            alerts,
        })
    }
}

/// Runs the suites and prints their tables.
///
/// # Errors
/// Fails if an attack is not reported.
#[expect(
    clippy::print_stdout,
    reason = "the tables are the result of the command"
)]
pub fn run(arguments: &AttacksArguments) -> anyhow::Result<()> {
    if let Some(why) = missing_kernel_support() {
        anyhow::bail!("failed to start the agent: {why}");
    }

    let suites = if arguments.only.is_empty() {
        Suite::value_variants()
    } else {
        &arguments.only
    };
    let mut tried = 0;
    let mut missed = 0;
    for suite in suites {
        let report = suite.run()?;
        println!("{suite:?}\n{report}");
        tried += report.attempts.len();
        missed += report.missed().len();
    }

    println!("{} of {tried} attacks were reported", tried - missed);
    anyhow::ensure!(
        missed == 0,
        "{missed} attacks were missed; set TIERCEL_TEST_KEEP=1 to keep the alerts in /tmp"
    );
    Ok(())
}
