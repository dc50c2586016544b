//! Event fixtures.

use std::net::IpAddr;
use std::sync::Arc;

use tiercel_alert::{Text, Timestamp};
use tiercel_detection::Event;
use tiercel_detection::event::flags::{FILE_FLAGS, SOCKET_FAMILIES, ppm_open_flags};
use tiercel_detection::event::{
    CaptureDetails, Endpoint, EventContext, EventKind, FdKind, FileDescriptor, L4Protocol,
    Parameter, ParameterValue, Parameters, Process, Role, Socket, SyscallInterface, Trust, kinds,
};

fn process(pid: i64, name: &str) -> Arc<Process> {
    let exe: Text = format!("/bin/{name}").into();
    Arc::new(Process {
        pid,
        virtual_pid: pid,
        parent_pid: 1,
        session_id: 1,
        group_id: pid,
        virtual_group_id: pid,
        name: name.into(),
        exe: exe.clone(),
        exe_path: exe,
        command_line: name.into(),
        cwd: "/root/".into(),
        ..Process::default()
    })
}

/// Returns an event from the init process.
fn event(kind: EventKind, result: i64, parameters: Vec<(&'static str, ParameterValue)>) -> Event {
    let parameters: Parameters = parameters
        .into_iter()
        .map(|(name, value)| Parameter { name, value })
        .collect();
    Event {
        number: 1,
        time: Timestamp(1_566_230_400_000_000_000),
        cpu: 1,
        kind,
        via: SyscallInterface::Syscall,
        trust: Trust::Kernel,
        thread_id: 1,
        virtual_thread_id: 1,
        process: process(1, "init"),
        lineage: [].into(),
        result: Some(result),
        parameters,
        fd: None,
        context: EventContext::default(),
        dns: None,
        path_aliases: Vec::new(),
        capture_details: Some(Box::new(CaptureDetails {
            fd_kinds: vec![FdKind::File],
            ..CaptureDetails::default()
        })),
    }
}

fn path_parameter(path: &str) -> ParameterValue {
    ParameterValue::Path {
        given: path.into(),
        resolved: None,
    }
}

fn fd_parameter(number: i64, kind: FdKind, name: &str) -> ParameterValue {
    let kind = (number >= 0).then_some(kind);
    ParameterValue::Fd {
        number,
        kind,
        protocol: L4Protocol::Unknown,
        name: name.into(),
    }
}

pub(crate) fn getcwd() -> Event {
    event(
        kinds::GETCWD,
        -1,
        vec![
            ("res", ParameterValue::Errno(-1)),
            ("path", path_parameter("/test/dir")),
        ],
    )
}

pub(crate) fn read(data: &[u8]) -> Event {
    let length = i64::try_from(data.len()).expect("length fits in i64");
    let parameters = vec![
        ("res", ParameterValue::Errno(length)),
        ("data", ParameterValue::Bytes(data.into())),
        ("fd", fd_parameter(4, FdKind::File, "/tmp/data")),
        ("size", ParameterValue::Unsigned(data.len() as u64)),
    ];
    Event {
        fd: Some(file(4, "/tmp/data")),
        ..event(kinds::READ, length, parameters)
    }
}

fn file(number: i64, name: &str) -> FileDescriptor {
    FileDescriptor {
        number,
        kind: (number >= 0).then_some(FdKind::File),
        name: name.into(),
        raw_name: name.into(),
        ..FileDescriptor::default()
    }
}

/// Returns an `open` event with `O_RDWR | O_CREAT`.
pub(crate) fn open(fd_number: i64, name: &str) -> Event {
    let flags = ppm_open_flags(0o102, false, false, false);
    let parameters = vec![
        ("fd", fd_parameter(fd_number, FdKind::File, name)),
        ("name", path_parameter(name)),
        ("flags", ParameterValue::Flags(flags, FILE_FLAGS)),
        ("mode", ParameterValue::Mode(0)),
    ];
    Event {
        fd: Some(file(fd_number, name)),
        ..event(kinds::OPEN, fd_number, parameters)
    }
}

/// Returns a `connect` event from port 54321 to port 443. Neither address belongs to the host, so
/// Falco treats the server as the local end.
pub(crate) fn connect(client: &str, server: &str) -> Event {
    let endpoint = |address: &str, port| Endpoint {
        address: address.parse::<IpAddr>().expect("valid IP address"),
        port,
    };
    let name = format!("{client}:54321->{server}:443");
    let socket = Socket {
        protocol: L4Protocol::Tcp,
        role: Role::Server,
        local: Some(endpoint(server, 443)),
        remote: Some(endpoint(client, 54321)),
        remote_name: None,
        server_is_local: Some(false),
        connected: true,
    };
    let kind = if server.contains(':') {
        FdKind::Ipv6
    } else {
        FdKind::Ipv4
    };
    let parameters = vec![
        ("res", ParameterValue::Errno(0)),
        ("tuple", ParameterValue::Text(name.as_str().into())),
        ("fd", fd_parameter(7, kind, &name)),
        ("addr", ParameterValue::Text(format!("{server}:443").into())),
    ];
    let fd = FileDescriptor {
        number: 7,
        kind: Some(kind),
        name: name.into(),
        socket: Some(socket),
        ..FileDescriptor::default()
    };
    Event {
        fd: Some(fd),
        ..event(kinds::CONNECT, 0, parameters)
    }
}

pub(crate) fn socket() -> Event {
    let parameters = vec![
        ("fd", fd_parameter(4, FdKind::Ipv4, "")),
        ("domain", ParameterValue::Enum(2, SOCKET_FAMILIES)),
        ("type", ParameterValue::Unsigned(1)),
        ("proto", ParameterValue::Unsigned(0)),
    ];
    let fd = FileDescriptor {
        number: 4,
        kind: Some(FdKind::Ipv4),
        ..FileDescriptor::default()
    };
    let details = CaptureDetails {
        fd_kinds: vec![FdKind::Ipv4, FdKind::File],
        ..CaptureDetails::default()
    };
    Event {
        fd: Some(fd),
        capture_details: Some(Box::new(details)),
        ..event(kinds::SOCKET, 4, parameters)
    }
}

pub(crate) fn epoll_create() -> Event {
    let parameters = vec![
        ("res", ParameterValue::Errno(-22)),
        ("size", ParameterValue::Signed(-1)),
    ];
    event(kinds::EPOLL_CREATE, -22, parameters)
}

pub(crate) fn execve(name: &str, ancestors: &[&str]) -> Event {
    let exe = format!("/bin/{name}");
    let parameters = vec![
        ("res", ParameterValue::Errno(0)),
        ("exe", ParameterValue::Text(exe.as_str().into())),
        ("comm", ParameterValue::Text(name.into())),
        ("filename", path_parameter(&exe)),
    ];
    let pids = (1..=10).rev();
    let lineage: Vec<_> = ancestors
        .iter()
        .zip(pids)
        .map(|(name, pid)| process(pid, name))
        .collect();
    Event {
        process: process(20, name),
        lineage: lineage.into(),
        ..event(kinds::EXECVE, 0, parameters)
    }
}

pub(crate) fn rename() -> Event {
    let parameters = vec![
        ("res", ParameterValue::Errno(0)),
        ("oldpath", path_parameter("/tmp/s\u{fffd}")),
        ("newpath", path_parameter("/tmp/t\u{fffd}")),
    ];
    event(kinds::RENAME, 0, parameters)
}

pub(crate) fn open_by_handle_at(name: &str) -> Event {
    let parameters = vec![
        ("fd", fd_parameter(4, FdKind::File, name)),
        ("mountfd", fd_parameter(5, FdKind::Directory, "/tmp")),
        (
            "flags",
            ParameterValue::Flags(ppm_open_flags(0o2, false, false, false), FILE_FLAGS),
        ),
        ("path", path_parameter(name)),
    ];
    Event {
        fd: Some(file(4, name)),
        ..event(kinds::OPEN_BY_HANDLE_AT, 4, parameters)
    }
}

pub(crate) fn chdir(path: &str) -> Event {
    event(
        kinds::CHDIR,
        0,
        vec![
            ("res", ParameterValue::Errno(0)),
            ("path", self::path_parameter(path)),
        ],
    )
}
