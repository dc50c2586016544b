//! Detects whether the kernel preempts BPF programs, independently of the agent's own check.

use std::fs;

/// Returns whether this kernel can preempt syscall programs, as Linux 7.2 and later do.
pub(crate) fn preempts_syscall_programs() -> bool {
    let symbols = fs::read_to_string("/proc/kallsyms").unwrap();
    symbols.contains(" trace_call_bpf_faultable\n")
}

/// Returns whether the kernel was booted with a mode that doesn't preempt, and accepted it.
pub(crate) fn is_preemption_disabled() -> bool {
    let command_line = fs::read_to_string("/proc/cmdline").unwrap();
    let version = fs::read_to_string("/proc/version").unwrap();
    let log = std::process::Command::new("dmesg").output().unwrap().stdout;

    (command_line.contains("preempt=none") || command_line.contains("preempt=voluntary"))
        && version.contains("PREEMPT_DYNAMIC")
        && !String::from_utf8_lossy(&log).contains("Dynamic Preempt: unsupported mode")
}
