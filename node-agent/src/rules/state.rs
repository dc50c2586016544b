//! Reports the status of rules and rule files through `/rules`, `/readyz` and metrics.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::{Value, json};
use tiercel_agent_host::clock::now;
use tiercel_agent_host::health::{Check, components};
use tiercel_agent_host::metrics::{gauge, gauge_with};
use tiercel_health::State;

use super::files::FileDigest;
use super::inventory::{InactiveReason, Inventory};

/// The version on disk is active.
const LOADED: &str = "loaded";
/// The file is invalid or cannot be read. An earlier version is active.
const PREVIOUS_VERSION: &str = "previous_version";
/// The file is invalid. Some or all of its rules are missing.
const REJECTED: &str = "rejected";

/// Error messages by file or directory.
pub(super) type FileErrors = BTreeMap<String, Vec<String>>;

/// The status of the configured and active rules.
#[derive(Debug, Clone, Default)]
pub(super) struct RulesStatus {
    /// The active files.
    pub(super) files: Vec<FileDigest>,
    /// The errors in the files on disk.
    pub(super) errors: FileErrors,
    /// The errors in the active files. Files with errors can be activated at startup, but never by
    /// a reload.
    pub(super) active_errors: FileErrors,
    /// The number of enabled rules.
    pub(super) enabled: usize,
    /// The rules in the active files.
    pub(super) inventory: Inventory,
    /// The number of rules that are omitted because they need a plugin that is not built in or not
    /// configured.
    pub(super) rules_without_plugin: usize,
    /// Whether rules need pod owner or namespace metadata while the Kubernetes API is disabled.
    pub(super) is_pod_metadata_missing: bool,
    /// Warnings about settings that have no effect, such as overrides that match no rules.
    pub(super) config_warnings: Vec<String>,
}

impl RulesStatus {
    /// Returns the state of each active or invalid file.
    pub(super) fn file_states(&self) -> BTreeMap<&str, &'static str> {
        let names = self
            .files
            .iter()
            .map(|file| &file.name)
            .chain(self.errors.keys());
        names
            .map(|name| (name.as_str(), self.file_state(name)))
            .collect()
    }

    /// Returns the state of a file or directory.
    fn file_state(&self, name: &str) -> &'static str {
        let is_active = self
            .files
            .iter()
            .any(|file| Path::new(&file.name).starts_with(name));
        let is_invalid_on_disk = self
            .errors
            .keys()
            .any(|invalid| Path::new(name).starts_with(invalid));

        if self.active_errors.contains_key(name) || !is_active {
            REJECTED
        } else if is_invalid_on_disk {
            PREVIOUS_VERSION
        } else {
            LOADED
        }
    }

    /// Updates the `rules` health component, which fails if no rules are enabled or if errors left
    /// some rules unloaded.
    fn report_health(&self) {
        let errors = self.errors.values().flatten().count();
        let mut parts = vec![format!(
            "rules enabled: {}, errors in the last load: {errors}",
            self.enabled
        )];
        for (name, state) in self.file_states() {
            if state != LOADED {
                parts.push(format!("{name}: {state}"));
            }
        }
        if self.rules_without_plugin > 0 {
            parts.push(format!(
                "rules that need a missing plugin: {}",
                self.rules_without_plugin
            ));
        }
        // Missing `k8smeta.*` fields only matter on Kubernetes. Other hosts often share the same
        // rule files but have no pods to match.
        let needs_kubernetes_api =
            self.is_pod_metadata_missing && std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
        if needs_kubernetes_api {
            parts.push(
                "rules use k8smeta.*, which requires containers.kubernetes_api.enabled".to_owned(),
            );
        }
        parts.extend(self.config_warnings.clone());

        let state = if self.enabled == 0 || !self.active_errors.is_empty() {
            State::Failed
        } else if errors > 0
            || self.rules_without_plugin > 0
            || needs_kubernetes_api
            || !self.config_warnings.is_empty()
        {
            State::Degraded
        } else {
            State::Ok
        };
        components().set(Check::Rules, state, &parts.join(", "));
    }

    /// Publishes rule health and metrics.
    fn publish(&self) {
        self.report_health();
        gauge("tiercel_agent_rules_enabled", "Enabled rules.").set(self.enabled as f64);

        let states = self.file_states();
        for state in [LOADED, PREVIOUS_VERSION, REJECTED] {
            let files = states.values().filter(|other| **other == state).count();
            gauge_with(
                "tiercel_agent_rule_files",
                "Rule files, by state.",
                &[("state", state)],
            )
            .set(files as f64);
        }

        for (reason, name) in InactiveReason::ALL {
            let reasons = self.inventory.inactive.values();
            let rules = reasons.filter(|other| **other == reason).count();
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
pub struct SharedRulesStatus(Arc<ArcSwap<RulesStatus>>);

impl SharedRulesStatus {
    /// Replaces the status and updates the metrics.
    pub(super) fn replace(&self, status: &RulesStatus) {
        status.publish();
        let previous = self.0.swap(Arc::new(status.clone()));
        if previous.files != status.files {
            gauge(
                "falcosecurity_falco_reload_timestamp_nanoseconds",
                "Timestamp of the last rule load.",
            )
            .set(now().0 as f64);
        }
    }

    /// Renders the active files' hashes for `/metrics`. The global recorder never drops a series,
    /// so it would accumulate one for every version of every file.
    pub fn render_file_metrics(&self) -> String {
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            for FileDigest { name, sha256 } in &self.0.load().files {
                gauge_with(
                    "falcosecurity_falco_sha256_rules_files_info",
                    "1 for each loaded rule file.",
                    &[("file_name", name.clone()), ("sha256", sha256.clone())],
                )
                .set(1.0);
            }
        });
        recorder.handle().render()
    }

    /// Returns the body of `/rules`.
    pub fn to_json(&self) -> Value {
        let status = self.0.load();
        let mut files = Vec::new();
        for (name, state) in status.file_states() {
            let active = status.files.iter().find(|file| file.name == name);
            let sha256 = active.map(|file| &file.sha256);
            let errors = status.errors.get(name).cloned().unwrap_or_default();
            files.push(json!({"name": name, "state": state, "sha256": sha256, "errors": errors}));
        }

        json!({
            "sha256": status.inventory.sha256,
            "files": files,
            "active": status.inventory.active.iter().map(|(name, _)| name).collect::<Vec<_>>(),
            "inactive": status.inventory.inactive,
        })
    }
}
