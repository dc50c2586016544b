//! `config import`: converts the configuration of other programs to a part of `aggregator.yaml`.
//!
//! Nothing is dropped silently: each setting is converted, or listed with the reason. The tables beside this file describe
//! both, one line for each setting.

mod alertmanager;
mod check;
mod converter;
mod falco_rules;
mod falco_values;
mod falcosidekick;
mod go_template;
mod rule;
#[cfg(test)]
mod tests;
mod wrappers;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use crate::output::{Output, message, yaml};
use check::Check;
use converter::Converter;

#[derive(Debug, Clone, Args)]
pub(crate) struct ImportArguments {
    /// Program that the file belongs to.
    source: ImportSource,

    /// alertmanager.yml or values.yaml; for falcosidekick its YAML file, environment variables (NAME=value, or a directory
    /// with a file for each) or the values of a Helm chart; a Secret, ConfigMap, HelmRelease or Compose file with them; - for
    /// standard input.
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
    program: Option<String>,

    /// For falco-values: directory with the keys of the Secrets that `existingSecret` names.
    #[arg(long, value_name = "DIRECTORY")]
    variables: Option<PathBuf>,

    /// Leave out the receivers and sections that `check` of this tiercel-aggregator refuses, so that it can start.
    #[arg(long, value_name = "PROGRAM", requires_all = ["output_dir", "program"])]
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

#[derive(Debug)]
enum Input {
    Text(String),
    /// Names and values of environment variables.
    Variables(Vec<(String, String)>),
}

/// Prints the converted configuration to standard output, and what is left to do to standard error.
pub(crate) fn run(arguments: &ImportArguments, output: &mut Output) -> anyhow::Result<()> {
    let ImportArguments {
        source,
        file,
        secrets_dir,
        base,
        output_dir,
        program,
        variables,
        check_with,
    } = arguments;
    let name = file.display().to_string();
    let mut converter = Converter::new(output_dir.as_ref().unwrap_or(secrets_dir));
    let input = if file.is_dir() {
        Input::Variables(read_variables(file)?)
    } else {
        Input::Text(read(file)?)
    };
    let mut config = base
        .as_ref()
        .map_or_else(|| Ok(json!({})), |base| parse(&read(base)?))?;
    let variables = variables.as_deref().map(read_variables).transpose()?;
    let mut converted = convert(*source, input, variables, &mut converter)
        .with_context(|| format!("failed to import {name}"))?;
    if let Some(program) = program {
        converted = Some(converted[program]["config"].take())
            .filter(Value::is_object)
            .unwrap_or_else(|| json!({}));
    }
    if let Some(directory) = output_dir {
        converter.write_secrets()?;
        if let Some(program) = check_with {
            let check = Check {
                program,
                file: &directory.join("aggregator.yaml"),
                base: &config,
            };
            check.remove_refused(&mut converted, &mut converter)?;
        }
    }
    if program.as_deref() == Some("aggregator") {
        let own = config["notes"].as_array().into_iter().flatten().cloned();
        converted["notes"] = own
            .chain(
                converter
                    .notes()
                    .map(|note| format!("Helm values of Falco: {note}").into()),
            )
            .collect();
    }
    merge(&mut config, converted);
    if let Some(directory) = output_dir {
        let path = directory.join(format!(
            "{}.yaml",
            program.as_deref().unwrap_or("aggregator")
        ));
        std::fs::write(&path, yaml(&config)?)
            .with_context(|| format!("failed to write {}", path.display()))?;
    } else if output.is_data() {
        output.data(&config)?;
    } else {
        let next = match source {
            ImportSource::FalcoValues => "Use it with `helm install --values`.",
            ImportSource::Falcosidekick | ImportSource::Alertmanager => {
                "Merge it into aggregator.yaml, then run `tiercel-aggregator check`."
            }
        };
        output.line(&format!("# Imported from {name}. {next}"))?;
        yaml(&config)?
            .lines()
            .try_for_each(|line| output.line(line))?;
    }
    message(&converter.report());
    Ok(())
}

/// Replaces values, except that mappings get the keys of both.
fn merge(target: &mut Value, other: Value) {
    match (target, other) {
        (Value::Object(target), Value::Object(other)) => {
            other
                .into_iter()
                .for_each(|(key, value)| merge(target.entry(key).or_insert(Value::Null), value));
        }
        (target, other) => *target = other,
    }
}

fn convert(
    source: ImportSource,
    input: Input,
    variables: Option<Vec<(String, String)>>,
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

/// Fails if the file has keys, but none that begins one of these paths: the result would discard all notifications.
fn expect_one_of<'a>(
    file: &Value,
    paths: impl IntoIterator<Item = &'a str>,
    program: &str,
) -> anyhow::Result<()> {
    let keys: Vec<_> = file
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, _)| key)
        .collect();
    let mut known = paths.into_iter().filter_map(|path| path.split('.').next());
    anyhow::ensure!(
        keys.is_empty()
            || known.any(|known| keys.iter().any(|key| key.eq_ignore_ascii_case(known))),
        "found no setting of {program}; expected its configuration file or the values of its Helm chart, also within a \
         Secret, a ConfigMap or a HelmRelease"
    );
    Ok(())
}

/// Reads a directory with a file for each variable, as a mounted Secret.
fn read_variables(directory: &Path) -> anyhow::Result<Vec<(String, String)>> {
    let failed = || format!("failed to read {}", directory.display());
    let mut variables = Vec::new();
    for entry in std::fs::read_dir(directory).with_context(failed)? {
        let (path, name) = entry
            .map(|entry| (entry.path(), entry.file_name()))
            .with_context(failed)?;
        // The others belong to the kubelet.
        if let Some(name) = name.to_str().filter(|name| !name.starts_with('.')) {
            variables.push((name.to_owned(), read(&path)?));
        }
    }
    Ok(variables)
}

/// Reads a file, or standard input if it is `-`.
pub(crate) fn read(file: &Path) -> anyhow::Result<String> {
    if file.as_os_str() == "-" {
        return std::io::read_to_string(std::io::stdin().lock())
            .context("failed to read standard input");
    }
    std::fs::read_to_string(file).with_context(|| format!("failed to read {}", file.display()))
}

/// Reads a YAML file with one document.
fn parse(text: &str) -> anyhow::Result<Value> {
    let documents =
        tiercel_config::yaml::parse(text).map_err(|error| anyhow::anyhow!(error.message))?;
    let [document] = &documents[..] else {
        bail!("expected one YAML document, found {}", documents.len())
    };
    Some(document.to_json())
        .filter(Value::is_object)
        .context("expected YAML with keys and values")
}
