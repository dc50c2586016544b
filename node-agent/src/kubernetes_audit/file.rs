//! Reads an existing audit log from start to end.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use tiercel_agent_host::clock::now;
use tiercel_detection::event::AuditEvent;
use tracing::warn;

use super::parse::{Record, parse};
use super::split::Splitter;

/// How many bytes to inspect to detect the file type, including leading whitespace.
const SNIFF_BYTES: usize = 4096;

/// An audit log containing JSON lines, pretty-printed events or event arrays.
#[derive(Debug)]
pub struct AuditFile {
    splitter: Splitter<BufReader<File>>,
    ready: VecDeque<AuditEvent>,
    last_event_number: u64,
    invalid_count: u64,
}

impl AuditFile {
    /// Opens an audit log.
    ///
    /// # Errors
    /// Returns an error if the file can't be opened.
    pub fn open(path: &Path) -> io::Result<Self> {
        let reader = BufReader::new(File::open(path)?);
        Ok(Self {
            splitter: Splitter::new(reader, usize::MAX),
            ready: VecDeque::new(),
            last_event_number: 0,
            invalid_count: 0,
        })
    }

    /// Returns the next event, or `None` at the end of the file. Invalid events are skipped,
    /// counted and logged.
    ///
    /// # Errors
    /// Returns an error if the file can't be read.
    pub fn next_event(&mut self) -> io::Result<Option<AuditEvent>> {
        while self.ready.is_empty()
            && let Some(document) = self.splitter.next_document()?
        {
            parse(&document, now(), &mut |record| match record {
                Record::Event { event, .. } => self.ready.push_back(event),
                Record::Ignored => {}
                Record::Invalid(reason) => {
                    warn!(reason, "skipped invalid audit log entry");
                    self.invalid_count += 1;
                }
            });
        }

        let Some(mut event) = self.ready.pop_front() else {
            return Ok(None);
        };
        self.last_event_number += 1;
        event.number = self.last_event_number;
        Ok(Some(event))
    }

    /// Returns the number of invalid events skipped so far.
    pub fn invalid_count(&self) -> u64 {
        self.invalid_count
    }
}

/// Returns whether the file looks like JSON, which distinguishes it from a capture file.
///
/// # Errors
/// Returns an error if the file can't be read.
pub fn is_audit_log(path: &Path) -> io::Result<bool> {
    let mut reader = BufReader::with_capacity(SNIFF_BYTES, File::open(path)?);
    Ok(matches!(
        reader.fill_buf()?.trim_ascii_start().first(),
        Some(b'{' | b'[')
    ))
}
