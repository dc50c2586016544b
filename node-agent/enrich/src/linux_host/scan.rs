//! Reads processes from `/proc`, both for the startup scan and for processes whose exec or fork
//! wasn't captured.

use std::fs;
use std::io::{ErrorKind, Read as _};
use std::path::PathBuf;
use std::sync::Arc;

use procfs::FromRead;
use procfs::process::{Stat, Status};
use rustc_hash::FxHashMap;
use rustix::fs::{AtFlags, CWD, Statx, StatxFlags, StatxTimestamp, statx};
use tiercel_agent_host::helper::Lookup;
use tiercel_agent_host::host_files::{PID_NAMESPACE, host_proc, namespaces};
use tiercel_alert::Text;
use tiercel_detection::event::path::GAP;

use super::cgroups;
use crate::host::{RunningProcess, ScannedProcess};
use crate::process::ticks_to_boot_ns;

/// Size limit for `/proc` files. A process controls its own command line, which can be gigabytes
/// long.
const PROC_FILE_BYTES_MAX: u64 = 64 << 10;

/// Matches the environment size limit in the BPF programs.
const ENVIRONMENT_BYTES_MAX: usize = 4096;

/// Matches the argument size limit in the BPF programs.
const ARGUMENT_BYTES_MAX: usize = 4096;

/// The task flag that marks a kernel thread.
const PF_KTHREAD: u32 = 0x0020_0000;

/// Reads a process's attributes. The environment is optional because it takes more memory than all
/// the other attributes.
pub(crate) const PROCESS: Lookup<(u32, bool), Option<ScannedProcess>> = Lookup {
    name: "process",
    run: |(pid, with_environment)| read_process(pid, with_environment),
};

/// Reads a process's start time, parent and executable inode; `None` for kernel threads and
/// zombies.
pub(crate) const SUMMARY: Lookup<u32, Option<RunningProcess>> = Lookup {
    name: "process_list",
    run: read_summary,
};

pub(super) fn pids() -> std::io::Result<impl Iterator<Item = u32>> {
    Ok(fs::read_dir(host_proc())?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()))
}

fn read_summary(pid: u32) -> Option<RunningProcess> {
    let proc = ProcDirectory::new(pid);
    let stat = proc.stat()?;
    // A zombie main thread doesn't mean that the process has exited, because other threads may
    // still be running.
    let has_exited = matches!(stat.state, 'Z' | 'X') && stat.num_threads <= 1;
    if has_exited || stat.flags & PF_KTHREAD != 0 {
        return None;
    }

    let exe_inode = proc.executable().map_or(0, |status| status.stx_ino);
    Some(RunningProcess {
        pid,
        start_ticks: stat.starttime,
        parent_pid: to_unsigned(stat.ppid),
        exe_inode,
    })
}

/// Reads one process; `None` if it has exited, or is a kernel thread or a zombie.
fn read_process(pid: u32, with_environment: bool) -> Option<ScannedProcess> {
    let stat = ProcDirectory::new(pid).stat()?;
    // An exited main thread is a zombie (`Z`), so memory, files and namespaces must be read through
    // another thread.
    let thread = if stat.state == 'Z' {
        other_thread(pid)?
    } else {
        pid
    };

    let proc = ProcDirectory::new(thread);
    let status = Status::from_read(proc.text("status")?.as_bytes()).ok()?;
    let arguments = split_nul_terminated(
        &proc.bytes("cmdline").unwrap_or_default(),
        ARGUMENT_BYTES_MAX,
    );
    let exe = proc.link("exe");
    let is_kernel_thread_or_zombie = arguments.is_empty() && exe.is_none();
    if is_kernel_thread_or_zombie {
        return None;
    }

    let namespaces = namespaces(thread);
    let environment = if with_environment {
        proc.bytes("environ").unwrap_or_default()
    } else {
        Vec::new()
    };

    // A login UID of `u32::MAX` means unset.
    let mut process = ScannedProcess {
        pid,
        start_ticks: stat.starttime,
        parent_pid: to_unsigned(stat.ppid),
        virtual_pid: innermost_id(status.nstgid.as_deref()),
        session_id: innermost_id(status.nssid.as_deref()),
        group_id: to_unsigned(stat.pgrp),
        virtual_group_id: innermost_id(status.nspgid.as_deref()),
        tty: stat.tty_nr.cast_unsigned(),
        name: stat.comm.into(),
        arguments,
        environment: split_nul_terminated(&environment, ENVIRONMENT_BYTES_MAX),
        cwd: proc.link("cwd").unwrap_or_else(|| "".into()),
        exe_path: exe.unwrap_or_else(|| "".into()),
        uid: status.euid,
        gid: status.egid,
        login_uid: proc
            .text("loginuid")
            .and_then(|text| text.trim().parse().ok())
            .unwrap_or(u32::MAX),
        capabilities: [status.capprm, status.capeff, status.capinh],
        namespaces,
        cgroup: proc
            .text("cgroup")
            .map_or_else(|| "".into(), |text| cgroups::select(&text)),
        ..ScannedProcess::default()
    };
    fill_executable(&mut process, &proc);
    Some(process)
}

/// Returns the ID that the process itself sees. `/proc` lists one ID per nested PID namespace.
fn innermost_id(ids: Option<&[i32]>) -> u32 {
    ids.and_then(<[i32]>::last).map_or(0, |id| to_unsigned(*id))
}

/// Returns any thread other than the main thread.
fn other_thread(pid: u32) -> Option<u32> {
    let threads = fs::read_dir(host_proc().join(format!("{pid}/task"))).ok()?;
    threads
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .find(|thread| *thread != pid)
}

struct ProcDirectory(PathBuf);

impl ProcDirectory {
    fn new(task: u32) -> Self {
        Self(host_proc().join(task.to_string()))
    }

    fn stat(&self) -> Option<Stat> {
        Stat::from_read(self.text("stat")?.as_bytes()).ok()
    }

    /// Stats the executable without syncing with a network filesystem's server.
    fn executable(&self) -> Option<Statx> {
        statx(
            CWD,
            self.0.join("exe"),
            AtFlags::STATX_DONT_SYNC,
            StatxFlags::BASIC_STATS,
        )
        .ok()
    }

    fn bytes(&self, file: &str) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        fs::File::open(self.0.join(file))
            .ok()?
            .take(PROC_FILE_BYTES_MAX)
            .read_to_end(&mut bytes)
            .ok()?;
        Some(bytes)
    }

    fn text(&self, file: &str) -> Option<String> {
        self.bytes(file)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Reads a symlink, stripping the kernel's ` (deleted)` suffix.
    fn link(&self, file: &str) -> Option<Text> {
        let target = match fs::read_link(self.0.join(file)) {
            Ok(target) => target,
            // The kernel returns `ENAMETOOLONG` for a target that exceeds `PATH_MAX`.
            Err(error) if error.kind() == ErrorKind::InvalidFilename => return Some(GAP.into()),
            Err(_) => return None,
        };
        let target = target.to_string_lossy();
        Some(target.strip_suffix(" (deleted)").unwrap_or(&target).into())
    }
}

fn fill_executable(process: &mut ScannedProcess, proc: &ProcDirectory) {
    let Some(status) = proc.executable() else {
        return;
    };
    process.exe_inode = status.stx_ino;
    process.exe_changed_ns = nanoseconds(status.stx_ctime);
    process.exe_modified_ns = nanoseconds(status.stx_mtime);
    process.exe_writable = can_write(&status, process.uid, process.gid);
}

/// Returns whether the permission bits give the user write access. Root always has it.
fn can_write(status: &Statx, uid: u32, gid: u32) -> bool {
    const OWNER_WRITE: u16 = 0o200;
    const GROUP_WRITE: u16 = 0o020;
    const OTHER_WRITE: u16 = 0o002;

    let bit = if status.stx_uid == uid {
        OWNER_WRITE
    } else if status.stx_gid == gid {
        GROUP_WRITE
    } else {
        OTHER_WRITE
    };
    uid == 0 || status.stx_mode & bit != 0
}

/// Truncates `bytes` to `bytes_max` and splits it into NUL-terminated strings.
fn split_nul_terminated(bytes: &[u8], bytes_max: usize) -> Vec<Text> {
    let kept = &bytes[..bytes.len().min(bytes_max)];
    let kept = kept.strip_suffix(&[0]).unwrap_or(kept);
    if kept.is_empty() {
        return Vec::new();
    }
    kept.split(|byte| *byte == 0)
        .map(|text| Arc::from(String::from_utf8_lossy(text)))
        .collect()
}

/// Fills in each process's PID namespace start time, which is the start time of PID 1 in that
/// namespace.
pub(super) fn fill_namespace_start_times(processes: &mut [ScannedProcess]) {
    let starts: FxHashMap<u32, u64> = processes
        .iter()
        .filter(|process| process.virtual_pid == 1)
        .map(|init| {
            (
                init.namespaces[PID_NAMESPACE],
                ticks_to_boot_ns(init.start_ticks),
            )
        })
        .collect();
    for process in processes {
        let start = starts.get(&process.namespaces[PID_NAMESPACE]);
        process.pid_namespace_started_boot_ns = start.copied().unwrap_or(0);
    }
}

fn to_unsigned(id: i32) -> u32 {
    u32::try_from(id).unwrap_or(0)
}

pub(super) fn nanoseconds(time: StatxTimestamp) -> u64 {
    let whole_seconds_ns = time.tv_sec.saturating_mul(1_000_000_000);
    u64::try_from(whole_seconds_ns.saturating_add(time.tv_nsec.into())).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn scan_finds_own_process() {
        let pid = std::process::id();
        let with_environment = true;
        let processes: Vec<_> = pids()
            .unwrap()
            .filter_map(|pid| read_process(pid, with_environment))
            .collect();
        let own = processes
            .iter()
            .find(|process| process.pid == pid)
            .expect("test process should be in /proc");
        let exe = std::env::current_exe().unwrap();
        assert_eq!(*own.exe_path, *exe.to_str().unwrap());
        assert_eq!(own.exe_inode, fs::metadata(&exe).unwrap().ino());
        assert_eq!(own.parent_pid, std::os::unix::process::parent_id());
        assert_eq!(
            *own.cwd,
            *std::env::current_dir().unwrap().to_str().unwrap()
        );
        assert_eq!(
            own.arguments.iter().map(|text| &**text).collect::<Vec<_>>(),
            std::env::args().collect::<Vec<_>>()
        );
        assert_eq!(own.uid, nix::unistd::geteuid().as_raw());
        assert_eq!(own.gid, nix::unistd::getegid().as_raw());

        // The kernel truncates process names, so only compare the prefix.
        assert!(
            exe.file_name()
                .unwrap()
                .to_str()
                .unwrap()
                .starts_with(&*own.name)
        );
        assert!(own.start_ticks > 0 && own.namespaces.iter().all(|inode| *inode != 0));
        assert!(
            processes
                .iter()
                .any(|process| process.pid == own.parent_pid)
        );
    }

    #[test]
    fn directory_beyond_path_max_is_marked_as_truncated() {
        use std::process::{Command, Stdio};

        let directory = tempfile::tempdir().unwrap();
        let script = "for _ in {1..17}; do mkdir $0; cd $0; done; echo; read";
        let mut shell = Command::new("bash")
            .args(["-c", script, &"d".repeat(255)])
            .current_dir(directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        shell.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

        let scanned = read_process(shell.id(), false);
        shell.wait().unwrap();
        assert_eq!(&*scanned.unwrap().cwd, GAP);
    }

    #[test]
    fn file_size_is_limited() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("cmdline"), vec![0; 1 << 20]).unwrap();
        let contents = ProcDirectory(directory.path().to_owned())
            .bytes("cmdline")
            .unwrap();
        assert_eq!(contents.len() as u64, PROC_FILE_BYTES_MAX);
    }

    #[test]
    fn kernel_threads_are_omitted() {
        assert!(!fs::exists("/proc/2/exe").unwrap_or(false) && read_process(2, true).is_none());
    }

    #[test]
    fn splits_and_truncates_strings() {
        for (bytes, max, expected) in [
            (&b"cat\0/etc/shadow\0"[..], 64, vec!["cat", "/etc/shadow"]),
            (b"a\0\0b\0", 64, vec!["a", "", "b"]),
            (b"", 64, vec![]),
            (b"abc\0def\0", 5, vec!["abc", "d"]),
            (b"\xff\0", 64, vec!["\u{fffd}"]),
        ] {
            assert_eq!(
                split_nul_terminated(bytes, max)
                    .iter()
                    .map(|text| &**text)
                    .collect::<Vec<_>>(),
                expected
            );
        }
    }
}
