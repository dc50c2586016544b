//! Support of this host for BPF programs, and short reasons for errors of the kernel.

use std::io::{self, ErrorKind};
use std::path::Path;

use aya::EbpfError;
use aya::programs::ProgramError;
use nix::sys::utsname::uname;

use super::error::OpenError;
use crate::host_files::host_namespaces;

/// First version with BPF ring buffers, CLOCK_BOOTTIME for BPF programs, and typed tracepoints.
const KERNEL_MIN: (u32, u32) = (5, 8);
/// The initial PID namespace (`PROC_PID_INIT_INO`).
const INITIAL_PID_NAMESPACE: &str = "pid:[4026531836]";

/// Returns an error if the BPF programs cannot work on this host.
pub(super) fn check() -> Result<(), OpenError> {
    let release = uname()
        .map(|name| name.release().to_string_lossy().into_owned())
        .unwrap_or_default();
    if kernel_version(&release).is_some_and(|version| version < KERNEL_MIN) {
        return Err(OpenError::KernelTooOld(release));
    }
    if !Path::new("/sys/kernel/btf/vmlinux").exists() {
        return Err(OpenError::NoBtf);
    }
    Ok(())
}

/// Returns limitations of this host that do not prevent the capture.
pub(super) fn notes() -> Vec<String> {
    let mut notes = Vec::new();
    let namespace = std::fs::read_link("/proc/self/ns/pid").unwrap_or_default();
    if namespace != Path::new(INITIAL_PID_NAMESPACE)
        && crate::host_files::host_proc() == Path::new("/proc")
    {
        notes.push(
            "the agent runs in its own PID namespace, so process IDs do not match /proc and the agent captures itself; \
             share the PID namespace of the host (hostPID: true), or mount its /proc below HOST_ROOT"
                .to_owned(),
        );
    }
    notes
}

/// Parses the major and minor version of a kernel release.
fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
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

    let statistics = ["processed ", "stack depth ", "verification time "];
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
    let [pid, mounts, ..] = host_namespaces();
    if format!("pid:[{pid}]") == INITIAL_PID_NAMESPACE {
        mounts
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_versions_are_compared_by_number() {
        assert_eq!(kernel_version("5.10.0-28-amd64"), Some((5, 10)));
        assert_eq!(kernel_version("6.18.44-fc"), Some((6, 18)));
        assert!(kernel_version("5.4.0").unwrap() < KERNEL_MIN);
        assert_eq!(kernel_version("unknown"), None);
    }
}
