//! Capabilities of a source: its hooks, how each is attached, and which system calls need it.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tiercel_alert::Text;

use super::{KernelEvent, ProbeArrivals};

/// How a BPF program is attached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackEnd {
    /// A tracepoint with typed arguments (`tp_btf`).
    Typed,
    /// A raw tracepoint (`raw_tp`): the same records at a higher cost.
    Raw,
    /// A tracepoint through a perf event, whose program the kernel cannot preempt.
    PerfEvent,
    /// Programs on the sockets and packets of a cgroup.
    Cgroup,
}

impl BackEnd {
    /// Returns the name that `doctor` and the metrics show.
    pub fn name(self) -> &'static str {
        match self {
            Self::Typed => "tp_btf",
            Self::Raw => "raw_tp",
            Self::PerfEvent => "perf_event",
            Self::Cgroup => "cgroup",
        }
    }
}

/// Whether a hook is attached, and if not, why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HookState {
    /// Loaded and attached.
    Attached(BackEnd),
    /// No active rule needs the hook.
    NotNeeded,
    /// Needed, but the node lacks a feature for it; the text says which, and what to do.
    Unsupported(&'static str),
    /// Needed, but loading or attaching failed; the text is the reason.
    Failed(String),
}

impl HookState {
    /// All state names, as used in metrics.
    pub const NAMES: [&'static str; 7] = [
        "tp_btf",
        "raw_tp",
        "perf_event",
        "cgroup",
        "not_needed",
        "unsupported",
        "failed",
    ];

    /// Returns the name of this state; it is in [`Self::NAMES`].
    pub fn name(&self) -> &'static str {
        match self {
            Self::Attached(back_end) => back_end.name(),
            Self::NotNeeded => "not_needed",
            Self::Unsupported(_) => "unsupported",
            Self::Failed(_) => "failed",
        }
    }

    /// Returns whether the hook is needed and not attached.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Unsupported(_) | Self::Failed(_))
    }
}

impl fmt::Display for HookState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Attached(back_end) => write!(f, "attached ({})", back_end.name()),
            Self::NotNeeded => f.write_str("not needed"),
            Self::Unsupported(reason) => f.write_str(reason),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

/// A hook and what it captures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hook {
    /// Name of the tracepoint, or `dns`.
    pub name: &'static str,
    /// The events that the hook captures.
    pub purpose: &'static str,
    /// Why the hook is needed; empty if it is not needed.
    pub needed_for: String,
    /// Whether capture is useless without this hook.
    pub is_essential: bool,
    /// The names of the rules that evaluate events of this hook.
    pub rules: Vec<Text>,
    pub state: HookState,
}

/// Capabilities of a source on this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CapabilityMatrix {
    /// All hooks of this source.
    pub hooks: Vec<Hook>,
    /// Limitations of this host, one sentence each.
    pub notes: Vec<String>,
    /// The setting of this host that is known to make hooks fail, and how to change it.
    pub obstacle: Option<String>,
    /// Whether the node had no processes other than those of the agent, when that was last checked.
    pub sees_only_itself: bool,
    /// Whether system calls are captured. If so, a probe passes only if its system call arrives
    /// too.
    pub captures_syscalls: bool,
    pub probe: ProbeArrivals,
    /// Digest of the loaded BPF programs; empty if there are none.
    pub bpf_programs_sha256: String,
}

impl CapabilityMatrix {
    /// Returns whether no hook has failed.
    pub fn is_complete(&self) -> bool {
        !self
            .hooks
            .iter()
            .any(|hook| matches!(hook.state, HookState::Failed(_)))
    }

    /// Returns whether an essential hook is missing.
    pub fn lacks_essential_hook(&self) -> bool {
        self.hooks
            .iter()
            .any(|hook| hook.is_essential && hook.state.is_missing())
    }

    /// Returns what is not captured because hooks are missing.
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

/// The current capabilities, shared with the modules that report them. They change when rules are
/// reloaded.
#[derive(Debug, Clone, Default)]
pub struct SharedCapabilities(Arc<Mutex<CapabilityMatrix>>);

impl SharedCapabilities {
    /// Replaces the capabilities, but keeps the arrivals of probes.
    pub fn publish(&self, matrix: CapabilityMatrix) {
        let mut current = self.0.lock();
        *current = CapabilityMatrix {
            probe: current.probe,
            ..matrix
        };
    }

    /// Notes that an event of a probe has reached detection.
    pub fn note_probe(&self, event: &KernelEvent) {
        self.0.lock().probe.note(event, Instant::now());
    }

    pub fn get(&self) -> CapabilityMatrix {
        self.0.lock().clone()
    }
}
