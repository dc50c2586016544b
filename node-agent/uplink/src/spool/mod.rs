//! The spool: stores alerts on disk until a quorum of the cluster has acked them.
//!
//! Each run of the agent creates one stream per lane and assigns consecutive sequences from 1. A
//! dropped alert keeps its sequence: it becomes part of a skipped range with a reason and a count,
//! which is reported to the cluster. So at any time
//!
//! ```text
//! recovered + spooled = acked + skipped (by reason) + pending
//! ```
//!
//! If the agent is killed, no alert is lost for which [`Spool::append`] had returned, unless the
//! disk is full: the next run then reports the number of alerts that were only in memory. A power
//! failure may lose the alerts since the last [`Spool::sync`] of their lane. Their sequences are
//! not reused, because each run draws a new spool ID. For the same reason, a disk can be reverted to
//! a snapshot or cloned. Only a snapshot with memory brings a run back: the cluster then notices
//! that it has other alerts under these IDs, and the agent [renames](Spool::rename) the stream.

mod append;
mod checkpoint;
mod cluster_history;
mod error;
mod eviction;
mod fallback_cursor;
mod lock;
mod reader;
mod recovery;
mod segment;
mod skipped_ranges;
mod stream;
#[cfg(test)]
mod tests;

pub use error::SpoolError;
pub(crate) use segment::StreamId;
pub use skipped_ranges::SkipReason;
pub(crate) use stream::{Batch, BatchLimits, FallbackBatch};

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::time::Instant;

use nix::fcntl::Flock;
use tiercel_alert::Timestamp;
use tiercel_disk::{Durability, sync_directory};
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId};

use checkpoint::{Checkpoint, CheckpointFile, Entry};
use cluster_history::ClusterHistory;
use segment::Segment;
use skipped_ranges::SkippedRanges;
use stream::Stream;

/// The location and size of the spool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpoolOptions {
    /// The directory. Only one agent can use it.
    pub directory: PathBuf,
    /// The size limit on disk. A quarter is for critical alerts, and half for errors and warnings.
    pub bytes_max: u64,
}

/// The counters of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SpoolCounts {
    /// Unacked alerts that earlier runs left in the spool.
    pub recovered: u64,
    /// Alerts that were appended.
    pub spooled: u64,
    /// Alerts that a quorum has stored.
    pub acked: u64,
    /// Dropped alerts by reason.
    pub skipped: BTreeMap<SkipReason, u64>,
    /// Alerts in the spool that are neither acked nor dropped.
    pub pending: u64,
    /// The size of the spool's segments on disk.
    pub disk_bytes: u64,
    /// The size of the alerts that are kept in memory because they could not be written to disk.
    pub memory_bytes: u64,
    /// Bytes that were truncated at the start because a write was incomplete.
    pub torn_bytes: u64,
    /// Failed writes.
    pub write_errors: u64,
    /// Whether the disk fails at the moment.
    pub is_degraded: bool,
}

/// A queue of alerts on disk. Every method may block on the disk.
#[derive(Debug)]
pub(crate) struct Spool {
    options: SpoolOptions,
    _lock: Flock<File>,
    /// The spool ID with which this run has begun.
    id: SpoolId,
    generation: Generation,
    cluster_history: ClusterHistory,
    checkpoint_file: CheckpointFile,
    /// The streams of each lane, oldest first. The last stream of a lane belongs to this run.
    lanes: [VecDeque<Stream>; 3],
    /// Segments that are deleted after the next checkpoint.
    settled: Vec<Segment>,
    /// Whether the checkpoint is out of date.
    has_changed: bool,
    is_checkpoint_failing: bool,
    disk_retry_at: Option<Instant>,
    /// Whether segments were created whose names may not survive a power failure.
    has_unsynced_names: bool,
    /// The last critical alert that was sent to the fallback output and is not confirmed.
    fallback_sent: Option<AlertId>,
    /// The last critical alert that the fallback output has written.
    fallback_written: Option<AlertId>,
    counts: SpoolCounts,
}

impl Spool {
    /// Opens the directory, starts a new generation, and reads the alerts of earlier runs.
    ///
    /// # Errors
    /// If the directory cannot be used, or another process uses it.
    pub(crate) fn open(options: SpoolOptions) -> Result<Self, SpoolError> {
        let lock = lock::lock(&options.directory)?;
        let checkpoint_file = CheckpointFile::in_directory(&options.directory);
        let recovery = recovery::recover(&options.directory, &checkpoint_file)?;

        // A run that was killed may not have synced the names of its segments.
        if let Err(error) = sync_directory(&options.directory) {
            tracing::warn!(%error, "failed to sync the directory of the spool");
        }

        let spool = SpoolId::random();
        let generation = Generation(recovery.last_generation.saturating_add(1));

        // Alerts that the previous run had only in memory count as both recovered and skipped, so
        // that the counters add up.
        let lost = recovery.lost_in_memory;
        let counts = SpoolCounts {
            recovered: recovery.pending() + lost,
            skipped: (lost > 0)
                .then_some((SkipReason::DiskFailed, lost))
                .into_iter()
                .collect(),
            torn_bytes: recovery.torn_bytes,
            ..SpoolCounts::default()
        };

        // Each lane has one stream for each run, oldest first. This run adds its own.
        let mut lanes = recovery.streams;
        for lane in Lane::ALL {
            let id = StreamId {
                spool,
                generation,
                lane,
            };
            lanes[lane.index()].push_back(Stream::new(
                id,
                Sequence::FIRST,
                SkippedRanges::default(),
            ));
        }

        tracing::info!(
            directory = %options.directory.display(), %spool, %generation,
            recovered = counts.recovered, torn_bytes = counts.torn_bytes, "opened spool"
        );
        if lost > 0 {
            tracing::error!(
                alerts = lost,
                "alerts were lost: the agent was killed while it could not write the spool"
            );
        }

        let mut spool = Self {
            cluster_history: ClusterHistory::in_directory(&options.directory),
            options,
            _lock: lock,
            id: spool,
            generation,
            checkpoint_file,
            lanes,
            settled: recovery.settled,
            has_changed: true,
            is_checkpoint_failing: false,
            disk_retry_at: None,
            has_unsynced_names: false,
            fallback_sent: None,
            fallback_written: recovery.fallback_written,
            counts,
        };

        // The checkpoint tells the next run that this generation is taken.
        spool.checkpoint();
        Ok(spool)
    }

    pub(crate) fn id(&self) -> SpoolId {
        self.id
    }

    /// Returns the number of this run.
    pub(crate) fn generation(&self) -> Generation {
        self.generation
    }

    /// Returns whether the lane has unsent alerts that can be read now.
    pub(crate) fn has_unsent(&self, lane: Lane, now: Instant) -> bool {
        let first = self.lanes[lane.index()]
            .iter()
            .find(|stream| stream.has_unsent());
        first.is_some_and(|stream| stream.may_read(now))
    }

    /// Returns the next items of the lane, those of earlier runs first. Returns `None` if there are
    /// none, or if the disk fails.
    pub(crate) fn next_batch(
        &mut self,
        lane: Lane,
        limits: BatchLimits,
        now: Instant,
    ) -> Option<Batch> {
        let first = self.lanes[lane.index()]
            .iter_mut()
            .find(|stream| stream.has_unsent());
        let stream = first.filter(|stream| stream.may_read(now))?;
        let (mut batch, damaged) = stream.next_batch(limits, now);
        if stream.id.generation != self.generation {
            batch.final_sequence = Some(Sequence(stream.next.0 - 1));
        }

        self.count_skipped(SkipReason::Corrupt, damaged);
        (!batch.items.is_empty()).then_some(batch)
    }

    /// Marks the stream as acked up to and including the sequence.
    pub(crate) fn ack(&mut self, stream: StreamId, through: Sequence) {
        let is_current = self.generation == stream.generation;
        let Some(found) = self.stream_mut(stream) else {
            return;
        };
        let result = found.ack(through.plus(1), is_current);
        self.settled.extend(result.segments);
        self.counts.acked += result.alerts;
        self.has_changed = true;
    }

    /// Returns whether an ack shows that the cluster has other alerts under the IDs of the stream
    /// than this spool. `time` is that of the cluster's alert with the sequence `through`, if the
    /// cluster could not compare the alerts itself.
    pub(crate) fn contradicts(
        &mut self,
        stream: StreamId,
        through: Sequence,
        time: Option<Timestamp>,
    ) -> bool {
        let Some(found) = self.stream_mut(stream) else {
            return false;
        };

        let is_other_time = |time| found.time_at(through).is_some_and(|own| own != time);
        through >= found.next || time.is_some_and(is_other_time)
    }

    /// Gives the unacked alerts of a stream, and its future ones, a new spool ID. They keep their
    /// sequences.
    pub(crate) fn rename(&mut self, stream: StreamId) {
        let directory = self.options.directory.clone();
        let Some(found) = self.stream_mut(stream) else {
            return;
        };

        found.id.spool = SpoolId::random();
        found.restart_at(Sequence::FIRST, SkipReason::AckedUnderPreviousId);
        tracing::info!(old = %stream, new = %found.id, "unacked alerts got a new spool ID");

        for segment in &mut found.segments {
            if let Err(error) = segment.rename(&directory, found.id) {
                tracing::error!(%error, "failed to rename spool segment, its alerts may be sent twice");
            }
        }
        self.has_unsynced_names = true;
        self.has_changed = true;
        self.checkpoint();
    }

    /// Continues the lane at the first unacked alert.
    pub(crate) fn rewind(&mut self, lane: Lane) {
        self.lanes[lane.index()].iter_mut().for_each(Stream::rewind);
    }

    /// Sets the cluster that receives the alerts. Returns false if the current cluster has replaced
    /// this one: it must not receive alerts, and its acks are ignored.
    pub(crate) fn accept_cluster(&mut self, cluster: &str, ancestors: &[String]) -> bool {
        if self.cluster_history.is_replaced(cluster) {
            return false;
        }
        // The ID is empty until the cluster has been bootstrapped.
        if !cluster.is_empty()
            && let Err(error) = self.cluster_history.update(cluster, ancestors)
        {
            self.counts.write_errors += 1;
            tracing::warn!(%error, cluster, "failed to write cluster history, a replaced cluster may be accepted after a restart");
        }
        true
    }

    /// Goes back to the sequence that the cluster expects, if the cluster has lost its state.
    ///
    /// If the cluster expects a later sequence than the first unacked one, that does not count as
    /// an ack, because the cluster may have other alerts under these IDs. Sending the unacked
    /// alerts again reveals whether it has.
    pub(crate) fn expect(&mut self, stream: StreamId, expected: Sequence) {
        if let Some(found) = self.stream_mut(stream)
            && expected < found.unacked
        {
            tracing::warn!(
                %stream, acked_before = %found.unacked, %expected,
                "cluster has lost alerts that it had acked, reporting them as skipped"
            );
            found.restart_at(expected, SkipReason::AckedByPreviousCluster);
            self.has_changed = true;
        }
    }

    /// Writes the checkpoint if it is out of date, and deletes the segments that are no longer
    /// needed. These are in `self.settled`: they have no alert left to send.
    pub(crate) fn checkpoint(&mut self) {
        if !std::mem::take(&mut self.has_changed) {
            return;
        }

        // If segments will be deleted, the checkpoint is synced first. Otherwise a power failure
        // could bring back an older checkpoint that refers to the deleted segments.
        let durability = if self.settled.is_empty() {
            Durability::Cached
        } else {
            Durability::Synced
        };
        let checkpoint = self.to_checkpoint();
        let written = self.checkpoint_file.write(&checkpoint, durability);
        // The segments are deleted even if the write has failed: disk space is needed, and an old
        // checkpoint causes only retransmissions.
        self.has_changed = written.is_err();
        self.log_checkpoint_error(written);

        for segment in std::mem::take(&mut self.settled) {
            if let Err(error) = segment.delete() {
                tracing::error!(%error, directory = %self.options.directory.display(), "failed to delete spool segment");
            }
        }

        // Removes the fully acked streams of earlier runs. The stream of this run always stays.
        for streams in &mut self.lanes {
            let current = streams.pop_back();
            let before = streams.len();
            streams.retain(|stream| !stream.is_settled());
            self.has_changed |= streams.len() != before;
            streams.extend(current);
        }
    }

    /// Counts a failure to write the checkpoint. Logs only the first of several failures in a row,
    /// because a checkpoint is written twice per second.
    fn log_checkpoint_error(&mut self, written: io::Result<()>) {
        let was_failing = std::mem::replace(&mut self.is_checkpoint_failing, written.is_err());
        if let Err(error) = written {
            self.counts.write_errors += 1;
            if !was_failing {
                let directory = self.options.directory.display();
                tracing::error!(%error, %directory, "failed to write spool checkpoint");
            }
        }
    }

    fn to_checkpoint(&self) -> Checkpoint {
        let entries = self.lanes.iter().flatten().map(Entry::new).collect();
        Checkpoint {
            entries,
            fallback: self.fallback_written,
        }
    }

    /// Returns the counters.
    pub(crate) fn counts(&self) -> SpoolCounts {
        let streams = || self.lanes.iter().flatten();
        let segments = || {
            streams()
                .flat_map(|stream| &stream.segments)
                .chain(&self.settled)
        };
        SpoolCounts {
            pending: streams().map(Stream::pending).sum(),
            disk_bytes: segments().map(Segment::disk_bytes).sum(),
            memory_bytes: segments().map(Segment::memory_bytes).sum(),
            ..self.counts.clone()
        }
    }

    fn count_skipped(&mut self, reason: SkipReason, count: u64) {
        if count > 0 {
            *self.counts.skipped.entry(reason).or_default() += count;
            self.has_changed = true;
        }
    }

    fn current(&mut self, lane: Lane) -> &mut Stream {
        self.lanes[lane.index()]
            .back_mut()
            .expect("every lane has the stream of this run")
    }

    fn stream_mut(&mut self, id: StreamId) -> Option<&mut Stream> {
        self.lanes[id.lane.index()]
            .iter_mut()
            .find(|stream| stream.id == id)
    }
}
