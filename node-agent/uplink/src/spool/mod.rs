//! Stores alerts on disk until a quorum of the cluster has acked them.
//!
//! Alerts are divided by priority into three *lanes*. Each agent run creates one *stream* per lane,
//! whose alerts are numbered consecutively from 1 and stored in *segment* files. A dropped alert
//! keeps its sequence number and becomes part of a *skipped range*, which is reported to the
//! cluster with a reason and a count. This invariant always holds:
//!
//! ```text
//! recovered + spooled = acked + skipped (by reason) + pending
//! ```
//!
//! Once [`Spool::append`] returns, killing the agent can't lose the alert unless the disk is full
//! or failing, in which case the next run reports how many alerts were only in memory. A power
//! failure may lose alerts appended since their lane's last [`Spool::sync`].
//!
//! The IDs of lost alerts aren't reused, because an alert ID includes the spool ID, and each run
//! picks a new spool ID. This also makes it safe to clone a disk or revert it to a snapshot. Only a
//! VM snapshot that includes memory can resume an old run. The cluster then detects that it has
//! different alerts under the same IDs, and the agent [renames](Spool::rename) the stream.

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

use checkpoint::{Checkpoint, CheckpointFile, StreamCheckpoint};
use cluster_history::ClusterHistory;
use segment::Segment;
use skipped_ranges::SkippedRanges;
use stream::Stream;

/// The directory's [format](tiercel_disk::check_format).
const FORMAT: u32 = 1;

/// The location and size of the spool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpoolOptions {
    /// The spool directory, which can't be shared between agents.
    pub directory: PathBuf,
    /// The disk space limit. A quarter is reserved for critical alerts, half for errors and
    /// warnings, and the rest for lower priorities.
    pub bytes_max: u64,
}

/// Counters for the current run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SpoolCounts {
    /// Unacked alerts that earlier runs left in the spool.
    pub recovered: u64,
    /// Alerts that were appended.
    pub spooled: u64,
    /// Alerts that a quorum has stored.
    pub acked: u64,
    /// Alerts that were dropped and whose sequence numbers are therefore skipped, by reason.
    pub skipped: BTreeMap<SkipReason, u64>,
    /// Alerts in the spool that are neither acked nor dropped.
    pub pending: u64,
    /// The size of the spool's segments on disk.
    pub disk_bytes: u64,
    /// The size of the alerts held in memory because they couldn't be written to disk.
    pub memory_bytes: u64,
    /// Bytes from torn writes that were truncated at startup.
    pub torn_bytes: u64,
    /// Failed writes.
    pub write_errors: u64,
    /// Whether writes to the disk are currently failing.
    pub is_disk_failing: bool,
}

/// An on-disk alert queue. Any method may block on disk I/O.
#[derive(Debug)]
pub(crate) struct Spool {
    options: SpoolOptions,
    _lock: Flock<File>,
    /// The spool ID that this run started with.
    id: SpoolId,
    generation: Generation,
    cluster_history: ClusterHistory,
    checkpoint_file: CheckpointFile,
    /// Each lane's streams, oldest first. The last one belongs to the current run.
    lanes: [VecDeque<Stream>; 3],
    /// Segments to delete after the next checkpoint.
    pending_deletion: Vec<Segment>,
    /// Whether the checkpoint is out of date.
    is_dirty: bool,
    is_checkpoint_failing: bool,
    disk_retry_at: Option<Instant>,
    /// Whether the directory has new entries that may not survive a power failure.
    needs_directory_sync: bool,
    /// The last critical alert sent to the fallback output, until the output confirms writing it.
    fallback_sent: Option<AlertId>,
    /// The last critical alert that the fallback output has written.
    fallback_written: Option<AlertId>,
    counts: SpoolCounts,
}

impl Spool {
    /// Opens the directory, recovers alerts from earlier runs, and increments the generation, which
    /// counts the runs.
    ///
    /// # Errors
    ///
    /// Fails if the directory is inaccessible, in use by another process or in a newer format.
    pub(crate) fn open(options: SpoolOptions) -> Result<Self, SpoolError> {
        let lock = lock::lock(&options.directory)?;
        tiercel_disk::check_format(&options.directory, FORMAT)
            .map_err(SpoolError::io("open", &options.directory))?;
        let checkpoint_file = CheckpointFile::in_directory(&options.directory);
        let recovery = recovery::recover(&options.directory, &checkpoint_file)?;

        // A killed run may not have synced the directory entries for its segments.
        if let Err(error) = sync_directory(&options.directory) {
            tracing::warn!(%error, "failed to sync spool directory");
        }

        let spool = SpoolId::random();
        let generation = Generation(recovery.last_generation.saturating_add(1));

        // Alerts that the previous run held only in memory count as both recovered and skipped, so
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

        // Add this run's stream to each lane.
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
                "alerts were lost because the agent was killed while the spool was unwritable"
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
            pending_deletion: recovery.obsolete_segments,
            is_dirty: true,
            is_checkpoint_failing: false,
            disk_retry_at: None,
            needs_directory_sync: false,
            fallback_sent: None,
            fallback_written: recovery.fallback_written,
            counts,
        };

        // Record this generation so that the next run doesn't reuse it.
        spool.checkpoint();
        Ok(spool)
    }

    pub(crate) fn id(&self) -> SpoolId {
        self.id
    }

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

    /// Returns the lane's next batch of unsent alerts and skipped ranges, starting with earlier
    /// runs. Returns `None` if there is nothing to send or the disk can't be read.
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
        let (mut batch, corrupt) = stream.next_batch(limits, now);
        if stream.id.generation != self.generation {
            batch.final_sequence = Some(Sequence(stream.next.0 - 1));
        }

        self.count_skipped(SkipReason::Corrupt, corrupt);
        (!batch.items.is_empty()).then_some(batch)
    }

    /// Marks the stream as acked up to and including `through`.
    pub(crate) fn ack(&mut self, stream_id: StreamId, through: Sequence) {
        let is_current = self.generation == stream_id.generation;
        let Some(stream) = self.stream_mut(stream_id) else {
            return;
        };
        let result = stream.ack(through.plus(1), is_current);
        self.pending_deletion.extend(result.segments);
        self.counts.acked += result.alerts;
        self.is_dirty = true;
    }

    /// Returns whether an ack reveals that the cluster and this spool have different alerts under
    /// the same IDs. `time` is the timestamp of the cluster's alert at `through`, provided when the
    /// cluster couldn't compare the alerts itself.
    pub(crate) fn conflicts_with_ack(
        &mut self,
        stream_id: StreamId,
        through: Sequence,
        time: Option<Timestamp>,
    ) -> bool {
        let Some(stream) = self.stream_mut(stream_id) else {
            return false;
        };

        let time_differs = |time| stream.time_at(through).is_some_and(|local| local != time);
        through >= stream.next || time.is_some_and(time_differs)
    }

    /// Assigns a new spool ID to a stream's unacked and future alerts. Sequence numbers are
    /// unchanged.
    pub(crate) fn rename(&mut self, stream_id: StreamId) {
        let directory = self.options.directory.clone();
        let Some(stream) = self.stream_mut(stream_id) else {
            return;
        };

        stream.id.spool = SpoolId::random();
        stream.restart_at(Sequence::FIRST, SkipReason::AckedUnderPreviousId);
        tracing::info!(old = %stream_id, new = %stream.id, "assigned a new spool ID to unacked alerts");

        for segment in &mut stream.segments {
            if let Err(error) = segment.rename(&directory, stream.id) {
                tracing::error!(%error, "failed to rename spool segment, its alerts may be sent twice");
            }
        }
        self.needs_directory_sync = true;
        self.is_dirty = true;
        self.checkpoint();
    }

    /// Rewinds the lane to its first unacked alert.
    pub(crate) fn rewind(&mut self, lane: Lane) {
        self.lanes[lane.index()].iter_mut().for_each(Stream::rewind);
    }

    /// Makes `cluster` the cluster that receives the alerts. Returns false instead if a newer
    /// cluster has replaced it, in which case the caller must not send it alerts or trust its acks.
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

    /// Rewinds to the sequence number that the cluster expects, if the cluster has lost alerts that
    /// it acked.
    ///
    /// Does nothing if `expected` is past the first unacked alert. Treating `expected` as an ack
    /// would be unsafe, because the cluster may have different alerts under the same IDs. Resending
    /// the unacked alerts reveals any such conflict.
    pub(crate) fn rewind_to_expected(&mut self, stream: StreamId, expected: Sequence) {
        if let Some(local) = self.stream_mut(stream)
            && expected < local.first_unacked
        {
            tracing::warn!(
                %stream, acked_before = %local.first_unacked, %expected,
                "cluster lost previously acked alerts, reporting them as skipped"
            );
            local.restart_at(expected, SkipReason::AckedByPreviousCluster);
            self.is_dirty = true;
        }
    }

    /// Writes the checkpoint if it is out of date, and deletes segments that have nothing left to
    /// send.
    pub(crate) fn checkpoint(&mut self) {
        if !std::mem::take(&mut self.is_dirty) {
            return;
        }

        // Sync the checkpoint before deleting segments, or a power failure could bring back an
        // older checkpoint that refers to them.
        let durability = if self.pending_deletion.is_empty() {
            Durability::Cached
        } else {
            Durability::Synced
        };
        let checkpoint = self.to_checkpoint();
        let result = self.checkpoint_file.write(&checkpoint, durability);
        // Delete the segments even if the write failed: the disk space is needed, and a stale
        // checkpoint only causes retransmissions.
        self.is_dirty = result.is_err();
        self.record_checkpoint_result(result);

        for segment in std::mem::take(&mut self.pending_deletion) {
            if let Err(error) = segment.delete() {
                tracing::error!(%error, directory = %self.options.directory.display(), "failed to delete spool segment");
            }
        }

        // Remove fully acked streams from earlier runs, but always keep the current one.
        for streams in &mut self.lanes {
            let current = streams.pop_back();
            let before = streams.len();
            streams.retain(|stream| !stream.is_fully_acked());
            self.is_dirty |= streams.len() != before;
            streams.extend(current);
        }
    }

    /// Counts a checkpoint write failure. Only the first in a series of failures is logged, because
    /// checkpoints are written twice a second.
    fn record_checkpoint_result(&mut self, result: io::Result<()>) {
        let was_failing = std::mem::replace(&mut self.is_checkpoint_failing, result.is_err());
        if let Err(error) = result {
            self.counts.write_errors += 1;
            if !was_failing {
                let directory = self.options.directory.display();
                tracing::error!(%error, %directory, "failed to write spool checkpoint");
            }
        }
    }

    fn to_checkpoint(&self) -> Checkpoint {
        let streams = self
            .lanes
            .iter()
            .flatten()
            .map(StreamCheckpoint::new)
            .collect();
        Checkpoint {
            streams,
            fallback_written: self.fallback_written,
        }
    }

    pub(crate) fn counts(&self) -> SpoolCounts {
        let streams = || self.lanes.iter().flatten();
        let segments = || {
            streams()
                .flat_map(|stream| &stream.segments)
                .chain(&self.pending_deletion)
        };
        SpoolCounts {
            pending: streams().map(Stream::pending).sum(),
            disk_bytes: segments().map(Segment::disk_bytes).sum(),
            memory_bytes: segments().map(Segment::memory_bytes).sum(),
            ..self.counts.clone()
        }
    }

    /// Returns whether all alerts have been acked and the checkpoint is up to date.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_dirty
            && !self.needs_directory_sync
            && self
                .lanes
                .iter()
                .flatten()
                .all(|stream| stream.pending() == 0)
    }

    fn count_skipped(&mut self, reason: SkipReason, count: u64) {
        if count > 0 {
            *self.counts.skipped.entry(reason).or_default() += count;
            self.is_dirty = true;
        }
    }

    fn current_stream(&mut self, lane: Lane) -> &mut Stream {
        self.lanes[lane.index()]
            .back_mut()
            .expect("every lane has a stream for the current run")
    }

    fn stream_mut(&mut self, id: StreamId) -> Option<&mut Stream> {
        self.lanes[id.lane.index()]
            .iter_mut()
            .find(|stream| stream.id == id)
    }
}
