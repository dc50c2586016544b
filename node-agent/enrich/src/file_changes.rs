//! Works out what each call does to older files (`fs.change`).
//!
//! Builds and installers make the same calls as ransomware, but mostly on files that they have just
//! created. Every creation is captured, so a file is *older* unless the same *run* (a login's
//! process tree, a job, a service or a container) is known to have created it. File times aren't
//! used, because a process can set them.

use std::hash::{BuildHasher as _, BuildHasherDefault, RandomState};

use rustc_hash::FxHasher;
use tiercel_agent_capture::kernel_event::{KernelEventData, Open, PathCall, UserPath};
use tiercel_alert::Text;
use tiercel_detection::event::{
    FileChange, PathAlias, Process, ServerRole, kind_for_syscall, kinds, path,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::recent::RecentMap;

/// After this long, a run's own files are older too.
const RETENTION_SECONDS: u32 = 3_600;

/// The files of procfs, sysfs and both cgroup filesystems hold no data.
const CONTROL_FILESYSTEMS: [u32; 4] = [0x9fa0, 0x6265_6572, 0x0027_e0eb, 0x6367_7270];

/// A randomly keyed hash of a run and a path, so that long paths take no extra memory.
type Key = u64;

/// Keys are already random, so their maps can use a fast hasher.
type KeyHasher = BuildHasherDefault<FxHasher>;

/// What a run has done with a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Older,
    Created,
    /// It created a file with this name and another extension, as `a.pdf.enc` is for `a.pdf`.
    HasSuccessor,
    /// It gave an older file this additional name.
    Linked,
    /// It gave an older file this name instead of another.
    Renamed,
    Rewritten,
    Removed,
    Replaced,
}

#[derive(Debug, Default)]
struct Run {
    /// The directory of the latest new file, until a removal is paired with it.
    creation_directory: Option<Key>,
    /// The same file's name without its extension.
    creation_stem: Option<Key>,
    /// The latest removal, unless it was paired or a file has been created since.
    removal: Option<Removal>,
    /// Files that were reported as replaced, but then came back. Each cancels a later report.
    restored: u32,
}

#[derive(Debug, Clone, Copy)]
struct Removal {
    path: Key,
    name: Key,
    stem: Key,
}

/// A forgotten file is older, so a change is still reported after a flood, although a replacement
/// may then look like a removal.
#[derive(Debug, Default)]
pub(crate) struct FileChanges {
    /// Each state, with the second in which it was set. Takes about a megabyte.
    files: RecentMap<Key, (State, u32), 28_000, KeyHasher>,
    /// How many new files each directory has that no removal was paired with.
    directories: RecentMap<Key, u32, 3_500, KeyHasher>,
    runs: RecentMap<Key, Run, 1_024, KeyHasher>,
    hasher: RandomState,
}

impl FileChanges {
    /// Returns what a call did to an older file. `alias` has its paths with links resolved.
    pub(crate) fn observe(
        &mut self,
        process: &Process,
        data: &KernelEventData,
        alias: Option<&PathAlias>,
        now_ns: u64,
    ) -> Option<FileChange> {
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "other events change no file"
        )]
        match data {
            KernelEventData::Open(open) if writes_data(open) => {
                let path = &open.file.as_ref()?.path;
                let mut call = self.call(process, now_ns);
                if open.created {
                    call.create(path)
                } else {
                    call.write(path)
                }
            }
            KernelEventData::Path(call) if call.result >= 0 => {
                self.call(process, now_ns).change_by_name(call, alias)
            }
            _ => None,
        }
    }

    fn call(&mut self, process: &Process, now_ns: u64) -> Call<'_> {
        // Each command of a service or job can have a process tree of its own.
        let origin = process.origin.as_deref();
        let run = match (process.runtime_command(), origin) {
            (Some(command), _) => self.hasher.hash_one(command.process),
            (None, Some(origin)) if !origin.is_login() => self.hasher.hash_one(origin.name()),
            (None, _) => self.hasher.hash_one(process.tree()),
        };
        let role = process.confirmed_server().map(|server| server.role);
        Call {
            changes: self,
            run,
            is_by_server: role == Some(ServerRole::Server),
            now_seconds: u32::try_from(now_ns / 1_000_000_000).unwrap_or(u32::MAX),
        }
    }
}

/// One call of one run.
struct Call<'a> {
    changes: &'a mut FileChanges,
    run: Key,
    /// Servers routinely evict one cached file or session for each that they add.
    is_by_server: bool,
    now_seconds: u32,
}

impl Call<'_> {
    fn change_by_name(&mut self, call: &PathCall, alias: Option<&PathAlias>) -> Option<FileChange> {
        let resolve = |resolved: Option<&Text>, given: &UserPath| match resolved {
            Some(resolved) => resolved.to_string(),
            None => path::absolute(&given.directory, &given.raw),
        };
        let old = || resolve(alias.and_then(|alias| alias.old.as_ref()), &call.first);
        let new = |given| resolve(alias.and_then(|alias| alias.new.as_ref()), given);
        let has_flag = |index: usize, flag: u32| call.arguments[index] & u64::from(flag) != 0;

        match (kind_for_syscall(call.syscall)?, &call.second) {
            (kinds::UNLINKAT, _) if has_flag(2, libc::AT_REMOVEDIR.cast_unsigned()) => None,
            (kinds::UNLINK | kinds::UNLINKAT, _) => self.remove(&old()),
            (kinds::TRUNCATE, _) => self.write(&new(&call.first)),
            (kinds::LINK | kinds::LINKAT, Some(second)) => self.link(&old(), &new(second)),
            (kinds::RENAMEAT2, Some(second)) if has_flag(4, libc::RENAME_EXCHANGE) => {
                self.exchange(&old(), &new(second))
            }
            (kinds::RENAME | kinds::RENAMEAT | kinds::RENAMEAT2, Some(second)) => {
                self.rename(&old(), &new(second), call.had_target)
            }
            _ => None,
        }
    }

    fn create(&mut self, path: &str) -> Option<FileChange> {
        let previous = self.state(path);
        self.set(path, State::Created);
        match previous {
            // A clean build creates its files again too, but only after it has removed them all.
            State::Removed => {
                let removal = self.run().removal.take()?;
                (removal.path == self.key(path)).then_some(FileChange::Rewritten)
            }
            State::Replaced => {
                self.run().restored += 1;
                Some(FileChange::Rewritten)
            }
            State::Older
            | State::Created
            | State::HasSuccessor
            | State::Linked
            | State::Renamed
            | State::Rewritten => self.add_name(path),
        }
    }

    /// Pairs a new name with the file that was just removed, or keeps it for a later removal.
    fn add_name(&mut self, path: &str) -> Option<FileChange> {
        let (directory, name) = split(path);
        let (directory, stem) = (self.key(directory), self.key(without_extension(name)));
        let run = self.run();
        if let Some(removal) = run.removal.take()
            && [removal.name, removal.stem].contains(&stem)
        {
            return Some(self.replace(removal.path));
        }
        run.creation_directory = Some(directory);
        run.creation_stem = Some(stem);
        self.update_new_files(path, |count| count.saturating_add(1));

        let predecessor = without_extension(path);
        if self.state(predecessor) == State::Older {
            self.set(predecessor, State::HasSuccessor);
        }
        None
    }

    fn write(&mut self, path: &str) -> Option<FileChange> {
        let change = match self.state(path) {
            State::Created | State::Rewritten => return None,
            State::Renamed => FileChange::Replaced,
            State::Older
            | State::HasSuccessor
            | State::Linked
            | State::Removed
            | State::Replaced => FileChange::Rewritten,
        };
        self.set(path, State::Rewritten);
        Some(change)
    }

    fn remove(&mut self, path: &str) -> Option<FileChange> {
        let state = self.state(path);
        if state == State::Linked {
            return None;
        }
        let had_new_files = self.update_new_files(path, |count| count.saturating_sub(1)) > 0;
        if state == State::Created {
            return None;
        }

        if state != State::HasSuccessor && !self.take_successor(path) {
            self.set_removed(path);
            let is_exchanged = had_new_files && !self.is_by_server;
            return Some(if is_exchanged {
                FileChange::Rewritten
            } else {
                FileChange::Removed
            });
        }

        Some(self.replace(self.key(path)))
    }

    fn replace(&mut self, path: Key) -> FileChange {
        let state = (State::Replaced, self.now_seconds);
        self.changes.files.insert(path, state);

        let run = self.run();
        (run.creation_directory, run.creation_stem) = (None, None);
        if run.restored > 0 {
            run.restored -= 1;
            return FileChange::Removed;
        }
        FileChange::Replaced
    }

    /// Returns whether a new file stands in for `path` without simply adding an extension to it.
    fn take_successor(&mut self, path: &str) -> bool {
        let stem = without_extension(path);
        if self.state(stem) == State::HasSuccessor {
            self.set(stem, State::Older);
            return true;
        }

        let (directory, name) = split(path);
        let (directory, name) = (self.key(directory), self.key(name));
        let is_by_server = self.is_by_server;
        let run = self.run();
        run.creation_stem == Some(name)
            || (run.creation_directory == Some(directory) && !is_by_server)
    }

    fn link(&mut self, old: &str, new: &str) -> Option<FileChange> {
        // This is how a file that was opened with `O_TMPFILE` gets its first name.
        if old.starts_with("/proc/") || self.state(old) == State::Created {
            return self.create(new);
        }
        self.set(new, State::Linked);
        None
    }

    fn rename(&mut self, old: &str, new: &str, had_target: bool) -> Option<FileChange> {
        let state = self.state(old);
        if state == State::Created {
            self.update_new_files(old, |count| count.saturating_sub(1));
            return if had_target {
                self.write(new)
            } else {
                self.create(new)
            };
        }
        if state == State::Rewritten && split(old).1 != split(new).1 {
            self.set(new, State::Created);
            return Some(FileChange::Replaced);
        }

        self.set_removed(old);
        self.set(new, State::Renamed);
        None
    }

    fn exchange(&mut self, first: &str, second: &str) -> Option<FileChange> {
        match [first, second].map(|path| self.state(path) == State::Created) {
            [true, false] => self.write(second),
            [false, true] => self.write(first),
            _ => None,
        }
    }

    /// Changes the count for the directory that `path` is in, and returns the previous count.
    fn update_new_files(&mut self, path: &str, change: fn(u32) -> u32) -> u32 {
        let directory = self.key(split(path).0);
        let count = self.changes.directories.get_or_default(directory);
        std::mem::replace(count, change(*count))
    }

    fn set_removed(&mut self, path: &str) {
        let (_, name) = split(path);
        self.run().removal = Some(Removal {
            path: self.key(path),
            name: self.key(name),
            stem: self.key(without_extension(name)),
        });
        self.set(path, State::Removed);
    }

    fn state(&mut self, path: &str) -> State {
        let key = self.key(path);
        match self.changes.files.get(&key) {
            Some((state, since)) if self.now_seconds.saturating_sub(*since) < RETENTION_SECONDS => {
                *state
            }
            _ => State::Older,
        }
    }

    fn set(&mut self, path: &str, state: State) {
        let key = self.key(path);
        self.changes.files.insert(key, (state, self.now_seconds));
    }

    fn run(&mut self) -> &mut Run {
        self.changes.runs.get_or_default(self.run)
    }

    fn key(&self, name: &str) -> Key {
        xxh3_64_with_seed(name.as_bytes(), self.run)
    }
}

/// Returns whether an open creates a file, or can change what it already holds.
fn writes_data(open: &Open) -> bool {
    let flags = open.flags.cast_signed();
    let can_overwrite = flags & libc::O_ACCMODE != libc::O_RDONLY && flags & libc::O_APPEND == 0;
    (open.created || can_overwrite || flags & libc::O_TRUNC != 0)
        && open.file.as_ref().is_some_and(|file| {
            file.mode & libc::S_IFMT == libc::S_IFREG
                && file.links > 0
                && !CONTROL_FILESYSTEMS.contains(&file.filesystem_magic)
        })
}

/// Returns a path's directory and file name.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

fn without_extension(path: &str) -> &str {
    match path.rsplit_once('.') {
        Some((stem, extension)) if !extension.contains('/') && !split(stem).1.is_empty() => stem,
        _ => path,
    }
}
