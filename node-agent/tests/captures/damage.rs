//! Damaged capture files: reading them returns an error or other events, but never panics.

use std::io::{Cursor, Read as _};
use std::path::Path;

use flate2::read::GzDecoder;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use tiercel_scap::CaptureState;
use tiercel_scap::file::{Reader, ScapError};

use super::{captures, folder};

/// Number of damaged variants of each capture file.
const CASES: u32 = 16;

/// Limit for the uncompressed size, so that debug builds finish in seconds.
const BYTES_MAX: u64 = 300_000;

/// Number of truncated variants of each file. Each is cut at the end of a block.
const CUTS: usize = 10;

#[test]
fn damaged_captures_never_panic() {
    let Some(folder) = folder() else { return };
    for (name, path) in captures(&folder) {
        let whole = unpacked(&path);

        // The damage changes fewer than 24 random bytes, and may cut the file at a random position.
        // A flip is a position and a value other than 0, which is combined with the byte by XOR.
        // `end` is the position of the cut.
        let flips = prop::collection::vec((any::<prop::sample::Index>(), 1_u8..), 0..24);
        let damage = (flips, any::<prop::sample::Index>(), any::<bool>());
        let mut runner = TestRunner::new(Config {
            failure_persistence: None,
            ..Config::with_cases(CASES)
        });
        let outcome = runner.run(&damage, |(flips, end, cut)| {
            let mut bytes = whole.clone();
            for (index, value) in flips {
                let at = index.index(bytes.len());
                bytes[at] ^= value;
            }
            if cut {
                bytes.truncate(end.index(bytes.len()));
            }

            // Reading may succeed or fail, but an error must say where the damage is.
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
    let Some(folder) = folder() else { return };
    for (name, path) in captures(&folder) {
        let whole = unpacked(&path);
        let borders = borders(&whole);
        let mut before = 0;
        for border in borders.iter().step_by(borders.len().div_ceil(CUTS)) {
            let events = count_events(whole[..*border].to_vec())
                .unwrap_or_else(|error| panic!("{name} {border}: {error}"));
            assert!(
                events >= before,
                "{name} {border}: {events} events, {before} with less of the capture"
            );
            before = events;
            let error = count_events(whole[..border - 1].to_vec())
                .unwrap_err()
                .to_string();
            assert!(
                error.contains("the file is truncated"),
                "{name} {border}: {error}"
            );
        }
    }
}

/// Reads the start of a capture file, uncompressed.
fn unpacked(path: &Path) -> Vec<u8> {
    let packed = std::fs::read(path).unwrap();
    let mut whole = Vec::new();
    if packed.starts_with(&[0x1f, 0x8b]) {
        GzDecoder::new(&packed[..])
            .take(BYTES_MAX)
            .read_to_end(&mut whole)
            .unwrap();
    } else {
        (&packed[..])
            .take(BYTES_MAX)
            .read_to_end(&mut whole)
            .unwrap();
    }
    whole
}

/// Returns the end of each complete block.
fn borders(bytes: &[u8]) -> Vec<usize> {
    let mut borders = Vec::new();
    let mut at = 0;
    while let Some(length) = bytes.get(at + 4..).and_then(|rest| rest.first_chunk()) {
        at += u32::from_le_bytes(*length) as usize;
        if at > bytes.len() {
            break;
        }
        borders.push(at);
    }
    borders
}

/// Reads all events and returns the number of enriched ones.
fn count_events(bytes: Vec<u8>) -> Result<usize, ScapError> {
    let (mut reader, metadata) = Reader::from_input(Cursor::new(bytes))?;
    let mut state = CaptureState::new(&metadata);
    let mut events = 0;
    while let Some(captured) = reader.next_event()? {
        events += usize::from(state.handle(&captured).is_some());
    }
    Ok(events)
}
