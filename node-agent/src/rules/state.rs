//! The state of the rule files and rules, for `/rules`, `/readyz` and the metrics.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use serde_json::{Value, json};
use tiercel_health::State;

use super::files::FileDigest;
use super::inventory::{InactiveReason, Inventory};
use crate::clock::now;
use crate::health::components;
use crate::metrics::{gauge, gauge_with};

/// The file is active as it is on disk.
const LOADED: &str = "loaded";
/// The file is invalid or cannot be read. An earlier version is active.
const PREVIOUS_VERSION: &str = "previous_version";
/// The file is invalid. Some or all of its rules are missing.
const REJECTED: &str = "rejected";

/// Error messages by file or directory.
pub(super) type FileErrors = BTreeMap<String, Vec<String>>;

/// What is configured, and what is active.
#[derive(Debug, Clone, Default)]
pub(super) struct RulesStatus {
    /// The active files.
    pub(super) files: Vec<FileDigest>,
    /// The errors in the files on disk.
    pub(super) errors: FileErrors,
    /// The errors in the active files. There are only any if the agent was started with them.
    pub(super) active_errors: FileErrors,
    /// The number of enabled rules.
    pub(super) enabled: usize,
    /// The rules in the active files.
    pub(super) inventory: Inventory,
    /// The number of rules that are omitted because they need a plugin that is not built in or not configured.
    pub(super) without_plugin: usize,
    /// Whether rules use owners or namespaces of pods, although the agent does not ask the Kubernetes API for them.
    pub(super) lacks_owners: bool,
    /// A message for each switch that selects no rule.
    pub(super) unused_switches: Vec<String>,
}

impl RulesStatus {
    /// Returns the state of each active or invalid file.
    pub(super) fn file_states(&self) -> BTreeMap<&str, &'static str> {
        let is_active = |name: &str| {
            self.files
                .iter()
                .any(|file| Path::new(&file.name).starts_with(name))
        };
        let state = |name: &str| {
            if self.active_errors.contains_key(name) || !is_active(name) {
                REJECTED
            } else if self
                .errors
                .keys()
                .any(|invalid| Path::new(name).starts_with(invalid))
            {
                PREVIOUS_VERSION
            } else {
                LOADED
            }
        };
        let names = self
            .files
            .iter()
            .map(|file| &file.name)
            .chain(self.errors.keys());
        names.map(|name| (name.as_str(), state(name))).collect()
    }

    /// The rules have failed if none is enabled, or if some are missing because of errors.
    fn report_health(&self) {
        let errors = self.errors.values().flatten().count();
        let mut parts = vec![format!(
            "{} rules enabled, {errors} errors at the last load",
            self.enabled
        )];
        let invalid = self
            .file_states()
            .into_iter()
            .filter(|(_, state)| *state != LOADED);
        parts.extend(invalid.map(|(name, state)| format!("{name}: {state}")));
        parts.extend(
            (self.without_plugin > 0)
                .then(|| format!("{} rules lack their plugin", self.without_plugin)),
        );
        // Hosts without pods often share their rules with a cluster, and miss nothing.
        let lacks_owners =
            self.lacks_owners && std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
        parts.extend(
            lacks_owners.then(|| {
                "rules use k8smeta.*, so set containers.kubernetes_api.enabled".to_owned()
            }),
        );
        parts.extend(self.unused_switches.clone());
        let state = if self.enabled == 0 || !self.active_errors.is_empty() {
            State::Failed
        } else if errors > 0
            || self.without_plugin > 0
            || lacks_owners
            || !self.unused_switches.is_empty()
        {
            State::Degraded
        } else {
            State::Ok
        };
        components().set("rules", state, &parts.join(", "));
    }

    fn publish(&self) {
        self.report_health();
        gauge("tiercel_agent_rules_enabled", "Enabled rules.").set(self.enabled as f64);
        let states = self.file_states();
        for state in [LOADED, PREVIOUS_VERSION, REJECTED] {
            let files = states.values().filter(|it| **it == state).count();
            gauge_with(
                "tiercel_agent_rule_files",
                "Rule files, by state.",
                &[("state", state)],
            )
            .set(files as f64);
        }
        for (reason, name) in InactiveReason::ALL {
            let rules = self
                .inventory
                .inactive
                .values()
                .filter(|it| **it == reason)
                .count();
            gauge_with(
                "tiercel_agent_rules_inactive",
                "Rules that cannot match, by reason.",
                &[("reason", name)],
            )
            .set(rules as f64);
        }
    }
}

/// The latest status, shared by the reloader and the status server.
#[derive(Debug, Clone, Default)]
pub struct RulesState(Arc<ArcSwap<RulesStatus>>);

impl RulesState {
    /// Replaces the status and updates the metrics.
    pub(super) fn replace(&self, status: &RulesStatus) {
        status.publish();
        let previous = self.0.swap(Arc::new(status.clone()));
        if previous.files != status.files {
            publish_files(&status.files, &previous.files);
        }
    }

    /// Returns the body of `/rules`.
    pub fn to_json(&self) -> Value {
        let status = self.0.load();
        let file = |(name, state): (&str, &str)| {
            let sha256 = status
                .files
                .iter()
                .find(|file| file.name == name)
                .map(|file| &file.sha256);
            let errors = status.errors.get(name).cloned().unwrap_or_default();
            json!({"name": name, "state": state, "sha256": sha256, "errors": errors})
        };
        json!({
            "sha256": status.inventory.sha256,
            "files": status.file_states().into_iter().map(file).collect::<Vec<_>>(),
            "active": status.inventory.active.iter().map(|(name, _)| name).collect::<Vec<_>>(),
            "inactive": status.inventory.inactive,
        })
    }
}

/// Publishes the loaded files, and marks the previous ones as no longer loaded.
fn publish_files(loaded: &[FileDigest], previous: &[FileDigest]) {
    gauge(
        "falcosecurity_falco_reload_timestamp_nanoseconds",
        "Time of the last load of the rules.",
    )
    .set(now().0 as f64);
    for (files, value) in [(previous, 0.0), (loaded, 1.0)] {
        for FileDigest { name, sha256 } in files {
            let labels = [("file_name", name.clone()), ("sha256", sha256.clone())];
            let description = "1 for each loaded rule file, 0 for earlier versions.";
            gauge_with(
                "falcosecurity_falco_sha256_rules_files_info",
                description,
                &labels,
            )
            .set(value);
        }
    }
}
