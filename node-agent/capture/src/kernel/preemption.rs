//! Determines whether the kernel preempts tracepoint programs. See `preemption.h` for why it
//! matters.

use std::ffi::CStr;
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use aya::programs::BtfTracePoint;
use aya::{Btf, Ebpf};
use aya_obj::btf::BtfKind;
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity, set_name};

use super::bpf_objects::skipped_runs;
use super::kernel_support::has_type;
use super::loader::find_program;

/// Must match `SPINNING_THREAD` in `preemption_probe.bpf.c`.
const SPINNING_THREAD: &CStr = c"tiercel-spin";
/// Must match `SPIN_NS`. Lazy preemption takes two timer ticks, and a tick lasts at most 10 ms.
const SPIN_TIME: Duration = Duration::from_millis(30);

/// The kinds of tracepoint programs that the kernel can preempt, unless [`is_disabled`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Preemptible {
    pub(super) other_tracepoints: bool,
    pub(super) syscall_tracepoints: bool,
}

impl Preemptible {
    /// Detects which programs this kernel can preempt by checking its BTF for symbols added in
    /// Linux 7.0 and 7.2. If detection misses a preemptible kernel, its skipped runs still count as
    /// dropped events.
    pub(super) fn detect(btf: &Btf) -> Self {
        // Since 7.0, tracepoints are protected by SRCU. `tracepoint_srcu_srcu_data` alone doesn't
        // prove this, because kernels through 6.12 use that variable for another purpose. Those
        // kernels don't have `bpf_local_irq_save`.
        let uses_srcu = has_type(btf, "tracepoint_srcu_srcu_data", BtfKind::Var)
            && has_type(btf, "bpf_local_irq_save", BtfKind::Func);
        // Since 7.2, syscall tracepoint programs may sleep.
        let syscall_tracepoints = has_type(btf, "trace_call_bpf_faultable", BtfKind::Func);

        Self {
            other_tracepoints: uses_srcu || syscall_tracepoints,
            syscall_tracepoints,
        }
    }

    /// Returns the value of `config_preemptible` in `preemption.h`.
    pub(super) fn bits(self) -> u32 {
        u32::from(self.other_tracepoints) | u32::from(self.syscall_tracepoints) << 1
    }
}

/// Returns whether the kernel runs in a mode that never preempts programs.
///
/// The boot parameter alone proves nothing, because most kernels since 7.0 ignore these modes. The
/// actual mode is in debugfs, which isn't available in a pod or under lockdown, so this tests it.
pub(super) fn is_disabled(object: &mut Ebpf, btf: &Btf) -> bool {
    let command_line = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    requests_no_preemption(&command_line)
        && spins_without_preemption(object, btf).unwrap_or_else(|error| {
            tracing::warn!(
                error = format!("{error:#}"),
                "failed to test the preemption mode, assuming that the kernel is preemptible"
            );
            false
        })
}

fn requests_no_preemption(command_line: &str) -> bool {
    let mode = command_line
        .split_whitespace()
        .take_while(|parameter| *parameter != "--")
        .filter_map(|parameter| parameter.strip_prefix("preempt="))
        .last();
    matches!(mode, Some("none" | "voluntary"))
}

fn spins_without_preemption(object: &mut Ebpf, btf: &Btf) -> anyhow::Result<bool> {
    let program = find_program::<BtfTracePoint>(object, "spin")?;
    program.load("sys_exit", btf)?;
    program.attach()?;

    let spun = thread::Builder::new()
        .spawn(compete_with_spinning_thread)
        .and_then(|competitor| competitor.join().expect("panics abort the process"));
    let skipped = skipped_runs(program.fd()?.as_fd());
    program.unload()?;
    Ok(spun? >= SPIN_TIME && skipped? == 0)
}

/// Makes syscalls while another thread on the same CPU spins in the BPF program, and returns how
/// long it spun. If the kernel preempts that thread, it skips the program for these syscalls.
fn compete_with_spinning_thread() -> io::Result<Duration> {
    let mut this_cpu = CpuSet::new();
    let cpu = sched_getcpu();
    if cpu >= CpuSet::MAX_CPU {
        return Err(io::ErrorKind::Unsupported.into());
    }
    this_cpu.set(cpu);
    sched_setaffinity(None, &this_cpu)?;

    let spinner = thread::Builder::new().spawn(|| {
        let started = Instant::now();
        // The program spins after each syscall that ends with this name, so change it right away.
        set_name(SPINNING_THREAD)?;
        set_name(c"tiercel")?;
        Ok(started.elapsed())
    })?;
    while !spinner.is_finished() {
        thread::sleep(Duration::from_millis(1));
    }
    spinner.join().expect("panics abort the process")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_kernel_parameter_selects_the_mode() {
        for (command_line, expected) in [
            ("quiet preempt=none\n", true),
            ("preempt=full preempt=voluntary", true),
            ("preempt=none preempt=lazy", false),
            ("quiet -- preempt=none", false),
            ("rcu.preempt=none", false),
            ("", false),
        ] {
            assert_eq!(
                requests_no_preemption(command_line),
                expected,
                "{command_line}"
            );
        }
    }
}
