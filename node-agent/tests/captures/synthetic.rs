//! Builds synthetic captures for cases that the recorded ones don't cover: old process list
//! formats, event flags, concatenated captures, and event sequences that change the tracked state,
//! such as processes and file descriptors.

#![expect(clippy::string_slice, reason = "a panic only fails the test")]

use std::io::Cursor;

use tiercel_detection::RuleFile;
use tiercel_scap::CaptureState;
use tiercel_scap::file::Reader;

use super::engine;
use super::writer::{
    Capture, Layout, PROCESS_BLOCKS, PROVISIONAL_PROCESS_BLOCKS, le32, le64, length_prefixed,
    process_entry, text,
};

const OPEN: u16 = 3;
const CLOSE: u16 = 5;
const READ: u16 = 7;
const SOCKET: u16 = 19;
const BIND: u16 = 21;
const CONNECT: u16 = 23;
const SENDTO: u16 = 31;
const RECVFROM: u16 = 35;
const CREAT: u16 = 59;
const SYMLINKAT: u16 = 181;
const PROCEXIT: u16 = 186;
const CLONE: u16 = 223;
const EXECVE: u16 = 293;
const UNLINKAT: u16 = 303;
const MKDIRAT: u16 = 305;
const FCHMODAT: u16 = 313;
const CONTAINER: u16 = 324;
const EXECVEAT_ENTER: u16 = 330;
const GROUPADDED: u16 = 358;
const PRCTL: u16 = 401;
const PIDFD_GETFD: u16 = 407;
const PIDFD_OPEN: u16 = 409;

/// Creates a capture with the given `(tid, pid, parent)` threads running.
fn capture_with_threads(threads: &[(i64, i64, i64)]) -> Capture {
    let list: Vec<u8> = threads
        .iter()
        .flat_map(|(tid, pid, parent)| process_entry(9, *tid, *pid, *parent))
        .collect();
    Capture::new().block(0x7777, b"later").block(0x215, &list)
}

/// Creates a capture with one single-threaded, parentless process.
fn capture_with_process(pid: i64) -> Capture {
    capture_with_threads(&[(pid, pid, 0)])
}

/// Returns `procexit` parameters. `reaper` is the process that adopts the orphans, or 0 if unknown.
fn exit_parameters(reaper: i64) -> [Vec<u8>; 5] {
    [le64(0), le64(0), vec![0], vec![0], le64(reaper)]
}

/// Returns clone parameters that start process 9, a child of process 7, in a Docker container.
fn clone_in_container(container_id: &str) -> Vec<Vec<u8>> {
    const IN_PID_NAMESPACE: u32 = 1 << 29;
    const CGROUPS_INDEX: usize = 14;
    const VIRTUAL_TID_INDEX: usize = 18;

    let mut parameters = clone_parameters(0, 9, 7, IN_PID_NAMESPACE);
    parameters[CGROUPS_INDEX] = text(&format!("cpuset=/docker/{container_id}"));
    parameters[VIRTUAL_TID_INDEX] = le64(1);
    parameters
}

/// Appends an event in the current layout.
fn with_event(capture: Capture, seconds: u64, tid: i64, code: u16, values: &[Vec<u8>]) -> Capture {
    capture.event(Layout::V2, seconds, tid, code, values)
}

fn open(capture: Capture, tid: i64, fd: i64, name: &str) -> Capture {
    with_event(
        capture,
        1,
        tid,
        OPEN,
        &[le64(fd), text(name), le32(1), le32(0), le32(0), le64(0)],
    )
}

fn read(capture: Capture, tid: i64, fd: i64) -> Capture {
    with_event(
        capture,
        2,
        tid,
        READ,
        &[le64(0), Vec::new(), le64(fd), le32(8)],
    )
}

/// Returns clone parameters for a `bash` process.
fn clone_parameters(result: i64, tid: i64, parent: i64, flags: u32) -> Vec<Vec<u8>> {
    let numbers = [le64(tid), le64(tid), le64(parent)];
    let resources = [le64(1024), le64(1), le64(2), le32(3), le32(4), le32(5)];
    let rest = [
        text("bash"),
        Vec::new(),
        le32(flags),
        le32(0),
        le32(0),
        le64(tid),
        le64(tid),
        le64(0),
    ];
    [
        &[le64(result), text("/bin/bash"), Vec::new()][..],
        &numbers,
        &[text("/")],
        &resources,
        &rest,
    ]
    .concat()
}

fn ipv4(address: [u8; 4], port: u16) -> Vec<u8> {
    [&address[..], &port.to_le_bytes()].concat()
}

fn tuple4(source: ([u8; 4], u16), destination: ([u8; 4], u16)) -> Vec<u8> {
    [
        &[2][..],
        &ipv4(source.0, source.1),
        &ipv4(destination.0, destination.1),
    ]
    .concat()
}

/// Like [`check_matching`], but for every event.
#[track_caller]
fn check(capture: Capture, fields: &[&str], expected: &[&str]) {
    check_matching(capture, "evt.num > 0", fields, expected);
}

/// Checks `fields` for each event that matches `condition`. `expected` has one line per event, with
/// `-` for empty or missing values.
#[track_caller]
fn check_matching(capture: Capture, condition: &str, fields: &[&str], expected: &[&str]) {
    let output: String = fields.iter().map(|field| format!(" %{field}")).collect();
    let rule = serde_json::json!([{
        "rule": "fields", "desc": "all", "condition": condition, "output": output, "priority": "DEBUG",
    }]);
    let mut engine = engine(&[RuleFile {
        name: "fields.yaml".to_owned(),
        text: rule.to_string(),
    }]);
    let (mut reader, metadata) = Reader::from_input(Cursor::new(capture.into_bytes())).unwrap();
    let mut state = CaptureState::new(&metadata);
    let mut actual = Vec::new();
    while let Some(captured) = reader.next_event().unwrap() {
        let Some(event) = state.handle(&captured) else {
            continue;
        };
        let mut alerts = Vec::new();
        engine.evaluate(&event, &mut alerts);
        let Some(alert) = alerts.first() else {
            continue;
        };
        let alert: serde_json::Value = serde_json::from_str(&alert.to_falco_json()).unwrap();
        let value = |field: &&str| {
            let value = &alert["output_fields"][*field];
            let rendered = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            if rendered.is_empty() || value.is_null() {
                "-".to_owned()
            } else {
                rendered
            }
        };
        actual.push(fields.iter().map(value).collect::<Vec<_>>().join(" "));
    }
    assert_eq!(actual, expected);
}

#[test]
fn reads_all_process_list_versions() {
    // Each version has its own block type. Fields that a version doesn't have must get their
    // defaults.
    let versions = (1..)
        .zip(PROCESS_BLOCKS)
        .chain((1..).zip(PROVISIONAL_PROCESS_BLOCKS));
    for (version, block_type) in versions {
        let list = [
            process_entry(version, 7, 7, 1),
            process_entry(version, 8, 8, 7),
        ]
        .concat();
        let bytes = Capture::new().block(block_type, &list).into_bytes();
        let (_, metadata) = Reader::from_input(Cursor::new(bytes)).unwrap();
        let [first, second] = &metadata.processes[..] else {
            panic!("{version}: {}", metadata.processes.len())
        };

        let since = |added_in: u8, value: i64, default: i64| {
            if version >= added_in { value } else { default }
        };
        assert_eq!(
            (second.tid, second.pid, second.ptid),
            (8, 8, 7),
            "{version}"
        );
        assert_eq!(
            (&*first.comm, &*first.exe),
            (&b"cat"[..], &b"/bin/cat"[..]),
            "{version}"
        );
        assert_eq!(
            (first.uid, first.gid, first.fd_limit),
            (500, 501, 1024),
            "{version}"
        );
        assert_eq!(
            first.memory_kib,
            if version >= 2 { [21, 22, 23] } else { [0; 3] },
            "{version}"
        );
        assert_eq!(
            first.page_faults,
            if version >= 2 { [24, 25] } else { [0; 2] },
            "{version}"
        );
        assert_eq!(first.environment.is_empty(), version < 3, "{version}");
        assert_eq!(
            (first.vtid, first.vpid),
            (since(4, 7, -1), since(4, 7, -1)),
            "{version}"
        );
        assert_eq!(first.cgroups.is_empty(), version < 4, "{version}");
        assert_eq!(first.root.is_empty(), version < 5, "{version}");
        assert_eq!(first.sid, since(6, 11, -1), "{version}");
        assert_eq!(first.exe_path.is_empty(), version < 7, "{version}");
        assert_eq!(first.vpgid, since(8, 12, -1), "{version}");
        let added_in_9 = (i64::from(first.login_uid), i64::from(first.tty), first.pgid);
        assert_eq!(
            added_in_9,
            (
                since(9, 1000, u32::MAX.into()),
                since(9, 34_816, 0),
                since(9, 13, -1)
            ),
            "{version}"
        );
        assert_eq!(
            first.capabilities,
            if version >= 9 { [41, 42, 43] } else { [0; 3] },
            "{version}"
        );
        assert_eq!(
            first.exe_inode,
            if version >= 9 { [51, 52, 53] } else { [0; 3] },
            "{version}"
        );

        // The fixture sets only the first and last of these flags.
        let flags = [
            first.exe_writable,
            first.exe_upper_layer,
            first.exe_from_memfd,
            first.exe_lower_layer,
        ];
        assert_eq!(
            flags,
            [version >= 9, false, false, version >= 9],
            "{version}"
        );
    }
}

#[test]
fn reads_both_fd_list_formats() {
    // An entry holds the file descriptor, inode, type (16 = file, 7 = pipe) and type-specific data.
    // For a file, that is the open flags and name.
    let file = [
        le64(3),
        le64(42),
        vec![16],
        le32(1),
        length_prefixed(b"/etc/passwd"),
    ]
    .concat();
    let pipe = [le64(4), le64(43), vec![7], length_prefixed(b"pipe:[43]")].concat();
    let with_length = |entry: &[u8]| {
        [
            le32(u32::try_from(entry.len() + 4).unwrap()),
            entry.to_vec(),
        ]
        .concat()
    };
    // The length prefix lets the reader skip unknown entry types.
    let unknown_type = [le64(5), le64(44), vec![99], b"anything".to_vec()].concat();
    let file_with_device = [file.clone(), le32(0x0803)].concat();

    // The first two block types use the old format. The new format (0x218) adds a length prefix to
    // each entry and a device number to files.
    for (block_type, entries) in [
        (0x203, [file.clone(), pipe.clone()].concat()),
        (0x8001_abcd, [file.clone(), pipe.clone()].concat()),
        (
            0x218,
            [
                with_length(&file_with_device),
                with_length(&pipe),
                with_length(&unknown_type),
            ]
            .concat(),
        ),
    ] {
        // The list belongs to thread 7, which then reads descriptors 3 and 4.
        let capture = capture_with_process(7).block(block_type, &[le64(7), entries].concat());
        let capture = read(read(capture, 7, 3), 7, 4);
        let device = if block_type == 0x218 { "803" } else { "0" };
        let expected = [
            format!("/etc/passwd file {device} 42"),
            "pipe:[43] pipe 0 43".to_owned(),
        ];
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        check(
            capture,
            &["fd.name", "fd.type", "fd.dev", "fd.ino"],
            &expected,
        );
    }
}

#[test]
fn reads_all_event_layouts() {
    for layout in [Layout::V1, Layout::V2, Layout::Large] {
        let values = [
            le64(3),
            text("/etc/hosts"),
            le32(1),
            le32(0),
            le32(5),
            le64(6),
        ];
        let capture = capture_with_process(7).event(layout, 1, 7, OPEN, &values);
        check(
            capture,
            &["evt.type", "fd.name", "fd.ino", "proc.name"],
            &["open /etc/hosts 6 cat"],
        );
    }
}

#[test]
fn state_only_events_are_numbered_but_not_evaluated() {
    let values = [
        le64(5),
        text("/etc/shadow"),
        le32(1),
        le32(0),
        le32(0),
        le64(0),
    ];
    let capture = capture_with_process(7).event_with_flags(1, 1, 7, OPEN, &values);
    check(
        read(capture, 7, 5),
        &["evt.num", "evt.type", "fd.name"],
        &["2 read /etc/shadow"],
    );
    let capture = capture_with_process(7).event_with_flags(0, 1, 7, OPEN, &values);
    check(
        capture,
        &["evt.num", "evt.type", "fd.name"],
        &["1 open /etc/shadow"],
    );
}

#[test]
fn concatenated_capture_resets_state() {
    let first = open(capture_with_process(7), 7, 5, "/etc/shadow");
    let second = read(capture_with_threads(&[(9, 9, 0)]), 9, 5);
    let second = read(second, 7, 5);
    let expected = ["open /etc/shadow cat", "read - cat", "read - <NA>"];
    check(
        first.concat(second),
        &["evt.type", "fd.name", "proc.name"],
        &expected,
    );
}

#[test]
fn enter_event_pairs_with_only_one_exit_event() {
    let capture = capture_with_process(7).event(Layout::V1, 1, 7, CLOSE - 1, &[le64(3)]);
    let capture = capture.event(Layout::V1, 1, 7, CLOSE, &[le64(0)]);
    let capture = capture.event(Layout::V1, 2, 7, CLOSE, &[le64(0)]);
    check(
        capture,
        &["evt.type", "evt.rawarg.fd"],
        &["close 3", "close 0"],
    );
}

#[test]
fn vfork_children_are_created_by_their_own_event() {
    const VFORK: u32 = 1 << 27;
    let capture = with_event(
        capture_with_process(7),
        1,
        7,
        CLONE,
        &clone_parameters(8, 7, 0, VFORK),
    );
    let capture = with_event(capture, 1, 8, CLONE, &clone_parameters(0, 8, 7, VFORK));
    let capture = with_event(capture, 2, 7, CLONE, &clone_parameters(9, 7, 0, 0));
    let capture = read(read(capture, 9, 3), 10, 3);
    let expected = ["cat -", "bash 7", "cat -", "bash 7", "<NA> -"];
    check(capture, &["proc.name", "proc.ppid"], &expected);
}

#[test]
fn unknown_parents_are_omitted() {
    let capture = read(capture_with_threads(&[(7, 7, 999), (8, 8, 7)]), 7, 3);
    check(
        read(capture, 8, 3),
        &["proc.pid", "proc.ppid"],
        &["7 -", "8 7"],
    );
}

#[test]
fn threads_keep_fds_after_main_thread_exits() {
    // Process 7 opens descriptor 3 and starts thread 8.
    let clone_thread = 1 << 13;
    let pid_index = 4;
    let mut thread = clone_parameters(0, 8, 1, clone_thread);
    thread[pid_index] = le64(7);
    let capture = open(capture_with_process(7), 7, 3, "/etc/hosts");
    let capture = with_event(capture, 1, 8, CLONE, &thread);
    let exit = |capture, tid| with_event(capture, 3, tid, PROCEXIT, &exit_parameters(0));

    // Thread 8 can still read the file after the main thread exits. Once thread 8 exits too, both
    // the descriptor and the process are gone.
    let capture = read(exit(capture, 7), 8, 3);
    let capture = read(exit(capture, 8), 7, 3);
    let expected = [
        "open /etc/hosts 7",
        "clone - 7",
        "procexit - 7",
        "read /etc/hosts 7",
        "procexit - 7",
        "read - -1",
    ];
    check(capture, &["evt.type", "fd.name", "proc.pid"], &expected);
}

#[test]
fn orphans_are_reparented_to_the_nearest_subreaper() {
    const SET_CHILD_SUBREAPER: u32 = 36;

    // The process tree is 1 -> 7 -> 8 -> 9, so process 9 is orphaned when 8 exits.
    let process_tree = || capture_with_threads(&[(1, 1, 0), (7, 7, 1), (8, 8, 7), (9, 9, 8)]);
    let exit_parent =
        |capture, reaper| with_event(capture, 3, 8, PROCEXIT, &exit_parameters(reaper));
    let with_subreaper_7 = |capture| {
        with_event(
            capture,
            1,
            7,
            PRCTL,
            &[le64(0), le32(SET_CHILD_SUBREAPER), Vec::new(), le64(1)],
        )
    };

    // The final `read` shows process 9's new parent. In order of precedence, that is the reaper
    // named in the exit event, the nearest subreaper, or process 1.
    for (capture, expected) in [
        (exit_parent(process_tree(), 0), vec!["procexit 7", "read 1"]),
        (
            exit_parent(with_subreaper_7(process_tree()), 0),
            vec!["prctl 1", "procexit 7", "read 7"],
        ),
        (
            exit_parent(with_subreaper_7(process_tree()), 1),
            vec!["prctl 1", "procexit 7", "read 1"],
        ),
    ] {
        check(read(capture, 9, 3), &["evt.type", "proc.ppid"], &expected);
    }
}

#[test]
fn bound_datagram_sockets_are_named_by_their_latest_peer() {
    let capture = capture_with_process(7);
    let capture = with_event(capture, 1, 7, SOCKET, &[le64(3), le32(2), le32(2), le32(0)]);
    let address = [vec![2], ipv4([0; 4], 53)].concat();
    let capture = with_event(capture, 1, 7, BIND, &[le64(0), address, le64(3)]);
    let tuple = tuple4(([10, 0, 0, 2], 4000), ([10, 0, 0, 1], 53));
    let received = [le64(4), b"ping".to_vec(), tuple, le64(3), le32(64)];
    let capture = with_event(capture, 2, 7, RECVFROM, &received);
    let expected = [
        "socket - <NA>",
        "bind 0.0.0.0:53 udp",
        "recvfrom 10.0.0.2:4000->10.0.0.1:53 udp",
    ];
    check(capture, &["evt.type", "fd.name", "fd.l4proto"], &expected);
}

#[test]
fn connections_between_mapped_addresses_are_ipv4() {
    // Returns the IPv6 address `::ffff:10.0.0.LAST`.
    let mapped = |last: u8| [[0; 10].as_slice(), &[0xff, 0xff, 10, 0, 0, last]].concat();

    // Create an IPv6 socket (family 10) and connect from `source` port 513 (bytes 1, 2) to
    // `[::ffff:10.0.0.9]:80`.
    let connect = |source: Vec<u8>| {
        let capture = with_event(
            capture_with_process(7),
            1,
            7,
            SOCKET,
            &[le64(3), le32(10), le32(1), le32(0)],
        );
        let tuple = [vec![10], source, vec![1, 2], mapped(9), vec![80, 0]].concat();
        with_event(
            capture,
            1,
            7,
            CONNECT,
            &[le64(0), tuple, le64(3), Vec::new()],
        )
    };

    // The socket becomes IPv4 once both endpoints are IPv4-mapped.
    let fields = ["evt.type", "fd.type", "fd.name", "fd.l4proto"];
    check(
        connect(mapped(1)),
        &fields,
        &[
            "socket ipv6 - <NA>",
            "connect ipv4 10.0.0.1:513->10.0.0.9:80 tcp",
        ],
    );

    // The connection stays IPv6 if only its destination is a mapped address.
    let expected = [
        "socket ipv6 - <NA>",
        "connect ipv6 :::513->::ffff:10.0.0.9:80 tcp",
    ];
    check(connect(vec![0; 16]), &fields, &expected);
}

#[test]
fn creat_reports_the_overlay_layer() {
    for (flags, expected) in [(0_u16, "false false"), (1, "true false"), (2, "false true")] {
        let values = [
            le64(3),
            text("/tmp/x"),
            le32(0o644),
            le32(5),
            le64(6),
            flags.to_le_bytes().to_vec(),
        ];
        let capture = with_event(capture_with_process(7), 1, 7, CREAT, &values);
        check(
            capture,
            &["fd.is_upper_layer", "fd.is_lower_layer"],
            &[expected],
        );
    }
}

/// Returns execve parameters in the older format, which has no executable path.
fn legacy_execve_parameters() -> Vec<Vec<u8>> {
    let mut values = clone_parameters(0, 7, 0, 0);
    values[2] = text("-l");
    values.truncate(15);
    values
}

#[test]
fn legacy_execve_takes_path_from_enter_event() {
    const AT_FDCWD: i64 = -100;
    const AT_EMPTY_PATH: u32 = 1;
    let run = |fd: i64, name: &str, flags: u32| {
        let capture = open(capture_with_process(7), 7, 5, "/opt/tools");
        let capture = with_event(
            capture,
            1,
            7,
            EXECVEAT_ENTER,
            &[le64(fd), text(name), le32(flags)],
        );
        with_event(capture, 1, 7, EXECVE, &legacy_execve_parameters())
    };
    for (capture, expected) in [
        (run(5, "run", 0), "/opt/tools/run"),
        (run(5, "<NA>", AT_EMPTY_PATH), "/opt/tools"),
        (run(AT_FDCWD, "run", 0), "/root/run"),
        (run(5, "/bin/run", 0), "/bin/run"),
        (run(6, "run", 0), "<NA>"),
    ] {
        check(capture, &["proc.exepath"], &["/usr/bin/cat", expected]);
    }
}

#[test]
fn legacy_execve_preserves_missing_attributes() {
    let with_enter_event = with_event(
        capture_with_process(7),
        1,
        7,
        EXECVE - 1,
        &[text("/bin/bash")],
    );
    let capture = with_event(with_enter_event, 1, 7, EXECVE, &legacy_execve_parameters());
    let fields = [
        "proc.exepath",
        "proc.cmdline",
        "proc.is_exe_writable",
        "proc.exe_ino",
        "proc.sid",
    ];
    check(capture, &fields, &["/bin/bash bash -l true 51 11"]);
}

#[test]
fn pidfd_getfd_copies_the_descriptor() {
    let capture = open(
        capture_with_threads(&[(7, 7, 0), (8, 8, 7)]),
        8,
        6,
        "/etc/shadow",
    );
    let capture = with_event(capture, 1, 7, PIDFD_OPEN, &[le64(3), le64(8), le32(0)]);
    let capture = with_event(
        capture,
        1,
        7,
        PIDFD_GETFD,
        &[le64(4), le64(3), le64(6), le32(0)],
    );
    let expected = [
        "open /etc/shadow",
        "pidfd_open /proc/8",
        "pidfd_getfd /etc/shadow",
        "read /etc/shadow",
    ];
    check(read(capture, 7, 4), &["evt.type", "fd.name"], &expected);
}

#[test]
fn large_container_events_are_read() {
    let id = "cdde3b8b16ab96f1228c45ce23e9229ee50118a16d1cf2154562c5959680c012";

    // The label makes the container event larger than 64 KiB, which needs the large layout.
    let label = "x".repeat(100_000);
    let document = serde_json::json!({"container": {
        "type": 0, "id": &id[..12], "name": "web", "image": "nginx:1", "labels": {"long": label},
    }});

    // A read on the host is followed by the container event, which has no thread (-1).
    let capture = read(capture_with_process(7), 7, 3);
    let capture = capture.event(
        Layout::Large,
        1,
        -1,
        CONTAINER,
        &[text(&document.to_string())],
    );

    // Process 9 starts in the container. The container's name only resolves to `web` if the large
    // event was parsed.
    let parameters = clone_in_container(id);
    let capture = with_event(capture, 2, 9, CLONE, &parameters);
    let expected = [
        "read host host",
        "container cdde3b8b16ab web",
        "clone cdde3b8b16ab web",
    ];
    check(
        capture,
        &["evt.type", "container.id", "container.name"],
        &expected,
    );
}

#[test]
fn unsupported_files_are_rejected() {
    let header =
        |magic: u32, major: u8| [&magic.to_le_bytes()[..], &[major, 0, 0, 0], &[0xff; 8]].concat();
    for (body, expected) in [
        (header(0x4d3c_2b1a, 1), "a different byte order"),
        (header(0x1a2b_3c4d, 2), "unsupported format version"),
        (header(7, 1), "not a .scap file"),
    ] {
        let bytes = Capture::default().block(0x0a0d_0d0a, &body).into_bytes();
        let error = Reader::from_input(Cursor::new(bytes))
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn loopback_addresses_are_local_in_a_container() {
    let id = "cdde3b8b16ab".repeat(6);
    let document =
        serde_json::json!({"container": {"type": 0, "id": &id[..12], "ip": "172.17.0.2"}});

    // Process 9 starts in the container and creates an IPv4 stream socket (family 2, type 1) as
    // descriptor 3.
    let parameters = clone_in_container(&id[..64]);
    let start = capture_with_process(7).event(
        Layout::Large,
        1,
        -1,
        CONTAINER,
        &[text(&document.to_string())],
    );
    let start = with_event(
        with_event(start, 2, 9, CLONE, &parameters),
        3,
        9,
        SOCKET,
        &[le64(3), le32(2), le32(1), le32(0)],
    );

    // `fd.is_server` is true if the server address is local. That includes every loopback address,
    // but not other hosts on the container's subnet.
    for (client, server, expected) in [
        ([127, 0, 0, 1], [127, 0, 0, 1], "40000 80 true"),
        ([127, 0, 0, 1], [127, 0, 0, 11], "40000 80 true"),
        ([172, 17, 0, 2], [172, 17, 0, 1], "40000 80 false"),
    ] {
        let connect = [
            le64(0),
            tuple4((client, 40_000), (server, 80)),
            le64(3),
            Vec::new(),
        ];
        let capture = with_event(start.clone(), 4, 9, CONNECT, &connect);
        check_matching(
            capture,
            "evt.type = connect",
            &["fd.lport", "fd.rport", "fd.is_server"],
            &[expected],
        );
    }
}

#[test]
fn metadata_events_do_not_create_processes() {
    let capture =
        read(capture_with_process(7), 7, 3).event(Layout::Large, 3, 0, CONTAINER, &[text("{}")]);
    let capture = with_event(
        capture,
        4,
        0,
        GROUPADDED,
        &[le32(5), text("staff"), text("")],
    );
    check(
        read(capture, 7, 3),
        &["proc.pid", "proc.pname"],
        &["7 -", "- -", "- -", "7 -"],
    );
}

#[test]
fn at_syscalls_report_directory_fd() {
    // Make four calls relative to either `/srv` (descriptor 3) or `AT_FDCWD` (-100), which has no
    // `fd.name`.
    for (fd, expected) in [(3, "3 /srv"), (-100, "-100 -")] {
        let mut capture = open(capture_with_process(7), 7, 3, "/srv");
        for code in [MKDIRAT, UNLINKAT, FCHMODAT] {
            capture = with_event(
                capture,
                2,
                7,
                code,
                &[le64(0), le64(fd), text("a"), le32(0)],
            );
        }
        let capture = with_event(
            capture,
            2,
            7,
            SYMLINKAT,
            &[le64(0), text("target"), le64(fd), text("a")],
        );

        check_matching(
            capture,
            "evt.type != open",
            &["fd.num", "fd.name"],
            &[expected; 4],
        );
    }
}

#[test]
fn infers_preexisting_udp_socket_role_from_first_use() {
    let (local, peer) = (([10, 0, 0, 1], 5_000), ([10, 0, 0, 2], 53));

    // Thread 7 has one descriptor (number 3, inode 42): a bound IPv4 UDP socket (type 5, protocol
    // 3).
    let descriptor_list = [
        le64(7),
        le64(3),
        le64(42),
        vec![5],
        ipv4([0; 4], local.1),
        vec![3],
    ]
    .concat();
    let descriptor_list_block = 0x203;

    // If the socket sends or connects first, the peer is the server. If it receives first, the
    // local end is the server.
    for (code, values, server_port) in [
        (
            SENDTO,
            vec![le64(1), vec![0], le64(3), le32(1), tuple4(local, peer)],
            "53",
        ),
        (
            CONNECT,
            vec![le64(0), tuple4(local, peer), le64(3), Vec::new()],
            "53",
        ),
        (
            RECVFROM,
            vec![le64(1), vec![0], tuple4(peer, local), le64(3), le32(1)],
            "5000",
        ),
    ] {
        check(
            with_event(
                capture_with_process(7).block(descriptor_list_block, &descriptor_list),
                1,
                7,
                code,
                &values,
            ),
            &["fd.sport"],
            &[server_port],
        );
    }
}

#[test]
fn unbound_socket_has_unspecified_address() {
    let socket = |capture, family| {
        with_event(
            capture,
            1,
            7,
            SOCKET,
            &[le64(3), le32(family), le32(1), le32(0)],
        )
    };
    let capture = [1, 2, 10].into_iter().fold(capture_with_process(7), socket);
    for (condition, expected) in [
        ("fd.ip != 2001:db8::1", &["ipv4", "ipv6"][..]),
        ("fd.net != 10.0.0.0/8", &["ipv4", "ipv6"]),
        ("fd.ip = 0.0.0.0", &["ipv4"]),
        ("fd.ip = 10.0.0.1", &[]),
    ] {
        check_matching(capture.clone(), condition, &["fd.type"], expected);
    }
}
