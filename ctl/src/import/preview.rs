//! `config preview`: says what an operator will notice when our Helm chart replaces Falco's.
//!
//! The names and the refusals here repeat decisions of the chart's templates.
//! `tests/operations/helm/test.py` compares both.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use regex::{Regex, escape};
use serde::Serialize;
use serde_json::Value;

use super::converter::Converter;
use super::falco_values::{self, OWN_VALUES, parse_values};
use super::input::Input;
use super::section::text;
use super::wrappers;
use crate::output::Output;

/// The plugins of Falco whose work the agent does itself.
const REPLACED_PLUGINS: [&str; 4] = ["container", "json", "k8saudit", "k8smeta"];

/// The line with which `helm get values` begins.
const HELM_HEADING: &str = "USER-SUPPLIED VALUES:";

#[derive(Debug, Clone, Args)]
pub(crate) struct PreviewArguments {
    /// The values of Falco's chart, or a HelmRelease with them; - for standard input, as in
    /// `helm get values falco | tiercelctl config preview -`.
    file: PathBuf,

    /// Name of the Helm release.
    #[arg(long, default_value = "falco", value_name = "NAME")]
    release: String,
}

/// The report of `config preview`. Each entry of its lists is a sentence, and no entry contains a
/// secret.
#[derive(Debug, Default, Serialize)]
struct Preview {
    /// Why the chart refuses these values.
    refusals: Vec<String>,
    stays: Vec<String>,
    changes: Vec<String>,
    /// The values without an effect, each with the reason.
    ignored: Vec<String>,
}

/// The release, before and after the upgrade.
struct Release<'a> {
    name: &'a str,
    /// The values of Falco's chart.
    falco: Value,
    /// The values of our chart that they become, without the defaults.
    tiercel: Value,
}

/// Prints the report.
///
/// # Errors
/// If the file cannot be read, or if the chart would refuse its values.
pub(crate) fn preview(arguments: &PreviewArguments, output: &mut Output) -> anyhow::Result<()> {
    let preview = Preview::read(arguments)
        .with_context(|| format!("failed to import {}", arguments.file.display()))?;
    output.document(&preview, Preview::lines)?;

    ensure!(
        preview.refusals.is_empty(),
        "the chart would refuse these values"
    );
    Ok(())
}

impl Preview {
    fn read(arguments: &PreviewArguments) -> anyhow::Result<Self> {
        let mut converter = Converter::new(Path::new("/etc/tiercel/secrets"));
        let input = wrappers::unwrap(Input::read(&arguments.file)?, &mut converter)?;
        let Input::Text(file) = input else {
            bail!("expected a YAML file, found environment variables");
        };

        // Helm prints `null` for a release that has only default values.
        let file = file.trim_start_matches(HELM_HEADING);
        let mut falco = parse_values(if file.trim() == "null" { "{}" } else { file })?;
        falco["release"] = arguments.release.as_str().into();

        // This is the conversion of the pods, except that the contents of Secrets are unknown.
        let no_variables = Some(Vec::new());
        let tiercel = falco_values::convert(&falco.to_string(), no_variables, &mut converter)?;
        let release = Release {
            name: &arguments.release,
            falco,
            tiercel,
        };

        let mut preview = Self {
            refusals: [release.misspelt_values()?, release.refusals()].concat(),
            ignored: converter.notes().collect(),
            ..Self::default()
        };
        preview.describe_agents(&release);
        preview.describe_rules(&release);
        preview.describe_sidekick(&release);
        preview.describe_web_ui(&release);
        preview.describe_aggregators(&release);
        Ok(preview)
    }

    fn describe_agents(&mut self, release: &Release<'_>) {
        let label = text(&release.tiercel["falcoName"]);
        self.stays.push(format!(
            "The pods on the nodes have the label app.kubernetes.io/name={label} and the container falco."
        ));
        if release.tiercel["agent"]["config"]["outputs"]["stdout"]["enabled"] != false {
            self.stays
                .push("These pods print each alert, and no other pod does.".to_owned());
        }

        let prefix = release.prefix();
        self.changes.push(format!(
            "DaemonSet/{prefix}-agent replaces that of Falco, and Service/{prefix}-agent has its metrics."
        ));
        self.changes.push(
            "If a NetworkPolicy limits the egress of its pods, permit the ports 2802 and 5050 of the aggregators."
                .to_owned(),
        );
    }

    fn describe_rules(&mut self, release: &Release<'_>) {
        let change = match release.tiercel["rules"].as_str() {
            Some("falco") => return,
            Some("builtin") => {
                "The built-in rules of Tiercel replace the rules of the Falco project."
            }
            _ => {
                "The built-in rules of Tiercel raise alerts too. Set rules=falco to get only those of Falco."
            }
        };
        self.changes.push(change.to_owned());
    }

    fn describe_sidekick(&mut self, release: &Release<'_>) {
        let service = &release.tiercel["sidekickService"];
        if service["enabled"] != true {
            return;
        }

        let name = release.sidekick_name();
        let aggregator_service = release.tiercel["aggregator"]["service"]["type"].as_str();
        let is_exposed = aggregator_service.is_some_and(|kind| kind != "ClusterIP");
        if service["requireToken"] == true || is_exposed {
            self.changes.push(format!(
                "Service/{name} needs the token in Secret/{}-aggregator from other senders.",
                release.prefix()
            ));
        } else {
            self.stays.push(format!(
                "Service/{name} accepts alerts from other senders, without a token."
            ));
        }

        let receivers = release.receivers();
        if !receivers.is_empty() {
            self.stays.push(format!(
                "These outputs get alerts: {}.",
                receivers.join(", ")
            ));
        }
        if let Some(secret) = release.falco["falcosidekick"]["config"]["existingSecret"].as_str()
            && !secret.is_empty()
        {
            self.stays.push(format!(
                "The outputs in the Secret {secret} are converted too. This report cannot read them."
            ));
        }
        self.changes.push(
            "Chats and pagers get one thread for each incident, instead of a message for each alert."
                .to_owned(),
        );
    }

    fn describe_web_ui(&mut self, release: &Release<'_>) {
        if release.tiercel["uiService"]["enabled"] != true {
            return;
        }

        let name = release.sidekick_name();
        self.stays
            .push(format!("Service/{name}-ui leads to the web UI."));
        self.changes.push(
            "Logins to the web UI need HTTPS. The alerts in Redis are not copied.".to_owned(),
        );
    }

    fn describe_aggregators(&mut self, release: &Release<'_>) {
        self.changes.push(format!(
            "StatefulSet/{}-aggregator is new. Its pods have the label app.kubernetes.io/name=tiercel.",
            release.prefix()
        ));

        let persistence = &release.tiercel["aggregator"]["persistence"];
        if persistence["enabled"] != false && persistence["storageClassName"].is_null() {
            self.changes.push(
                "The aggregators need volumes. Without a default storage class, set aggregator.persistence.storageClassName."
                    .to_owned(),
            );
        }
    }

    fn lines(&self) -> Vec<String> {
        let sections = [
            ("The installation stops:", &self.refusals),
            ("What stays:", &self.stays),
            ("What changes:", &self.changes),
            ("Values without an effect:", &self.ignored),
        ];

        let mut lines = Vec::new();
        for (heading, entries) in sections {
            if entries.is_empty() {
                continue;
            }
            if !lines.is_empty() {
                lines.push(String::new());
            }
            lines.push(heading.to_owned());
            lines.extend(entries.iter().map(|entry| format!("  {entry}")));
        }
        lines
    }
}

impl Release<'_> {
    /// Returns what the names of our objects begin with.
    fn prefix(&self) -> &str {
        let chosen = self.tiercel["fullnameOverride"].as_str();
        chosen.filter(|name| !name.is_empty()).unwrap_or(self.name)
    }

    fn sidekick_name(&self) -> String {
        match self.tiercel["sidekickService"]["name"].as_str() {
            Some(name) if !name.is_empty() => name.to_owned(),
            _ if self.name.contains("falcosidekick") => self.name.to_owned(),
            _ => format!("{}-falcosidekick", self.name),
        }
    }

    /// Returns the names of the receivers that the outputs of falcosidekick become.
    fn receivers(&self) -> Vec<&str> {
        let receivers = self.tiercel["aggregator"]["config"]["receivers"].as_array();
        let receivers = receivers.into_iter().flatten();
        receivers
            .filter_map(|receiver| receiver["name"].as_str())
            .filter(|name| *name != "discard")
            .collect()
    }

    /// Returns a refusal for each unknown value whose name is nearly that of a value of our chart.
    fn misspelt_values(&self) -> anyhow::Result<Vec<String>> {
        let own_values = parse_values(OWN_VALUES)?;
        let is_known = |name: &str| name == "image" || own_values.get(name).is_some();

        let mut refusals = Vec::new();
        for own in names(&own_values) {
            let misspelt = misspellings_of(own)?;
            for name in names(&self.falco).filter(|name| !is_known(name) && misspelt.is_match(name))
            {
                refusals.push(format!("The value {name} is unknown. Did you mean {own}?"));
            }
        }
        Ok(refusals)
    }

    fn refusals(&self) -> Vec<String> {
        let falco = &self.falco;
        let keep_falco = "Keep a release of Falco for it, which sends its alerts to Tiercel.";
        let mut refusals = Vec::new();

        let plugins = falco["falco"]["load_plugins"].as_array();
        for plugin in plugins.into_iter().flatten().map(text) {
            if !REPLACED_PLUGINS.contains(&plugin.as_str()) {
                refusals.push(format!(
                    "The plugin {plugin} is not supported. {keep_falco}"
                ));
            }
        }
        if falco["gvisor"]["enabled"] == true || falco["driver"]["kind"] == "gvisor" {
            refusals.push(format!("gVisor is not supported. {keep_falco}"));
        }
        if falco["responseActions"]["enabled"] == true || falco["falcotalon"]["enabled"] == true {
            refusals.push(
                "Falco Talon would be removed. Install it with its own chart, or set response.enabled."
                    .to_owned(),
            );
        }
        if self.tiercel["sidekickService"]["enabled"] == true
            && self.sidekick_name() == self.prefix()
        {
            refusals.push(format!(
                "Two Services would have the name {}. Set fullnameOverride to another name.",
                self.prefix()
            ));
        }
        if let Some(path) = self.path_of_web_ui() {
            refusals.push(format!(
                "The Ingress of the web UI has the path {path}. Give the web UI a host of its own."
            ));
        }
        refusals
    }

    /// Returns the path, such as `/ui`, under which the Ingress of Falco's chart serves the web UI.
    /// Returns `None` if that path is the root, or if our Ingress does not take over the same host.
    fn path_of_web_ui(&self) -> Option<&str> {
        let ingress = &self.tiercel["ingress"];
        let host = &self.falco["falcosidekick"]["webui"]["ingress"]["hosts"][0];
        if ingress["enabled"] != true || ingress["host"] != host["host"] {
            return None;
        }

        let paths = host["paths"].as_array()?.iter();
        paths
            .filter_map(|path| path.as_str().or(path["path"].as_str()))
            .find(|path| !["", "/", "/*"].contains(path))
    }
}

/// Returns the keys at the top of a file of values.
fn names(values: &Value) -> impl Iterator<Item = &str> {
    let keys = values.as_object().into_iter().flat_map(|map| map.keys());
    keys.map(String::as_str)
}

/// Returns a pattern for the names that differ from `name` by a missing or an additional letter, or
/// by up to two wrong letters in a row. `name` must be ASCII.
fn misspellings_of(name: &str) -> Result<Regex, regex::Error> {
    let rest_from = |start: usize| escape(name.get(start..).unwrap_or_default());
    let alternatives: Vec<_> = (0..name.len())
        .map(|index| {
            let before = escape(&name[..index]);
            let (after_one, after_two) = (rest_from(index + 1), rest_from(index + 2));
            format!("{before}(.{{0,2}}{after_one}|..{after_two})")
        })
        .collect();
    Regex::new(&format!("(?i)^({})$", alternatives.join("|")))
}
