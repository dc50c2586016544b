//! The alert history and the archive in the simulation. The history is production code, except that
//! its writer runs in a task instead of a thread. The archive is a mock.

use std::collections::BTreeSet;
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tempfile::TempDir;
use tiercel_aggregator::history::Peers;
use tiercel_history::{DIRECTORY, History, Members, Retention, Writer};
use tiercel_notify::{Archive, DeliveryError, Receiver, RejectedAlert};
use tiercel_proto::AlertId;
use tiercel_raft::Cluster;
use tiercel_state::{AlertSink, ArchiveAlert, ArchiveCursor, Record};
use tokio_util::sync::CancellationToken;

use super::invariant_checker::InvariantChecker;
use super::lan::{Lan, Run};
use super::receiver::{Behavior, SharedBehavior};

/// A member's history during one run, which lasts from startup until the next power cut.
pub(super) struct SimulatedHistory {
    pub(super) history: Arc<History>,
    writer: Mutex<Writer>,
    checker: InvariantChecker,
    directory: TempDir,
}

impl SimulatedHistory {
    /// Opens a member's history for a new run and drives its writer at random intervals until power
    /// is cut. Works on a copy of the previous run's files, because that run's tasks may still have
    /// the originals open.
    pub(super) fn open(
        previous: Option<&Self>,
        checker: &InvariantChecker,
        power: &CancellationToken,
    ) -> Arc<Self> {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join(DIRECTORY)).unwrap();
        for path in previous.into_iter().flat_map(Self::files) {
            fs::copy(
                &path,
                directory
                    .path()
                    .join(DIRECTORY)
                    .join(path.file_name().unwrap()),
            )
            .unwrap();
        }
        let (history, writer) = History::open_idle(directory.path(), Retention::default()).unwrap();
        // Holds would hide it if a bad clock expired alerts.
        history.set_holds(tiercel_history::Holds::none());
        let simulated = Arc::new(Self {
            history: history.into(),
            writer: writer.into(),
            checker: checker.clone(),
            directory,
        });

        // The writer has no thread of its own, so this task drains its queue.
        let shared = Arc::clone(&simulated);
        tokio::spawn(power.clone().run_until_cancelled_owned(async move {
            loop {
                tokio::time::sleep(super::up_to(400)).await;

                let must_flush = false;
                shared.writer.lock().unwrap().catch_up(must_flush);
            }
        }));
        simulated
    }

    fn files(&self) -> Vec<std::path::PathBuf> {
        let mut files = Vec::from_iter(
            fs::read_dir(self.directory.path().join(DIRECTORY))
                .unwrap()
                .map(|entry| entry.unwrap().path()),
        );
        files.sort();
        files
    }

    /// Either deletes all files, as if the disk had been replaced, or corrupts one byte of one
    /// file.
    pub(super) fn corrupt(&self) {
        let (files, rng) = (self.files(), &mut rand::rng());
        let Some(path) = files.choose(rng).cloned().filter(|_| rng.random()) else {
            return files.iter().for_each(|path| fs::remove_file(path).unwrap());
        };
        let mut bytes = fs::read(&path).unwrap();
        let offset = rng.random_range(0..bytes.len());
        bytes[offset] ^= 0x55;
        fs::write(path, bytes).unwrap();
    }

    /// Reads the IDs of all alerts in this member's local files. Returns `None` if the files are
    /// corrupt.
    pub(super) fn alert_ids(&self) -> Option<Vec<AlertId>> {
        let replica = self.history.replica(SimulatedPeers {
            lan: Lan::default(),
            run: Run {
                member_id: 0,
                number: 0,
            },
            cluster: None,
        });
        let page = replica
            .read_after(ArchiveCursor::default(), 1 << 20)
            .now_or_never()
            .unwrap()
            .ok()?;
        Some(page.alerts.iter().map(|alert| alert.alert_id).collect())
    }
}

impl AlertSink for SimulatedHistory {
    fn record(&self, log_index: u64, records: Vec<Record>) {
        self.checker.record(log_index, records.clone());
        self.history.record(log_index, records);
    }

    fn skip_to(&self, latest: ArchiveCursor) {
        self.history.skip_to(latest);
    }

    fn missing(&self) -> Vec<std::ops::Range<u64>> {
        self.history.missing()
    }

    fn flush(&self) -> bool {
        self.writer.lock().unwrap().catch_up(true);
        true
    }
}

/// The other members, reached over the simulated network.
#[derive(Clone)]
pub(super) struct SimulatedPeers {
    pub(super) lan: Lan,
    pub(super) run: Run,
    /// If `None`, the history has no peers and reads only local files.
    pub(super) cluster: Option<Cluster>,
}

impl Members for SimulatedPeers {
    type Error = anyhow::Error;

    fn others(&self) -> Vec<u64> {
        self.cluster
            .iter()
            .flat_map(|cluster| Peers(cluster.clone()).others())
            .collect()
    }

    async fn request(&self, member_id: u64, request: Bytes) -> Result<Bytes, Self::Error> {
        let response = self.lan.request(self.run, member_id, |host| async move {
            host.history.respond(&request)
        });
        let response = tokio::time::timeout(Duration::from_secs(2), response).await?;
        Ok(response??)
    }

    async fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }
}

/// An archive that accepts alerts only while its behavior is `Healthy`. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(super) struct SimulatedArchive {
    pub(super) behavior: SharedBehavior,
    pub(super) stored: Arc<Mutex<BTreeSet<AlertId>>>,
}

impl Receiver for SimulatedArchive {
    fn target(&self) -> String {
        "simulation".to_owned()
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(5)
    }
}

impl Archive for SimulatedArchive {
    fn store<'a>(
        &'a self,
        alerts: &'a [ArchiveAlert],
    ) -> BoxFuture<'a, Result<Vec<RejectedAlert>, DeliveryError>> {
        async move {
            tokio::time::sleep(super::up_to(500)).await;
            if self.behavior.get() != Behavior::Healthy {
                let source = anyhow::anyhow!("connection refused");
                return Err(DeliveryError::Retryable {
                    after: None,
                    may_have_arrived: false,
                    source,
                });
            }
            self.stored
                .lock()
                .unwrap()
                .extend(alerts.iter().map(|alert| alert.alert_id));
            Ok(Vec::new())
        }
        .boxed()
    }
}
