//! Stops a delivery from crashing this member over and over.
//!
//! A panic is caught, but a stack overflow or a failed allocation can't be. To recognize those, the
//! guard keeps a file that lists the deliveries that are executing, and reads it after a crash. A
//! delivery isn't listed while it waits for its receiver, so an outage doesn't count against it.

use std::fmt;
use std::fs::File;
use std::future::poll_fn;
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_disk::{Access, PRIVATE_FILE_MODE, open_or_create};
use tiercel_panic::{Panicked, contain_future};
use tiercel_proto::AlertId;
use tracing::{debug, error};
use uuid::Uuid;

const FILE_NAME: &str = "deliveries.json";

/// How many crashes it takes to refuse a piece of work. One could be a coincidence.
const CRASHES_MAX: usize = 2;

/// The oldest suspects beyond this limit are forgotten.
const SUSPECTS_MAX: usize = 64;

/// Runs deliveries. Clones share their state. The default guard only catches panics.
#[derive(Debug, Clone, Default)]
pub struct CrashGuard(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    file: Option<File>,
    record: Mutex<Record>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Record {
    executing: Vec<Work>,
    /// What was executing at each crash since the last clean shutdown.
    suspects: Vec<Work>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Work {
    /// Rendering one alert, without sending it.
    Render(AlertId),
    /// Sending the notification with this key.
    Notify(Uuid),
    /// Sending one alert to an archive.
    Store { archive: Text, alert: AlertId },
    /// Sending an archive several alerts from a range of Raft log entries.
    StoreBatch {
        archive: Text,
        entries: RangeInclusive<u64>,
    },
}

/// Why a piece of work didn't finish.
#[derive(Debug, thiserror::Error)]
pub(super) enum Crash {
    #[error("failed to {0}: {1}")]
    Panicked(Work, Panicked),
    #[error("a member crashed repeatedly while trying to {0}")]
    Repeated(Work),
}

impl CrashGuard {
    /// Opens the guard's file in `directory`. Unless the previous run crashed, all work gets
    /// another chance, since the member may have been upgraded or given more memory.
    pub fn open(directory: &Path, follows_crash: bool) -> io::Result<Self> {
        let path = directory.join(FILE_NAME);
        let file = open_or_create(&path, Access::ReadWrite, PRIVATE_FILE_MODE)?;

        // The record may be followed by the end of a longer one.
        let mut json = serde_json::Deserializer::from_reader(io::BufReader::new(&file));
        let previous = Record::deserialize(&mut json).ok();
        let mut record = previous.filter(|_| follows_crash).unwrap_or_default();
        for work in std::mem::take(&mut record.executing) {
            error!("the previous run crashed or was killed while trying to {work}");
            record.suspects.push(work);
        }
        let excess = record.suspects.len().saturating_sub(SUSPECTS_MAX);
        record.suspects.drain(..excess);

        file.write_all_at(&serde_json::to_vec(&record)?, 0)?;
        Ok(Self(Arc::new(Inner {
            file: Some(file),
            record: record.into(),
        })))
    }

    /// Whether this member has crashed while rendering an alert.
    pub(super) fn suspects_an_alert(&self) -> bool {
        let suspects = &self.0.record.lock().suspects;
        suspects.iter().any(|work| matches!(work, Work::Render(_)))
    }

    /// Runs `future`, unless `work` has crashed this member too often.
    pub(super) async fn run<F: Future>(&self, work: Work, future: F) -> Result<F::Output, Crash> {
        if self.crashes_during(&work) >= CRASHES_MAX {
            return Err(Crash::Repeated(work));
        }

        let mut future = pin!(contain_future(&work, future));
        let recorded = poll_fn(|context| {
            self.update(|executing| executing.push(work.clone()));
            let poll = future.as_mut().poll(context);
            self.update(|executing| executing.retain(|other| *other != work));
            poll
        });
        let result = recorded.await;
        result.map_err(|panicked| Crash::Panicked(work.clone(), panicked))
    }

    fn crashes_during(&self, work: &Work) -> usize {
        let suspects = &self.0.record.lock().suspects;
        suspects.iter().filter(|other| work.overlaps(other)).count()
    }

    fn update(&self, change: impl FnOnce(&mut Vec<Work>)) {
        let Some(file) = &self.0.file else {
            return;
        };
        let mut record = self.0.record.lock();
        change(&mut record.executing);

        // The page cache outlives the process, so there is no need to sync. A failing disk must not
        // stop deliveries, and the `disk` and `history` components report it.
        let json = serde_json::to_vec(&*record).expect("the record contains no maps");
        if let Err(error) = file.write_all_at(&json, 0) {
            debug!(%error, "failed to record a delivery");
        }
    }
}

impl Work {
    /// Batch boundaries change between attempts, so any overlap counts. The alerts in a refused
    /// batch end up being sent one at a time.
    fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::StoreBatch { archive, entries },
                Self::StoreBatch {
                    archive: other_archive,
                    entries: other,
                },
            ) => {
                archive == other_archive
                    && entries.start() <= other.end()
                    && other.start() <= entries.end()
            }
            _ => self == other,
        }
    }
}

impl fmt::Display for Work {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Render(alert) => write!(formatter, "render alert {alert}"),
            Self::Notify(key) => write!(formatter, "send notification {key}"),
            Self::Store { archive, alert } => write!(formatter, "send alert {alert} to {archive}"),
            Self::StoreBatch { archive, .. } => write!(formatter, "send a batch to {archive}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use futures::FutureExt as _;

    use super::*;

    fn batch(entries: RangeInclusive<u64>) -> Work {
        let archive = "siem".into();
        Work::StoreBatch { archive, entries }
    }

    /// Leaves the file as it would be after a crash during `work`.
    fn crash_during(directory: &Path, work: Work) {
        let path = directory.join(FILE_NAME);
        let guard = CrashGuard::open(directory, true).unwrap();
        let at_crash = guard.run(work, async { fs::read(&path).unwrap() });
        fs::write(&path, at_crash.now_or_never().unwrap().unwrap()).unwrap();
    }

    fn runs(guard: &CrashGuard, work: Work) -> bool {
        guard.run(work, async {}).now_or_never().unwrap().is_ok()
    }

    #[test]
    fn work_is_refused_after_two_crashes_until_a_clean_shutdown() {
        let directory = tempfile::tempdir().unwrap();
        crash_during(directory.path(), batch(10..=20));
        crash_during(directory.path(), batch(10..=25));

        let guard = CrashGuard::open(directory.path(), true).unwrap();
        let batches = [batch(15..=30), batch(21..=30), batch(1..=9)];
        assert_eq!(batches.map(|work| runs(&guard, work)), [false, true, true]);

        let guard = CrashGuard::open(directory.path(), false).unwrap();
        assert!(runs(&guard, batch(15..=30)));
    }

    #[test]
    fn crashes_while_waiting_for_the_receiver_do_not_count() {
        let directory = tempfile::tempdir().unwrap();
        for _ in 0..=CRASHES_MAX {
            let guard = CrashGuard::open(directory.path(), true).unwrap();
            let mut hung = Box::pin(guard.run(batch(1..=2), std::future::pending::<()>()));

            assert!((&mut hung).now_or_never().is_none());
            // A crash runs no destructors.
            std::mem::forget(hung);
        }
    }
}
