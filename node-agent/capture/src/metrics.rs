//! Capture metrics: events recorded, filtered and dropped by the BPF programs.

use std::collections::HashMap;

use metrics::Counter;
use tiercel_agent_host::metrics::{counter, counter_with, gauge_with};

use super::{CapabilityMatrix, Class, DropReport, HookState};

/// Event classes and their `class` label values.
const CLASSES: [(Class, &str); 3] = [
    (Class::Critical, "critical"),
    (Class::Normal, "normal"),
    (Class::Bulk, "bulk"),
];

/// Values for the `drop` label in Falco's metrics. The first three correspond to [`CLASSES`], and
/// the rest always report 0.
const FALCO_DROPS: [&str; 8] = [
    "execve",
    "other_interest",
    "open",
    "clone_fork",
    "connect",
    "dir_file",
    "close",
    "proc",
];

/// Event source metrics.
#[derive(Debug)]
pub(super) struct CaptureMetrics {
    captured: Counter,
    dropped: Counter,
    /// Captured and dropped events by CPU.
    by_cpu: HashMap<u16, [Counter; 2]>,
    captured_by_class: [Counter; 3],
    dropped_by_class: [Counter; 3],
    falco_dropped: [Counter; 8],
    dropped_malformed: Counter,
    dropped_rate_limited: Counter,
    dropped_skipped: Counter,
    processes_untracked: Counter,
    connections_unmeasured: Counter,
    filtered_by_values: Counter,
    filtered_by_path: Counter,
}

impl Default for CaptureMetrics {
    fn default() -> Self {
        // These Falco counters are always 0, because Tiercel records events only on syscall exit
        // and writes them directly to the ring buffer.
        for drop in FALCO_DROPS {
            falco_dropped_counter("enter", drop).absolute(0);
        }
        counter("falcosecurity_scap_n_drops_scratch_map_total", "Always 0.").absolute(0);

        Self {
            captured: counter(
                "falcosecurity_scap_n_evts_total",
                "Events recorded by the kernel programs, including dropped ones.",
            ),
            dropped: counter(
                "falcosecurity_scap_n_drops_total",
                "Events dropped before detection.",
            ),
            by_cpu: HashMap::new(),
            captured_by_class: CLASSES.map(|(_, name)| captured_counter(name)),
            dropped_by_class: CLASSES.map(|(_, name)| dropped_counter(name)),
            falco_dropped: FALCO_DROPS.map(|drop| falco_dropped_counter("exit", drop)),
            dropped_malformed: dropped_counter("malformed"),
            dropped_rate_limited: dropped_counter("rate_limited"),
            dropped_skipped: dropped_counter("skipped"),
            processes_untracked: counter(
                "tiercel_agent_processes_untracked_total",
                "Processes in capture.scope that are not monitored because the scope table is full.",
            ),
            connections_unmeasured: counter(
                "tiercel_agent_connections_unmeasured_total",
                "Outbound TCP connections whose bytes are not counted because too many were open.",
            ),
            filtered_by_values: filtered_counter("values"),
            filtered_by_path: filtered_counter("path"),
        }
    }
}

impl CaptureMetrics {
    /// Publishes a report's cumulative counts.
    pub(super) fn publish(&mut self, report: &DropReport) {
        self.captured.absolute(report.captured());
        self.dropped
            .absolute(report.undelivered() + report.malformed + report.skipped);

        for (index, (class, _)) in CLASSES.into_iter().enumerate() {
            let per_cpu = report.classes.iter().filter(|counts| counts.class == class);
            let captured = per_cpu.clone().map(|counts| counts.captured).sum();
            let dropped = per_cpu.map(|counts| counts.dropped).sum();
            self.captured_by_class[index].absolute(captured);
            self.dropped_by_class[index].absolute(dropped);
            self.falco_dropped[index].absolute(dropped);
        }

        self.dropped_malformed.absolute(report.malformed);
        self.dropped_rate_limited.absolute(report.rate_limited());
        self.dropped_skipped.absolute(report.skipped);
        self.processes_untracked.absolute(report.untracked);
        self.connections_unmeasured
            .absolute(report.unmeasured_connections);
        self.filtered_by_values.absolute(report.filtered.values);
        self.filtered_by_path.absolute(report.filtered.path);
        self.publish_by_cpu(report);
    }

    fn publish_by_cpu(&mut self, report: &DropReport) {
        let mut sums: HashMap<u16, [u64; 2]> = HashMap::new();
        for counts in &report.classes {
            let [captured, dropped] = sums.entry(counts.cpu).or_default();
            *captured += counts.captured;
            *dropped += counts.dropped + counts.rate_limited;
        }

        for (cpu, [captured, dropped]) in sums {
            let [captured_total, dropped_total] =
                self.by_cpu.entry(cpu).or_insert_with(|| cpu_counters(cpu));
            captured_total.absolute(captured);
            dropped_total.absolute(dropped);
        }
    }
}

fn captured_counter(class: &'static str) -> Counter {
    counter_with(
        "tiercel_agent_events_captured_total",
        "Events recorded by the kernel programs, including dropped ones, by class.",
        &[("class", class)],
    )
}

fn dropped_counter(class: &'static str) -> Counter {
    counter_with(
        "tiercel_agent_events_dropped_total",
        "Events dropped before detection, by class. Includes rate_limited (bulk events over their \
         cgroup's rate limit), malformed (records that could not be decoded) and skipped (BPF \
         program runs that the kernel skipped and no standby recovered).",
        &[("class", class)],
    )
}

fn filtered_counter(reason: &'static str) -> Counter {
    counter_with(
        "tiercel_agent_syscalls_filtered_total",
        "System calls excluded in the kernel because no rule can match them, by reason.",
        &[("reason", reason)],
    )
}

fn falco_dropped_counter(dir: &'static str, drop: &'static str) -> Counter {
    counter_with(
        "falcosecurity_scap_n_drops_buffer_total",
        "Events dropped because a ring buffer was full. The drop label is execve for critical \
         events, other_interest for normal events and open for bulk events.",
        &[("dir", dir), ("drop", drop)],
    )
}

/// Returns one CPU's captured and dropped event counters.
fn cpu_counters(cpu: u16) -> [Counter; 2] {
    let labels = [("cpu", cpu.to_string())];
    [
        counter_with(
            "falcosecurity_scap_n_evts_cpu_total",
            "Events recorded on this CPU.",
            &labels,
        ),
        counter_with(
            "falcosecurity_scap_n_drops_cpu_total",
            "Events dropped on this CPU.",
            &labels,
        ),
    ]
}

/// Publishes the state of each hook.
pub(super) fn publish_hooks(capabilities: &CapabilityMatrix) {
    for hook in &capabilities.hooks {
        for state in HookState::NAMES {
            let labels = [("hook", hook.name), ("state", state)];
            let gauge = gauge_with(
                "tiercel_agent_hook_state",
                "Hook state: 1 for the current state, 0 for all others.",
                &labels,
            );
            gauge.set(if hook.state.name() == state { 1.0 } else { 0.0 });
        }
    }
}
