//! Support of this host for BPF programs, and short reasons for errors of the kernel.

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

/// What the maps and programs occupy besides the ring buffers, as measured on Linux 5.10.
const FIXED_LOCKED_MIB: u64 = 48;

/// Reads the types of the kernel, and checks that the BPF programs can work there. The version of
/// the kernel does not matter, because distributions backport features.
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

/// Returns limitations of this host that do not prevent the capture.
pub(super) fn notes() -> Vec<String> {
    let nested = nested_pid_namespace().map(|_| {
        "this node has its own PID namespace, and only the processes in it are captured".to_owned()
    });
    Vec::from_iter(nested)
}

/// Returns advice if lockdown keeps BPF programs from reading the memory of the kernel. A pod may
/// not see the setting, so `rejection`, the error from loading a program, is checked too. Under
/// lockdown, the kernel rejects the `bpf_probe_read` helpers as unknown.
pub(super) fn lockdown(rejection: &str) -> Option<String> {
    let setting = Path::new("/sys/kernel/security/lockdown");
    let is_set = [setting.to_owned(), host_path(setting)]
        .iter()
        .filter_map(|path| std::fs::read_to_string(path).ok())
        .any(|modes| modes.contains("[confidentiality]"));

    (is_set || rejection.contains("bpf_probe_read")).then(|| {
        "the kernel is locked down for confidentiality, which forbids BPF programs to read its memory; \
         boot it with lockdown=integrity"
            .to_owned()
    })
}

/// Returns advice if the limit of locked memory can be why the kernel has not permitted a map or a
/// program. `ring_bytes` is the size of all ring buffers.
pub(super) fn locked_memory_limit(btf: &Btf, ring_bytes: u64) -> Option<String> {
    // Since 5.11, BPF objects count towards the memory of the cgroup instead.
    let counts_as_locked = has_type(btf, "bpf_map_memory", BtfKind::Struct);
    let may_load = capabilities(None).is_ok_and(|held| {
        held.effective
            .intersects(CapabilitySet::BPF | CapabilitySet::SYS_ADMIN)
    });
    let (limit, _) = getrlimit(Resource::RLIMIT_MEMLOCK).ok()?;

    (counts_as_locked && may_load && limit != RLIM_INFINITY).then(|| {
        format!(
            "this kernel counts BPF maps as locked memory, and they need about {} MiB, but RLIMIT_MEMLOCK is {} KiB; \
             grant the capability SYS_RESOURCE, or raise the limit",
            FIXED_LOCKED_MIB + (ring_bytes >> 20),
            limit >> 10
        )
    })
}

/// Returns whether EPERM or EACCES is among the causes of an error.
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

/// Shortens an error to one line. If the error contains a log of the verifier, the reason is the
/// last line of that log before the statistics.
pub(super) fn reason(error: &ProgramError) -> String {
    let text = error.to_string();
    let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or_default();

    let statistics = [
        "processed ",
        "stack depth ",
        "verification time ",
        "subprog ",
    ];
    let last = lines.rfind(|line| !statistics.iter().any(|start| line.starts_with(start)));
    let Some(last) = last else {
        return first.to_owned();
    };

    let summary = first.split(". Verifier output").next().unwrap_or(first);
    format!("{summary}: {last}")
}

/// Returns the inode number by which the BPF programs recognise the mount namespace of the host; 0
/// if it is unknown, or if the host is itself in a nested PID namespace.
pub(super) fn mount_namespace() -> u32 {
    match nested_pid_namespace() {
        Some(_) => 0,
        None => host_namespaces()[MOUNT_NAMESPACE],
    }
}
