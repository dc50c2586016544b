//! Capabilities of a source: its hooks, how each is attached, and which system calls need it.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// How a BPF program is attached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackEnd {
    /// A tracepoint with typed arguments (`tp_btf`).
    Typed,
    /// A raw tracepoint (`raw_tp`): the same records at a higher cost.
    Raw,
}

impl BackEnd {
    /// Returns libbpf's name of the program type.
    pub fn name(self) -> &'static str {
        match self {
            Self::Typed => "tp_btf",
            Self::Raw => "raw_tp",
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
    /// Needed, but loading or attaching failed; the text is the reason.
    Failed(String),
}

impl HookState {
    /// All state names, as used in metrics.
    pub const NAMES: [&'static str; 4] = ["tp_btf", "raw_tp", "not_needed", "failed"];

    /// Returns the name of this state; it is in [`Self::NAMES`].
    pub fn name(&self) -> &'static str {
        match self {
            Self::Attached(back_end) => back_end.name(),
            Self::NotNeeded => "not_needed",
            Self::Failed(_) => "failed",
        }
    }
}

impl fmt::Display for HookState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Attached(back_end) => write!(f, "attached ({})", back_end.name()),
            Self::NotNeeded => f.write_str("not needed"),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

/// A hook and what it captures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hook {
    /// Name of the tracepoint.
    pub name: &'static str,
    /// The events that the hook captures.
    pub purpose: &'static str,
    /// Why the hook is needed; empty if it is not needed.
    pub needed_for: String,
    pub state: HookState,
}

/// Capabilities of a source on this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CapabilityMatrix {
    /// All hooks of this source.
    pub hooks: Vec<Hook>,
    /// Limitations of this host, one sentence each.
    pub notes: Vec<String>,
    /// Digest of the loaded BPF programs; empty if there are none.
    pub programs_sha256: String,
}

impl CapabilityMatrix {
    /// Returns whether every hook that is needed is attached.
    pub fn is_complete(&self) -> bool {
        !self
            .hooks
            .iter()
            .any(|hook| matches!(hook.state, HookState::Failed(_)))
    }

    /// Returns the number of attached hooks.
    pub fn attached(&self) -> usize {
        self.hooks
            .iter()
            .filter(|hook| matches!(hook.state, HookState::Attached(_)))
            .count()
    }

    /// Returns what is not captured because hooks failed.
    pub fn not_monitored(&self) -> impl Iterator<Item = &'static str> {
        self.hooks
            .iter()
            .filter(|hook| matches!(hook.state, HookState::Failed(_)))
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
    /// Replaces the capabilities.
    pub fn publish(&self, matrix: CapabilityMatrix) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = matrix;
    }

    pub fn get(&self) -> CapabilityMatrix {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}
