//! Cases that the recorded captures lack: old process lists, event flags, several captures in one
//! file, and sequences of events that change the state in Falco.

use std::io::Cursor;

use tiercel_detection::RuleFile;
use tiercel_scap::CaptureState;
use tiercel_scap::file::Reader;

use super::engine;
use super::writer::{
    Capture, Layout, PROCESSES, PROCESSES_EARLY, counted, process, text, wide, word,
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
const EXECVEAT_ENTRY: u16 = 330;
const GROUPADDED: u16 = 358;
const PRCTL: u16 = 401;
const PIDFD_GETFD: u16 = 407;
const PIDFD_OPEN: u16 = 409;

/// Creates a capture with running threads: TID, PID, parent PID.
fn host(threads: &[(i64, i64, i64)]) -> Capture {
    let list: Vec<u8> = threads
        .iter()
        .flat_map(|(tid, pid, parent)| process(9, *tid, *pid, *parent))
        .collect();
    Capture::new().block(0x7777, b"later").block(0x215, &list)
}

/// Creates a capture with one running process, which has one thread and no parent.
fn host_with_process(pid: i64) -> Capture {
    host(&[(pid, pid, 0)])
}

/// Returns the parameters of a `procexit` event. `reaper` is the new parent of the children of the
/// exiting process, or 0 if it is unknown.
fn exit_parameters(reaper: i64) -> [Vec<u8>; 5] {
    [wide(0), wide(0), vec![0], vec![0], wide(reaper)]
}

/// Returns the parameters of the clone event with which process 9, a child of process 7, starts in
/// a Docker container.
fn clone_in_container(container_id: &str) -> Vec<Vec<u8>> {
    const IN_PID_NAMESPACE: u32 = 1 << 29;
    const CGROUPS_INDEX: usize = 14;
    const VIRTUAL_TID_INDEX: usize = 18;

    let mut parameters = clone(0, 9, 7, IN_PID_NAMESPACE);
    parameters[CGROUPS_INDEX] = text(&format!("cpuset=/docker/{container_id}"));
    parameters[VIRTUAL_TID_INDEX] = wide(1);
    parameters
}

/// Appends an event of type `code` by thread `tid`, in the current layout. `at` is in seconds.
fn then(capture: Capture, at: u64, tid: i64, code: u16, values: &[Vec<u8>]) -> Capture {
    capture.event(Layout::Second, at, tid, code, values)
}

fn open(capture: Capture, tid: i64, fd: i64, name: &str) -> Capture {
    then(
        capture,
        1,
        tid,
        OPEN,
        &[wide(fd), text(name), word(1), word(0), word(0), wide(0)],
    )
}

fn read(capture: Capture, tid: i64, fd: i64) -> Capture {
    then(
        capture,
        2,
        tid,
        READ,
        &[wide(0), Vec::new(), wide(fd), word(8)],
    )
}

/// Returns the parameters of a clone event of `bash`.
fn clone(result: i64, tid: i64, parent: i64, flags: u32) -> Vec<Vec<u8>> {
    let numbers = [wide(tid), wide(tid), wide(parent)];
    let resources = [wide(1024), wide(1), wide(2), word(3), word(4), word(5)];
    let rest = [
        text("bash"),
        Vec::new(),
        word(flags),
        word(0),
        word(0),
        wide(tid),
        wide(tid),
        wide(0),
    ];
    [
        &[wide(result), text("/bin/bash"), Vec::new()][..],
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

/// Compares the field values of each event. `-` stands for empty or missing values.
#[track_caller]
fn check(capture: Capture, fields: &[&str], expected: &[&str]) {
    check_matching(capture, "evt.num > 0", fields, expected);
}

/// Compares the field values of each event that matches `condition`. An expected line has the
/// values of one event, with `-` for empty or missing values.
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
    let (mut reader, metadata) = Reader::from_input(Cursor::new(capture.bytes())).unwrap();
    let mut state = CaptureState::new(&metadata);
    let mut found = Vec::new();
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
            let shown = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            if shown.is_empty() || value.is_null() {
                "-".to_owned()
            } else {
                shown
            }
        };
        found.push(fields.iter().map(value).collect::<Vec<_>>().join(" "));
    }
    assert_eq!(found, expected);
}

#[test]
fn all_versions_of_the_process_list_are_read() {
    // Each version of the list has its own block type. `process` writes an entry with a distinct
    // number in each field; a field that the version lacks must be read as its default. The
    // arguments of `process` are the version, the thread ID, the process ID and the parent. The
    // versions 1 to 3 also had provisional block types, which are `PROCESSES_EARLY`.
    let versions = (1..).zip(PROCESSES).chain((1..).zip(PROCESSES_EARLY));
    for (version, kind) in versions {
        let list = [process(version, 7, 7, 1), process(version, 8, 8, 7)].concat();
        let bytes = Capture::new().block(kind, &list).bytes();
        let (_, metadata) = Reader::from_input(Cursor::new(bytes)).unwrap();
        let [first, second] = &metadata.processes[..] else {
            panic!("{version}: {}", metadata.processes.len())
        };

        // Returns `value` if this version has the field, and otherwise `default`.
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

        // `process` sets only the first and the last of these flags.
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
fn both_descriptor_lists_are_read() {
    // An entry has the descriptor, the inode, the type (16 is a file, 7 a pipe) and data of that
    // type. `wide` encodes 64 bits, `word` 32 bits, and `counted` a text after its length. The data
    // of a file is its open flags and its name.
    let file = [
        wide(3),
        wide(42),
        vec![16],
        word(1),
        counted(b"/etc/passwd"),
    ]
    .concat();
    let pipe = [wide(4), wide(43), vec![7], counted(b"pipe:[43]")].concat();
    let with_length = |entry: &[u8]| {
        [
            word(u32::try_from(entry.len() + 4).unwrap()),
            entry.to_vec(),
        ]
        .concat()
    };
    // Entries of unknown type are skipped by their length.
    let unknown_type = [wide(5), wide(44), vec![99], b"anything".to_vec()].concat();
    let file_with_device = [file.clone(), word(0x0803)].concat();

    // The first two block types have the old format. In the new format, 0x218, each entry begins
    // with its length, and a file also has its device.
    for (kind, entries) in [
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
        // The list belongs to thread 7, which then reads descriptors 3 and 4. `check` compares the
        // named fields of both reads, with one expected line for each.
        let capture = host_with_process(7).block(kind, &[wide(7), entries].concat());
        let capture = read(read(capture, 7, 3), 7, 4);
        let device = if kind == 0x218 { "803" } else { "0" };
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
fn all_event_layouts_are_read() {
    for layout in [Layout::First, Layout::Second, Layout::Large] {
        let values = [
            wide(3),
            text("/etc/hosts"),
            word(1),
            word(0),
            word(5),
            wide(6),
        ];
        let capture = host_with_process(7).event(layout, 1, 7, OPEN, &values);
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
        wide(5),
        text("/etc/shadow"),
        word(1),
        word(0),
        word(0),
        wide(0),
    ];
    let capture = host_with_process(7).flagged(1, 1, 7, OPEN, &values);
    check(
        read(capture, 7, 5),
        &["evt.num", "evt.type", "fd.name"],
        &["2 read /etc/shadow"],
    );
    let capture = host_with_process(7).flagged(0, 1, 7, OPEN, &values);
    check(
        capture,
        &["evt.num", "evt.type", "fd.name"],
        &["1 open /etc/shadow"],
    );
}

#[test]
fn a_second_capture_in_a_file_resets_the_state() {
    let first = open(host_with_process(7), 7, 5, "/etc/shadow");
    let second = read(host(&[(9, 9, 0)]), 9, 5);
    let again = read(second, 7, 5);
    let expected = ["open /etc/shadow cat", "read - cat", "read - <NA>"];
    check(
        first.then(again),
        &["evt.type", "fd.name", "proc.name"],
        &expected,
    );
}

#[test]
fn enter_events_belong_to_one_exit_event() {
    let capture = host_with_process(7).event(Layout::First, 1, 7, CLOSE - 1, &[wide(3)]);
    let capture = capture.event(Layout::First, 1, 7, CLOSE, &[wide(0)]);
    let capture = capture.event(Layout::First, 2, 7, CLOSE, &[wide(0)]);
    check(
        capture,
        &["evt.type", "evt.rawarg.fd"],
        &["close 3", "close 0"],
    );
}

#[test]
fn vfork_children_are_created_by_their_own_event() {
    const VFORK: u32 = 1 << 27;
    let capture = then(host_with_process(7), 1, 7, CLONE, &clone(8, 7, 0, VFORK));
    let capture = then(capture, 1, 8, CLONE, &clone(0, 8, 7, VFORK));
    let capture = then(capture, 2, 7, CLONE, &clone(9, 7, 0, 0));
    let capture = read(read(capture, 9, 3), 10, 3);
    let expected = ["cat -", "bash 7", "cat -", "bash 7", "<NA> -"];
    check(capture, &["proc.name", "proc.ppid"], &expected);
}

#[test]
fn unknown_parents_are_omitted() {
    let capture = read(host(&[(7, 7, 999), (8, 8, 7)]), 7, 3);
    check(
        read(capture, 8, 3),
        &["proc.pid", "proc.ppid"],
        &["7 -", "8 7"],
    );
}

#[test]
fn threads_keep_the_descriptors_after_the_main_thread_exited() {
    // Process 7 opens descriptor 3 and starts thread 8.
    let clone_thread = 1 << 13;
    let pid_index = 4;
    let mut thread = clone(0, 8, 1, clone_thread);
    thread[pid_index] = wide(7);
    let capture = open(host_with_process(7), 7, 3, "/etc/hosts");
    let capture = then(capture, 1, 8, CLONE, &thread);
    let exit = |capture, tid| then(capture, 3, tid, PROCEXIT, &exit_parameters(0));

    // After the main thread has exited, thread 8 still reads the file. After thread 8 has exited
    // too, a read finds neither the descriptor nor the process.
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

    // Process 1 is the parent of 7, 7 of 8, and 8 of 9. When process 8 exits, process 9 is an
    // orphan. `then` appends an event, given its second, its thread, its type and its parameters.
    // The `reaper` 0 means that the exit event names none. `host` takes the thread, the process and
    // the parent of each process. With `with_subreaper_7`, process 7 first asks to adopt orphans.
    let family = || host(&[(1, 1, 0), (7, 7, 1), (8, 8, 7), (9, 9, 8)]);
    let exit_of_8 = |capture, reaper| then(capture, 3, 8, PROCEXIT, &exit_parameters(reaper));
    let with_subreaper_7 = |capture| {
        then(
            capture,
            1,
            7,
            PRCTL,
            &[wide(0), word(SET_CHILD_SUBREAPER), Vec::new(), wide(1)],
        )
    };

    // Each expected line has the type of an event and the parent of its process. The last event is
    // a `read` by process 9, and shows its new parent. By default that is process 1. A subreaper
    // takes precedence, and a reaper named in the exit event takes precedence over both.
    for (capture, expected) in [
        (exit_of_8(family(), 0), vec!["procexit 7", "read 1"]),
        (
            exit_of_8(with_subreaper_7(family()), 0),
            vec!["prctl 1", "procexit 7", "read 7"],
        ),
        (
            exit_of_8(with_subreaper_7(family()), 1),
            vec!["prctl 1", "procexit 7", "read 1"],
        ),
    ] {
        check(read(capture, 9, 3), &["evt.type", "proc.ppid"], &expected);
    }
}

#[test]
fn bound_datagram_sockets_are_named_by_their_latest_peer() {
    let capture = host_with_process(7);
    let capture = then(capture, 1, 7, SOCKET, &[wide(3), word(2), word(2), word(0)]);
    let address = [vec![2], ipv4([0; 4], 53)].concat();
    let capture = then(capture, 1, 7, BIND, &[wide(0), address, wide(3)]);
    let tuple = tuple4(([10, 0, 0, 2], 4000), ([10, 0, 0, 1], 53));
    let received = [wide(4), b"ping".to_vec(), tuple, wide(3), word(64)];
    let capture = then(capture, 2, 7, RECVFROM, &received);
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

    // Process 7 creates an IPv6 socket (family 10), and connects it from port 513 (the bytes 1, 2)
    // of `source` to port 80 of the mapped address 10.0.0.9. `then` appends an event, given its
    // second, its thread, its type and its parameters. Those of `SOCKET` are the new descriptor,
    // the family, the type and the protocol; those of `CONNECT` begin with the result, the tuple
    // and the descriptor.
    let connect = |source: Vec<u8>| {
        let capture = then(
            host_with_process(7),
            1,
            7,
            SOCKET,
            &[wide(3), word(10), word(1), word(0)],
        );
        let tuple = [vec![10], source, vec![1, 2], mapped(9), vec![80, 0]].concat();
        then(
            capture,
            1,
            7,
            CONNECT,
            &[wide(0), tuple, wide(3), Vec::new()],
        )
    };

    // Each expected line has these fields of one event, with `-` for an empty value. The socket is
    // IPv6 until it is connected between two mapped addresses. `wide` and `word` encode 64 and 32
    // bits.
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
            wide(3),
            text("/tmp/x"),
            word(0o644),
            word(5),
            wide(6),
            flags.to_le_bytes().to_vec(),
        ];
        let capture = then(host_with_process(7), 1, 7, CREAT, &values);
        check(
            capture,
            &["fd.is_upper_layer", "fd.is_lower_layer"],
            &[expected],
        );
    }
}

/// Parameters of an execve event of older captures, which lack the path of the executable.
fn executed() -> Vec<Vec<u8>> {
    let mut values = clone(0, 7, 0, 0);
    values[2] = text("-l");
    values.truncate(15);
    values
}

#[test]
fn older_execs_take_the_path_from_the_enter_event() {
    const AT_FDCWD: i64 = -100;
    const AT_EMPTY_PATH: u32 = 1;
    let run = |fd: i64, name: &str, flags: u32| {
        let capture = open(host_with_process(7), 7, 5, "/opt/tools");
        let capture = then(
            capture,
            1,
            7,
            EXECVEAT_ENTRY,
            &[wide(fd), text(name), word(flags)],
        );
        then(capture, 1, 7, EXECVE, &executed())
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
fn attributes_that_an_older_execve_lacks_are_kept() {
    let entry = then(host_with_process(7), 1, 7, EXECVE - 1, &[text("/bin/bash")]);
    let capture = then(entry, 1, 7, EXECVE, &executed());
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
    let capture = open(host(&[(7, 7, 0), (8, 8, 7)]), 8, 6, "/etc/shadow");
    let capture = then(capture, 1, 7, PIDFD_OPEN, &[wide(3), wide(8), word(0)]);
    let capture = then(
        capture,
        1,
        7,
        PIDFD_GETFD,
        &[wide(4), wide(3), wide(6), word(0)],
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

    // Process 7 reads descriptor 3 on the host. Then, at second 1, comes the container event, which
    // has no thread (-1).
    let capture = read(host_with_process(7), 7, 3);
    let capture = capture.event(
        Layout::Large,
        1,
        -1,
        CONTAINER,
        &[text(&document.to_string())],
    );

    // At second 2, process 9 starts in the container. Each expected line has the type of an event,
    // and the ID and name of its container. The name `web` shows that the large event was read.
    let inside = clone_in_container(id);
    let capture = then(capture, 2, 9, CLONE, &inside);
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
        (header(0x4d3c_2b1a, 1), "another byte order"),
        (
            header(0x1a2b_3c4d, 2),
            "the format version is not supported",
        ),
        (header(7, 1), "not a .scap file"),
    ] {
        let bytes = Capture::default().block(0x0a0d_0d0a, &body).bytes();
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

    // The container appears, in an event without a thread (-1). Process 9 starts in it, and creates
    // descriptor 3 as an IPv4 (2) stream (1) socket. `then` appends an event, given its second, its
    // thread, its type and its parameters.
    let inside = clone_in_container(&id[..64]);
    let start = host_with_process(7).event(
        Layout::Large,
        1,
        -1,
        CONTAINER,
        &[text(&document.to_string())],
    );
    let start = then(
        then(start, 2, 9, CLONE, &inside),
        3,
        9,
        SOCKET,
        &[wide(3), word(2), word(1), word(0)],
    );

    // Process 9 connects from port 40000 of `client` to port 80 of `server`. The expected text has
    // the local port, the remote port and `fd.is_server`, which says whether the address of the
    // server counts as local. That is true for every loopback address, but not for a neighbour of
    // the container, whose own address is 172.17.0.2.
    for (client, server, expected) in [
        ([127, 0, 0, 1], [127, 0, 0, 1], "40000 80 true"),
        ([127, 0, 0, 1], [127, 0, 0, 11], "40000 80 true"),
        ([172, 17, 0, 2], [172, 17, 0, 1], "40000 80 false"),
    ] {
        let connect = [
            wide(0),
            tuple4((client, 40_000), (server, 80)),
            wide(3),
            Vec::new(),
        ];
        let capture = then(start.clone(), 4, 9, CONNECT, &connect);
        check_matching(
            capture,
            "evt.type = connect",
            &["fd.lport", "fd.rport", "fd.is_server"],
            &[expected],
        );
    }
}

#[test]
fn descriptions_of_containers_and_accounts_create_no_process() {
    let capture =
        read(host_with_process(7), 7, 3).event(Layout::Large, 3, 0, CONTAINER, &[text("{}")]);
    let capture = then(
        capture,
        4,
        0,
        GROUPADDED,
        &[word(5), text("staff"), text("")],
    );
    check(
        read(capture, 7, 3),
        &["proc.pid", "proc.pname"],
        &["7 -", "- -", "- -", "7 -"],
    );
}

#[test]
fn calls_relative_to_a_directory_have_its_descriptor() {
    // Process 7 opens `/srv` as descriptor 3. It then makes four calls relative to that descriptor,
    // or relative to the working directory (-100, `AT_FDCWD`), which has no `fd.name`. `then`
    // appends an event, given its second, its thread, its type and its parameters. The first
    // parameter is the result.
    for (fd, expected) in [(3, "3 /srv"), (-100, "-100 -")] {
        let mut capture = open(host_with_process(7), 7, 3, "/srv");
        for code in [MKDIRAT, UNLINKAT, FCHMODAT] {
            capture = then(
                capture,
                2,
                7,
                code,
                &[wide(0), wide(fd), text("a"), word(0)],
            );
        }
        let capture = then(
            capture,
            2,
            7,
            SYMLINKAT,
            &[wide(0), text("target"), wide(fd), text("a")],
        );

        // All four calls have the same number and name of the descriptor. `-` is an empty name.
        check_matching(
            capture,
            "evt.type != open",
            &["fd.num", "fd.name"],
            &[expected; 4],
        );
    }
}

#[test]
fn udp_socket_from_before_the_capture_gets_its_role_from_its_first_use() {
    let (own, peer) = (([10, 0, 0, 1], 5_000), ([10, 0, 0, 2], 53));

    // The descriptor list of thread 7: descriptor 3 with inode 42 is a bound IPv4 socket (type 5)
    // that uses UDP (protocol 3).
    let bound = [
        wide(7),
        wide(3),
        wide(42),
        vec![5],
        ipv4([0; 4], own.1),
        vec![3],
    ]
    .concat();
    let descriptor_list_block = 0x203;

    // If the socket first sends or connects, the peer is the server. If it first receives, the
    // socket itself is the server. Each case has the type of that first call, its parameters in
    // Falco's order, and the expected port of the server. `wide` and `word` encode 64 and 32 bits,
    // and `tuple4` a source and a destination. `then` appends the call, by thread 7 at second 1.
    for (code, values, server_port) in [
        (
            SENDTO,
            vec![wide(1), vec![0], wide(3), word(1), tuple4(own, peer)],
            "53",
        ),
        (
            CONNECT,
            vec![wide(0), tuple4(own, peer), wide(3), Vec::new()],
            "53",
        ),
        (
            RECVFROM,
            vec![wide(1), vec![0], tuple4(peer, own), wide(3), word(1)],
            "5000",
        ),
    ] {
        check(
            then(
                host_with_process(7).block(descriptor_list_block, &bound),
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
fn socket_without_an_address_has_the_unspecified_one() {
    let socket = |capture, family| {
        then(
            capture,
            1,
            7,
            SOCKET,
            &[wide(3), word(family), word(1), word(0)],
        )
    };
    let capture = [1, 2, 10].into_iter().fold(host_with_process(7), socket);
    for (condition, expected) in [
        ("fd.ip != 2001:db8::1", &["ipv4", "ipv6"][..]),
        ("fd.net != 10.0.0.0/8", &["ipv4", "ipv6"]),
        ("fd.ip = 0.0.0.0", &["ipv4"]),
        ("fd.ip = 10.0.0.1", &[]),
    ] {
        check_matching(capture.clone(), condition, &["fd.type"], expected);
    }
}
