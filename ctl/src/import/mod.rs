//! The `config import` command, which converts other tools' configuration to Tiercel's format.
//!
//! Nothing is dropped silently: every setting is either converted or reported with a reason. Each
//! tool has a conversion table, which is a YAML file with one rule per simple setting, and a module
//! that handles the remaining settings.
//!
//! Start with [`rule`], which describes the table format. [`converter`] applies a table to a
//! [`section`] of the imported file and writes the result using [`options`]. Throughout, a
//! "setting" belongs to the other tool, an "option" belongs to Tiercel, and `target` is the
//! configuration being built.

mod check;
mod converter;
mod falco_notifications;
mod falco_rules;
mod falco_values;
mod falcosidekick;
mod go_template;
mod input;
mod labels;
mod options;
mod preview;
mod rule;
mod secrets;
mod section;
#[cfg(test)]
mod tests;
mod wrappers;

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use crate::output::{Output, message, yaml};
use check::Checker;
use converter::Converter;
use input::{Input, Variables, parse, read_variables};
use options::{merge, remove, take_shared, write_aggregator_files};

pub(crate) use input::read;
pub(crate) use preview::{PreviewArguments, preview};

/// Where our chart mounts the files that it generates.
const CHART_CONFIG_DIR: &str = "/etc/tiercel/config/";

#[derive(Debug, Clone, Args)]
pub(crate) struct ImportArguments {
    /// Tool to import from.
    source: ImportSource,

    /// File to import, such as config.yaml or values.yaml; - for standard input. For
    /// falcosidekick, this can be its YAML file, Helm values, or environment variables (NAME=value
    /// lines, or a directory with one file per variable).
    file: PathBuf,

    /// Directory on the aggregators that will hold the secret files. Any other than the default
    /// must be listed in `directories.secrets` in aggregator.yaml.
    #[arg(long, default_value = "/etc/tiercel/secrets", value_name = "DIRECTORY")]
    secrets_dir: PathBuf,

    /// Existing configuration to merge the result into, such as the output of `config show`. Can be
    /// repeated.
    #[arg(long, value_name = "FILE")]
    base: Vec<PathBuf>,

    /// Write aggregator.yaml, shared.yaml and the secret files to this directory instead of printing
    /// the result.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "secrets_dir")]
    output_dir: Option<PathBuf>,

    /// For falco-values: generate this daemon's configuration file instead of Helm values. The
    /// Tiercel chart's pods use this option.
    #[arg(long, value_parser = ["agent", "aggregator"], requires = "variables")]
    daemon: Option<String>,

    /// For falco-values: directory containing the data of the Kubernetes Secrets that
    /// `existingSecret` refers to, with one file per key.
    #[arg(long, value_name = "DIRECTORY")]
    variables: Option<PathBuf>,

    /// Path to a tiercel-aggregator binary. Validates the result with its `check` command, and
    /// omits any receivers and sections that would prevent the aggregator from starting.
    #[arg(long, value_name = "BINARY", requires_all = ["output_dir", "daemon"])]
    check_with: Option<PathBuf>,
}

/// A tool whose configuration can be imported.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum ImportSource {
    /// Falco Helm chart values.
    FalcoValues,
    /// falcosidekick.
    Falcosidekick,
}

/// Prints the converted configuration to stdout, or writes it to `--output-dir`. Any remaining
/// manual steps go to stderr.
pub(crate) fn run(arguments: &ImportArguments, output: &mut Output) -> anyhow::Result<()> {
    let output_dir = arguments.output_dir.as_ref();
    let daemon = arguments.daemon.as_deref();

    let input = Input::read(&arguments.file)?;
    let mut config = json!({});
    for base in &arguments.base {
        merge(&mut config, parse(&read(base)?)?);
    }
    // The import replaces the base's receivers, so applying the result must ask for confirmation.
    remove(&mut config, "version");
    let variables = arguments
        .variables
        .as_deref()
        .map(read_variables)
        .transpose()?;

    let mut converter = Converter::new(output_dir.unwrap_or(&arguments.secrets_dir));
    let mut converted = convert(arguments.source, input, variables, &mut converter)
        .with_context(|| format!("failed to import {}", arguments.file.display()))?;
    if let Some(daemon) = daemon {
        converted = daemon_config(converted, daemon);
        keep_chart_rules(&config, &mut converted);
    }

    if let Some(directory) = output_dir {
        // Write the secret files first, because the aggregator's `check` command reads them.
        converter.write_secrets()?;
        if let Some(aggregator_binary) = &arguments.check_with {
            let checker = Checker {
                binary: aggregator_binary,
                directory,
                base: &config,
            };
            checker.remove_rejected(&mut converted, &mut converter)?;
        }
    }

    // The settings that were not imported are also listed in the aggregator's configuration.
    if daemon == Some("aggregator") {
        converted["notes"] = notes(&config, &converter);
    }
    // The base's routes refer to the receivers that are being replaced.
    if daemon.is_none() && converted.get("route").is_some() {
        remove(&mut config, "route");
    }
    merge(&mut config, converted);

    match (output_dir, daemon) {
        (Some(directory), Some("agent")) => {
            secrets::write_private(&directory.join("agent.yaml"), &yaml(&config)?)?
        }
        (Some(directory), _) => write_aggregator_files(config, directory).map(drop)?,
        (None, _) => print(config, arguments, output)?,
    }
    message(&converter.report());
    Ok(())
}

/// Extracts the `agent` or `aggregator` configuration from Tiercel Helm values.
fn daemon_config(mut values: Value, daemon: &str) -> Value {
    let config = values[daemon]["config"].take();
    if config.is_object() {
        config
    } else {
        json!({})
    }
}

/// Puts the chart's own rule files before the imported ones, which would otherwise replace them.
fn keep_chart_rules(base: &Value, converted: &mut Value) {
    let Some(Value::Array(files)) = converted.pointer_mut("/rules/files") else {
        return;
    };

    let base_files = base["rules"]["files"].as_array().into_iter().flatten();
    let chart_files = base_files.filter(|file| section::text(file).starts_with(CHART_CONFIG_DIR));
    files.splice(..0, chart_files.cloned());
}

/// Returns the base configuration's `notes`, followed by notes on settings that weren't imported.
fn notes(base: &Value, converter: &Converter) -> Value {
    let mut notes = base["notes"].as_array().cloned().unwrap_or_default();
    for note in converter.notes() {
        notes.push(format!("Falco Helm values: {note}").into());
    }
    notes.into()
}

/// Prints Helm values or a shared configuration. Per-machine settings go to stderr.
fn print(
    mut config: Value,
    arguments: &ImportArguments,
    output: &mut Output,
) -> anyhow::Result<()> {
    let (config, next_step) = match arguments.source {
        ImportSource::FalcoValues => (config, "Use it with `helm install --values`."),
        ImportSource::Falcosidekick => {
            let shared = take_shared(&mut config);
            if config != json!({}) {
                message(&format!(
                    "Merge into aggregator.yaml on each member:\n{}\n",
                    yaml(&config)?
                ));
            }
            (shared, "Use it with `tiercelctl config apply`.")
        }
    };
    if output.is_structured() {
        return Ok(output.data(&config)?);
    }

    output.line(&format!(
        "# Imported from {}. {next_step}",
        arguments.file.display()
    ))?;
    for line in yaml(&config)?.lines() {
        output.line(line)?;
    }
    Ok(())
}

fn convert(
    source: ImportSource,
    input: Input,
    variables: Option<Variables>,
    converter: &mut Converter,
) -> anyhow::Result<Value> {
    match (source, input) {
        (ImportSource::Falcosidekick, input) => falcosidekick::convert(input, converter),
        (ImportSource::FalcoValues, Input::Text(text)) => {
            falco_values::convert(&text, variables, converter)
        }
        (ImportSource::FalcoValues, Input::Variables(_)) => {
            bail!("expected a YAML file, found environment variables")
        }
    }
}
