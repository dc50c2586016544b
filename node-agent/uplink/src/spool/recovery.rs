//! Recovers the state that earlier runs left in the spool directory.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tiercel_proto::{AlertId, Lane, Sequence};

use super::checkpoint::{Checkpoint, CheckpointFile, StreamCheckpoint};
use super::error::SpoolError;
use super::segment::{self, Segment, StreamId};
use super::skipped_ranges::{SkipReason, SkippedRanges};
use super::stream::Stream;

/// The spool's state at startup.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// Streams with unacked alerts by lane, oldest first.
    pub(super) streams: [VecDeque<Stream>; 3],
    /// The previous run's generation, or 0 if this is the first run.
    pub(super) last_generation: u32,
    /// Segments without unacked alerts, which can be deleted.
    pub(super) obsolete_segments: Vec<Segment>,
    /// Bytes truncated because of torn writes.
    pub(super) torn_bytes: u64,
    /// Alerts that were only in memory when the previous run ended.
    pub(super) lost_in_memory: u64,
    /// The last critical alert that was written to the fallback output.
    pub(super) fallback_written: Option<AlertId>,
}

/// Rebuilds the streams from the checkpoint and the segment files. An unreadable segment leaves a
/// gap in its stream, which is reported to the cluster when the stream is sent.
pub(super) fn recover(
    directory: &Path,
    checkpoint_file: &CheckpointFile,
) -> Result<Recovery, SpoolError> {
    let Checkpoint {
        streams,
        fallback_written,
    } = checkpoint_file.read();
    let mut entries: BTreeMap<StreamId, StreamCheckpoint> = streams
        .into_iter()
        .map(|entry| (entry.id(), entry))
        .collect();
    let mut files = segment_files(directory).map_err(SpoolError::io("list", directory))?;

    let mut ids: Vec<StreamId> = entries.keys().chain(files.keys()).copied().collect();
    ids.sort_by_key(|id| (id.generation, *id));
    ids.dedup();

    let mut recovery = Recovery {
        last_generation: ids.last().map_or(0, |id| id.generation.0),
        fallback_written,
        ..Recovery::default()
    };
    for id in ids {
        let files = files.remove(&id).unwrap_or_default();
        recovery.recover_stream(id, entries.remove(&id), files);
    }
    Ok(recovery)
}

type SegmentFiles = BTreeMap<Sequence, PathBuf>;

fn segment_files(directory: &Path) -> io::Result<BTreeMap<StreamId, SegmentFiles>> {
    let mut files_by_stream: BTreeMap<StreamId, SegmentFiles> = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        if let Some((stream, first)) = name.and_then(segment::parse_file_name) {
            files_by_stream
                .entry(stream)
                .or_default()
                .insert(first, path);
        }
    }
    Ok(files_by_stream)
}

impl Recovery {
    /// Rebuilds a stream from its checkpoint entry and segment files.
    fn recover_stream(
        &mut self,
        id: StreamId,
        entry: Option<StreamCheckpoint>,
        files: SegmentFiles,
    ) {
        let oldest = files.keys().next().copied();

        let mut in_memory = Vec::new();
        let mut stream = match entry {
            Some(entry) => {
                in_memory = entry.in_memory;
                // An in-memory segment that now has a file was persisted before the run ended.
                in_memory.retain(|(first, _)| !files.contains_key(first));
                let mut stream = Stream::new(
                    id,
                    entry.first_unacked,
                    SkippedRanges::from_ranges(entry.skipped),
                );
                stream.next = entry.next.max(entry.first_unacked);
                stream
            }
            // With no checkpoint entry, assume that everything before the oldest segment was acked,
            // because drops would have been checkpointed.
            None => Stream::new(
                id,
                oldest.unwrap_or(Sequence::FIRST),
                SkippedRanges::default(),
            ),
        };

        for (first, path) in files {
            let Some(segment) = self.recover_segment(path, first) else {
                continue;
            };
            stream.next = stream.next.max(segment.end);

            if is_obsolete(&stream, &segment) {
                self.obsolete_segments.push(segment)
            } else {
                stream.segments.push_back(segment)
            }
        }

        // The alerts that were only in memory when the run ended are lost.
        for (first, end) in in_memory {
            self.lost_in_memory +=
                stream.skip(first.max(stream.first_unacked), end, SkipReason::DiskFailed);
        }

        stream.fallback_next = self.fallback_next(&stream);
        if !stream.is_fully_acked() {
            self.streams[id.lane.index()].push_back(stream);
        }
    }

    /// Returns the sequence number at which the fallback output resumes in this stream. The
    /// fallback writes the oldest streams first, so if it reached a later generation, it has
    /// finished this stream.
    fn fallback_next(&self, stream: &Stream) -> Sequence {
        let written = self.fallback_written.filter(|id| id.lane == stream.id.lane);
        match written {
            Some(written) if written.generation > stream.id.generation => stream.next,
            Some(written) if written.generation == stream.id.generation => written.sequence.plus(1),
            Some(_) | None => stream.first_unacked,
        }
    }

    fn recover_segment(&mut self, path: PathBuf, first: Sequence) -> Option<Segment> {
        match Segment::recover(path.clone(), first) {
            Ok((segment, torn_bytes)) => {
                self.torn_bytes += torn_bytes;
                Some(segment)
            }
            Err(error) => {
                tracing::error!(%error, file = %path.display(), "failed to read spool segment, its alerts are lost");
                None
            }
        }
    }

    /// Returns the number of unacked alerts.
    pub(super) fn pending(&self) -> u64 {
        Lane::ALL
            .iter()
            .flat_map(|lane| &self.streams[lane.index()])
            .map(Stream::pending)
            .sum()
    }
}

/// Returns whether every alert in the segment was acked or dropped. An evicted segment can still
/// exist if the agent was killed between writing the checkpoint and deleting the file.
fn is_obsolete(stream: &Stream, segment: &Segment) -> bool {
    segment.end <= stream.first_unacked
        || stream
            .skipped
            .at(segment.first.max(stream.first_unacked))
            .is_some_and(|range| range.end() >= segment.end)
}
