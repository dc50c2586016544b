//! Reads capture files.

use std::io;
use std::path::Path;
use std::time::Duration;

use tiercel_agent_capture::{
    CapabilityMatrix, ClassDrops, DropReport, KernelEvent, Progress, ReadResult, Source,
    SourceError,
};
use tiercel_agent_enrich::{HostRecording, Snapshot};

use super::frame::{FrameKind, FrameReader};
use super::{Corruption, HEADER_BYTES, RecordingError};

/// Maximum number of events per batch, chosen so that a batch fits in one core's cache.
const BATCH_EVENTS_MAX: usize = 512;

/// A capture file whose checksums have been verified.
#[derive(Debug)]
pub struct Recording {
    /// The host's state when the capture started.
    pub snapshot: Snapshot,
    /// Recorded host lookups, served to the enricher during replay.
    pub lookups: HostRecording,
    pub source: RecordingSource,
}

impl Recording {
    /// Opens a capture file and verifies every frame. Events are decoded lazily by
    /// [`RecordingSource`]. Host lookups are decoded up front, because each one is stored after the
    /// event that needs it.
    pub fn open(path: &Path) -> Result<Self, RecordingError> {
        let mut frames = FrameReader::open(path)?;
        let mut snapshot = None;
        let mut lookups = HostRecording::default();

        // There must be exactly one snapshot, in the first frame.
        while let Some(frame) = frames.next()? {
            frame.verify()?;
            match (frame.kind()?, &snapshot) {
                (FrameKind::Snapshot, None) => snapshot = Some(frame.decode()?),
                (FrameKind::Snapshot, Some(_)) | (_, None) => {
                    return Err(frame.corruption_error(Corruption::MissingOrDuplicateSnapshot));
                }
                (FrameKind::KernelEvent, Some(_)) => {}
                (FrameKind::Lookup, Some(_)) => lookups.add(frame.decode()?),
            }
        }

        let snapshot = snapshot.ok_or(RecordingError::Corrupt {
            offset: HEADER_BYTES,
            corruption: Corruption::MissingOrDuplicateSnapshot,
        })?;
        Ok(Self {
            snapshot,
            lookups,
            source: RecordingSource::new(FrameReader::open(path)?),
        })
    }
}

/// Event source that reads a capture file.
#[derive(Debug)]
pub struct RecordingSource {
    frames: FrameReader,
    drops: DropReport,
    capabilities: CapabilityMatrix,
}

impl RecordingSource {
    fn new(frames: FrameReader) -> Self {
        let capabilities = CapabilityMatrix {
            notes: vec!["events are read from a capture file, not from this host".to_owned()],
            ..CapabilityMatrix::default()
        };
        Self {
            frames,
            drops: DropReport::default(),
            capabilities,
        }
    }

    fn read(&mut self, batch: &mut Vec<KernelEvent>) -> Result<Progress, RecordingError> {
        let limit = batch.len() + BATCH_EVENTS_MAX;
        while batch.len() < limit {
            let Some(frame) = self.frames.next()? else {
                return Ok(Progress::Finished);
            };
            if frame.kind()? == FrameKind::KernelEvent {
                batch.push(frame.decode()?);
            }
        }
        Ok(Progress::More)
    }

    /// Updates the drop counts. A gap in the per-class, per-CPU sequence numbers means that events
    /// were dropped during recording.
    fn track_drops(&mut self, event: &KernelEvent) {
        let KernelEvent {
            class,
            cpu,
            sequence,
            ..
        } = *event;
        let existing = self
            .drops
            .classes
            .iter_mut()
            .find(|counters| counters.class == class && counters.cpu == cpu);

        // Sequence numbers start at 1, so `captured` doubles as the highest number seen. A gap
        // before the first event doesn't count as a drop.
        match existing {
            Some(counters) => {
                let step = sequence.saturating_sub(counters.captured);
                counters.dropped += step.saturating_sub(1);
                counters.captured = counters.captured.max(sequence);
            }
            None => self.drops.classes.push(ClassDrops {
                class,
                cpu,
                captured: sequence,
                dropped: 0,
                rate_limited: 0,
            }),
        }
    }
}

impl Source for RecordingSource {
    fn next_batch(&mut self, batch: &mut Vec<KernelEvent>) -> Result<ReadResult, SourceError> {
        let before = batch.len();
        let progress = self
            .read(batch)
            .map_err(|error| SourceError::Read(io::Error::other(error)))?;

        for event in &batch[before..] {
            self.track_drops(event);
        }
        Ok(ReadResult {
            events: batch.len() - before,
            progress,
        })
    }

    fn poll_interval(&self) -> Duration {
        Duration::ZERO
    }

    fn drops(&mut self) -> DropReport {
        self.drops.clone()
    }

    fn capabilities(&self) -> &CapabilityMatrix {
        &self.capabilities
    }
}
