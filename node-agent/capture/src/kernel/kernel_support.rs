//! Checks the host's BPF support and summarizes kernel errors.

use std::io::{self, ErrorKind};
use std::path::Path;

use aya::programs::ProgramError;
use aya::{Btf, EbpfError};
use aya_obj::btf::BtfKind;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};
use rustix::thread::{CapabilitySet, capabilities};
use tiercel_agent_host::host_files::{
    MOUNT_NAMESPACE, host_namespaces, host_path, nested_pid_namespace,
};

use super::error::OpenError;

/// Memory used by the maps and programs, excluding ring buffers, as measured on Linux 5.10.
const FIXED_LOCKED_MIB: u64 = 48;

/// Reads the kernel's BTF and checks that the kernel supports BPF ring buffers. The kernel version
/// is ignored because distributions backport features.
pub(super) fn read_btf() -> Result<Btf, OpenError> {
    if !Path::new("/sys/kernel/btf/vmlinux").exists() {
        return Err(OpenError::NoBtf);
    }

    let btf = Btf::from_sys_fs().map_err(OpenError::Btf)?;
    if !has_type(&btf, "bpf_ringbuf", BtfKind::Struct) {
        return Err(OpenError::NoRingBuffers);
    }
    Ok(btf)
}

pub(super) fn has_type(btf: &Btf, name: &str, kind: BtfKind) -> bool {
    btf.id_by_type_name_kind(name, kind).is_ok()
}

/// Returns host limitations that don't prevent capture.
pub(super) fn notes() -> Vec<String> {
    let nested = nested_pid_namespace().map(|_| {
        "this node has its own PID namespace, so only processes in that namespace are captured"
            .to_owned()
    });
    Vec::from_iter(nested)
}

/// Returns a hint if lockdown prevents BPF programs from reading kernel memory. The setting may not
/// be visible from a pod, so this also checks the load error in `rejection`: under lockdown, the
/// kernel rejects the `bpf_probe_read` helpers as unknown.
pub(super) fn lockdown_hint(rejection: &str) -> Option<String> {
    let setting = Path::new("/sys/kernel/security/lockdown");
    let is_confidentiality_mode = [setting.to_owned(), host_path(setting)]
        .iter()
        .filter_map(|path| std::fs::read_to_string(path).ok())
        .any(|modes| modes.contains("[confidentiality]"));

    (is_confidentiality_mode || rejection.contains("bpf_probe_read")).then(|| {
        "kernel lockdown is in confidentiality mode, which prevents BPF programs from reading \
         kernel memory; boot with lockdown=integrity"
            .to_owned()
    })
}

/// Returns a hint if the locked memory limit could explain why the kernel rejected a map or
/// program. `ring_bytes` is the total ring buffer size.
pub(super) fn locked_memory_hint(btf: &Btf, ring_bytes: u64) -> Option<String> {
    // Since Linux 5.11, BPF objects are charged to the memory cgroup instead.
    let counts_as_locked = has_type(btf, "bpf_map_memory", BtfKind::Struct);
    let may_load = capabilities(None).is_ok_and(|sets| {
        sets.effective
            .intersects(CapabilitySet::BPF | CapabilitySet::SYS_ADMIN)
    });
    let (limit, _) = getrlimit(Resource::RLIMIT_MEMLOCK).ok()?;

    (counts_as_locked && may_load && limit != RLIM_INFINITY).then(|| {
        format!(
            "this kernel counts BPF maps as locked memory, and they need about {} MiB, but \
             RLIMIT_MEMLOCK is {} KiB; grant the SYS_RESOURCE capability or raise the limit",
            FIXED_LOCKED_MIB + (ring_bytes >> 20),
            limit >> 10
        )
    })
}

/// Returns whether the error chain contains `EPERM` or `EACCES`.
pub(super) fn is_permission_error(error: &EbpfError) -> bool {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(current) = cause {
        if current
            .downcast_ref::<io::Error>()
            .is_some_and(|io| io.kind() == ErrorKind::PermissionDenied)
        {
            return true;
        }
        cause = current.source();
    }
    false
}

/// Shortens an error to one line. A verifier log is reduced to its last line before the statistics,
/// because that line gives the reason for the rejection.
pub(super) fn summarize_error(error: &ProgramError) -> String {
    let text = error.to_string();
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or_default();

    let statistics = [
        "processed ",
        "stack depth ",
        "verification time ",
        "subprog ",
    ];
    let last = lines.rfind(|line| !statistics.iter().any(|prefix| line.starts_with(prefix)));
    let Some(last) = last else {
        return first.to_owned();
    };

    let summary = first.split(". Verifier output").next().unwrap_or(first);
    format!("{summary}: {last}")
}

/// Returns the inode number that the BPF programs use to recognize the host's mount namespace.
/// Returns 0 if it is unknown or the host is itself in a nested PID namespace.
pub(super) fn host_mount_namespace() -> u32 {
    match nested_pid_namespace() {
        Some(_) => 0,
        None => host_namespaces()[MOUNT_NAMESPACE],
    }
}
