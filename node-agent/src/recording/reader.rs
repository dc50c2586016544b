//! Reads capture files.

use std::io;
use std::path::Path;
use std::time::Duration;

use tiercel_agent_capture::{
    CapabilityMatrix, ClassDrops, DropReport, KernelEvent, Progress, ReadResult, Source,
    SourceError,
};
use tiercel_agent_enrich::{HostRecording, Snapshot};

use super::frame::{Content, Frames};
use super::{Damage, HEADER_BYTES, RecordingError};

/// Limit of events in one batch, so that it fits into the cache of a core.
const BATCH_MAX: usize = 512;

/// A capture file whose checksums have been verified.
#[derive(Debug)]
pub struct Recording {
    /// State of the host at the start of the capture.
    pub snapshot: Snapshot,
    /// Recorded answers of the host, which the enricher uses during the replay.
    pub answers: HostRecording,
    pub source: RecordingSource,
}

impl Recording {
    /// Opens a capture file and verifies all of its frames. Events are decoded later, by the
    /// source. The recorded host lookups are decoded now, because the file has each of them only
    /// after the event that needs it.
    pub fn open(path: &Path) -> Result<Self, RecordingError> {
        let mut frames = Frames::open(path)?;
        let mut snapshot = None;
        let mut answers = HostRecording::default();

        // A file has exactly one snapshot of the host, which must be its first frame.
        while let Some(frame) = frames.next()? {
            frame.verify()?;
            match (frame.content()?, &snapshot) {
                (Content::Snapshot, None) => snapshot = Some(frame.decode()?),
                (Content::Snapshot, Some(_)) | (_, None) => {
                    return Err(frame.damaged(Damage::Order));
                }
                (Content::KernelEvent, Some(_)) => {}
                (Content::Answer, Some(_)) => answers.add(frame.decode()?),
            }
        }

        let snapshot = snapshot.ok_or(RecordingError::Damaged {
            offset: HEADER_BYTES,
            damage: Damage::Order,
        })?;
        Ok(Self {
            snapshot,
            answers,
            source: RecordingSource::new(Frames::open(path)?),
        })
    }
}

/// Event source that reads a capture file.
#[derive(Debug)]
pub struct RecordingSource {
    frames: Frames,
    drops: DropReport,
    capabilities: CapabilityMatrix,
}

impl RecordingSource {
    fn new(frames: Frames) -> Self {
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
        let limit = batch.len() + BATCH_MAX;
        while batch.len() < limit {
            let Some(frame) = self.frames.next()? else {
                return Ok(Progress::Finished);
            };
            if frame.content()? == Content::KernelEvent {
                batch.push(frame.decode()?);
            }
        }
        Ok(Progress::More)
    }

    /// Updates the drop counts with an event. A gap in the sequence numbers of a class on a CPU
    /// means that events were dropped during the recording.
    fn count(&mut self, event: &KernelEvent) {
        let KernelEvent {
            class,
            cpu,
            sequence,
            ..
        } = *event;
        let known = self
            .drops
            .classes
            .iter_mut()
            .find(|row| row.class == class && row.cpu == cpu);

        // Sequence numbers start at 1, so `captured` is also the highest one so far. A step of 1
        // means that no event is missing. Numbers before the first event do not count as dropped.
        match known {
            Some(row) => {
                let step = sequence.saturating_sub(row.captured);
                row.dropped += step.saturating_sub(1);
                row.captured = row.captured.max(sequence);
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
            self.count(event);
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
