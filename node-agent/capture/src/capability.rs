//! An event source's capabilities: its kernel hooks, how each one is attached, and why it is
//! needed.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tiercel_alert::Text;

use super::{KernelEvent, ProbeArrivals};

/// How a BPF program is attached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    /// A tracepoint with typed arguments (`tp_btf`).
    Typed,
    /// A raw tracepoint (`raw_tp`). Produces the same records as [`Self::Typed`], but has more
    /// overhead.
    Raw,
    /// The lossless hook: an fentry program on the kernel's perf event path, which is never
    /// preempted.
    Fentry,
    /// Socket and packet programs attached to a cgroup.
    Cgroup,
}

impl Backend {
    /// Returns the name shown by `doctor` and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Typed => "tp_btf",
            Self::Raw => "raw_tp",
            Self::Fentry => "fentry",
            Self::Cgroup => "cgroup",
        }
    }
}

/// Whether a hook is attached, and if not, why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HookState {
    /// Loaded and attached.
    Attached(Backend),
    /// No active rule needs the hook.
    NotNeeded,
    /// Needed, but the node is missing a required feature. The message names the feature and the
    /// fix.
    Unsupported(&'static str),
    /// Needed, but loading or attaching failed for the given reason.
    Failed(String),
    /// Needed, but other software on the node interfered. The message names the cause and the fix.
    Conflict(&'static str),
}

impl HookState {
    /// All state names, as used in metrics.
    pub const NAMES: [&'static str; 7] = [
        "tp_btf",
        "raw_tp",
        "fentry",
        "cgroup",
        "not_needed",
        "unsupported",
        "failed",
    ];

    /// Returns the state's name, which is one of [`Self::NAMES`].
    pub fn name(&self) -> &'static str {
        match self {
            Self::Attached(backend) => backend.name(),
            Self::NotNeeded => "not_needed",
            Self::Unsupported(_) => "unsupported",
            Self::Failed(_) | Self::Conflict(_) => "failed",
        }
    }

    /// Returns whether the hook is needed but not attached.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Unsupported(_)) || self.has_failed()
    }

    /// Returns whether the hook is missing even though the node supports it.
    pub fn has_failed(&self) -> bool {
        matches!(self, Self::Failed(_) | Self::Conflict(_))
    }
}

impl fmt::Display for HookState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Attached(backend) => write!(f, "attached ({})", backend.name()),
            Self::NotNeeded => f.write_str("not needed"),
            Self::Unsupported(reason) | Self::Conflict(reason) => f.write_str(reason),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

/// A hook and what it captures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hook {
    /// The tracepoint name, or `dns`.
    pub name: &'static str,
    /// The events that the hook captures.
    pub purpose: &'static str,
    /// Why the hook is needed; empty if it is not needed.
    pub needed_for: String,
    /// Whether capture is useless without this hook.
    pub is_essential: bool,
    /// Names of the rules that depend on this hook's events.
    pub rules: Vec<Text>,
    pub state: HookState,
}

/// An event source's capabilities on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CapabilityMatrix {
    /// All of the source's hooks.
    pub hooks: Vec<Hook>,
    /// Capture limitations on this node, one sentence each.
    pub notes: Vec<String>,
    /// Describes a setting on this node that is known to make hooks fail, and how to change it.
    pub failure_hint: Option<String>,
    /// Whether the agent's own processes were the only ones visible on the node at the last check.
    pub sees_only_itself: bool,
    /// Whether syscalls are captured. If so, the capture self-test (probe) passes only if its test
    /// syscall also reaches detection.
    pub captures_syscalls: bool,
    pub probe_arrivals: ProbeArrivals,
    /// Digest of the loaded BPF programs; empty if there are none.
    pub bpf_programs_sha256: String,
}

impl CapabilityMatrix {
    /// Returns `true` unless a hook failed to load or attach. Unsupported hooks don't count as
    /// failed.
    pub fn has_no_failed_hooks(&self) -> bool {
        !self.hooks.iter().any(|hook| hook.state.has_failed())
    }

    /// Returns whether an essential hook is missing.
    pub fn is_missing_essential_hook(&self) -> bool {
        self.hooks
            .iter()
            .any(|hook| hook.is_essential && hook.state.is_missing())
    }

    /// Describes the events that aren't captured because of missing hooks.
    pub fn not_monitored(&self) -> impl Iterator<Item = &'static str> {
        self.hooks
            .iter()
            .filter(|hook| hook.state.is_missing())
            .map(|hook| hook.purpose)
    }

    /// Returns `NAME=STATE` for each hook, for example `sys_exit=tp_btf`.
    pub fn hook_states(&self) -> Vec<String> {
        self.hooks
            .iter()
            .map(|hook| format!("{}={}", hook.name, hook.state.name()))
            .collect()
    }
}

/// A shared handle to the current capabilities, for the modules that report them. The capabilities
/// change when rules are reloaded.
#[derive(Debug, Clone, Default)]
pub struct SharedCapabilities(Arc<Mutex<CapabilityMatrix>>);

impl SharedCapabilities {
    /// Replaces the capabilities, preserving the probe arrival times.
    pub fn publish(&self, matrix: CapabilityMatrix) {
        let mut current = self.0.lock();
        *current = CapabilityMatrix {
            probe_arrivals: current.probe_arrivals,
            ..matrix
        };
    }

    /// Records that a probe event reached detection.
    pub fn record_probe(&self, event: &KernelEvent) {
        self.0.lock().probe_arrivals.record(event, Instant::now());
    }

    pub fn get(&self) -> CapabilityMatrix {
        self.0.lock().clone()
    }
}
