//! Round-trip and corruption tests.

use std::path::Path;

use proptest::prelude::*;
use tiercel_agent_capture::kernel_event::{EntryPoint, Exit, KernelEventData, Open};
use tiercel_agent_capture::{Class, KernelEvent, Progress, ReadResult, Source};
use tiercel_agent_enrich::containers::ContainerCandidate;
use tiercel_agent_enrich::{Host, HostResponse, ScannedProcess, Snapshot};
use tiercel_golden::Output;

use super::*;

fn snapshot() -> Snapshot {
    let init = ScannedProcess {
        pid: 1,
        name: "init".into(),
        ..ScannedProcess::default()
    };
    Snapshot {
        hostname: "web-1".to_owned(),
        boot_offset_ns: 7,
        processes: vec![init],
        ..Snapshot::default()
    }
}

/// Returns an arbitrary event: an exit for an even sequence number, and a failed open for an odd
/// one.
fn kernel_event(sequence: u64) -> KernelEvent {
    let data = if sequence.is_multiple_of(2) {
        KernelEventData::Exit(Exit {
            status: 256,
            last_thread: true,
            reaper_pid: 1,
        })
    } else {
        KernelEventData::Open(Open {
            raw_path: "/etc/shadow".into(),
            result: -13,
            ..Open::default()
        })
    };
    KernelEvent {
        boot_ns: sequence * 10,
        cpu: 1,
        class: Class::Bulk,
        sequence,
        pid: 42,
        tid: 42,
        started_boot_ns: 5,
        uid: 0,
        gid: 0,
        entry_point: EntryPoint::Syscall,
        data,
    }
}

fn record(sequences: &[u64]) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new(), &snapshot()).unwrap();
    for sequence in sequences {
        writer.write_event(&kernel_event(*sequence)).unwrap();
        writer
            .write_lookup(&HostResponse::Process(
                u32::try_from(*sequence).unwrap(),
                None,
            ))
            .unwrap();
    }
    let bytes = writer.bytes();
    let output = writer.finish().unwrap();
    assert_eq!(output.len() as u64, bytes);
    output
}

fn open(bytes: &[u8]) -> Result<Recording, RecordingError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), bytes).unwrap();
    Recording::open(file.path())
}

fn events(source: &mut RecordingSource) -> Vec<String> {
    let mut batch = Vec::new();
    while source.next_batch(&mut batch).unwrap().progress != Progress::Finished {}
    batch.iter().map(|event| format!("{event:?}")).collect()
}

#[test]
fn events_round_trip() {
    let sequences: Vec<u64> = (1..=10_000).collect();
    let mut recording = open(&record(&sequences)).unwrap();
    assert_eq!(recording.snapshot.hostname, "web-1");
    assert_eq!(recording.snapshot.processes, snapshot().processes);
    let expected: Vec<_> = sequences
        .iter()
        .map(|sequence| format!("{:?}", kernel_event(*sequence)))
        .collect();
    assert_eq!(events(&mut recording.source), expected);
    let mut batch = Vec::new();
    let read = recording.source.next_batch(&mut batch).unwrap();
    assert_eq!(
        read,
        ReadResult {
            events: 0,
            progress: Progress::Finished
        }
    );
}

#[test]
fn reads_golden_capture() {
    let others = [
        KernelEventData::Exec(Box::default()),
        KernelEventData::Fork(Default::default()),
        KernelEventData::Network(Default::default()),
        KernelEventData::Path(Default::default()),
        KernelEventData::Dup(Default::default()),
        KernelEventData::Scalar(Default::default()),
        KernelEventData::PathChange(Default::default()),
        KernelEventData::Cgroup(Default::default()),
    ];
    let mut written = vec![kernel_event(1), kernel_event(2)];
    written.extend((3..).zip(others).map(|(sequence, data)| KernelEvent {
        data,
        ..kernel_event(sequence)
    }));
    let write = |directory: &Path| {
        let mut writer = Writer::new(Vec::new(), &snapshot()).unwrap();
        for event in &written {
            writer.write_event(event).unwrap();
        }
        let lookup = HostResponse::Process(7, Some(Box::default()));
        writer.write_lookup(&lookup).unwrap();
        std::fs::write(directory.join("events.tcap"), writer.finish().unwrap()).unwrap();
    };

    tiercel_golden::check("capture", Output::Deterministic, write, |directory| {
        let mut recording = Recording::open(&directory.join("events.tcap")).unwrap();
        assert_eq!(recording.snapshot.processes, snapshot().processes);
        assert!(recording.lookups.process(7).is_some());
        let expected = Vec::from_iter(written.iter().map(|event| format!("{event:?}")));
        assert_eq!(events(&mut recording.source), expected);
    });
}

#[test]
fn lookups_are_replayed_in_order() {
    let mut writer = Writer::new(Vec::new(), &snapshot()).unwrap();
    let candidate = ContainerCandidate {
        cgroup: "/web".into(),
        name: "web".into(),
        namespace: None,
    };

    // Record two different results for process 7, distinguished by their `pid` fields. The
    // container lookups find nothing.
    for pid in [7, 8] {
        let process = ScannedProcess {
            pid,
            start_ticks: u64::from(pid),
            ..ScannedProcess::default()
        };
        writer
            .write_lookup(&HostResponse::Process(7, Some(Box::new(process))))
            .unwrap();
        writer
            .write_lookup(&HostResponse::Container(candidate.clone(), None))
            .unwrap();
    }

    // Results are replayed once each, in order. Once they run out, lookups return `None`.
    let mut recording = open(&writer.finish().unwrap()).unwrap();
    let host = &mut recording.lookups;
    assert_eq!(host.container(&candidate), None);
    assert_eq!(
        [
            host.process(7),
            host.process(7),
            host.process(7),
            host.process(9)
        ]
        .map(|found| found.map(|p| p.pid)),
        [Some(7), Some(8), None, None]
    );
}

#[test]
fn sequence_gaps_count_as_drops() {
    let mut recording = open(&record(&[3, 4, 7, 8])).unwrap();
    events(&mut recording.source);
    let drops = recording.source.drops();
    assert_eq!((drops.captured(), drops.dropped()), (8, 2));
}

#[test]
fn other_formats_and_versions_are_rejected() {
    let error = |bytes: &[u8]| open(bytes).unwrap_err().to_string();
    let wrong_format = "failed to read capture file: not a .tcap file";
    assert_eq!(error(b""), wrong_format);
    assert_eq!(error(b"\x7fELF\x02\x01\x01\x00\x00\x00"), wrong_format);
    let mut newer = record(&[]);
    newer[8] = 12;
    assert_eq!(
        error(&newer),
        "failed to read capture file: unsupported format version 12; this agent supports versions 4 to 11"
    );
    assert_eq!(
        error(&record(&[])[..10]),
        "failed to read capture file: missing or duplicate snapshot at byte 10"
    );
}

#[test]
fn reports_corruption_offset() {
    let snapshot_only = record(&[]);
    let mut corrupt = record(&[1]);
    corrupt[snapshot_only.len() + 9] ^= 1;
    let position = snapshot_only.len();
    assert_eq!(
        open(&corrupt).unwrap_err().to_string(),
        format!("failed to read capture file: checksum mismatch at byte {position}")
    );
}

#[test]
fn detects_bit_flips_outside_version_field() {
    let intact = record(&[1, 2, 3]);
    for bit in 0..intact.len() * 8 {
        let mut bytes = intact.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Ok(mut recording) = open(&bytes) {
            assert_eq!(bit / 8, super::MAGIC.len());
            assert_eq!(
                events(&mut recording.source),
                events(&mut open(&intact).unwrap().source)
            );
        }
    }
}

proptest! {
    #[test]
    fn truncated_file_is_rejected_or_partly_read(cut in 0usize..4096) {
        let bytes = record(&[1, 2, 3, 4, 5]);
        let cut = cut % bytes.len();
        match open(&bytes[..cut]) {
            Ok(mut recording) => prop_assert!(events(&mut recording.source).len() <= 5),
            Err(RecordingError::Corrupt { offset, .. }) => prop_assert!(offset <= cut as u64),
            Err(error) => prop_assert!(matches!(error, RecordingError::NotARecording), "{error}"),
        }
    }

    #[test]
    fn appended_bytes_are_an_error(tail in prop::collection::vec(any::<u8>(), 0..256)) {
        let mut bytes = record(&[1]);
        bytes.extend(tail.iter());
        prop_assert_eq!(open(&bytes).is_ok(), tail.is_empty());
    }
}
