//! Finds and signals processes without racing against PID reuse.
//!
//! We open a pidfd first, then verify the process's start time in nanoseconds. The start time comes
//! from a BPF iterator, because `/proc` only reports it in 10ms ticks and a PID can be reused
//! within one tick.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tiercel_agent_capture::ProcessIter;
use tiercel_agent_enrich::{ip_sockets, select_cgroup};
use tiercel_agent_host::host_files::host_proc;
use tiercel_detection::event::cgroup::container_id_in_path;
use tiercel_detection::event::{NANOSECONDS_PER_TICK, ProcessKey};
use tiercel_ebpf::abi::RunningProcess;

use super::protection::is_sshd;
use crate::messages::{Identity, ProcessInstance};

/// The maximum number of open pidfds. Well below the typical file descriptor limit.
const PIDFDS_MAX: usize = 256;

/// The maximum number of rounds per kill. Each round handles up to [`PIDFDS_MAX`] processes and
/// queues their children.
const ROUNDS_MAX: usize = 256;

/// The maximum depth of the agent's descendants. The agent spawns a supervisor process, which
/// spawns workers, which spawn `getent`.
const AGENT_DESCENDANT_DEPTH_MAX: usize = 3;

#[derive(Debug)]
pub(super) struct Processes(pub(super) ProcessIter);

/// The kernel's list of processes, by PID. Excludes kernel threads and zombies.
#[derive(Debug)]
pub(super) struct Running(BTreeMap<u32, RunningProcess>);

impl Running {
    pub(super) fn contains(&self, instance: &ProcessInstance) -> bool {
        let process = self.0.get(&instance.pid);
        process.is_some_and(|process| matches_start_time(instance, process.started_boot_ns))
    }

    pub(super) fn among<'a>(
        &'a self,
        pids: &'a BTreeSet<u32>,
    ) -> impl Iterator<Item = &'a RunningProcess> {
        pids.iter().filter_map(|pid| self.0.get(pid))
    }
}

impl Processes {
    pub(super) fn running(&mut self) -> io::Result<Running> {
        let processes = self.0.processes().map_err(io::Error::other)?;
        Ok(Running(
            processes
                .into_iter()
                .map(|process| (process.pid, process))
                .collect(),
        ))
    }

    /// Kills processes and all their descendants, skipping any subtree whose root matches
    /// `is_spared`. Returns the PIDs that were signaled.
    ///
    /// Each process is stopped before its children are listed, so that it can't fork again.
    pub(super) fn kill(
        &mut self,
        roots: Vec<ProcessInstance>,
        is_spared: impl Fn(u32) -> bool,
    ) -> io::Result<Vec<u32>> {
        let mut killed = Vec::new();
        let mut seen = BTreeSet::from_iter(roots.iter().map(|root| root.pid));
        let mut pending = roots;

        for _ in 0..ROUNDS_MAX {
            if pending.is_empty() {
                break;
            }
            let batch = Vec::from_iter(pending.drain(..pending.len().min(PIDFDS_MAX)));
            let mut pidfds = self.open_pidfds(&batch)?;
            pidfds.retain(|(pid, _)| !is_spared(*pid));

            // Defer errors until after the kill, so that no process is left stopped.
            let stop_result = signal_all(&pidfds, Signal::STOP);
            let running = self.running();
            killed.extend(signal_all(&pidfds, Signal::KILL)?);
            stop_result?;

            let is_parent = |pid| pidfds.iter().any(|(candidate, _)| *candidate == pid);
            for child in running?
                .0
                .into_values()
                .filter(|process| is_parent(process.parent_pid))
            {
                if seen.insert(child.pid) {
                    pending.push(ProcessInstance {
                        pid: child.pid,
                        started_boot_ns: child.started_boot_ns,
                    });
                }
            }
        }

        Ok(killed)
    }

    /// Returns the PID and a pidfd for each instance that is still running.
    fn open_pidfds(&mut self, instances: &[ProcessInstance]) -> io::Result<Vec<(u32, OwnedFd)>> {
        let mut pidfds = Vec::new();
        for instance in instances {
            let pid = i32::try_from(instance.pid).ok().and_then(Pid::from_raw);
            match pid.map(|pid| pidfd_open(pid, PidfdFlags::empty())) {
                Some(Ok(pidfd)) => pidfds.push((instance.pid, pidfd)),
                // The PID is unused or now belongs to a thread.
                None | Some(Err(Errno::SRCH | Errno::NOENT | Errno::INVAL)) => {}
                Some(Err(error)) => return Err(error.into()),
            }
        }

        // If an instance still owns its PID, it also owned it when we opened the pidfd.
        let running = self.running()?;
        pidfds.retain(|(pid, _)| {
            instances
                .iter()
                .any(|instance| instance.pid == *pid && running.contains(instance))
        });
        Ok(pidfds)
    }
}

/// Returns whether an instance has this start time, either exactly or rounded down to a clock tick.
/// For processes that predate the agent, we only have the rounded time from `/proc`.
fn matches_start_time(instance: &ProcessInstance, started_boot_ns: u64) -> bool {
    let rounded_ns = started_boot_ns - started_boot_ns % NANOSECONDS_PER_TICK;
    [started_boot_ns, rounded_ns].contains(&instance.started_boot_ns)
}

/// Signals every process, even if some signals fail. Returns the PIDs that were signaled, or
/// the last error. A process that has already exited isn't an error.
fn signal_all(pidfds: &[(u32, OwnedFd)], signal: Signal) -> io::Result<Vec<u32>> {
    let mut signaled = Vec::new();
    let mut failure = None;
    for (pid, pidfd) in pidfds {
        match pidfd_send_signal(pidfd, signal) {
            Ok(()) => signaled.push(*pid),
            Err(Errno::SRCH) => {}
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(signaled), |error| Err(error.into()))
}

/// Returns the current identities of a process and its parent.
///
/// Reading `/proc/PID/stat` blocks during an exec, and a user-controlled filesystem can stall an
/// exec forever. We therefore only read that file for sshd running as root.
pub(super) fn identify(pid: u32) -> Option<(Identity, Option<Identity>)> {
    let mut identity = read_identity(pid)?;
    let parent_pid = read_parent_pid(pid)?;

    let agent_pid = std::os::unix::process::parent_id();
    let ancestors = std::iter::successors(Some(parent_pid), |pid| read_parent_pid(*pid));
    identity.is_agent_descendant = ancestors
        .take(AGENT_DESCENDANT_DEPTH_MAX)
        .any(|pid| pid == agent_pid);

    // Inspecting the agent would be reported as tampering.
    let parent = Some(parent_pid)
        .filter(|pid| *pid != agent_pid)
        .and_then(read_identity);
    if is_sshd(&identity) {
        // Only connected sockets have `->` in their names.
        let sockets = ip_sockets(ProcessKey {
            pid,
            started_boot_ns: 0,
        });
        identity.serves_connection =
            !sockets.is_empty() && sockets.iter().all(|name| name.contains("->"));
    }
    Some((identity, parent))
}

fn proc_directory(pid: u32) -> PathBuf {
    host_proc().join(pid.to_string())
}

/// Parses a numeric field from `/proc/PID/status`.
fn status_number(pid: u32, key: &str, position: usize) -> Option<u32> {
    let status = fs::read(proc_directory(pid).join("status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let numbers = status.lines().find_map(|line| line.strip_prefix(key))?;
    numbers.split_whitespace().nth(position)?.parse().ok()
}

fn read_parent_pid(pid: u32) -> Option<u32> {
    status_number(pid, "PPid:", 0)
}

fn read_identity(pid: u32) -> Option<Identity> {
    let directory = proc_directory(pid);
    let effective_uid = status_number(pid, "Uid:", 1)?;

    // An upgrade can replace the executable of a running service.
    let exe = fs::read_link(directory.join("exe")).unwrap_or_default();
    let exe = exe.to_string_lossy();
    let exe_path = exe.strip_suffix(" (deleted)").unwrap_or(&exe).to_owned();

    let cgroup = select_cgroup(&fs::read_to_string(directory.join("cgroup")).unwrap_or_default());
    let shares_namespace = |namespace| {
        let own = fs::read_link(Path::new("/proc/self").join(namespace)).ok();
        fs::read_link(directory.join(namespace)).ok() == own
    };

    Some(Identity {
        pid,
        exe_path,
        is_on_host: container_id_in_path(&cgroup).is_none()
            && shares_namespace("ns/pid")
            && shares_namespace("ns/user"),
        is_root: effective_uid == 0,
        cgroup: cgroup.to_string(),
        ..Identity::default()
    })
}

#[cfg(test)]
mod tests {
    use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};

    use super::*;

    /// Starts a process that sleeps for a minute. If `pid` is nonzero, the process gets that PID.
    fn spawn_sleeper(pid: i32) -> Option<nix::unistd::Pid> {
        // The fields of `struct clone_args`, up to `set_tid_size`.
        let mut arguments = [0_u64; 10];
        arguments[4] = libc::SIGCHLD.unsigned_abs().into();
        if pid != 0 {
            arguments[8] = (&raw const pid).addr() as u64;
            arguments[9] = 1;
        }

        // SAFETY: The arguments are fully initialized, and the child only calls async-signal-safe
        // functions.
        let child = unsafe {
            let child = libc::syscall(
                libc::SYS_clone3,
                &raw const arguments,
                size_of_val(&arguments),
            );
            if child == 0 {
                libc::sleep(60);
                libc::_exit(0);
            }
            child
        };
        (child > 0).then(|| nix::unistd::Pid::from_raw(child.try_into().unwrap()))
    }

    fn instance(processes: &mut Processes, pid: nix::unistd::Pid) -> ProcessInstance {
        let pid = pid.as_raw().unsigned_abs();
        let running = processes.running().unwrap();
        let found = &running.0[&pid];
        ProcessInstance {
            pid,
            started_boot_ns: found.started_boot_ns,
        }
    }

    #[test]
    fn does_not_signal_a_reused_pid() {
        let Ok(iterator) = ProcessIter::load_standalone() else {
            return tiercel_skip::skip("needs root and BTF");
        };
        let mut processes = Processes(iterator);
        let mut within_one_tick = 0;
        let mut reuses = 0;

        while reuses < 1_000 {
            let pid = spawn_sleeper(0).unwrap();
            let old = instance(&mut processes, pid);
            nix::sys::signal::kill(pid, nix::sys::signal::SIGKILL).unwrap();
            waitpid(pid, None).unwrap();

            // The kernel allocates PIDs cyclically, so no other process takes this one in the
            // meantime.
            spawn_sleeper(pid.as_raw()).expect("choosing a PID requires CAP_SYS_ADMIN");
            let new = instance(&mut processes, pid);
            reuses += 1;
            within_one_tick += u32::from(
                new.started_boot_ns / NANOSECONDS_PER_TICK
                    == old.started_boot_ns / NANOSECONDS_PER_TICK,
            );

            assert!(processes.kill(vec![old], |_| false).unwrap().is_empty());
            let status = waitpid(pid, Some(WaitPidFlag::WNOHANG | WaitPidFlag::WUNTRACED));
            assert_eq!(status, Ok(WaitStatus::StillAlive));

            assert_eq!(processes.kill(vec![new], |_| false).unwrap(), [new.pid]);
            assert!(matches!(waitpid(pid, None), Ok(WaitStatus::Signaled(..))));
        }
        println!("{within_one_tick} of {reuses} PIDs were reused within one tick");
    }
}
