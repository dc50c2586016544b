//! Finds and signals processes, without ever hitting another one with the same PID.
//!
//! A process is opened first and identified afterwards, by its start time in nanoseconds. `/proc` has that
//! time only in ticks of 10 ms, within which a PID can be reused. So the time comes from a BPF iterator.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use procfs::process::{Process, StatFlags};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tiercel_agent_capture::ProcessIter;
use tiercel_agent_enrich::{cgroup_of, ip_sockets};
use tiercel_agent_host::host_files::host_proc;
use tiercel_detection::event::cgroup::container_id_in_path;
use tiercel_detection::event::{NANOSECONDS_PER_TICK, ProcessKey};
use tiercel_ebpf::abi::RunningProcess;

use super::protection::{is_runtime, is_sshd};
use crate::messages::{Identity, Instance};

/// Limit for the processes that are open at a time, well below the usual limit for descriptors.
const OPEN_MAX: usize = 256;

/// Limit for the rounds of one kill. Each round takes a generation, or [`OPEN_MAX`] processes of it.
const ROUNDS_MAX: usize = 256;

/// The agent starts a supervisor, that starts workers, and these start `getent`.
const HELPER_DEPTH_MAX: usize = 3;

#[derive(Debug)]
pub(super) struct Processes(pub(super) ProcessIter);

/// The result of a kill.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Killed {
    pub(super) killed: usize,
    pub(super) spared: usize,
    /// Whether processes were left, because they multiply too fast.
    pub(super) truncated: bool,
}

impl Processes {
    fn running(&mut self) -> io::Result<Vec<RunningProcess>> {
        self.0.processes().map_err(io::Error::other)
    }

    /// Returns those of the instances that run now. Kernel threads never do.
    pub(super) fn alive(&mut self, instances: &[Instance]) -> io::Result<Vec<Instance>> {
        let mut running = self.running()?;
        running.sort_unstable_by_key(|process| process.pid);

        let is_alive = |instance: &&Instance| {
            let found = running.binary_search_by_key(&instance.pid, |process| process.pid);
            found.is_ok_and(|index| has_start(instance, running[index].started_boot_ns))
        };
        Ok(instances.iter().filter(is_alive).copied().collect())
    }

    /// Kills processes with all their descendants, but neither those that `is_spared` names nor theirs.
    ///
    /// Each process is stopped before its children are listed, so that it cannot fork a further one.
    pub(super) fn kill(
        &mut self,
        roots: Vec<Instance>,
        is_spared: impl Fn(u32) -> bool,
    ) -> io::Result<Killed> {
        let mut result = Killed::default();
        let mut seen = BTreeSet::from_iter(roots.iter().map(|root| root.pid));
        let mut waiting = roots;

        for _ in 0..ROUNDS_MAX {
            if waiting.is_empty() {
                break;
            }
            let batch = Vec::from_iter(waiting.drain(..waiting.len().min(OPEN_MAX)));
            let mut opened = self.open(&batch)?;
            result.spared += opened.extract_if(.., |(pid, _)| is_spared(*pid)).count();

            // Whatever fails from here on, no process is left stopped.
            let stopped = signal_all(&opened, Signal::STOP);
            let running = self.running();
            result.killed += signal_all(&opened, Signal::KILL)?;
            stopped?;

            let is_parent = |pid| opened.iter().any(|(opened, _)| *opened == pid);
            for child in running?.into_iter().filter(|it| is_parent(it.parent_pid)) {
                if seen.insert(child.pid) {
                    waiting.push(Instance {
                        pid: child.pid,
                        started_boot_ns: child.started_boot_ns,
                    });
                }
            }
        }

        result.truncated = !waiting.is_empty();
        Ok(result)
    }

    /// Returns the PID and a descriptor of each instance that still runs.
    fn open(&mut self, instances: &[Instance]) -> io::Result<Vec<(u32, OwnedFd)>> {
        let mut opened = Vec::new();
        for instance in instances {
            let pid = i32::try_from(instance.pid).ok().and_then(Pid::from_raw);
            match pid.map(|pid| pidfd_open(pid, PidfdFlags::empty())) {
                Some(Ok(descriptor)) => opened.push((instance.pid, descriptor)),
                // The PID is free, or by now that of a thread.
                None | Some(Err(Errno::SRCH | Errno::NOENT | Errno::INVAL)) => {}
                Some(Err(error)) => return Err(error.into()),
            }
        }

        // An instance that has its PID now also had it when the descriptor was opened.
        let alive = self.alive(instances)?;
        opened.retain(|(pid, _)| alive.iter().any(|instance| instance.pid == *pid));
        Ok(opened)
    }
}

/// Returns whether an instance has this start time, either exactly or rounded down to a clock tick.
/// For a process that is older than the agent, the agent has only the rounded time from `/proc`.
fn has_start(instance: &Instance, started_boot_ns: u64) -> bool {
    let in_ticks = started_boot_ns - started_boot_ns % NANOSECONDS_PER_TICK;
    [started_boot_ns, in_ticks].contains(&instance.started_boot_ns)
}

/// Signals all processes, even if one fails. Returns how many got the signal.
fn signal_all(opened: &[(u32, OwnedFd)], signal: Signal) -> io::Result<usize> {
    let mut signalled = 0;
    let mut failure = None;
    for (_, descriptor) in opened {
        match pidfd_send_signal(descriptor, signal) {
            Ok(()) => signalled += 1,
            Err(Errno::SRCH) => {}
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(signalled), |error| Err(error.into()))
}

/// Returns what a process is now, and what its parent is.
///
/// Reading `/proc/PID/stat` blocks while the process is in an exec, which a user's file system can
/// hold up for ever. So that file is read only for a child of a runtime and for root's sshd.
pub(super) fn identify(pid: u32) -> Option<(Identity, Option<Identity>)> {
    let mut identity = read_identity(pid)?;
    let parent_pid = parent_of(pid)?;

    let agent = std::os::unix::process::parent_id();
    let ancestors = std::iter::successors(Some(parent_pid), |pid| parent_of(*pid));
    identity.is_below_agent = ancestors.take(HELPER_DEPTH_MAX).any(|pid| pid == agent);

    // A look into the agent would be reported as an attack on it.
    let parent = Some(parent_pid)
        .filter(|pid| *pid != agent)
        .and_then(read_identity);
    if parent.as_ref().is_some_and(is_runtime) {
        let stat = Process::new_with_root(directory_of(pid)).and_then(|process| process.stat());
        identity.is_fork = stat.is_ok_and(|stat| stat.flags & StatFlags::PF_FORKNOEXEC.bits() != 0);
    }
    if is_sshd(&identity) {
        // The name of a connected socket contains `->`, and that of a listening socket does not.
        let sockets = ip_sockets(ProcessKey {
            pid,
            started_boot_ns: 0,
        });
        identity.serves_connection =
            !sockets.is_empty() && sockets.iter().all(|it| it.contains("->"));
    }
    Some((identity, parent))
}

fn directory_of(pid: u32) -> PathBuf {
    host_proc().join(pid.to_string())
}

/// Returns one of the numbers in a line of the file `status`.
fn status_number(pid: u32, key: &str, position: usize) -> Option<u32> {
    let status = fs::read(directory_of(pid).join("status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let numbers = status.lines().find_map(|line| line.strip_prefix(key))?;
    numbers.split_whitespace().nth(position)?.parse().ok()
}

fn parent_of(pid: u32) -> Option<u32> {
    status_number(pid, "PPid:", 0)
}

fn read_identity(pid: u32) -> Option<Identity> {
    let directory = directory_of(pid);
    let effective_user = status_number(pid, "Uid:", 1)?;

    // An upgrade replaces the program of a service that keeps running.
    let exe = fs::read_link(directory.join("exe")).unwrap_or_default();
    let exe = exe.to_string_lossy();
    let exe_path = exe.strip_suffix(" (deleted)").unwrap_or(&exe).to_owned();

    let cgroup = cgroup_of(&fs::read_to_string(directory.join("cgroup")).unwrap_or_default());
    let shares = |namespace| {
        let own = fs::read_link(Path::new("/proc/self").join(namespace)).ok();
        fs::read_link(directory.join(namespace)).ok() == own
    };

    Some(Identity {
        pid,
        exe_path,
        is_of_host: container_id_in_path(&cgroup).is_none()
            && shares("ns/pid")
            && shares("ns/user"),
        is_root: effective_user == 0,
        cgroup: cgroup.to_string(),
        ..Identity::default()
    })
}

#[cfg(test)]
mod tests {
    use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};

    use super::*;

    /// Starts a process that waits for a minute, with this PID unless it is 0.
    fn start(pid: i32) -> Option<nix::unistd::Pid> {
        // These are the members of `struct clone_args` up to `set_tid_size`.
        let mut arguments = [0_u64; 10];
        arguments[4] = libc::SIGCHLD.unsigned_abs().into();
        if pid != 0 {
            arguments[8] = (&raw const pid).addr() as u64;
            arguments[9] = 1;
        }

        // SAFETY: the arguments are complete, and the child calls only async-signal-safe functions.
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

    fn instance(processes: &mut Processes, pid: nix::unistd::Pid) -> Instance {
        let pid = pid.as_raw().unsigned_abs();
        let running = processes.running().unwrap();
        let found = running.iter().find(|process| process.pid == pid).unwrap();
        Instance {
            pid,
            started_boot_ns: found.started_boot_ns,
        }
    }

    #[test]
    fn process_that_reuses_a_pid_gets_no_signal() {
        let Ok(iterator) = ProcessIter::load_alone() else {
            return tiercel_skip::skip("needs root and BTF");
        };
        let mut processes = Processes(iterator);
        let mut within_one_tick = 0;
        let mut reuses = 0;

        while reuses < 1_000 {
            let pid = start(0).unwrap();
            let old = instance(&mut processes, pid);
            nix::sys::signal::kill(pid, nix::sys::signal::SIGKILL).unwrap();
            waitpid(pid, None).unwrap();

            // The kernel hands out PIDs in a circle, so it gives this one to nobody else meanwhile.
            start(pid.as_raw()).expect("choosing a PID needs CAP_SYS_ADMIN");
            let new = instance(&mut processes, pid);
            reuses += 1;
            within_one_tick += u32::from(
                new.started_boot_ns / NANOSECONDS_PER_TICK
                    == old.started_boot_ns / NANOSECONDS_PER_TICK,
            );

            assert_eq!(
                processes.kill(vec![old], |_| false).unwrap(),
                Killed::default()
            );
            let unchanged = waitpid(pid, Some(WaitPidFlag::WNOHANG | WaitPidFlag::WUNTRACED));
            assert_eq!(unchanged, Ok(WaitStatus::StillAlive));

            assert_eq!(processes.kill(vec![new], |_| false).unwrap().killed, 1);
            assert!(matches!(waitpid(pid, None), Ok(WaitStatus::Signaled(..))));
        }
        println!("{within_one_tick} of {reuses} PIDs were reused within one tick");
    }
}
