//! Values that are read from files, and read again when the files change.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

/// The metadata that changes when a file is modified or replaced.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FileStamp {
    changed_seconds: i64,
    changed_nanoseconds: i64,
    bytes: u64,
    inode: u64,
}

impl FileStamp {
    /// Returns `None` for a file that cannot be found.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let metadata = std::fs::metadata(path).ok()?;
        Some(Self {
            changed_seconds: metadata.ctime(),
            changed_nanoseconds: metadata.ctime_nsec(),
            bytes: metadata.len(),
            inode: metadata.ino(),
        })
    }
}

type Load<T, E> = Box<dyn Fn() -> Result<T, E> + Send + Sync>;

/// A value that follows its files. While they are missing or invalid, the last valid value stays in
/// use.
pub struct Reloading<T, E> {
    paths: Vec<PathBuf>,
    load: Load<T, E>,
    loaded: Mutex<Loaded<T, E>>,
}

struct Loaded<T, E> {
    /// `None` until the first load.
    stamps: Option<Vec<Option<FileStamp>>>,
    value: Option<Arc<T>>,
    error: Option<Arc<E>>,
}

impl<T, E: std::error::Error> Reloading<T, E> {
    /// Creates a value that `load` reads from the files at `paths`. `load` is first called when the
    /// value is needed, and again after one of the files has changed.
    pub fn new(
        paths: Vec<PathBuf>,
        load: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Self {
        Self {
            paths,
            load: Box::new(load),
            loaded: Mutex::new(Loaded {
                stamps: None,
                value: None,
                error: None,
            }),
        }
    }

    /// Returns the last valid value, or the error if there has never been one.
    pub fn get(&self) -> Result<Arc<T>, Arc<E>> {
        self.read(|loaded| {
            let value = loaded.value.clone();
            value.ok_or_else(|| {
                loaded
                    .error
                    .clone()
                    .expect("a load yields a value or an error")
            })
        })
    }

    /// Returns why the files cannot be used as they are now.
    pub fn error(&self) -> Option<Arc<E>> {
        self.read(|loaded| loaded.error.clone())
    }

    fn read<R>(&self, read: impl FnOnce(&Loaded<T, E>) -> R) -> R {
        let mut loaded = self.loaded.lock();

        // The stamps come before the content, so that the next call notices a file that changes
        // while it is being read.
        let stamps: Vec<_> = self.paths.iter().map(|path| FileStamp::of(path)).collect();
        if loaded.stamps.as_ref() != Some(&stamps) {
            let was_loaded = loaded.value.is_some();
            loaded.stamps = Some(stamps);
            loaded.error = (self.load)()
                .map(|value| loaded.value = Some(Arc::new(value)))
                .err()
                .map(Arc::new);

            if let Some(error) = loaded.error.as_ref().filter(|_| was_loaded) {
                tracing::warn!(
                    %error,
                    "failed to reload changed files, keeping the previous ones"
                );
            }
        }
        read(&loaded)
    }
}

impl<T, E> std::fmt::Debug for Reloading<T, E> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_tuple("Reloading")
            .field(&self.paths)
            .finish()
    }
}
