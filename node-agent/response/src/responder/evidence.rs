//! The action `collect`: writes a directory with facts about a process, and with its program.
//!
//! The environment and the memory are left out, because they contain secrets. The files of a process can be
//! on a file system that hangs, so a *collector*, a fork of the responder, reads them. The responder waits
//! only a moment, until the collector has what a kill would destroy.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use ring::digest::{Context, SHA256};
use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat, openat2};
use rustix::net::{RecvFlags, recv};
use serde::{Deserialize, Serialize};
use tiercel_agent_enrich::ip_sockets;
use tiercel_agent_host::helper::{READING, keep_only};
use tiercel_agent_host::host_files::host_proc;
use tiercel_detection::event::ProcessKey;
use tiercel_proto::response::Outcome;

use super::fork::run_in_child;
use super::ledger::seconds_now;
use crate::messages::{self, Instance, Verdict};

/// Limits for all evidence. The oldest makes room, unless it is too young: a flood must not erase what
/// was collected just before it.
const TOTAL_BYTES_MAX: u64 = 512 << 20;
const DIRECTORIES_MAX: usize = 500;
const AGE_MAX: Duration = Duration::from_hours(14 * 24);
const AGE_MIN: Duration = Duration::from_hours(24);
const CLEANING_INTERVAL: Duration = Duration::from_hours(1);

/// Limits for a program, and for each file with facts.
const PROGRAM_BYTES_MAX: u64 = 128 << 20;
const FACTS_BYTES_MAX: u64 = 1 << 20;
const DESCRIPTORS_MAX: usize = 1_024;

/// Limit for the threads that are tried until one has the executable.
const THREADS_MAX: usize = 16;

const COLLECTORS_MAX: usize = 4;

/// How long the next request, which is usually a kill, waits for a collector.
const HEAD_START: Duration = Duration::from_millis(250);
const TIMEOUT_SECONDS: u32 = 20;

/// Finds a file without opening it, which no file system can block.
const FIND: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// A process whose executable stays readable, even after it has exited and the file was deleted.
#[derive(Debug)]
pub(super) struct Source {
    instance: Instance,
    /// Its directory in `/proc`, which never leads to another process with the same PID.
    directory: OwnedFd,
    executable: OwnedFd,
    ancestors: String,
    script: Option<String>,
    user: u32,
}

impl Source {
    /// Opens the process that now has the PID of `instance`. The PID may have been reused, so the
    /// caller must check afterwards that `instance` is still running.
    pub(super) fn open(
        instance: Instance,
        ancestors: &str,
        script: Option<&str>,
        user: u32,
    ) -> Option<Self> {
        // The first thread can have exited while the others run.
        let threads = fs::read_dir(host_proc().join(format!("{}/task", instance.pid))).ok()?;
        let (directory, executable) = threads.flatten().take(THREADS_MAX).find_map(|thread| {
            let directory = open(thread.path(), FIND, Mode::empty()).ok()?;
            let executable = openat(&directory, "exe", FIND, Mode::empty()).ok()?;
            Some((directory, executable))
        })?;

        Some(Self {
            instance,
            directory,
            executable,
            ancestors: ancestors.to_owned(),
            script: script.map(str::to_owned),
            user,
        })
    }
}

/// The directory of all evidence.
#[derive(Debug)]
pub(super) struct Evidence {
    directory: PathBuf,
    cleaned_at: Option<Instant>,
}

/// A collector at work.
#[derive(Debug)]
pub(super) struct Collection {
    socket: UnixStream,
    deadline: Instant,
}

#[derive(Debug, Serialize, Deserialize)]
enum CollectorReport {
    /// The process may be killed now.
    HasFacts,
    Ended(Verdict),
}

impl Evidence {
    pub(super) fn new(directory_of_responder: &Path) -> Self {
        Self {
            directory: directory_of_responder.join("evidence"),
            cleaned_at: None,
        }
    }

    /// Starts a collector. `running` is the number of those that have not ended.
    pub(super) fn collect(&self, source: &Source, running: usize) -> Result<Collection, Verdict> {
        if running >= COLLECTORS_MAX {
            return Err(Verdict::rejected("too much is being collected"));
        }
        let (ours, theirs) = UnixStream::pair().map_err(Verdict::failed)?;
        ours.set_read_timeout(Some(HEAD_START))
            .map_err(Verdict::failed)?;

        // The collector closes all other descriptors. If it hangs, it must not hold open the links
        // of an isolation, the lock of the ledger, or the socket to the agent.
        let kept = [
            theirs.as_raw_fd(),
            source.directory.as_raw_fd(),
            source.executable.as_raw_fd(),
        ];
        let collector = |limited| self.run_collector(limited, source, &theirs);
        run_in_child(&kept, TIMEOUT_SECONDS, collector).map_err(Verdict::failed)?;
        drop(theirs);

        // This returns at the first report of the collector, at its end, or after the timeout.
        recv(&ours, &mut [0], RecvFlags::PEEK).ok();
        let deadline = Instant::now() + Duration::from_secs(TIMEOUT_SECONDS.into());
        Ok(Collection {
            socket: ours,
            deadline,
        })
    }

    pub(super) fn delete_old(&mut self) {
        if self
            .cleaned_at
            .is_some_and(|at| at.elapsed() < CLEANING_INTERVAL)
        {
            return;
        }
        self.cleaned_at = Some(Instant::now());

        for case in self.cases().into_iter().filter(|case| case.age > AGE_MAX) {
            // The next cleaning tries again.
            drop(fs::remove_dir_all(case.directory));
        }
    }

    /// Returns the directories of evidence, the oldest last.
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
        while cases.len() >= DIRECTORIES_MAX
            || cases.iter().map(|it| it.bytes).sum::<u64>() + bytes > TOTAL_BYTES_MAX
        {
            let Some(oldest) = cases.pop().filter(|case| case.age > AGE_MIN) else {
                bail!("{} is full of recent evidence", self.directory.display());
            };
            fs::remove_dir_all(oldest.directory)?;
        }
        Ok(())
    }

    /// The main function of a collector. It collects nothing unless it was `limited` successfully.
    fn run_collector(&self, limited: io::Result<()>, source: &Source, responder: &UnixStream) {
        let result = limited
            .and_then(|()| keep_only(READING))
            .map_err(anyhow::Error::new)
            .and_then(|()| self.write_case(source, responder));

        let verdict = result.map_or_else(Verdict::failed, |detail| {
            Verdict::new(Outcome::Applied, detail)
        });
        drop(messages::send(responder, &CollectorReport::Ended(verdict)));
    }

    /// Returns the text for the record: the directory, and the size and hash of each program.
    fn write_case(&self, source: &Source, responder: &UnixStream) -> anyhow::Result<String> {
        let process = path_of(&source.directory);
        let Instance {
            pid,
            started_boot_ns,
        } = source.instance;
        let root = open(process.join("root"), FIND, Mode::empty());
        let facts = [
            ("ancestors", source.ancestors.clone().into_bytes()),
            ("descriptors", descriptors(&process).into_bytes()),
            ("maps", read_facts(&process.join("maps"))),
            (
                "sockets",
                lines(ip_sockets(ProcessKey {
                    pid,
                    started_boot_ns,
                }))
                .into_bytes(),
            ),
        ];
        let script = source.script.as_ref().map(|path| {
            let how = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
            openat2(&root?, path, FIND, Mode::empty(), how)
        });
        messages::send(responder, &CollectorReport::HasFacts)?;

        let mut programs = vec![("executable", open_program(&source.executable))];
        programs.extend(script.map(|found| {
            (
                "script",
                found
                    .map_err(Into::into)
                    .and_then(|it| open_script(&it, source.user)),
            )
        }));
        let sizes = programs
            .iter()
            .filter_map(|(_, opened)| Some(opened.as_ref().ok()?.1));
        self.make_room(sizes.sum::<u64>() + FACTS_BYTES_MAX)?;

        let name = format!("{}-{pid}-{:x}", seconds_now(), std::process::id());
        let directory = self.directory.join(name);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)?;
        for (name, bytes) in facts {
            create(&directory.join(name))?.write_all(&bytes)?;
        }

        let mut detail = directory.display().to_string();
        for (name, opened) in programs {
            match opened.and_then(|(file, size)| copy(&file, size, &directory.join(name))) {
                Ok(facts) => detail += &format!("; {name}: {facts}"),
                Err(error) => detail += &format!("; no {name}: {error}"),
            }
        }
        Ok(detail)
    }
}

impl Collection {
    pub(super) fn socket(&self) -> &UnixStream {
        &self.socket
    }

    /// Returns how the collection has ended, or `None` while it goes on.
    pub(super) fn result(&self) -> Option<Verdict> {
        let late = || Verdict::failed("the collector did not finish; a file system may hang");
        loop {
            let peeked = recv(
                &self.socket,
                &mut [0],
                RecvFlags::PEEK | RecvFlags::DONTWAIT,
            );
            if peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                return (Instant::now() >= self.deadline).then(late);
            }
            match messages::receive(&self.socket) {
                Ok(CollectorReport::HasFacts) => {}
                Ok(CollectorReport::Ended(verdict)) => return Some(verdict),
                Err(_) => return Some(late()),
            }
        }
    }
}

/// The evidence of one collection.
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

fn path_of(descriptor: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", descriptor.as_raw_fd()).into()
}

fn lines(texts: impl IntoIterator<Item = String>) -> String {
    texts.into_iter().map(|text| text + "\n").collect()
}

fn descriptors(process: &Path) -> String {
    let entries = fs::read_dir(process.join("fd"))
        .into_iter()
        .flatten()
        .flatten();
    lines(entries.take(DESCRIPTORS_MAX).filter_map(|entry| {
        let target = fs::read_link(entry.path()).ok()?;
        Some(format!("{} {target:?}", entry.file_name().display()))
    }))
}

/// What was read before an error is kept.
fn read_facts(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    drop(File::open(path).and_then(|file| file.take(FACTS_BYTES_MAX).read_to_end(&mut bytes)));
    bytes
}

/// Opens a file for reading, and returns it with its size. Devices and pipes are not opened.
fn open_program(found: &OwnedFd) -> anyhow::Result<(File, u64)> {
    let metadata = fs::metadata(path_of(found))?;
    ensure!(metadata.is_file(), "it is no regular file");
    ensure!(
        metadata.len() <= PROGRAM_BYTES_MAX,
        "it has {} bytes, which is too large",
        metadata.len()
    );
    Ok((File::open(path_of(found))?, metadata.len()))
}

/// A process can replace its script by a link to a secret, whose hash would then be in the record. So the
/// file must be one that its user can read.
fn open_script(found: &OwnedFd, user: u32) -> anyhow::Result<(File, u64)> {
    const READABLE_BY_ALL: u32 = 0o004;

    let metadata = fs::metadata(path_of(found))?;
    let may_read = [0, metadata.uid()].contains(&user) || metadata.mode() & READABLE_BY_ALL != 0;
    ensure!(may_read, "its path now leads to a file of another user");
    open_program(found)
}

/// Nobody can execute a file of evidence.
fn create(path: &Path) -> anyhow::Result<File> {
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o400)
        .open(path);
    file.with_context(|| format!("failed to create {}", path.display()))
}

/// Returns the size and the hash of the copy, as a text.
fn copy(file: &File, size: u64, to: &Path) -> anyhow::Result<String> {
    let mut target = create(to)?;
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
        let mut evidence = Evidence::new(directory.path());
        let [young, old] = [13, 15].map(|days| {
            let case = evidence.directory.join(days.to_string());
            fs::create_dir_all(&case).unwrap();
            create(&case.join("program")).unwrap();
            let collected_at = SystemTime::now() - Duration::from_hours(days * 24);
            File::open(&case)
                .unwrap()
                .set_modified(collected_at)
                .unwrap();
            case
        });

        evidence.delete_old();

        assert!(young.exists());
        assert!(!old.exists());
    }
}
