//! Sources of kernel events: the BPF programs of this host, or a capture file.
//!
//! [`KernelSource`] loads the BPF programs as [`KernelOptions`] specifies, attaches the hooks and
//! kernel filters for the [`RequiredSyscalls`], and decodes ring buffer records into
//! [`KernelEvent`]s. The [`actor`] reads any [`Source`] and forwards its events in batches.
//! [`CapabilityMatrix`] and [`Verdict`] tell what is being captured, and [`DropReport`] what was lost.
//!
//! No other agent crate uses aya, so this one also wraps the BPF programs for [`SelfProtection`],
//! network [`Isolation`] and process listing ([`ProcessIter`]).

pub mod actor;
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

pub use capability::{BackEnd, CapabilityMatrix, Hook, HookState, SharedCapabilities};
pub use drops::{CgroupDrops, ClassDrops, DropReport, FilteredSyscalls};
pub use kernel::isolation::{Isolation, Links};
pub use kernel::self_protection::{
    SelfProtection, SelfProtectionError, SelfProtectionPrograms, pinned_signal,
};
pub use kernel::{
    Attachment, BpfObjects, CGROUP_RATE_LIMIT_DEFAULT, EnforcementError, KernelOptions,
    KernelSource, OpenError, ProcessIter, ProcessIterError, SelfProtectionLevel,
};
pub use kernel_event::{Class, KernelEvent};
pub use map_access::BpfMapError;
pub use metrics::queued_batches;
pub use probe::{FIRST_PROBE_TIMEOUT, ProbeArrivals};
pub use scope::{Scope, ScopeError};
pub use source::{NoEvents, Progress, ReadResult, Repair, Source, SourceError};
pub use syscall::{RequiredSyscalls, kind_of, reads_environment, recorded_kinds};
pub use verdict::Verdict;
