//! The `config preview` command, which shows what changes when our Helm chart replaces Falco's.
//!
//! The naming and validation logic here duplicates the chart's templates.
//! `tests/operations/helm/test.py` checks that they stay in sync.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use regex::{Regex, escape};
use serde::Serialize;
use serde_json::Value;

use super::converter::Converter;
use super::falco_values::{self, TIERCEL_VALUES, parse_values};
use super::input::Input;
use super::options::remove;
use super::secrets::write_private;
use super::section::text;
use crate::output::{Output, message, yaml};

/// Falco plugins whose functionality is built into the agent.
const REPLACED_PLUGINS: [&str; 4] = ["container", "json", "k8saudit", "k8smeta"];

/// The first line of `helm get values` output.
const HELM_HEADING: &str = "USER-SUPPLIED VALUES:";

#[derive(Debug, Clone, Args)]
pub(crate) struct PreviewArguments {
    /// Falco Helm values file. Use - for standard input, as in
    /// `helm get values falco | tiercelctl config preview -`.
    file: PathBuf,

    /// Name of the Helm release.
    #[arg(long, default_value = "falco", value_name = "NAME")]
    release: String,

    /// Write the values to this file, adding the ones that keep Falco's rules and pod names in any
    /// later upgrade. The file contains any secrets that are in the values.
    #[arg(long, value_name = "FILE")]
    write_values: Option<PathBuf>,
}

/// The `config preview` report. Each entry is a sentence and never contains secrets.
#[derive(Debug, Default, Serialize)]
struct Preview {
    /// Reasons the chart would reject these values.
    errors: Vec<String>,
    unchanged: Vec<String>,
    changes: Vec<String>,
    /// Values that have no effect, and why.
    ignored: Vec<String>,
}

/// The release, before and after the upgrade.
struct Release<'a> {
    name: &'a str,
    /// The Falco chart values.
    falco: Value,
    /// The converted Tiercel chart values, excluding defaults.
    tiercel: Value,
    /// The values that have no effect, and why.
    notes: Vec<String>,
}

/// Prints the report, and writes the values file if requested.
///
/// # Errors
/// Fails if the file can't be read or the chart would reject its values.
pub(crate) fn preview(arguments: &PreviewArguments, output: &mut Output) -> anyhow::Result<()> {
    let release = Release::read(arguments)
        .with_context(|| format!("failed to import {}", arguments.file.display()))?;
    let preview = Preview::new(&release)?;
    output.document(&preview, Preview::lines)?;

    ensure!(
        preview.errors.is_empty(),
        "the chart would reject these values"
    );

    if let Some(path) = &arguments.write_values {
        write_private(path, &yaml(&release.explicit_values())?)?;
        message(&format!(
            "Wrote {}. Pass it to `helm upgrade` with --values.",
            path.display()
        ));
    }
    Ok(())
}

impl Preview {
    fn new(release: &Release<'_>) -> anyhow::Result<Self> {
        let mut preview = Self {
            errors: [release.typo_errors()?, release.compatibility_errors()].concat(),
            ignored: release.notes.clone(),
            ..Self::default()
        };
        preview.describe_agents(release);
        preview.describe_architectures(release);
        preview.describe_rules(release);
        preview.describe_sidekick(release);
        preview.describe_web_ui(release);
        preview.describe_aggregators(release);
        Ok(preview)
    }

    fn describe_agents(&mut self, release: &Release<'_>) {
        let label = text(&release.tiercel["falcoName"]);
        self.unchanged.push(format!(
            "Agent pods keep the app.kubernetes.io/name={label} label and the falco container \
             name."
        ));
        if release.tiercel["agent"]["config"]["outputs"]["stdout"]["enabled"] != false {
            self.unchanged
                .push("Agent pods are the only pods that log every alert.".to_owned());
        }

        let prefix = release.prefix();
        self.changes.push(format!(
            "DaemonSet/{prefix}-agent replaces the Falco DaemonSet, and Service/{prefix}-agent \
             exposes its metrics."
        ));
        self.changes.push(
            "If a NetworkPolicy restricts egress from agent pods, allow ports 2802 and 5050 to \
             the aggregators."
                .to_owned(),
        );

        let containers = &release.tiercel["agent"]["config"]["containers"];
        let change = if containers["kubernetes_api"]["enabled"] == false {
            "Agents can't read pod specs, so they report probes as exec sessions, and debug \
             containers as part of the workload."
        } else {
            "Agents can read all pod specs, which they need to tell probes from exec sessions."
        };
        self.changes.push(change.to_owned());
    }

    fn describe_architectures(&mut self, release: &Release<'_>) {
        let architectures = match release.tiercel["images"]["architectures"].as_array() {
            // An empty list allows every architecture.
            Some(names) if names.is_empty() => return,
            Some(names) => names.iter().map(text).collect::<Vec<_>>().join(" and "),
            None => "amd64 (and arm64, with a released chart)".to_owned(),
        };
        self.changes.push(format!(
            "Agents run only on {architectures}. Nodes with other architectures are no longer \
             monitored; see images.architectures."
        ));
    }

    fn describe_rules(&mut self, release: &Release<'_>) {
        let change = match release.tiercel["rules"].as_str() {
            Some("falco") => return,
            Some("builtin") => "Tiercel's built-in rules replace the Falco project's rules.",
            _ => {
                "Tiercel's built-in rules also raise alerts. Set rules=falco to use only Falco's \
                 rules."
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
                "Service/{name} requires other senders to use the token in Secret/{}-aggregator.",
                release.prefix()
            ));
        } else {
            self.unchanged.push(format!(
                "Service/{name} accepts alerts from other senders without a token."
            ));
        }

        let receivers = release.receivers();
        if !receivers.is_empty() {
            self.unchanged.push(format!(
                "These outputs receive alerts: {}.",
                receivers.join(", ")
            ));
        }
        if let Some(secret) = release.falco["falcosidekick"]["config"]["existingSecret"].as_str()
            && !secret.is_empty()
        {
            self.unchanged.push(format!(
                "Outputs in Secret/{secret} are also converted, but can't be shown in this \
                 preview."
            ));
        }
        self.changes.push(
            "Chat and paging services get one thread per incident instead of one message per \
             alert."
                .to_owned(),
        );
    }

    fn describe_web_ui(&mut self, release: &Release<'_>) {
        if release.tiercel["uiService"]["enabled"] != true {
            return;
        }

        let name = release.sidekick_name();
        self.unchanged
            .push(format!("Service/{name}-ui serves the web UI."));
        self.changes.push(
            "Logging in to the web UI requires HTTPS. Alerts stored in Redis are not migrated."
                .to_owned(),
        );
    }

    fn describe_aggregators(&mut self, release: &Release<'_>) {
        self.changes.push(format!(
            "StatefulSet/{}-aggregator is new. Its pods are labeled \
             app.kubernetes.io/name=tiercel.",
            release.prefix()
        ));

        let persistence = &release.tiercel["aggregator"]["persistence"];
        if persistence["enabled"] != false && persistence["storageClassName"].is_null() {
            self.changes.push(
                "The aggregators need persistent volumes. If there is no default storage class, \
                 set aggregator.persistence.storageClassName."
                    .to_owned(),
            );
        }
    }

    fn lines(&self) -> Vec<String> {
        let sections = [
            ("Installation errors:", &self.errors),
            ("What stays the same:", &self.unchanged),
            ("What changes:", &self.changes),
            ("Ignored values:", &self.ignored),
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

impl<'a> Release<'a> {
    fn read(arguments: &'a PreviewArguments) -> anyhow::Result<Self> {
        let mut converter = Converter::new(Path::new("/etc/tiercel/secrets"));
        let Input::Text(file) = Input::read(&arguments.file)? else {
            bail!("expected a YAML file, found environment variables");
        };

        // Helm prints `null` for a release that has only default values.
        let file = file.trim_start_matches(HELM_HEADING);
        let mut falco = parse_values(if file.trim() == "null" { "{}" } else { file })?;
        falco["release"] = arguments.release.as_str().into();

        // Run the conversion that the chart's pods run at startup. The pods also read variables
        // from Secrets, which aren't available here.
        let no_variables = Some(Vec::new());
        let tiercel = falco_values::convert(&falco.to_string(), no_variables, &mut converter)?;
        remove(&mut falco, "release");
        Ok(Self {
            name: &arguments.release,
            falco,
            tiercel,
            notes: converter.notes().collect(),
        })
    }

    /// Returns the values, plus those that the chart would otherwise have to infer.
    fn explicit_values(&self) -> Value {
        let mut values = self.falco.clone();
        for name in ["falcoName", "rules"] {
            values[name] = self.tiercel[name].clone();
        }
        values
    }

    /// Returns the name prefix for our Kubernetes objects.
    fn prefix(&self) -> &str {
        let name_override = self.tiercel["fullnameOverride"].as_str();
        name_override
            .filter(|name| !name.is_empty())
            .unwrap_or(self.name)
    }

    fn sidekick_name(&self) -> String {
        match self.tiercel["sidekickService"]["name"].as_str() {
            Some(name) if !name.is_empty() => name.to_owned(),
            _ if self.name.contains("falcosidekick") => self.name.to_owned(),
            _ => format!("{}-falcosidekick", self.name),
        }
    }

    /// Returns the names of the receivers converted from falcosidekick outputs.
    fn receivers(&self) -> Vec<&str> {
        let receivers = self.tiercel["aggregator"]["config"]["receivers"].as_array();
        let receivers = receivers.into_iter().flatten();
        receivers
            .filter_map(|receiver| receiver["name"].as_str())
            .filter(|name| *name != "discard")
            .collect()
    }

    /// Returns an error message for each unknown value that looks like a typo for one of our
    /// chart's values.
    fn typo_errors(&self) -> anyhow::Result<Vec<String>> {
        let defaults = parse_values(TIERCEL_VALUES)?;
        let is_known = |name: &str| name == "image" || defaults.get(name).is_some();

        let mut errors = Vec::new();
        for known_name in top_level_keys(&defaults) {
            let typo = typo_regex(known_name)?;
            for name in
                top_level_keys(&self.falco).filter(|name| !is_known(name) && typo.is_match(name))
            {
                errors.push(format!("Unknown value {name}. Did you mean {known_name}?"));
            }
        }
        Ok(errors)
    }

    fn compatibility_errors(&self) -> Vec<String> {
        let falco = &self.falco;
        let keep_falco =
            "To keep using it, run a separate Falco release that forwards alerts to Tiercel.";
        let mut errors = Vec::new();

        let plugins = falco["falco"]["load_plugins"].as_array();
        for plugin in plugins.into_iter().flatten().map(text) {
            if !REPLACED_PLUGINS.contains(&plugin.as_str()) {
                errors.push(format!(
                    "The {plugin} plugin is not supported. {keep_falco}"
                ));
            }
        }
        if falco["gvisor"]["enabled"] == true || falco["driver"]["kind"] == "gvisor" {
            errors.push(format!("gVisor is not supported. {keep_falco}"));
        }
        if falco["responseActions"]["enabled"] == true || falco["falcotalon"]["enabled"] == true {
            errors.push(
                "Falco Talon would be removed. Install it with its own chart, or set \
                 response.enabled to use the built-in response actions instead. Then unset \
                 responseActions.enabled and falcotalon.enabled."
                    .to_owned(),
            );
        }
        if self.tiercel["sidekickService"]["enabled"] == true
            && self.sidekick_name() == self.prefix()
        {
            errors.push(format!(
                "Two Services would be named {}. Set fullnameOverride to a different name.",
                self.prefix()
            ));
        }
        if let Some(path) = self.web_ui_subpath() {
            errors.push(format!(
                "The web UI Ingress uses the subpath {path}. Give the web UI its own host."
            ));
        }
        errors
    }

    /// Returns the subpath, such as `/ui`, where the Falco chart's Ingress serves the web UI.
    /// Returns `None` for the root path, or if our Ingress doesn't take over the same host.
    fn web_ui_subpath(&self) -> Option<&str> {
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

fn top_level_keys(values: &Value) -> impl Iterator<Item = &str> {
    let keys = values.as_object().into_iter().flat_map(|map| map.keys());
    keys.map(String::as_str)
}

/// Returns a regex that matches `name` with one missing letter, one extra letter, or up to two
/// consecutive wrong letters. `name` must be ASCII.
fn typo_regex(name: &str) -> Result<Regex, regex::Error> {
    let rest_from = |start: usize| escape(name.get(start..).unwrap_or_default());
    let alternatives: Vec<_> = (0..name.len())
        .map(|index| {
            let before = escape(name.get(..index).unwrap_or_default());
            let (after_one, after_two) = (rest_from(index + 1), rest_from(index + 2));
            format!("{before}(.{{0,2}}{after_one}|..{after_two})")
        })
        .collect();
    Regex::new(&format!("(?i)^({})$", alternatives.join("|")))
}
