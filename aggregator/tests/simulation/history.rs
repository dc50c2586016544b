//! The production history of a node, with its writer in a task, and an archive.

use std::collections::BTreeSet;
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::Rng as _;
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
use super::receiver::{Behaviour, ResponseMode};

/// The history of one run of a node.
pub(super) struct DrivenHistory {
    pub(super) history: Arc<History>,
    writer: Mutex<Writer>,
    checker: InvariantChecker,
    directory: TempDir,
}

impl DrivenHistory {
    /// Opens the history of a node for a new run, and drives its writer at random intervals until
    /// the power is cut. The new history uses a copy of the previous run's files, because tasks of
    /// that run may still have the originals open.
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
        let opened = Arc::new(Self {
            history: history.into(),
            writer: writer.into(),
            checker: checker.clone(),
            directory,
        });

        // The writer has no thread of its own. This task lets it write its queue, after pauses of
        // up to 400 ms.
        let driven = Arc::clone(&opened);
        tokio::spawn(power.clone().run_until_cancelled_owned(async move {
            loop {
                tokio::time::sleep(super::up_to(400)).await;

                let must_flush = false;
                driven.writer.lock().unwrap().catch_up(must_flush);
            }
        }));
        opened
    }

    fn files(&self) -> Vec<std::path::PathBuf> {
        let mut files = Vec::from_iter(
            fs::read_dir(self.directory.path().join(DIRECTORY))
                .unwrap()
                .map(|it| it.unwrap().path()),
        );
        files.sort();
        files
    }

    /// Deletes all files, as with a new disk, or changes a byte of one.
    pub(super) fn damage(&self) {
        let (files, random) = (self.files(), &mut rand::rng());
        let Some(path) = files.choose(random).cloned().filter(|_| random.random()) else {
            return files.iter().for_each(|path| fs::remove_file(path).unwrap());
        };
        let mut bytes = fs::read(&path).unwrap();
        let at = random.random_range(0..bytes.len());
        bytes[at] ^= 0x55;
        fs::write(path, bytes).unwrap();
    }

    /// Reads all alerts in this node's own files. Returns `None` if the files are damaged.
    pub(super) fn alerts(&self) -> Option<Vec<AlertId>> {
        let replica = self.history.replica(Others {
            lan: Lan::default(),
            run: Run { node: 0, number: 0 },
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

impl AlertSink for DrivenHistory {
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

/// The other nodes, over the simulated network.
#[derive(Clone)]
pub(super) struct Others {
    pub(super) lan: Lan,
    pub(super) run: Run,
    /// With `None`, the history has no peers and reads only its own files.
    pub(super) cluster: Option<Cluster>,
}

impl Members for Others {
    type Error = anyhow::Error;

    fn others(&self) -> Vec<u64> {
        self.cluster
            .iter()
            .flat_map(|cluster| Peers(cluster.clone()).others())
            .collect()
    }

    async fn ask(&self, node: u64, request: Bytes) -> Result<Bytes, Self::Error> {
        let response = self.lan.ask(self.run, node, |host| async move {
            host.history.respond(&request)
        });
        let response = tokio::time::timeout(Duration::from_secs(2), response).await?;
        Ok(response??)
    }

    async fn blocking<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }
}

/// An archive that accepts alerts only while its mode is `Behaviour::Well`. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct SimulatedArchive {
    pub(super) mode: ResponseMode,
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
            if self.mode.behaviour() != Behaviour::Well {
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
