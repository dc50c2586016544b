//! `falco`: a Falco-compatible command line for users migrating from Falco. It starts the same
//! agent as `run`.

mod arguments;
mod document;
mod keys;
mod lists;
mod log;
mod messages;
mod plugins;
mod replay;
mod settings;
mod translation;
mod versions;

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use tiercel_agent::config::Config;
use tiercel_agent::detect::Statistics;
use tiercel_agent::{app, rules};
use tiercel_detection::{LoadReport, RuleFile, RuleSet};
use tracing::{info, warn};

pub(super) use arguments::Arguments;

use self::settings::{EngineKind, Settings};
use self::translation::FalcoConfig;
use super::shared::is_broken_pipe;

/// Runs the command. Returns false if the process should exit with code 1.
pub(super) fn run(arguments: &Arguments) -> anyhow::Result<bool> {
    match execute(arguments) {
        Err(error) if !is_broken_pipe(&error) => {
            eprintln!("Error: {error:#}");
            Ok(false)
        }
        result => result,
    }
}

/// Prints information, validates or describes rules, or runs detection, depending on the flags.
/// Returns false for a failure that was already reported, such as invalid rules.
fn execute(arguments: &Arguments) -> anyhow::Result<bool> {
    // Not locked, because the output thread writes to stdout as well.
    let out = &mut io::stdout();
    let falco = FalcoConfig::read(arguments)?;
    let FalcoConfig {
        tree,
        files,
        settings,
        ..
    } = &falco;
    log::start(settings, arguments.verbose);
    if let Some(result) = print_information(out, arguments, settings) {
        return result;
    }

    log_configuration(files, settings);
    if !arguments.validate.is_empty() {
        return validate(out, &rules::read(&arguments.validate)?, settings);
    }

    let rules_config = falco.rules()?;
    let rule_files = rules::read(&rules_config.files)?;
    if arguments.support {
        let contents: Vec<_> = rule_files
            .into_iter()
            .map(|file| (file.name.into(), file.text))
            .collect();
        writeln!(out, "{}", versions::support(tree, &contents))?;
        return Ok(true);
    }

    let rules = load(&rule_files, settings)?;
    if arguments.describe_rules || arguments.describe_rule.is_some() {
        return describe(out, arguments, &rules, settings.json_output);
    }

    let config = falco.translate(rules_config)?;
    if arguments.dry_run {
        info!("Dry run: configuration and rules are valid");
        return Ok(true);
    }

    if let Some(path) = &arguments.pidfile {
        tiercel_disk::create(path, 0o644)
            .and_then(|mut file| writeln!(file, "{}", std::process::id()))
            .with_context(|| format!("failed to write the process ID to {}", path.display()))?;
    }

    // Don't keep the rule file contents in memory for the lifetime of the agent.
    drop(rule_files);

    let (statistics, is_complete) = detect(falco, &config, rules)?;
    statistics.print(out)?;
    Ok(is_complete)
}

fn log_configuration(files: &[PathBuf], settings: &Settings) {
    info!(
        "Falco version: {} (tiercel-agent {})",
        versions::FALCO_VERSION,
        env!("CARGO_PKG_VERSION")
    );
    info!("Falco initialized with configuration files:");
    for file in files {
        info!("   {}", file.display());
    }
    for warning in &settings.warnings {
        warn!("{warning}");
    }
}

/// Handles the informational flags that don't need rules. Returns the command's result, or `None`
/// if no such flag is set.
fn print_information(
    out: &mut impl Write,
    arguments: &Arguments,
    settings: &Settings,
) -> Option<anyhow::Result<bool>> {
    let format = arguments.list_format(settings.json_output);
    let result = if arguments.version {
        versions::print(out, settings.json_output).map_err(Into::into)
    } else if arguments.page_size {
        let size = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE)
            .ok()
            .flatten();
        writeln!(out, "{}", size.unwrap_or_default()).map_err(Into::into)
    } else if arguments.config_schema || arguments.rule_schema {
        Err(anyhow::anyhow!(
            "JSON schemas are not supported; use `tiercel-agent rules check` to find unknown keys"
        ))
    } else if arguments.ignored_events {
        lists::print_ignored_events(out).map_err(Into::into)
    } else if let Some(source) = &arguments.list {
        lists::print_fields(out, source, arguments.names_only, format)
    } else if arguments.list_events {
        lists::print_events(out, format).map_err(Into::into)
    } else if arguments.list_plugins {
        versions::list_plugins(out).map_err(Into::into)
    } else {
        let name = arguments.plugin_info.as_deref()?;
        versions::plugin_info(out, name)
    };
    Some(result.map(|()| true))
}

fn validate(out: &mut impl Write, files: &[RuleFile], settings: &Settings) -> anyhow::Result<bool> {
    info!("Validating rules file(s):");
    files.iter().for_each(|file| info!("   {}", file.name));
    let (_, mut report) = RuleSet::load(files, &settings.load);
    messages::rewrite_yaml_errors(&mut report);
    if settings.json_output {
        writeln!(out, "{}", report.to_json())?;
    } else {
        writeln!(out, "{report}")?;
    }
    Ok(report.is_ok())
}

/// Loads the rules. Like Falco, and unlike `tiercel-agent run`, this fails if any rule is invalid.
fn load(files: &[RuleFile], settings: &Settings) -> anyhow::Result<RuleSet> {
    info!("Loading rules from:");
    files.iter().for_each(|file| info!("   {}", file.name));
    let (rules, report) = RuleSet::load(files, &settings.load);
    if !report.is_ok() {
        bail!("{report}");
    }
    log_warnings(&report);
    Ok(rules)
}

fn log_warnings(report: &LoadReport) {
    for file in report.files.iter().filter(|file| !file.warnings.is_empty()) {
        let warnings: Vec<_> = file.warnings.iter().map(ToString::to_string).collect();
        warn!(
            "{}: Ok, with warnings\n{} Warnings:\n{}",
            file.name,
            warnings.len(),
            warnings.join("\n")
        );
    }
}

/// Prints the rule passed to `-l`, or all rules for `-L`.
fn describe(
    out: &mut impl Write,
    arguments: &Arguments,
    rules: &RuleSet,
    as_json: bool,
) -> anyhow::Result<bool> {
    let name = arguments.describe_rule.as_deref();
    let mut selected = rules
        .rules()
        .iter()
        .filter(|rule| name.is_none_or(|name| *rule.name == *name))
        .peekable();
    if let Some(name) = name
        && selected.peek().is_none()
    {
        bail!("No rule found with name: {name}");
    }

    if as_json {
        writeln!(out, "{}", rules.describe(name))?;
    } else {
        lists::print_rules(out, selected)?;
    }
    Ok(true)
}

/// Runs the agent, or replays files if there is no live source. Returns the statistics and whether
/// the run completed. A simulated event drop (`syscall_event_drops.simulate_drops`) can abort a
/// replay.
fn detect(
    falco: FalcoConfig,
    config: &Config,
    rules: RuleSet,
) -> anyhow::Result<(Statistics, bool)> {
    let settings = &falco.settings;
    match (settings.syscalls_enabled, &settings.engine) {
        (true, EngineKind::Replay(file)) => {
            return replay::run(config, rules, Some(file), settings.simulate_drops);
        }
        (false, _) if config.kubernetes_audit.read_from_start => {
            return replay::run(config, rules, None, false);
        }
        _ if settings.simulate_drops => {
            warn!("syscall_event_drops.simulate_drops has no effect without a capture file")
        }
        _ => {}
    }

    // The agent loads the rules itself, because it also reloads them.
    drop(rules);
    Ok((app::run(config, Box::new(falco))?, true))
}
