//! Records every change to the files in a directory, and reconstructs the directory as it might
//! look after a power cut at any point.
//!
//! The recording is made by overriding libc's file functions. Each recorded operation, such as a
//! write, rename or sync, is called a step.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use libc::{c_char, c_int, c_uint, c_void, off64_t, size_t, ssize_t};
use rand::{Rng, RngExt as _};

use crate::disk::Disk;

/// Current recording. A process records one directory at a time.
static RECORDING: Mutex<Option<Recording>> = Mutex::new(None);

/// Lets the overrides avoid locking [`RECORDING`] when no recording is active. In a child process
/// between fork and exec, the lock could be held by a thread that no longer exists.
static IS_RECORDING: AtomicBool = AtomicBool::new(false);

/// Identifies a file by creation order, since names can be reused.
type FileId = usize;

#[derive(Debug, Default)]
struct Recording {
    directory: PathBuf,
    steps: Vec<Step>,
    names: BTreeMap<String, FileId>,
    /// The length of each file, used for appends.
    lengths: Vec<usize>,
    open_handles: BTreeMap<c_int, Handle>,
}

#[derive(Debug, Clone, Copy)]
enum Handle {
    Directory,
    File {
        file: FileId,
        /// The offset of the next `write`.
        position: usize,
        appends: bool,
    },
}

#[derive(Debug, Clone)]
enum Step {
    Create {
        name: String,
        file: FileId,
    },
    Write {
        file: FileId,
        offset: usize,
        data: Vec<u8>,
    },
    Resize {
        file: FileId,
        length: usize,
    },
    Sync {
        file: FileId,
    },
    Rename {
        from: String,
        to: String,
        file: FileId,
    },
    Remove {
        name: String,
    },
    SyncDirectory,
}

/// An ordered log of all file changes in a directory that started out empty.
#[derive(Debug)]
pub struct Journal {
    steps: Vec<Step>,
}

impl Journal {
    /// Records the changes that `work` makes to files in an initially empty directory, ignoring
    /// subdirectories. `work` is passed a function that returns the number of steps recorded so
    /// far.
    pub fn record(directory: &Path, work: impl FnOnce(&dyn Fn() -> usize)) -> Self {
        let is_empty = fs::read_dir(directory).is_ok_and(|mut files| files.next().is_none());
        assert!(is_empty, "the directory must be empty");

        *lock() = Some(Recording {
            directory: directory.to_owned(),
            ..Recording::default()
        });
        IS_RECORDING.store(true, Ordering::Relaxed);
        work(&|| lock().as_ref().map_or(0, |recording| recording.steps.len()));
        IS_RECORDING.store(false, Ordering::Relaxed);

        Self {
            steps: lock()
                .take()
                .map_or_else(Vec::new, |recording| recording.steps),
        }
    }

    /// Returns the number of steps.
    pub fn step_count(&self) -> usize {
        self.steps.len()
    }

    /// Simulates a power cut after the first `step_count` steps, and writes the surviving files to
    /// `target_dir`, which must be empty. Directory entries are durable only after the directory is
    /// synced.
    pub fn replay(
        &self,
        step_count: usize,
        target_dir: &Path,
        rng: &mut impl Rng,
    ) -> io::Result<()> {
        let mut files: Vec<Disk> = Vec::new();
        let mut names = BTreeMap::new();
        // Directory entry changes since the last directory sync.
        let mut unsynced = Vec::new();
        for step in &self.steps[..step_count] {
            match step {
                Step::Write { file, offset, data } => files[*file].write(*offset, data),
                Step::Resize { file, length } => files[*file].resize(*length),
                Step::Sync { file } => files[*file].sync(),
                Step::SyncDirectory => unsynced
                    .drain(..)
                    .for_each(|step| apply_to_names(step, &mut names)),
                Step::Create { .. } | Step::Rename { .. } | Step::Remove { .. } => {
                    if matches!(step, Step::Create { .. }) {
                        files.push(Disk::default());
                    }
                    unsynced.push(step);
                }
            }
        }

        // Each unsynced directory entry change may or may not have reached the disk.
        for step in unsynced {
            if rng.random() {
                apply_to_names(step, &mut names);
            }
        }

        for (name, file) in names {
            fs::write(target_dir.join(name), files[file].after_power_cut(rng))?;
        }
        Ok(())
    }
}

fn apply_to_names(step: &Step, names: &mut BTreeMap<String, FileId>) {
    match step {
        Step::Create { name, file } => {
            names.insert(name.clone(), *file);
        }
        Step::Rename { from, to, file } => {
            names.remove(from);
            names.insert(to.clone(), *file);
        }
        Step::Remove { name } => {
            names.remove(name);
        }
        Step::Write { .. } | Step::Resize { .. } | Step::Sync { .. } | Step::SyncDirectory => {}
    }
}

fn lock() -> std::sync::MutexGuard<'static, Option<Recording>> {
    RECORDING
        .lock()
        .unwrap_or_else(std::sync::PoisonError::into_inner)
}

fn with_recording(change: impl FnOnce(&mut Recording)) {
    if IS_RECORDING.load(Ordering::Relaxed)
        && let Some(recording) = lock().as_mut()
    {
        change(recording);
    }
}

impl Recording {
    /// Returns the file name if `path` is a direct child of the recorded directory.
    fn entry_name(&self, path: &Path) -> Option<String> {
        if path.parent() != Some(&*self.directory) {
            return None;
        }
        Some(path.file_name()?.to_str()?.to_owned())
    }

    /// Tracks a new file descriptor if it refers to the recorded directory or a file in it. Opening
    /// an unknown name is recorded as creating a file.
    fn on_open(&mut self, descriptor: c_int, path: &Path, flags: c_int) {
        if path == self.directory {
            self.open_handles.insert(descriptor, Handle::Directory);
        }
        let Some(name) = self.entry_name(path) else {
            return;
        };

        let file = match self.names.get(&name) {
            Some(file) => *file,
            None => {
                let file = self.lengths.len();
                self.lengths.push(0);
                self.names.insert(name.clone(), file);
                self.steps.push(Step::Create { name, file });
                file
            }
        };

        if flags & libc::O_TRUNC != 0 {
            self.resize(file, 0);
        }
        self.open_handles.insert(
            descriptor,
            Handle::File {
                file,
                position: 0,
                appends: flags & libc::O_APPEND != 0,
            },
        );
    }

    /// Records a write at `explicit_offset`, or at the file descriptor's current position if that
    /// is `None`.
    fn on_write(&mut self, descriptor: c_int, data: &[u8], explicit_offset: Option<usize>) {
        let Some(Handle::File {
            file,
            position,
            appends,
        }) = self.open_handles.get_mut(&descriptor)
        else {
            return;
        };
        let offset = explicit_offset.unwrap_or(if *appends {
            self.lengths[*file]
        } else {
            *position
        });
        if explicit_offset.is_none() {
            *position = offset + data.len();
        }

        self.lengths[*file] = self.lengths[*file].max(offset + data.len());
        self.steps.push(Step::Write {
            file: *file,
            offset,
            data: data.to_vec(),
        });
    }

    fn resize(&mut self, file: FileId, length: usize) {
        if self.lengths[file] != length {
            self.lengths[file] = length;
            self.steps.push(Step::Resize { file, length });
        }
    }

    fn on_sync(&mut self, descriptor: c_int) {
        match self.open_handles.get(&descriptor) {
            Some(Handle::Directory) => self.steps.push(Step::SyncDirectory),
            Some(Handle::File { file, .. }) => self.steps.push(Step::Sync { file: *file }),
            None => {}
        }
    }

    fn on_rename(&mut self, from: &Path, to: &Path) {
        let (Some(from), Some(to)) = (self.entry_name(from), self.entry_name(to)) else {
            return;
        };
        if let Some(file) = self.names.remove(&from) {
            self.names.insert(to.clone(), file);
            self.steps.push(Step::Rename { from, to, file });
        }
    }

    fn on_unlink(&mut self, path: &Path) {
        let Some(name) = self.entry_name(path) else {
            return;
        };
        if self.names.remove(&name).is_some() {
            self.steps.push(Step::Remove { name });
        }
    }
}

/// Converts a C string that is relative to a directory descriptor to a path.
///
/// # Safety
///
/// `path` must be null-terminated.
unsafe fn path_at(directory: c_int, path: *const c_char) -> PathBuf {
    use std::os::unix::ffi::OsStrExt as _;
    // SAFETY: guaranteed by the caller.
    let text = unsafe { CStr::from_ptr(path) };

    let directory = match directory {
        libc::AT_FDCWD => PathBuf::new(),
        _ => fs::read_link(format!("/proc/self/fd/{directory}")).unwrap_or_default(),
    };
    directory.join(std::ffi::OsStr::from_bytes(text.to_bytes()))
}

/// Makes a syscall without going through this module's overrides, and converts the result to the
/// caller's integer type.
macro_rules! raw_syscall {
    ($call:ident $(, $argument:expr)*) => {{
        // SAFETY: this call has the same requirements as the surrounding function.
        let result = unsafe { libc::syscall(libc::$call $(, $argument)*) };
        result.try_into().unwrap_or(-1)
    }};
}

/// Opens a file.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe { openat(libc::AT_FDCWD, path, flags, mode) }
}

/// Opens a file relative to a directory.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn openat(
    directory: c_int,
    path: *const c_char,
    flags: c_int,
    mode: c_uint,
) -> c_int {
    let descriptor = raw_syscall!(SYS_openat, directory, path, flags, mode);
    if descriptor >= 0 && flags & libc::O_PATH == 0 {
        with_recording(|recording| {
            // SAFETY: the kernel has just read the same string.
            recording.on_open(descriptor, &unsafe { path_at(directory, path) }, flags);
        });
    }
    descriptor
}

/// Closes a file.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn close(descriptor: c_int) -> c_int {
    // Remove the file descriptor first, because another thread can reuse it as soon as it's closed.
    with_recording(|recording| {
        recording.open_handles.remove(&descriptor);
    });
    raw_syscall!(SYS_close, descriptor)
}

/// Writes at the current position.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn write(
    descriptor: c_int,
    data: *const c_void,
    length: size_t,
) -> ssize_t {
    let written: ssize_t = raw_syscall!(SYS_write, descriptor, data, length);
    if let Ok(length @ 1..) = usize::try_from(written) {
        // SAFETY: the kernel just read `length` bytes from this buffer.
        let data = || unsafe { std::slice::from_raw_parts(data.cast::<u8>(), length) };
        with_recording(|recording| recording.on_write(descriptor, data(), None));
    }
    written
}

/// Writes at an offset.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn pwrite64(
    descriptor: c_int,
    data: *const c_void,
    length: size_t,
    offset: off64_t,
) -> ssize_t {
    let written: ssize_t = raw_syscall!(SYS_pwrite64, descriptor, data, length, offset);
    if let (Ok(length @ 1..), Ok(offset)) = (usize::try_from(written), usize::try_from(offset)) {
        // SAFETY: the kernel just read `length` bytes from this buffer.
        let data = || unsafe { std::slice::from_raw_parts(data.cast::<u8>(), length) };
        with_recording(|recording| recording.on_write(descriptor, data(), Some(offset)));
    }
    written
}

/// Truncates or extends a file.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn ftruncate64(descriptor: c_int, length: off64_t) -> c_int {
    let result = raw_syscall!(SYS_ftruncate, descriptor, length);
    if let (0, Ok(length)) = (result, usize::try_from(length)) {
        with_recording(|recording| {
            if let Some(Handle::File { file, .. }) =
                recording.open_handles.get(&descriptor).copied()
            {
                recording.resize(file, length);
            }
        });
    }
    result
}

/// Flushes a file to disk.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn fsync(descriptor: c_int) -> c_int {
    let result = raw_syscall!(SYS_fsync, descriptor);
    with_recording(|recording| recording.on_sync(descriptor));
    result
}

/// Flushes a file's data to disk.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    let result = raw_syscall!(SYS_fdatasync, descriptor);
    with_recording(|recording| recording.on_sync(descriptor));
    result
}

/// Renames a file.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe { renameat(libc::AT_FDCWD, from, libc::AT_FDCWD, to) }
}

/// Renames a file relative to two directories.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn renameat(
    from_dir: c_int,
    from: *const c_char,
    to_dir: c_int,
    to: *const c_char,
) -> c_int {
    let result = raw_syscall!(SYS_renameat2, from_dir, from, to_dir, to, 0);
    if result == 0 {
        // SAFETY: the kernel has just read the same strings.
        with_recording(|recording| unsafe {
            recording.on_rename(&path_at(from_dir, from), &path_at(to_dir, to))
        });
    }
    result
}

/// Removes a file.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn unlink(path: *const c_char) -> c_int {
    // SAFETY: guaranteed by the caller.
    unsafe { unlinkat(libc::AT_FDCWD, path, 0) }
}

/// Removes a file relative to a directory.
///
/// # Safety
///
/// Same requirements as the libc function.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn unlinkat(
    directory: c_int,
    path: *const c_char,
    flags: c_int,
) -> c_int {
    let result = raw_syscall!(SYS_unlinkat, directory, path, flags);
    if result == 0 {
        // SAFETY: the kernel has just read the same string.
        with_recording(|recording| recording.on_unlink(&unsafe { path_at(directory, path) }));
    }
    result
}
