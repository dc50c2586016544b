//! Errors that prevent kernel event capture from starting.

use aya::EbpfError;

use crate::map_access::BpfMapError;
use crate::scope::ScopeError;

/// [`KernelSource::open`](super::KernelSource::open) failed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The kernel doesn't support BPF ring buffers.
    #[error(
        "failed to start capture: the kernel does not support BPF ring buffers; upgrade to Linux \
         5.8 or later, or to a distribution with backported support, such as RHEL 8.5"
    )]
    NoRingBuffers,
    /// The kernel has no BTF.
    #[error(
        "failed to start capture: the kernel has no BTF (/sys/kernel/btf/vmlinux is missing); use \
         a kernel built with CONFIG_DEBUG_INFO_BTF=y, the default in all current distributions; in \
         a container, mount /sys"
    )]
    NoBtf,
    /// The kernel's BTF could not be read.
    #[error("failed to read kernel BTF")]
    Btf(#[source] aya::BtfError),
    /// The agent has insufficient privileges to load BPF programs.
    #[error(
        "failed to start capture: not permitted to load BPF programs; run as root or with CAP_BPF \
         and CAP_PERFMON, and allow the bpf syscall in seccomp, AppArmor and SELinux"
    )]
    NotAllowed,
    /// The node is itself a container, and the agent can't determine which processes belong to it.
    #[error(
        "failed to start capture: this node has its own PID namespace, which the agent is not \
         allowed to read; share that namespace (hostPID: true) or grant the SYS_PTRACE capability"
    )]
    HiddenPidNamespace,
    /// The BPF maps exceed the locked memory limit. The message explains the fix.
    #[error("failed to start capture: {0}")]
    LockedMemory(String),
    /// The kernel or aya rejected the object file.
    #[error("failed to load the BPF programs")]
    Load(#[source] EbpfError),
    /// A BPF map could not be accessed.
    #[error(transparent)]
    Map(#[from] BpfMapError),
    /// A BPF map could not be frozen.
    #[error(transparent)]
    Freeze(std::io::Error),
    /// The cgroup to capture was not found.
    #[error("failed to set the capture scope")]
    Scope(#[from] ScopeError),
    /// The kernel rejected a program that reads kernel memory directly. The agent then falls back
    /// to the programs that use BPF helpers.
    #[error("failed to attach all BPF programs: {0}")]
    DirectReads(String),
}
