//! The `collect` action, which saves a process's details and executable to a new *case* directory.
//!
//! The environment and memory are omitted because they contain secrets. A process's files may be on
//! a hung filesystem, so the responder forks a *collector* to read them. The responder waits only
//! briefly, until the collector has captured the state that a kill would destroy.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use ring::digest::{Context, SHA256};
use rustix::fs::{Mode, OFlags, open, openat};
use rustix::net::{RecvFlags, recv};
use serde::{Deserialize, Serialize};
use tiercel_agent_enrich::ip_sockets;
use tiercel_agent_host::credentials::{Credentials, reopen_regular_file};
use tiercel_agent_host::helper::{READ_CAPABILITIES, drop_capabilities_except};
use tiercel_agent_host::host_files::host_proc;
use tiercel_detection::event::ProcessKey;
use tiercel_proto::response::Outcome;

use super::fork::run_in_child;
use super::ledger::seconds_now;
use crate::messages::{self, ProcessInstance, Verdict};

/// Evidence retention limits. The oldest evidence is evicted first, but never before `AGE_MIN`, so
/// that a flood can't erase what was just collected.
const TOTAL_BYTES_MAX: u64 = 512 << 20;
const CASES_MAX: usize = 500;
const AGE_MAX: Duration = Duration::from_hours(14 * 24);
const AGE_MIN: Duration = Duration::from_hours(24);
const CLEANUP_INTERVAL: Duration = Duration::from_hours(1);

/// Size limits for each saved executable or script, and for each process details file.
const PROGRAM_BYTES_MAX: u64 = 128 << 20;
const DETAILS_BYTES_MAX: u64 = 1 << 20;
const DESCRIPTORS_MAX: usize = 1_024;

/// The maximum number of threads to try when looking for the executable.
const THREADS_MAX: usize = 16;

/// The maximum time that the responder waits for a new collector before handling the next request.
/// That request is usually a kill.
const HEAD_START: Duration = Duration::from_millis(250);
const COLLECTOR_TIMEOUT_SECONDS: u32 = 20;

/// Gets a handle to a file without opening it, so a hung filesystem can't block the call.
const PATH_ONLY: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// A handle that keeps a process's executable readable, even after the process exits and the file
/// is deleted.
#[derive(Debug)]
pub(super) struct EvidenceSource {
    instance: ProcessInstance,
    /// The process's `/proc` directory. Holding it open guards against PID reuse.
    proc_directory: OwnedFd,
    executable: OwnedFd,
    ancestors: String,
    script: Option<String>,
    credentials: Credentials,
}

impl EvidenceSource {
    /// Opens the process that currently has `instance`'s PID. The PID may have been reused, so the
    /// caller must then check that `instance` is still running.
    pub(super) fn open(
        instance: ProcessInstance,
        ancestors: &str,
        script: Option<&str>,
        credentials: Credentials,
    ) -> Option<Self> {
        // The main thread may have exited while others are still running.
        let threads = fs::read_dir(host_proc().join(format!("{}/task", instance.pid))).ok()?;
        let (proc_directory, executable) =
            threads.flatten().take(THREADS_MAX).find_map(|thread| {
                let directory = open(thread.path(), PATH_ONLY, Mode::empty()).ok()?;
                let executable = openat(&directory, "exe", PATH_ONLY, Mode::empty()).ok()?;
                Some((directory, executable))
            })?;

        Some(Self {
            instance,
            proc_directory,
            executable,
            ancestors: ancestors.to_owned(),
            script: script.map(str::to_owned),
            credentials,
        })
    }
}

/// The directory that holds all cases.
#[derive(Debug)]
pub(super) struct EvidenceStore {
    directory: PathBuf,
    cleaned_at: Option<Instant>,
}

/// A collection in progress, with the socket on which its collector reports.
#[derive(Debug)]
pub(super) struct Collection {
    socket: UnixStream,
    deadline: Instant,
}

#[derive(Debug, Serialize, Deserialize)]
enum CollectorReport {
    /// It's now safe to kill the process.
    Captured,
    Finished(Verdict),
}

impl EvidenceStore {
    pub(super) fn new(responder_directory: &Path) -> Self {
        Self {
            directory: responder_directory.join("evidence"),
            cleaned_at: None,
        }
    }

    /// Starts a collector.
    pub(super) fn collect(&self, source: &EvidenceSource) -> Result<Collection, Verdict> {
        let (ours, theirs) = UnixStream::pair().map_err(Verdict::failed)?;
        ours.set_read_timeout(Some(HEAD_START))
            .map_err(Verdict::failed)?;

        // The collector closes every file descriptor except these. If it hangs, it must not keep an
        // isolation's BPF links, the ledger lock or the agent socket open.
        let keep_fds = [
            theirs.as_raw_fd(),
            source.proc_directory.as_raw_fd(),
            source.executable.as_raw_fd(),
        ];
        let collector = |sandbox_result| self.run_collector(sandbox_result, source, &theirs);
        run_in_child(&keep_fds, COLLECTOR_TIMEOUT_SECONDS, collector).map_err(Verdict::failed)?;
        drop(theirs);

        // Wait up to `HEAD_START` for the collector to report or exit.
        recv(&ours, &mut [0], RecvFlags::PEEK).ok();
        let deadline = Instant::now() + Duration::from_secs(COLLECTOR_TIMEOUT_SECONDS.into());
        Ok(Collection {
            socket: ours,
            deadline,
        })
    }

    pub(super) fn delete_old(&mut self) {
        if self
            .cleaned_at
            .is_some_and(|at| at.elapsed() < CLEANUP_INTERVAL)
        {
            return;
        }
        self.cleaned_at = Some(Instant::now());

        for case in self.cases().into_iter().filter(|case| case.age > AGE_MAX) {
            // Failures are retried on the next cleanup.
            drop(fs::remove_dir_all(case.directory));
        }
    }

    /// Returns the stored cases, newest first.
    fn cases(&self) -> Vec<Case> {
        let entries = fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        let mut cases = Vec::from_iter(entries.filter_map(|entry| Case::read(entry.path())));
        cases.sort_by_key(|case| case.age);
        cases
    }

    fn make_room(&self, bytes: u64) -> anyhow::Result<()> {
        let mut cases = self.cases();
        while cases.len() >= CASES_MAX
            || cases.iter().map(|case| case.bytes).sum::<u64>() + bytes > TOTAL_BYTES_MAX
        {
            let Some(oldest) = cases.pop().filter(|case| case.age > AGE_MIN) else {
                bail!("{} is full of recent evidence", self.directory.display());
            };
            fs::remove_dir_all(oldest.directory)?;
        }
        Ok(())
    }

    /// The collector's entry point. Collects nothing if sandboxing failed.
    fn run_collector(
        &self,
        sandbox_result: io::Result<()>,
        source: &EvidenceSource,
        responder: &UnixStream,
    ) {
        let result = sandbox_result
            .and_then(|()| drop_capabilities_except(READ_CAPABILITIES))
            .map_err(anyhow::Error::new)
            .and_then(|()| self.write_case(source, responder));

        let verdict = result.map_or_else(Verdict::failed, |detail| {
            Verdict::new(Outcome::Applied, detail)
        });
        drop(messages::send(
            responder,
            &CollectorReport::Finished(verdict),
        ));
    }

    /// Saves the evidence and returns a summary for the response record: the case directory, plus
    /// the size and hash of the executable and script.
    fn write_case(
        &self,
        source: &EvidenceSource,
        responder: &UnixStream,
    ) -> anyhow::Result<String> {
        let proc_path = fd_path(&source.proc_directory);
        let ProcessInstance {
            pid,
            started_boot_ns,
        } = source.instance;
        let root = open(proc_path.join("root"), PATH_ONLY, Mode::empty());
        let process_details = [
            ("ancestors", source.ancestors.clone().into_bytes()),
            ("descriptors", list_descriptors(&proc_path).into_bytes()),
            ("maps", read_details(&proc_path.join("maps"))),
            (
                "sockets",
                join_lines(ip_sockets(ProcessKey {
                    pid,
                    started_boot_ns,
                }))
                .into_bytes(),
            ),
        ];
        let script = source.script.as_ref();
        let script = script.map(|path| source.credentials.open(&root?, path));
        messages::send(responder, &CollectorReport::Captured)?;

        let executable = reopen_regular_file(&source.executable);
        let mut programs = vec![("executable", check_size(executable))];
        programs.extend(script.map(|opened| ("script", check_size(opened))));
        let sizes = programs
            .iter()
            .filter_map(|(_, opened)| Some(opened.as_ref().ok()?.1));
        self.make_room(sizes.sum::<u64>() + DETAILS_BYTES_MAX)?;

        let name = format!("{}-{pid}-{:x}", seconds_now(), std::process::id());
        let directory = self.directory.join(name);
        tiercel_disk::create_private_directory(&directory)?;
        for (name, bytes) in process_details {
            create_evidence_file(&directory.join(name))?.write_all(&bytes)?;
        }

        let mut detail = directory.display().to_string();
        for (name, opened) in programs {
            match opened.and_then(|(file, size)| copy_and_hash(&file, size, &directory.join(name)))
            {
                Ok(summary) => detail += &format!("; {name}: {summary}"),
                Err(error) => detail += &format!("; {name} not saved: {error}"),
            }
        }
        Ok(detail)
    }
}

impl Collection {
    pub(super) fn socket(&self) -> &UnixStream {
        &self.socket
    }

    /// Returns the verdict, or `None` if the collector is still running.
    pub(super) fn result(&self) -> Option<Verdict> {
        let timed_out =
            || Verdict::failed("the collector did not finish; a filesystem may be hung");
        loop {
            let peeked = recv(
                &self.socket,
                &mut [0],
                RecvFlags::PEEK | RecvFlags::DONTWAIT,
            );
            if peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                return (Instant::now() >= self.deadline).then(timed_out);
            }
            match messages::receive(&self.socket) {
                Ok(CollectorReport::Captured) => {}
                Ok(CollectorReport::Finished(verdict)) => return Some(verdict),
                Err(_) => return Some(timed_out()),
            }
        }
    }
}

/// The evidence from one collection.
#[derive(Debug)]
struct Case {
    directory: PathBuf,
    age: Duration,
    bytes: u64,
}

impl Case {
    fn read(directory: PathBuf) -> Option<Self> {
        let age = fs::metadata(&directory)
            .ok()?
            .modified()
            .ok()?
            .elapsed()
            .unwrap_or_default();
        let files = fs::read_dir(&directory).ok()?.flatten();
        let bytes = files
            .filter_map(|file| Some(file.metadata().ok()?.len()))
            .sum();
        Some(Self {
            directory,
            age,
            bytes,
        })
    }
}

fn fd_path(descriptor: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", descriptor.as_raw_fd()).into()
}

fn join_lines(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| line + "\n").collect()
}

fn list_descriptors(proc_path: &Path) -> String {
    let entries = fs::read_dir(proc_path.join("fd"))
        .into_iter()
        .flatten()
        .flatten();
    join_lines(entries.take(DESCRIPTORS_MAX).filter_map(|entry| {
        let target = fs::read_link(entry.path()).ok()?;
        Some(format!("{} {target:?}", entry.file_name().display()))
    }))
}

/// Returns whatever was read, even on error.
fn read_details(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    drop(File::open(path).and_then(|file| file.take(DETAILS_BYTES_MAX).read_to_end(&mut bytes)));
    bytes
}

/// Returns the file with its size, unless it's too large to save.
fn check_size(opened: io::Result<File>) -> anyhow::Result<(File, u64)> {
    let file = opened?;
    let size = file.metadata()?.len();
    ensure!(
        size <= PROGRAM_BYTES_MAX,
        "file is too large ({size} bytes)"
    );
    Ok((file, size))
}

/// Creates a read-only, non-executable evidence file.
fn create_evidence_file(path: &Path) -> anyhow::Result<File> {
    let file = tiercel_disk::create_new(path, 0o400);
    file.with_context(|| format!("failed to create {}", path.display()))
}

/// Copies a file and returns a summary of the copy's size and hash.
fn copy_and_hash(file: &File, size: u64, to: &Path) -> anyhow::Result<String> {
    let mut target = create_evidence_file(to)?;
    let mut source = file.take(size);
    let mut hash = Context::new(&SHA256);
    let mut copied = 0;

    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = source.read(&mut buffer)? {
        hash.update(&buffer[..length]);
        target.write_all(&buffer[..length])?;
        copied += length;
    }
    Ok(format!(
        "{copied} bytes, SHA-256 {}",
        hex::encode(hash.finish())
    ))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn evidence_is_deleted_after_two_weeks() {
        let directory = tempfile::tempdir().unwrap();
        let mut evidence = EvidenceStore::new(directory.path());
        let [recent, old] = [13, 15].map(|days| {
            let case = evidence.directory.join(days.to_string());
            fs::create_dir_all(&case).unwrap();
            create_evidence_file(&case.join("program")).unwrap();
            let collected_at = SystemTime::now() - Duration::from_hours(days * 24);
            File::open(&case)
                .unwrap()
                .set_modified(collected_at)
                .unwrap();
            case
        });

        evidence.delete_old();

        assert!(recent.exists());
        assert!(!old.exists());
    }
}
