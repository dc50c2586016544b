//! `replay`: prints the alerts for the events in a capture file or a Kubernetes audit log.
//!
//! Tiercel capture files produce the same output on every machine. For other files, timestamps are
//! printed in local time, as in Falco.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use jiff::tz::TimeZone;
use tiercel_agent::detect::default_threads;
use tiercel_agent::kubernetes_audit::{AuditFile, is_audit_log};
use tiercel_agent::outputs::line;
use tiercel_agent::rules::{self, builtin};
use tiercel_agent_host::clock::now;
use tiercel_config::pluralize;
use tiercel_detection::{Engine, LoadOptions, OutputContext, RuleSet};

use super::shared::{OutputFormat, stdout};

/// Arguments for `replay`.
#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Tiercel capture (.tcap), Falco or sysdig capture (.scap), or Kubernetes audit log (JSON)
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Rule files and directories [default: the built-in rules]
    #[arg(long, num_args = 1.., value_name = "FILE")]
    rules: Vec<PathBuf>,
    /// Alert output format
    #[arg(long, value_enum, default_value = "text")]
    output: OutputFormat,
}

/// Prints all alerts. Returns false if a rule is invalid.
pub(super) fn replay(arguments: &Arguments) -> anyhow::Result<bool> {
    let out = &mut stdout();
    let is_audit = is_audit_log(&arguments.file)?;
    let files = match arguments.rules[..] {
        [] if is_audit => builtin::files_with_audit(),
        [] => builtin::files(),
        _ => rules::read_with_sigma(&arguments.rules)?,
    };
    let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
    if !report.is_ok() {
        eprintln!("{report}");
    }
    if is_audit {
        replay_audit_log(arguments, rules, out)?;
    } else {
        replay_capture(arguments, rules, out)?;
    }
    Ok(report.is_ok())
}

fn replay_capture(
    arguments: &Arguments,
    rules: RuleSet,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    let print = |alert| Ok(writeln!(out, "{}", line(&alert, arguments.output.into()))?);
    let dropped =
        tiercel_agent::replay::replay(&arguments.file, rules, default_threads(), print)?.dropped;
    if dropped > 0 {
        eprintln!(
            "warning: this file is missing {}",
            pluralize(dropped, "event")
        );
    }
    Ok(())
}

fn replay_audit_log(
    arguments: &Arguments,
    rules: RuleSet,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    let mut log = AuditFile::open(&arguments.file)?;
    // The log doesn't include the API server's hostname.
    let context = OutputContext::new("".into(), TimeZone::system());
    let mut engine = Engine::new(rules, context);
    let mut alerts = Vec::new();
    while let Some(event) = log.next_event()? {
        engine.evaluate_audit_event(&event, now(), &mut alerts);
        for alert in alerts.drain(..) {
            writeln!(out, "{}", line(&alert, arguments.output.into()))?;
        }
    }
    if log.invalid_count() > 0 {
        eprintln!(
            "warning: ignored {}",
            pluralize(log.invalid_count(), "invalid audit event")
        );
    }
    Ok(())
}
