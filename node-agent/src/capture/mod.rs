//! Sources of kernel events: the BPF programs of this host, or a capture file.

pub mod actor;
mod capability;
pub mod decode;
mod drops;
pub mod kernel;
pub mod kernel_event;
mod map_access;
mod metrics;
mod probe;
mod ring;
mod scope;
mod source;
pub mod syscall;
mod verdict;

pub use capability::{BackEnd, CapabilityMatrix, Hook, HookState, SharedCapabilities};
pub use drops::{CgroupDrops, ClassDrops, DropReport, FilteredSyscalls};
pub(crate) use kernel::BpfObjects;
pub use kernel::{
    Attachment, CGROUP_RATE_LIMIT_DEFAULT, KernelOptions, KernelSource, OpenError, ProcessIter,
    ProcessIterError, SelfProtectionLevel,
};
pub use kernel_event::{Class, KernelEvent};
pub use map_access::BpfMapError;
pub(crate) use metrics::queued_batches;
pub use probe::{FIRST_PROBE_TIMEOUT, PROBE_INTERVAL, ProbeArrivals, send_probe};
pub use scope::{Scope, ScopeError};
pub use source::{NoEvents, Progress, ReadResult, Repair, Source, SourceError};
pub use syscall::{RequiredSyscalls, reads_environment};
pub use verdict::Verdict;
