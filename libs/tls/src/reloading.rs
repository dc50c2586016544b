//! File-backed values that reload automatically.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

/// The metadata that changes when a file is modified or replaced.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FileStamp {
    ctime_secs: i64,
    ctime_nanos: i64,
    size: u64,
    inode: u64,
}

impl FileStamp {
    /// Returns `None` if the file can't be found.
    pub(super) fn for_path(path: &Path) -> Option<Self> {
        let metadata = std::fs::metadata(path).ok()?;
        Some(Self {
            ctime_secs: metadata.ctime(),
            ctime_nanos: metadata.ctime_nsec(),
            size: metadata.len(),
            inode: metadata.ino(),
        })
    }
}

type Loader<T, E> = Box<dyn Fn() -> Result<T, E> + Send + Sync>;

/// A value that is reloaded when its files change. If they are missing or invalid, the last good
/// value is kept.
pub struct Reloading<T, E> {
    paths: Vec<PathBuf>,
    load: Loader<T, E>,
    state: Mutex<State<T, E>>,
}

struct State<T, E> {
    /// `None` until the first load.
    stamps: Option<Vec<Option<FileStamp>>>,
    value: Option<Arc<T>>,
    error: Option<Arc<E>>,
}

impl<T, E: std::error::Error> Reloading<T, E> {
    /// Creates a value backed by the files at `paths`. `load` runs on first access, and again
    /// whenever a file has changed.
    pub fn new(
        paths: Vec<PathBuf>,
        load: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Self {
        Self {
            paths,
            load: Box::new(load),
            state: Mutex::new(State {
                stamps: None,
                value: None,
                error: None,
            }),
        }
    }

    /// Returns the last good value, or the error if no load has ever succeeded.
    pub fn get(&self) -> Result<Arc<T>, Arc<E>> {
        self.with_current_state(|state| {
            let value = state.value.clone();
            value.ok_or_else(|| {
                state
                    .error
                    .clone()
                    .expect("a load yields a value or an error")
            })
        })
    }

    /// Returns the error from loading the current files, if any.
    pub fn error(&self) -> Option<Arc<E>> {
        self.with_current_state(|state| state.error.clone())
    }

    fn with_current_state<R>(&self, read: impl FnOnce(&State<T, E>) -> R) -> R {
        let mut state = self.state.lock();

        // Stat the files before reading them, so that the next call notices any change made during
        // the read.
        let stamps: Vec<_> = self
            .paths
            .iter()
            .map(|path| FileStamp::for_path(path))
            .collect();
        if state.stamps.as_ref() != Some(&stamps) {
            let was_loaded = state.value.is_some();
            state.stamps = Some(stamps);
            state.error = (self.load)()
                .map(|value| state.value = Some(Arc::new(value)))
                .err()
                .map(Arc::new);

            if let Some(error) = state.error.as_ref().filter(|_| was_loaded) {
                tracing::warn!(
                    %error,
                    "failed to reload changed files; keeping the previous version"
                );
            }
        }
        read(&state)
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
