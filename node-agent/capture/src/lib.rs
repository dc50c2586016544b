//! Kernel event sources: live BPF programs or a capture file.
//!
//! [`KernelSource`] loads the BPF programs according to [`KernelOptions`], attaches the hooks and
//! kernel filters for the [`RequiredSyscalls`], and decodes ring buffer records into
//! [`KernelEvent`]s. The [`actor`] reads from any [`Source`] and forwards its events in batches.
//! [`CapabilityMatrix`] and [`Verdict`] describe what is being captured, and [`DropReport`] counts
//! what was lost.
//!
//! This is the only agent crate that uses aya, so it also wraps the BPF programs for
//! [`SelfProtection`], network [`Isolation`] and process listing ([`ProcessIter`]).
//!
//! # Modules
//!
//! - `kernel` loads and attaches the programs. `kernel/enforcement.rs` optionally uses BPF LSM to
//!   deny access to the agent.
//! - `syscall` selects the syscalls that the rules need and compiles their kernel filters.
//! - `ring` merges the ring buffers in timestamp order, and `decode` parses their records.
//! - `probe` sends test events through the entire capture path.
//! - `verdict` assesses capture health for `doctor`, `/readyz` and the cluster.

pub mod actor;
mod bpf_commands;
mod capability;
mod decode;
mod drops;
mod kernel;
pub mod kernel_event;
mod map_access;
mod metrics;
mod probe;
mod ring;
mod scope;
mod source;
mod syscall;
mod verdict;

pub use capability::{Backend, CapabilityMatrix, Hook, HookState, SharedCapabilities};
pub use drops::{CgroupDrops, ClassDrops, DropReport, FilteredSyscalls};
pub use kernel::isolation::{Isolation, Links};
pub use kernel::self_protection::{
    SelfProtection, SelfProtectionError, SelfProtectionPrograms, pinned_signal,
};
pub use kernel::{
    Attachment, BpfObjects, CGROUP_RATE_LIMIT_DEFAULT, EnforcementError, KernelOptions,
    KernelSource, LosslessError, OpenError, PerfEvents, ProcessIter, ProcessIterError,
    SelfProtectionLevel,
};
pub use kernel_event::{Class, KernelEvent};
pub use map_access::BpfMapError;
pub use probe::{FIRST_PROBE_TIMEOUT, ProbeArrivals};
pub use scope::{Scope, ScopeError};
pub use source::{NoEvents, Progress, ReadResult, Repair, Source, SourceError};
pub use syscall::{RequiredSyscalls, capturable_kinds, reads_environment, syscall_kind};
pub use verdict::Verdict;
