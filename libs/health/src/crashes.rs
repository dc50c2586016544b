//! Reports contained panics and repeated restarts as health checks.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tiercel_disk::{Access, PRIVATE_FILE_MODE, create_private_directory, open_or_create};

use crate::{Check, Components, LOSS_WARNING_DURATION, State, now_ms};

const FILE_NAME: &str = "restarts.json";

/// This many crashes within [`CRASH_WINDOW`] are a crash loop. The window covers three restarts at
/// Kubernetes' longest backoff, which is five minutes.
const CRASHES_MIN: usize = 3;
const CRASH_WINDOW: Duration = Duration::from_mins(15);

/// A file that exists until the process exits successfully. It holds a JSON list of the recent
/// times, in Unix milliseconds, at which the process started and found the file.
#[derive(Debug)]
pub struct RestartLog {
    path: PathBuf,
    crashes: Vec<u64>,
    /// Holds the lock, or the reason why the start couldn't be recorded.
    file: io::Result<File>,
}

impl RestartLog {
    /// Records that the process has started. A failure is left for [`Self::report`], because a
    /// full disk must not keep the process from starting.
    pub fn open(directory: &Path) -> Self {
        let path = directory.join(FILE_NAME);
        let mut crashes = Vec::new();
        let file =
            create_private_directory(directory).and_then(|()| record_start(&path, &mut crashes));
        Self {
            path,
            crashes,
            file,
        }
    }

    /// Returns a warning if the process that uses `directory` keeps crashing.
    pub fn read_warning(directory: &Path) -> Option<String> {
        let json = tiercel_disk::read(&directory.join(FILE_NAME)).ok()?;
        describe_crash_loop(&recent_crashes(&json))
    }

    /// Whether the previous run crashed, was killed or exited with an error.
    pub fn follows_crash(&self) -> bool {
        !self.crashes.is_empty()
    }

    /// Degrades [`Check::Restarts`] if the process keeps crashing, or crashes can't be
    /// counted.
    pub fn report(&self, components: &Components) {
        if let Err(error) = &self.file {
            let path = self.path.display();
            let reason = format!(
                "crashes won't be reported because {path} is unwritable ({error}); fix it and \
                 restart"
            );
            components.set(Check::Restarts, State::Degraded, &reason);
        }
        if let Some(reason) = describe_crash_loop(&self.crashes) {
            components.warn(Check::Restarts, &reason, CRASH_WINDOW);
        }
    }

    /// Records a successful exit.
    pub fn close(self) {
        if self.file.is_ok() {
            // If the file stays, the next run counts one crash, which isn't enough for a warning.
            drop(fs::remove_file(self.path));
        }
    }
}

fn record_start(path: &Path, crashes: &mut Vec<u64>) -> io::Result<File> {
    let mut file = open_or_create(path, Access::ReadWrite, PRIVATE_FILE_MODE)?;
    file.try_lock()?;

    let mut previous = Vec::new();
    file.read_to_end(&mut previous)?;
    *crashes = recent_crashes(&previous);
    if !previous.is_empty() {
        crashes.push(now_ms());
    }

    let json = serde_json::to_vec(crashes)?;
    file.write_all_at(&json, 0)?;
    file.set_len(json.len() as u64)?;
    Ok(file)
}

fn recent_crashes(json: &[u8]) -> Vec<u64> {
    let now = now_ms();
    let mut crashes: Vec<u64> = serde_json::from_slice(json).unwrap_or_default();
    crashes.retain(|at| Duration::from_millis(now.abs_diff(*at)) < CRASH_WINDOW);
    crashes
}

fn describe_crash_loop(crashes: &[u64]) -> Option<String> {
    let (count, minutes) = (crashes.len(), CRASH_WINDOW.as_secs() / 60);
    (count >= CRASHES_MIN).then(|| {
        format!(
            "crashed or was killed {count} times in {minutes} minutes; check the log for the cause"
        )
    })
}

impl Components {
    /// Degrades [`Check::Panics`] if any panics were contained since the last call, and
    /// returns their number.
    pub fn report_panics(&self) -> u64 {
        let contained = tiercel_panic::take_contained();
        if let Some(panicked) = contained.latest {
            let reason = format!(
                "an input caused an {panicked}; the log names the input; please report this bug"
            );
            self.warn(Check::Panics, &reason, LOSS_WARNING_DURATION);
        }
        contained.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn third_recent_crash_warns_until_a_clean_exit() {
        let directory = tempfile::tempdir().unwrap();
        let start = || RestartLog::open(directory.path());
        let warning = || RestartLog::read_warning(directory.path());

        assert!(!start().follows_crash());
        assert!(start().follows_crash());
        drop(start());
        assert_eq!(warning(), None);

        let log = start();
        // A second process that is started by mistake changes nothing.
        start().close();
        assert!(warning().unwrap().contains("3 times in 15 minutes"));

        log.close();
        assert!(!start().follows_crash());
    }

    #[test]
    fn unwritable_log_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join(FILE_NAME)).unwrap();
        let components = Components::default();

        RestartLog::open(directory.path()).report(&components);

        assert!(components.all()[0].reason.contains("is unwritable"));
    }

    #[test]
    fn old_and_unreadable_crashes_are_forgotten() {
        for previous in ["[1000,2000,3000]", "\0\0\0"] {
            let directory = tempfile::tempdir().unwrap();
            fs::write(directory.path().join(FILE_NAME), previous).unwrap();

            assert_eq!(RestartLog::open(directory.path()).crashes.len(), 1);
        }
    }
}
