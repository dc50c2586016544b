//! Why the capture of kernel events could not be started.

use aya::EbpfError;

use crate::map_access::BpfMapError;
use crate::scope::ScopeError;

/// [`KernelSource::open`](super::KernelSource::open) failed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The kernel lacks ring buffers for BPF programs.
    #[error(
        "failed to start capture: the kernel has no BPF ring buffers; update it to Linux 5.8 or later, or to a kernel \
         with backports, such as that of RHEL 8.5"
    )]
    NoRingBuffers,
    /// The kernel has no BTF.
    #[error(
        "failed to start capture: the kernel has no BTF (/sys/kernel/btf/vmlinux is missing); use a kernel built with \
         CONFIG_DEBUG_INFO_BTF=y, as all current distributions do; in a container, mount /sys"
    )]
    NoBtf,
    /// The BTF of the kernel cannot be read.
    #[error("failed to read the BTF of the kernel")]
    Btf(#[source] aya::BtfError),
    /// The agent lacks the privileges to load BPF programs.
    #[error(
        "failed to start capture: not permitted to load BPF programs; run as root, or with the capabilities CAP_BPF and \
         CAP_PERFMON, and allow the system call bpf in seccomp, AppArmor and SELinux"
    )]
    NotAllowed,
    /// The node is a container, and the agent cannot tell its processes from those of others.
    #[error(
        "failed to start capture: this node has its own PID namespace, which the agent may not read; share that \
         namespace (hostPID: true), or grant the capability SYS_PTRACE"
    )]
    HiddenPidNamespace,
    /// The BPF maps exceed the limit of locked memory. The text says what to change.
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
    /// The kernel rejected a program with direct reads. The portable variant is loaded instead.
    #[error("failed to attach all BPF programs: {0}")]
    DirectReads(String),
}
