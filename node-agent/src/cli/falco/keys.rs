//! Reads `falco.yaml` values and tracks which ones were used, so that we can warn about settings
//! that have no effect.

use std::cell::RefCell;
use std::collections::BTreeSet;

use anyhow::{anyhow, bail};
use serde_json::Value;

/// Default values from Falco's stock `falco.yaml`, as space-separated `key=value` pairs. The list
/// covers keys that the agent might not read. An unread key that still has its default value
/// doesn't trigger a warning, because the user didn't choose that value.
pub(super) const DEFAULTS: &str = "base_syscalls.all=false base_syscalls.custom_set= base_syscalls.repair=false \
    buffer_format_base64=false buffered_outputs=false capture.default_duration=5000 capture.enabled=false capture.mode=rules \
    capture.path_prefix=/tmp/falco engine.ebpf.buf_size_preset=4 engine.ebpf.drop_failed_exit=false engine.gvisor.config= \
    engine.gvisor.root= engine.kmod.buf_size_preset=4 engine.kmod.drop_failed_exit=false engine.modern_ebpf.buf_size_preset=4 \
    engine.modern_ebpf.cpus_for_each_buffer=2 engine.modern_ebpf.disable_iterators=false \
    engine.modern_ebpf.drop_failed_exit=false engine.replay.capture_file= falco_libs.snaplen=80 \
    falco_libs.thread_table_auto_purging_interval_s=300 falco_libs.thread_table_auto_purging_thread_timeout_s=300 \
    falco_libs.thread_table_size=262144 file_output.filename=./events.txt file_output.keep_alive=false \
    grpc.bind_address=unix:///run/falco/falco.sock grpc.enabled=false grpc.threadiness=0 grpc_output.enabled=false \
    http_output.ca_bundle= http_output.ca_cert= http_output.ca_path=/etc/ssl/certs \
    http_output.client_cert=/etc/ssl/certs/client.crt http_output.client_key=/etc/ssl/certs/client.key \
    http_output.compress_uploads=false http_output.echo=false http_output.insecure=false http_output.keep_alive=false \
    http_output.max_consecutive_timeouts=5 http_output.mtls=false http_output.url= http_output.user_agent=falcosecurity/falco \
    libs_logger.enabled=true libs_logger.severity=info log_syslog=true metrics.convert_memory_to_mb=true \
    metrics.include_empty_values=false metrics.interval=1h metrics.jemalloc_stats_enabled=false \
    metrics.kernel_event_counters_enabled=true metrics.kernel_event_counters_per_cpu_enabled=false \
    metrics.kernel_iter_event_counters_enabled=true metrics.libbpf_stats_enabled=true metrics.output_file= \
    metrics.output_rule=true metrics.plugins_metrics_enabled=true metrics.resource_utilization_enabled=true \
    metrics.rules_counters_enabled=true metrics.state_counters_enabled=true output_timeout=2000 outputs_queue.capacity=0 \
    plugins.init_config= plugins.init_config.engines.bpm.enabled=true plugins.init_config.engines.libvirt_lxc.enabled=true \
    plugins.init_config.engines.lxc.enabled=true plugins.init_config.hooks=create plugins.init_config.with_size=false plugins.library_path=libcontainer.so \
    plugins.library_path=libjson.so plugins.library_path=libk8saudit.so plugins.library_path=libk8smeta.so \
    plugins_hostinfo=true program_output.keep_alive=false program_output.program=jq* \
    syscall_event_timeouts.max_consecutives=1000 webserver.k8s_healthz_endpoint=/healthz webserver.listen_address=0.0.0.0 \
    webserver.listen_port=8765 webserver.prometheus_metrics_enabled=false webserver.ssl_certificate=/etc/falco/falco.pem \
    webserver.ssl_enabled=false webserver.threadiness=0";

/// Tracks which values were read, and collects warnings. Values are identified by their memory
/// address.
#[derive(Default)]
pub(super) struct Usage {
    read: RefCell<BTreeSet<usize>>,
    warnings: RefCell<Vec<String>>,
}

impl Usage {
    /// Returns all warnings, including one for each unread value. The warnings omit the values,
    /// which may be secrets.
    pub(super) fn finish(self, tree: &Value) -> Vec<String> {
        self.warn_unread("", tree);
        self.warnings.into_inner()
    }

    /// Adds a warning for each unread scalar in `value`, which is at `path` in the tree.
    fn warn_unread(&self, path: &str, value: &Value) {
        match value {
            _ if self.read.borrow().contains(&address(value)) => {}
            Value::Null => {}
            Value::Array(items) => items.iter().for_each(|item| self.warn_unread(path, item)),
            Value::Object(entries) => {
                for (key, entry) in entries {
                    self.warn_unread(format!("{path}.{key}").trim_start_matches('.'), entry);
                }
            }
            Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                self.warnings
                    .borrow_mut()
                    .extend(unread_key_warning(path, &scalar(value).unwrap_or_default()));
            }
        }
    }
}

/// Returns the warning for an unread key, or `None` if the key has Falco's default value.
fn unread_key_warning(path: &str, value: &str) -> Option<String> {
    let mut defaults = DEFAULTS
        .split(' ')
        .filter_map(|entry| entry.strip_prefix(path)?.strip_prefix('='))
        .peekable();
    if defaults.peek().is_none() {
        return Some(format!(
            "{path} has no effect: the key is unknown, misspelled or of the wrong type"
        ));
    }

    // `program_output.program` defaults to a long example command, which `DEFAULTS` abbreviates as
    // `jq*`.
    let is_example = |default: &str| default == "jq*" && value.ends_with("/services/XXX");
    let is_default = defaults.any(|default| default == value || is_example(default));
    (!is_default).then(|| {
        format!("{path} has no effect: it is not supported, or its section is not enabled")
    })
}

fn address(value: &Value) -> usize {
    std::ptr::from_ref(value).addr()
}

/// A configuration subtree that records which values are read. Scalars may be typed (from a file)
/// or strings (from `-o`).
#[derive(Clone, Copy)]
pub(super) struct Keys<'a> {
    pub(super) tree: &'a Value,
    pub(super) usage: &'a Usage,
}

impl<'a> Keys<'a> {
    /// Returns the subtree at a dotted path, unless it is missing or null.
    pub(super) fn get(self, path: &str) -> Option<Self> {
        let found = path
            .split('.')
            .try_fold(self.tree, |value, key| value.get(key));
        found
            .filter(|value| !value.is_null())
            .map(|tree| Self { tree, ..self })
    }

    /// Returns the entire subtree and marks it as read.
    pub(super) fn take(self) -> &'a Value {
        self.usage.read.borrow_mut().insert(address(self.tree));
        self.tree
    }

    pub(super) fn warn(self, warning: String) {
        self.usage.warnings.borrow_mut().push(warning);
    }

    /// If this value is a scalar, marks it as read and returns it as a string.
    pub(super) fn scalar(self) -> Option<String> {
        scalar(self.tree).and_then(|_| scalar(self.take()))
    }

    pub(super) fn string(self, path: &str) -> Option<String> {
        self.get(path)?.scalar()
    }

    pub(super) fn boolean(self, path: &str, default: bool) -> anyhow::Result<bool> {
        let Some(text) = self.string(path) else {
            return Ok(default);
        };
        match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "y" => Ok(true),
            "false" | "no" | "off" | "n" => Ok(false),
            _ => bail!("{path}: expected true or false, found `{text}`"),
        }
    }

    pub(super) fn number<T: std::str::FromStr>(self, path: &str, default: T) -> anyhow::Result<T> {
        let Some(text) = self.string(path) else {
            return Ok(default);
        };
        text.parse()
            .map_err(|_| anyhow!("{path}: expected a number, found `{text}`"))
    }

    /// Returns the items of a list. A single value is treated as a one-item list.
    pub(super) fn list(self, path: &str) -> Vec<Self> {
        let Some(found) = self.get(path) else {
            return Vec::new();
        };
        found.tree.as_array().map_or_else(
            || vec![found],
            |items| items.iter().map(|tree| Self { tree, ..self }).collect(),
        )
    }

    pub(super) fn strings(self, path: &str) -> Vec<String> {
        self.list(path)
            .into_iter()
            .filter_map(Self::scalar)
            .collect()
    }

    /// Returns the entries of this mapping whose values are scalars.
    pub(super) fn entries(self) -> impl Iterator<Item = (&'a str, String)> {
        let entries = self.tree.as_object().into_iter().flatten();
        entries.filter_map(move |(key, tree)| Some((key.as_str(), Self { tree, ..self }.scalar()?)))
    }
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}
