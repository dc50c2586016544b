//! `rules`: validates, lists, tests and profiles rules.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use jiff::tz::TimeZone;
use tiercel_agent::rules::{self, builtin};
use tiercel_agent_capture::capturable_kinds;
use tiercel_config::pluralize;
use tiercel_detection::event::EventKind;
use tiercel_detection::field::{Field, FieldFlags, FieldId};
use tiercel_detection::rule::{Diagnostic, RuleOverride, Selector};
use tiercel_detection::{Engine, LoadOptions, OutputContext, RuleFile, RuleSet};

use super::profile;
use super::shared::stdout;

/// The `rules` subcommands.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Validate rule files as a single rule set, in the order given
    Check {
        /// Rule files and directories
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Load the built-in rules before the files, as an agent does by default
        #[arg(long)]
        builtin: bool,
        /// Print the result as JSON, in Falco's format
        #[arg(long)]
        json: bool,
    },
    /// List rules, fields or event types
    List(ListArguments),
    /// Run the examples in rule files, including examples for disabled rules
    Test {
        /// Rule files and directories [default: the built-in rules]
        #[arg(value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Load the built-in rules before the files, as an agent does by default
        #[arg(long)]
        builtin: bool,
    },
    /// Measure each rule's evaluation time against a capture file
    Profile(profile::Arguments),
}

/// Arguments for `rules list`.
#[derive(Debug, Args)]
pub(super) struct ListArguments {
    #[command(flatten)]
    selection: ListSelection,
    /// Rule files and directories [default: the built-in rules]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
struct ListSelection {
    /// List the fields available in conditions and outputs
    #[arg(long)]
    fields: bool,
    /// List the event types available in conditions
    #[arg(long)]
    events: bool,
    /// List the rules (default)
    #[arg(long)]
    rules: bool,
}

/// Runs a command. Returns false if a rule is invalid or a test failed.
pub(super) fn run(command: &Command) -> anyhow::Result<bool> {
    match command {
        Command::Check {
            files,
            builtin,
            json,
        } => check(&read_rule_files(files, *builtin)?, *json),
        Command::List(ListArguments { selection, files }) => {
            if selection.fields {
                list_fields(&mut stdout())?;
                Ok(true)
            } else if selection.events {
                list_events(&mut stdout())?;
                Ok(true)
            } else {
                list_rules(files)
            }
        }
        Command::Test { files, builtin } => test(&read_rule_files(files, *builtin)?),
        Command::Profile(arguments) => profile::profile(arguments),
    }
}

/// Prints any errors, warnings and lints in the rule files. Returns false if a rule is invalid.
fn check(files: &[RuleFile], json: bool) -> anyhow::Result<bool> {
    let out = &mut stdout();
    let options = LoadOptions {
        captured_kinds: Some(capturable_kinds()),
        ..LoadOptions::default()
    };
    let (report, lints) = RuleSet::check(files, &options);

    if json {
        let mut result = report.to_json();
        result["lints"] = lints.iter().map(Diagnostic::to_json).collect();
        result["sigma"] = serde_json::to_value(&report.sigma)?;
        writeln!(out, "{result}")?;
        return Ok(report.is_ok());
    }

    writeln!(out, "{report}")?;
    if !lints.is_empty() {
        writeln!(out, "lints: {}", lints.len())?;
        lints.iter().try_for_each(|lint| writeln!(out, "{lint}"))?;
    }

    let errors = report.errors().count();
    let warnings = report.warnings().count();
    if report.is_ok() {
        writeln!(out, "ok, {}", pluralize(report.rules_loaded, "rule"))?;
    } else {
        writeln!(
            out,
            "{}, {}, {}",
            pluralize(errors, "error"),
            pluralize(warnings, "warning"),
            pluralize(report.rules_loaded, "valid rule")
        )?;
    }
    Ok(report.is_ok())
}

/// Prints the priority, name, description and tags of each rule. Returns false if a rule is
/// invalid.
fn list_rules(files: &[PathBuf]) -> anyhow::Result<bool> {
    let out = &mut stdout();
    let (set, report) = RuleSet::load(&read_rule_files(files, false)?, &LoadOptions::default());

    for rule in set.rules() {
        let state = if rule.enabled { "" } else { " (disabled)" };
        let kind = if rule.correlation.is_some() {
            " (correlation)"
        } else {
            ""
        };
        writeln!(
            out,
            "{:<13} {}{kind}{state}",
            rule.priority.name(),
            rule.name
        )?;
        let description = rule
            .description
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        writeln!(out, "{:<13} {description}", "")?;
        writeln!(out, "{:<13} tags: {}\n", "", rule.tags.join(", "))?;
    }

    writeln!(
        out,
        "{}, {} enabled",
        pluralize(report.rules_loaded, "rule"),
        report.rules_enabled
    )?;
    Ok(report.is_ok())
}

fn list_fields(out: &mut impl Write) -> io::Result<()> {
    for field in FieldId::all().map(FieldId::field) {
        writeln!(
            out,
            "{:<32} {}{}",
            field.name,
            field.description,
            availability_note(field)
        )?;
    }
    Ok(())
}

/// Returns a note for a field that is read on demand, unsupported or always empty. For any other
/// field, returns an empty string.
fn availability_note(field: &Field) -> &'static str {
    let notes = [
        (FieldFlags::ON_DEMAND, " [read on demand]"),
        (FieldFlags::NOT_LIVE, " [not supported yet]"),
        (FieldFlags::NEVER_SET, " [always empty]"),
    ];
    notes
        .iter()
        .find(|(flag, _)| field.flags.has(*flag))
        .map_or("", |(_, note)| note)
}

fn list_events(out: &mut impl Write) -> io::Result<()> {
    let captured = capturable_kinds();
    for kind in EventKind::all() {
        let state = if captured.contains(kind) {
            ""
        } else {
            " [not captured]"
        };
        writeln!(out, "{}{state}", kind.name())?;
    }
    Ok(())
}

/// Runs every rule's examples. Returns false if a rule is invalid or an example fails.
fn test(files: &[RuleFile]) -> anyhow::Result<bool> {
    let out = &mut stdout();
    // Disabled rules are tested too. They cannot interfere, because each example runs only against
    // its own rule.
    let overrides = vec![RuleOverride {
        selector: Selector::Name("*".to_owned()),
        enabled: true,
    }];
    let options = LoadOptions {
        overrides,
        ..LoadOptions::default()
    };
    let (set, report) = RuleSet::load(files, &options);

    // Print warnings too, because a misspelled key in an example is only a warning.
    if !report.is_ok() || report.warnings().next().is_some() {
        writeln!(out, "{report}")?;
    }

    let mut engine = Engine::new(set, output_context());
    let (examples_run, failures) = engine.check_examples();
    for failure in &failures {
        writeln!(out, "{failure}")?;
    }

    let all_rules = engine.rules().rules();
    let untested = all_rules
        .iter()
        .filter(|rule| rule.examples.fires.is_empty())
        .count();
    writeln!(
        out,
        "{} passed, {} failed; rules with no matching example: {untested} of {}",
        pluralize(examples_run - failures.len(), "example"),
        failures.len(),
        all_rules.len()
    )?;
    Ok(report.is_ok() && failures.is_empty())
}

/// Reads rule files, preceded by the built-in rules if requested or if `paths` is empty.
fn read_rule_files(
    paths: &[PathBuf],
    with_builtin: bool,
) -> Result<Vec<RuleFile>, rules::ReadError> {
    let mut files = Vec::new();
    if with_builtin || paths.is_empty() {
        files = builtin::files();
    }
    if !paths.is_empty() {
        files.extend(rules::read_with_sigma(paths)?);
    }
    Ok(files)
}

/// Returns a fixed context, so that the output is the same on every machine.
fn output_context() -> OutputContext {
    OutputContext::new("localhost".into(), TimeZone::UTC)
}
