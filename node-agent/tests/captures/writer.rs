//! Builds synthetic capture files from arbitrary blocks and events.

/// Process list block types, by version.
pub(crate) const PROCESS_BLOCKS: [u32; 9] = [
    0x202, 0x207, 0x209, 0x210, 0x211, 0x212, 0x213, 0x214, 0x215,
];
/// Provisional block types used by process list versions 1 to 3 before official ones were
/// registered.
pub(crate) const PROVISIONAL_PROCESS_BLOCKS: [u32; 3] = [0x8000_abcd, 0x8013_abcd, 0x8014_abcd];

/// Events whose parameters may exceed 64 KiB.
const LARGE_EVENT_TYPES: [u16; 3] = [322, 324, 402];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Layout {
    /// The event header has no parameter count.
    V1,
    /// The event header has a parameter count.
    V2,
    /// Parameter lengths are 32 bits wide for [`LARGE_EVENT_TYPES`].
    Large,
}

/// A capture file builder.
#[derive(Debug, Clone, Default)]
pub(crate) struct Capture(Vec<u8>);

impl Capture {
    /// Creates a capture whose section header has one option.
    pub(crate) fn new() -> Self {
        let options = [&[1, 0, 5, 0][..], b"hello\0\0\0", &[0; 4]].concat();
        let header = [
            &0x1a2b_3c4d_u32.to_le_bytes()[..],
            &[1, 0, 2, 0],
            &(-1_i64).to_le_bytes(),
            &options,
        ]
        .concat();
        Self::default().block(0x0a0d_0d0a, &header)
    }

    /// Appends a block.
    pub(crate) fn block(mut self, block_type: u32, body: &[u8]) -> Self {
        let padding = body.len().next_multiple_of(4) - body.len();
        let length = u32::try_from(body.len() + padding + 12)
            .unwrap()
            .to_le_bytes();
        self.0.extend(
            [
                &block_type.to_le_bytes()[..],
                &length,
                body,
                &[0; 3][..padding],
                &length,
            ]
            .concat(),
        );
        self
    }

    /// Appends another capture file.
    pub(crate) fn concat(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Appends an event.
    pub(crate) fn event(
        self,
        layout: Layout,
        seconds: u64,
        tid: i64,
        event_type: u16,
        parameters: &[Vec<u8>],
    ) -> Self {
        let block_type = match layout {
            Layout::V1 => 0x204,
            Layout::V2 => 0x216,
            Layout::Large => 0x221,
        };
        self.block(
            block_type,
            &[
                &[0; 2][..],
                &encode_event(layout, seconds, tid, event_type, parameters),
            ]
            .concat(),
        )
    }

    /// Appends an event with flags.
    pub(crate) fn event_with_flags(
        self,
        flags: u32,
        seconds: u64,
        tid: i64,
        event_type: u16,
        parameters: &[Vec<u8>],
    ) -> Self {
        let body = encode_event(Layout::V2, seconds, tid, event_type, parameters);
        self.block(0x217, &[&[0; 2][..], &flags.to_le_bytes(), &body].concat())
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

fn encode_event(
    layout: Layout,
    seconds: u64,
    tid: i64,
    event_type: u16,
    parameters: &[Vec<u8>],
) -> Vec<u8> {
    let has_count = layout != Layout::V1;
    let width = if layout == Layout::Large && LARGE_EVENT_TYPES.contains(&event_type) {
        4
    } else {
        2
    };
    let data_len: usize = parameters.iter().map(|value| value.len() + width).sum();
    let length = 22 + usize::from(has_count) * 4 + data_len;
    let mut body = (seconds * 1_000_000_000).to_le_bytes().to_vec();
    body.extend(tid.to_le_bytes());
    body.extend(u32::try_from(length).unwrap().to_le_bytes());
    body.extend(event_type.to_le_bytes());
    if has_count {
        body.extend(u32::try_from(parameters.len()).unwrap().to_le_bytes());
    }
    for value in parameters {
        body.extend(&u32::try_from(value.len()).unwrap().to_le_bytes()[..width]);
    }
    body.extend(parameters.concat());
    body
}

/// Prefixes a value with its length.
pub(crate) fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    [
        &u16::try_from(bytes.len()).unwrap().to_le_bytes()[..],
        bytes,
    ]
    .concat()
}

/// Encodes a string parameter.
pub(crate) fn text(text: &str) -> Vec<u8> {
    [text.as_bytes(), &[0]].concat()
}

/// Encodes a 64-bit parameter.
pub(crate) fn le64(number: i64) -> Vec<u8> {
    number.to_le_bytes().to_vec()
}

/// Encodes a 32-bit parameter.
pub(crate) fn le32(number: u32) -> Vec<u8> {
    number.to_le_bytes().to_vec()
}

/// Encodes a process list entry in the given format version. Most fields get distinct values so
/// that tests catch swapped fields.
pub(crate) fn process_entry(version: u8, tid: i64, pid: i64, ptid: i64) -> Vec<u8> {
    // Returns the bytes only if this version has the field.
    let since = |added_in: u8, bytes: Vec<u8>| {
        if version >= added_in {
            bytes
        } else {
            Vec::new()
        }
    };
    let le32s = |numbers: &[u32]| {
        numbers
            .iter()
            .flat_map(|number| number.to_le_bytes())
            .collect::<Vec<u8>>()
    };
    let le64s = |numbers: &[i64]| {
        numbers
            .iter()
            .flat_map(|number| number.to_le_bytes())
            .collect::<Vec<u8>>()
    };
    let body = [
        le64s(&[tid, pid, ptid]),
        since(6, le64(11)), // session ID
        since(8, le64(12)), // virtual process group ID
        length_prefixed(b"cat"),
        length_prefixed(b"/bin/cat"),
        since(7, length_prefixed(b"/usr/bin/cat")),
        length_prefixed(b"-n\0/etc/passwd\0"),
        length_prefixed(b"/root"),
        le64(1024),                     // descriptor limit
        le32s(&[0, 500, 501]),          // flags, user ID, group ID
        since(2, le32s(&[21, 22, 23])), // memory in KiB
        since(2, le64s(&[24, 25])),     // page faults
        since(3, length_prefixed(b"HOME=/root\0TERM=xterm\0")),
        since(4, le64s(&[tid, pid])), // IDs in the PID namespace
        since(4, length_prefixed(b"cpuset=/\0")),
        since(5, length_prefixed(b"/")), // root directory
        since(
            9,
            [
                le64(31),               // PID namespace start time
                le32s(&[34_816, 1000]), // terminal, login user ID
                vec![1],                // the executable is writable
                le64s(&[41, 42, 43]),   // capabilities
                vec![0],                // the executable is not in an upper layer
            ]
            .concat(),
        ),
        since(
            9,
            [
                le64s(&[51, 52, 53]), // executable inode and timestamps
                vec![0, 1],           // the executable is not a memfd, and is in a lower layer
                le64(13),             // process group ID
                b"later".to_vec(),    // future fields, which the reader skips
            ]
            .concat(),
        ),
    ]
    .concat();

    // Entries are length-prefixed since version 9.
    match version {
        9.. => [le32(u32::try_from(body.len() + 4).unwrap()), body].concat(),
        _ => body,
    }
}
