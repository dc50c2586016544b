//! Reading a corrupt capture file may fail or yield different events, but must never panic.

use std::io::{Cursor, Read as _};
use std::path::Path;

use flate2::read::GzDecoder;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use tiercel_scap::CaptureState;
use tiercel_scap::file::{Reader, ScapError};

use super::{capture_dir, captures};

/// Number of corrupt variants per capture file.
const CASES: u32 = 16;

/// Caps the uncompressed size so that debug builds finish in seconds.
const BYTES_MAX: u64 = 300_000;

/// Maximum number of block boundaries at which each file is truncated.
const TRUNCATIONS: usize = 10;

#[test]
fn corrupt_captures_never_panic() {
    let Some(dir) = capture_dir() else { return };
    for (name, path) in captures(&dir) {
        let original = read_prefix(&path);

        // XOR up to 23 random bytes with nonzero values, and optionally truncate at a random
        // offset.
        let flips = prop::collection::vec((any::<prop::sample::Index>(), 1_u8..), 0..24);
        let corruption = (flips, any::<prop::sample::Index>(), any::<bool>());
        let mut runner = TestRunner::new(Config {
            failure_persistence: None,
            ..Config::with_cases(CASES)
        });
        let outcome = runner.run(&corruption, |(flips, end, truncate)| {
            let mut bytes = original.clone();
            for (index, value) in flips {
                let offset = index.index(bytes.len());
                bytes[offset] ^= value;
            }
            if truncate {
                bytes.truncate(end.index(bytes.len()));
            }

            // Reading may succeed, but any error must include the offset.
            if let Err(error) = count_events(bytes) {
                prop_assert!(error.to_string().contains("offset"), "{error}");
            }
            Ok(())
        });
        outcome.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}

#[test]
fn truncated_blocks_are_errors() {
    let Some(dir) = capture_dir() else { return };
    for (name, path) in captures(&dir) {
        let original = read_prefix(&path);
        let boundaries = block_boundaries(&original);
        let mut previous_events = 0;
        for boundary in boundaries
            .iter()
            .step_by(boundaries.len().div_ceil(TRUNCATIONS))
        {
            let events = count_events(original[..*boundary].to_vec())
                .unwrap_or_else(|error| panic!("{name} {boundary}: {error}"));
            assert!(
                events >= previous_events,
                "{name} {boundary}: got {events} events, but a shorter prefix had {previous_events}"
            );
            previous_events = events;
            let error = count_events(original[..boundary - 1].to_vec())
                .unwrap_err()
                .to_string();
            assert!(
                error.contains("the file is truncated"),
                "{name} {boundary}: {error}"
            );
        }
    }
}

/// Reads the start of a capture file, decompressing it if needed.
fn read_prefix(path: &Path) -> Vec<u8> {
    let raw = std::fs::read(path).unwrap();
    let mut prefix = Vec::new();
    if raw.starts_with(&[0x1f, 0x8b]) {
        GzDecoder::new(&raw[..])
            .take(BYTES_MAX)
            .read_to_end(&mut prefix)
            .unwrap();
    } else {
        (&raw[..]).take(BYTES_MAX).read_to_end(&mut prefix).unwrap();
    }
    prefix
}

/// Returns the end offset of each complete block.
fn block_boundaries(bytes: &[u8]) -> Vec<usize> {
    let mut boundaries = Vec::new();
    let mut offset = 0;
    while let Some(length) = bytes.get(offset + 4..).and_then(|rest| rest.first_chunk()) {
        offset += u32::from_le_bytes(*length) as usize;
        if offset > bytes.len() {
            break;
        }
        boundaries.push(offset);
    }
    boundaries
}

/// Reads all events and returns how many were enriched.
fn count_events(bytes: Vec<u8>) -> Result<usize, ScapError> {
    let (mut reader, metadata) = Reader::from_input(Cursor::new(bytes))?;
    let mut state = CaptureState::new(&metadata);
    let mut events = 0;
    while let Some(captured) = reader.next_event()? {
        events += usize::from(state.handle(&captured).is_some());
    }
    Ok(events)
}
