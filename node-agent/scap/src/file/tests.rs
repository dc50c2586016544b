//! Reader tests using a synthetic capture file and corrupted copies of it.

use std::io::Cursor;

use proptest::prelude::*;

use super::*;

fn block(kind: u32, body: &[u8]) -> Vec<u8> {
    let padding = body.len().next_multiple_of(4) - body.len();
    let length = u32::try_from(body.len() + padding + 12)
        .unwrap()
        .to_le_bytes();
    [
        &kind.to_le_bytes()[..],
        &length,
        body,
        &[0; 3][..padding],
        &length,
    ]
    .concat()
}

fn length_prefixed(text: &str) -> Vec<u8> {
    [
        &u16::try_from(text.len()).unwrap().to_le_bytes()[..],
        text.as_bytes(),
    ]
    .concat()
}

fn section() -> Vec<u8> {
    let mut body = 0x1a2b_3c4d_u32.to_le_bytes().to_vec();
    body.extend([1, 0, 2, 0]);
    body.extend((-1_i64).to_le_bytes());
    block(0x0a0d_0d0a, &body)
}

/// Builds a v1 process list containing `cat` with PID 7 and parent PID 1.
fn process_list() -> Vec<u8> {
    let mut body = Vec::new();
    for id in [7_i64, 7, 1] {
        body.extend(id.to_le_bytes());
    }
    for part in ["cat", "/bin/cat", "/etc/passwd\0", "/root"] {
        body.extend(length_prefixed(part));
    }
    body.extend(1024_i64.to_le_bytes());
    for number in [0_u32, 500, 500] {
        body.extend(number.to_le_bytes());
    }
    block(0x202, &body)
}

fn descriptor_list() -> Vec<u8> {
    let mut body = 7_u64.to_le_bytes().to_vec();
    body.extend(3_i64.to_le_bytes());
    body.extend(42_u64.to_le_bytes());
    body.push(1);
    body.extend(length_prefixed("/etc/passwd"));
    block(0x203, &body)
}

fn user_list() -> Vec<u8> {
    let mut body = vec![0];
    body.extend(500_u32.to_le_bytes());
    body.extend(500_u32.to_le_bytes());
    for part in ["ann", "/home/ann", "/bin/sh"] {
        body.extend(length_prefixed(part));
    }
    block(0x206, &body)
}

/// Builds a v1 event block.
fn event(code: u16, values: &[&[u8]]) -> Vec<u8> {
    let data: usize = values.iter().map(|value| value.len() + 2).sum();
    let mut body = 0_u16.to_le_bytes().to_vec();
    body.extend(1_000_u64.to_le_bytes());
    body.extend(7_i64.to_le_bytes());
    body.extend(u32::try_from(22 + data).unwrap().to_le_bytes());
    body.extend(code.to_le_bytes());
    for value in values {
        body.extend(u16::try_from(value.len()).unwrap().to_le_bytes());
    }
    body.extend(values.concat());
    block(0x204, &body)
}

fn capture() -> Vec<u8> {
    let close_enter = event(4, &[&3_i64.to_le_bytes()]);
    let close_exit = event(5, &[&0_i64.to_le_bytes()]);
    [
        section(),
        process_list(),
        descriptor_list(),
        user_list(),
        block(0x7777, b"later"),
        close_enter,
        close_exit,
    ]
    .concat()
}

fn read(bytes: Vec<u8>) -> Result<(Metadata, Vec<CapturedEvent>), ScapError> {
    let (mut reader, metadata) = Reader::from_input(Cursor::new(bytes))?;
    let mut events = Vec::new();
    while let Some(event) = reader.next_event()? {
        events.push(event);
    }
    Ok((metadata, events))
}

#[test]
fn enter_and_exit_events_are_merged() {
    let (metadata, events) = read(capture()).unwrap();
    let process = &metadata.processes[0];
    assert_eq!(
        (process.tid, process.ptid, process.vtid, &*process.comm),
        (7, 1, -1, &b"cat"[..])
    );
    assert_eq!(
        metadata.descriptors[0].1[0].target,
        DescriptorTarget::Other {
            name: b"/etc/passwd".to_vec()
        }
    );
    assert_eq!(metadata.users[0].name, "ann");
    let values: Vec<i64> = events[0]
        .values
        .iter()
        .map(|value| i64::from_le_bytes(*value.first_chunk().unwrap()))
        .collect();
    assert_eq!((events.len(), events[0].code, values), (1, 5, vec![0, 3]));
}

#[test]
fn reads_gzipped_file() {
    use std::io::Write as _;
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&capture()).unwrap();
    let (metadata, events) = read(encoder.finish().unwrap()).unwrap();
    assert_eq!((metadata.processes.len(), events.len()), (1, 1));
}

#[track_caller]
fn check_error(bytes: Vec<u8>, expected: &str) {
    let error = read(bytes).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn reports_malformed_files() {
    check_error(Vec::new(), "offset 0: the file is empty");
    check_error(vec![7; 64], "offset 0: invalid block length");
    check_error(block(0x201, &[0; 180]), "offset 8: not a .scap file");
    check_error(
        capture()[..capture().len() - 3].to_vec(),
        "the file is truncated",
    );
    check_error(
        [capture(), block(0x7777, b"later")].concat(),
        "unexpected block between events",
    );
    let mut bad_trailer = section();
    *bad_trailer.last_mut().unwrap() = 1;
    check_error(
        bad_trailer,
        "offset 0: block header and trailer lengths do not match",
    );
}

proptest! {
    #[test]
    fn corrupt_files_do_not_panic(flips in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..12), keep in any::<prop::sample::Index>()) {
        let mut bytes = capture();
        for (index, value) in flips {
            let at = index.index(bytes.len());
            bytes[at] ^= value;
        }
        bytes.truncate(keep.index(bytes.len()) + 1);
        drop(read(bytes));
    }
}
