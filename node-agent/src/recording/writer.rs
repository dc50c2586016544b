//! Writes capture files.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use tiercel_agent_capture::KernelEvent;
use tiercel_agent_enrich::{HostResponse, Snapshot};

use super::frame::{FRAME_BYTES_MAX, FramePayload};
use super::{HEADER_BYTES, MAGIC, RecordingError, VERSION};

/// Appends frames to a capture file, counting the events and bytes written.
#[derive(Debug)]
pub struct Writer<W: Write> {
    output: W,
    events: u64,
    bytes: u64,
}

impl Writer<BufWriter<File>> {
    /// Creates or truncates the file. It is readable only by its owner, because command lines may
    /// contain secrets.
    pub fn create(path: &Path, snapshot: &Snapshot) -> Result<Self, RecordingError> {
        let file = tiercel_disk::create(path, tiercel_disk::PRIVATE_FILE_MODE);
        let file = file.map_err(|source| RecordingError::Open {
            path: path.to_owned(),
            source,
        })?;
        Self::new(BufWriter::new(file), snapshot)
    }
}

impl<W: Write> Writer<W> {
    /// Writes the header and the host snapshot.
    pub fn new(mut output: W, snapshot: &Snapshot) -> Result<Self, RecordingError> {
        output.write_all(&MAGIC).map_err(RecordingError::Write)?;
        output
            .write_all(&VERSION.to_le_bytes())
            .map_err(RecordingError::Write)?;

        let mut writer = Self {
            output,
            events: 0,
            bytes: HEADER_BYTES,
        };
        writer.write_frame(&FramePayload::Snapshot(snapshot))?;
        Ok(writer)
    }

    /// Appends an event.
    pub fn write_event(&mut self, event: &KernelEvent) -> Result<(), RecordingError> {
        self.events += 1;
        self.write_frame(&FramePayload::KernelEvent(event))
    }

    /// Appends the result of a host lookup.
    pub fn write_lookup(&mut self, response: &HostResponse) -> Result<(), RecordingError> {
        self.write_frame(&FramePayload::Lookup(response))
    }

    /// Returns the number of events written.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the size of the file in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Flushes the output and returns it.
    pub fn finish(mut self) -> Result<W, RecordingError> {
        self.output.flush().map_err(RecordingError::Write)?;
        Ok(self.output)
    }

    fn write_frame(&mut self, frame: &FramePayload<'_>) -> Result<(), RecordingError> {
        let payload = postcard::to_vec(frame).map_err(|_| RecordingError::Encode)?;
        let length = u32::try_from(payload.len())
            .ok()
            .filter(|length| *length <= FRAME_BYTES_MAX);
        let length = length.ok_or(RecordingError::Encode)?;

        let mut header = [0; 8];
        header[..4].copy_from_slice(&length.to_le_bytes());
        header[4..].copy_from_slice(&crc32fast::hash(&payload).to_le_bytes());
        self.output
            .write_all(&header)
            .map_err(RecordingError::Write)?;
        self.output
            .write_all(&payload)
            .map_err(RecordingError::Write)?;

        self.bytes += header.len() as u64 + u64::from(length);
        Ok(())
    }
}
