//! `config import`: converts the configuration of other programs to that of Tiercel.
//!
//! Nothing is dropped silently: each setting is converted, or listed with the reason why it is not.
//! Each program has a module, and a YAML table with one line for each simple setting.
//!
//! Start with [`rule`], which describes the tables. [`converter`] applies a table to a [`section`]
//! of the imported file, and writes the result with the functions in [`options`]. Throughout, a
//! "setting" belongs to the other program, an "option" belongs to Tiercel, and `target` is the
//! configuration that is being built.

mod alertmanager;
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
use check::Check;
use converter::Converter;
use input::{Input, Variables, parse, read_variables};
use options::merge;

pub(crate) use input::read;
pub(crate) use preview::{PreviewArguments, preview};

#[derive(Debug, Clone, Args)]
pub(crate) struct ImportArguments {
    /// Program that the file belongs to.
    source: ImportSource,

    /// alertmanager.yml or values.yaml; for falcosidekick its YAML file, environment variables
    /// (NAME=value, or a directory with a file for each) or the values of a Helm chart; a Secret,
    /// ConfigMap, HelmRelease or Compose file with them; - for standard input.
    file: PathBuf,

    /// Directory for files with secrets, on the aggregators.
    #[arg(long, default_value = "/etc/tiercel/secrets", value_name = "DIRECTORY")]
    secrets_dir: PathBuf,

    /// aggregator.yaml to add the result to.
    #[arg(long, value_name = "FILE")]
    base: Option<PathBuf>,

    /// Write aggregator.yaml and the files with secrets to this directory, instead of printing.
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "secrets_dir")]
    output_dir: Option<PathBuf>,

    /// For falco-values: produce only agent.yaml or aggregator.yaml, as the pods of the chart do.
    #[arg(long, value_parser = ["agent", "aggregator"], requires = "variables")]
    daemon: Option<String>,

    /// For falco-values: directory with the keys of the Secrets that `existingSecret` names.
    #[arg(long, value_name = "DIRECTORY")]
    variables: Option<PathBuf>,

    /// Leave out the receivers and sections that `check` of this tiercel-aggregator refuses, so
    /// that it can start.
    #[arg(long, value_name = "BINARY", requires_all = ["output_dir", "daemon"])]
    check_with: Option<PathBuf>,
}

/// Program whose configuration can be imported.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum ImportSource {
    /// Values of Falco's Helm chart.
    FalcoValues,
    /// falcosidekick.
    Falcosidekick,
    /// Prometheus Alertmanager.
    Alertmanager,
}

/// Prints the converted configuration to standard output, or writes it to `--output-dir`. Prints
/// what the user still has to do to standard error.
pub(crate) fn run(arguments: &ImportArguments, output: &mut Output) -> anyhow::Result<()> {
    // With `--daemon agent` or `--daemon aggregator`, the result is only the configuration file
    // of that daemon instead of Helm values.
    let output_dir = arguments.output_dir.as_ref();
    let daemon = arguments.daemon.as_deref();

    let input = Input::read(&arguments.file)?;
    let mut config = match &arguments.base {
        Some(base) => parse(&read(base)?)?,
        None => json!({}),
    };
    let variables = arguments
        .variables
        .as_deref()
        .map(read_variables)
        .transpose()?;

    let mut converter = Converter::new(output_dir.unwrap_or(&arguments.secrets_dir));
    let mut converted = convert(arguments.source, input, variables, &mut converter)
        .with_context(|| format!("failed to import {}", arguments.file.display()))?;
    if let Some(daemon) = daemon {
        converted = config_of_daemon(converted, daemon);
    }

    if let Some(directory) = output_dir {
        // The check of the aggregator reads the files with secrets, so they are written first.
        converter.write_secrets()?;
        if let Some(aggregator_binary) = &arguments.check_with {
            let check = Check {
                program: aggregator_binary,
                file: &directory.join("aggregator.yaml"),
                base: &config,
            };
            check.remove_rejected(&mut converted, &mut converter)?;
        }
    }

    // The settings that were not imported are also listed in the aggregator's configuration.
    if daemon == Some("aggregator") {
        converted["notes"] = notes(&config, &converter);
    }
    merge(&mut config, converted);

    if let Some(directory) = output_dir {
        let path = directory.join(format!("{}.yaml", daemon.unwrap_or("aggregator")));
        std::fs::write(&path, yaml(&config)?)
            .with_context(|| format!("failed to write {}", path.display()))?;
    } else {
        print(&config, arguments, output)?;
    }
    message(&converter.report());
    Ok(())
}

/// Returns the configuration file of `agent` or `aggregator` from the values of our Helm chart.
fn config_of_daemon(mut values: Value, daemon: &str) -> Value {
    let config = values[daemon]["config"].take();
    if config.is_object() {
        config
    } else {
        json!({})
    }
}

/// Returns the `notes` of the base configuration, followed by what was not imported.
fn notes(base: &Value, converter: &Converter) -> Value {
    let mut notes = base["notes"].as_array().cloned().unwrap_or_default();
    for note in converter.notes() {
        notes.push(format!("Helm values of Falco: {note}").into());
    }
    notes.into()
}

fn print(config: &Value, arguments: &ImportArguments, output: &mut Output) -> anyhow::Result<()> {
    if output.is_data() {
        return Ok(output.data(config)?);
    }

    let next_step = match arguments.source {
        ImportSource::FalcoValues => "Use it with `helm install --values`.",
        ImportSource::Falcosidekick | ImportSource::Alertmanager => {
            "Use it with `tiercelctl config apply`, or merge it into aggregator.yaml."
        }
    };
    output.line(&format!(
        "# Imported from {}. {next_step}",
        arguments.file.display()
    ))?;
    for line in yaml(config)?.lines() {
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
    match (source, wrappers::unwrap(input, converter)?) {
        (ImportSource::Falcosidekick, input) => falcosidekick::convert(input, converter),
        (ImportSource::FalcoValues, Input::Text(text)) => {
            falco_values::convert(&text, variables, converter)
        }
        (ImportSource::Alertmanager, Input::Text(text)) => alertmanager::convert(&text, converter),
        (_, Input::Variables(_)) => bail!("expected a YAML file, found environment variables"),
    }
}
