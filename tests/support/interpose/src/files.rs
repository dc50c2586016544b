//! Records all changes to the files of a directory, and creates the directory that a power cut
//! after any of them would have left.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use libc::{c_char, c_int, c_uint, c_void, off64_t, size_t, ssize_t};
use rand::Rng;

use crate::disk::Disk;

/// Current recording. A process records one directory at a time.
static RECORDING: Mutex<Option<Recording>> = Mutex::new(None);

/// Whether a recording is active. Without a recording, the lock must not be taken: in a child
/// between fork and exec, it could be held by a thread that no longer exists.
static IS_RECORDING: AtomicBool = AtomicBool::new(false);

/// Number of a file in creation order; several files can have the same name one after the other.
type FileId = usize;

#[derive(Debug, Default)]
struct Recording {
    directory: PathBuf,
    steps: Vec<Step>,
    names: BTreeMap<String, FileId>,
    /// Length of each file, for appending writes.
    lengths: Vec<usize>,
    open: BTreeMap<c_int, Opened>,
}

#[derive(Debug, Clone, Copy)]
enum Opened {
    Directory,
    File {
        file: FileId,
        /// The offset of the next `write`.
        at: usize,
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

/// All changes to the files of a directory since it was empty, in order.
#[derive(Debug)]
pub struct Journal {
    steps: Vec<Step>,
}

impl Journal {
    /// Records the changes that `work` makes to the files directly in an empty directory. `work`
    /// gets a function that returns the number of steps recorded so far.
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
    pub fn steps(&self) -> usize {
        self.steps.len()
    }

    /// Writes to the empty directory `into` the files that a power cut after this number of
    /// recorded steps could leave behind. File names are durable only after their directory is
    /// synced.
    pub fn replay(&self, steps: usize, into: &Path, random: &mut impl Rng) -> io::Result<()> {
        let mut files: Vec<Disk> = Vec::new();
        let mut names = BTreeMap::new();
        // The changes of names since the directory was last synced.
        let mut unsynced = Vec::new();
        for step in &self.steps[..steps] {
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

        // Each unsynced change of a name may or may not have reached the disk.
        for step in unsynced {
            if random.random() {
                apply_to_names(step, &mut names);
            }
        }

        for (name, file) in names {
            fs::write(into.join(name), files[file].after_power_cut(random))?;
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
    /// Returns the name of a file directly in the directory.
    fn name_of(&self, path: &Path) -> Option<String> {
        if path.parent() != Some(&*self.directory) {
            return None;
        }
        Some(path.file_name()?.to_str()?.to_owned())
    }

    /// Records that a descriptor was opened, if it refers to the watched directory or a file in it.
    /// A name that is not known yet is recorded as a created file.
    fn opened(&mut self, descriptor: c_int, path: &Path, flags: c_int) {
        if path == self.directory {
            self.open.insert(descriptor, Opened::Directory);
        }
        let Some(name) = self.name_of(path) else {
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
        self.open.insert(
            descriptor,
            Opened::File {
                file,
                at: 0,
                appends: flags & libc::O_APPEND != 0,
            },
        );
    }

    /// Records a write at the offset `place`, or without one at the position of the descriptor.
    fn written(&mut self, descriptor: c_int, data: &[u8], place: Option<usize>) {
        let Some(Opened::File { file, at, appends }) = self.open.get_mut(&descriptor) else {
            return;
        };
        let offset = place.unwrap_or(if *appends { self.lengths[*file] } else { *at });
        if place.is_none() {
            *at = offset + data.len();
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

    fn synced(&mut self, descriptor: c_int) {
        match self.open.get(&descriptor) {
            Some(Opened::Directory) => self.steps.push(Step::SyncDirectory),
            Some(Opened::File { file, .. }) => self.steps.push(Step::Sync { file: *file }),
            None => {}
        }
    }

    fn renamed(&mut self, from: &Path, to: &Path) {
        let (Some(from), Some(to)) = (self.name_of(from), self.name_of(to)) else {
            return;
        };
        if let Some(file) = self.names.remove(&from) {
            self.names.insert(to.clone(), file);
            self.steps.push(Step::Rename { from, to, file });
        }
    }

    fn removed(&mut self, path: &Path) {
        let Some(name) = self.name_of(path) else {
            return;
        };
        if self.names.remove(&name).is_some() {
            self.steps.push(Step::Remove { name });
        }
    }
}

/// Converts a path argument.
///
/// # Safety
///
/// `path` is null-terminated.
unsafe fn path_at(path: *const c_char) -> PathBuf {
    use std::os::unix::ffi::OsStrExt as _;
    // SAFETY: guaranteed by the caller.
    let text = unsafe { CStr::from_ptr(path) };
    Path::new(std::ffi::OsStr::from_bytes(text.to_bytes())).to_owned()
}

/// Makes a system call that returns a number.
macro_rules! kernel {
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
/// As in the C library.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
    let descriptor = kernel!(SYS_openat, libc::AT_FDCWD, path, flags, mode);
    if descriptor >= 0 {
        // SAFETY: the kernel has just read the same string.
        with_recording(|recording| recording.opened(descriptor, &unsafe { path_at(path) }, flags));
    }
    descriptor
}

/// Closes a file.
///
/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn close(descriptor: c_int) -> c_int {
    // The descriptor is removed before the call, because afterwards another thread may reuse it.
    with_recording(|recording| {
        recording.open.remove(&descriptor);
    });
    kernel!(SYS_close, descriptor)
}

/// Writes at the current position.
///
/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn write(
    descriptor: c_int,
    data: *const c_void,
    length: size_t,
) -> ssize_t {
    let written: ssize_t = kernel!(SYS_write, descriptor, data, length);
    if let Ok(length @ 1..) = usize::try_from(written) {
        // SAFETY: the kernel has just read this number of bytes.
        let data = || unsafe { std::slice::from_raw_parts(data.cast::<u8>(), length) };
        with_recording(|recording| recording.written(descriptor, data(), None));
    }
    written
}

/// Writes at an offset.
///
/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn pwrite64(
    descriptor: c_int,
    data: *const c_void,
    length: size_t,
    offset: off64_t,
) -> ssize_t {
    let written: ssize_t = kernel!(SYS_pwrite64, descriptor, data, length, offset);
    if let (Ok(length @ 1..), Ok(offset)) = (usize::try_from(written), usize::try_from(offset)) {
        // SAFETY: the kernel has just read this number of bytes.
        let data = || unsafe { std::slice::from_raw_parts(data.cast::<u8>(), length) };
        with_recording(|recording| recording.written(descriptor, data(), Some(offset)));
    }
    written
}

/// Changes the length of a file.
///
/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn ftruncate64(descriptor: c_int, length: off64_t) -> c_int {
    let result = kernel!(SYS_ftruncate, descriptor, length);
    if let (0, Ok(length)) = (result, usize::try_from(length)) {
        with_recording(|recording| {
            if let Some(Opened::File { file, .. }) = recording.open.get(&descriptor).copied() {
                recording.resize(file, length);
            }
        });
    }
    result
}

/// Makes a file durable.
///
/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn fsync(descriptor: c_int) -> c_int {
    let result = kernel!(SYS_fsync, descriptor);
    with_recording(|recording| recording.synced(descriptor));
    result
}

/// Makes the data of a file durable.
///
/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    let result = kernel!(SYS_fdatasync, descriptor);
    with_recording(|recording| recording.synced(descriptor));
    result
}

/// Renames a file.
///
/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    let result = kernel!(SYS_renameat2, libc::AT_FDCWD, from, libc::AT_FDCWD, to, 0);
    if result == 0 {
        // SAFETY: the kernel has just read the same strings.
        with_recording(|recording| unsafe { recording.renamed(&path_at(from), &path_at(to)) });
    }
    result
}

/// Removes a file.
///
/// # Safety
///
/// As in the C library.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn unlink(path: *const c_char) -> c_int {
    let result = kernel!(SYS_unlinkat, libc::AT_FDCWD, path, 0);
    if result == 0 {
        // SAFETY: the kernel has just read the same string.
        with_recording(|recording| recording.removed(&unsafe { path_at(path) }));
    }
    result
}
