//! Checks on-demand lookups against the test process and its children.

use std::fs::{self, File};
use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::{
    Event, EventContext, FdKind, HostState as _, Parameters, Process, ProcessKey, SyscallInterface,
    Trust, kinds,
};

use super::OnDemandState;

/// Creates an event from a process's main thread.
fn event(pid: u32) -> Event {
    let process = Process {
        key: ProcessKey {
            pid,
            started_boot_ns: 0,
        },
        pid: pid.into(),
        ..Process::unknown(pid)
    };
    Event {
        number: 1,
        time: Timestamp(0),
        cpu: 0,
        kind: kinds::OPENAT,
        via: SyscallInterface::Syscall,
        trust: Trust::Kernel,
        thread_id: pid.into(),
        virtual_thread_id: pid.into(),
        process: Arc::new(process),
        lineage: Arc::from([]),
        result: None,
        parameters: Parameters::new(),
        fd: None,
        context: EventContext::default(),
        dns: None,
        path_aliases: Vec::new(),
        capture_details: None,
    }
}

fn own_event() -> Event {
    event(std::process::id())
}

fn describe_own_fd(fd: RawFd) -> (FdKind, String) {
    let (kind, name) = OnDemandState::default()
        .descriptor(&own_event(), u32::try_from(fd).unwrap())
        .unwrap();
    (kind, name.to_string())
}

/// A child process that signals readiness and then blocks until its stdin is closed.
struct IdleChild(Child);

impl IdleChild {
    fn start(script: &str) -> Self {
        let script = format!("{script}; echo ready; read -r end");
        let mut command = Command::new("/bin/bash");
        command
            .args(["-c", &script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        child
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut [0; 6])
            .unwrap();
        Self(child)
    }

    fn event(&self) -> Event {
        event(self.0.id())
    }
}

impl Drop for IdleChild {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        self.0.wait().unwrap();
    }
}

fn status_field(pid: u32, key: &str) -> u64 {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(key))
        .unwrap();
    line.trim_start_matches(':')
        .split_whitespace()
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

#[test]
fn resource_usage_matches_proc() {
    let child = IdleChild::start("ulimit -n 77; for i in {1..20000}; do :; done");
    let pid = child.0.id();
    let found = OnDemandState::default().resources(&child.event()).unwrap();
    assert_eq!(found.fd_limit, 77);
    assert_eq!(found.threads, 1);
    assert_eq!(
        found.memory_kib,
        Some([
            status_field(pid, "VmSize"),
            status_field(pid, "VmRSS"),
            status_field(pid, "VmSwap")
        ])
    );
    assert!(found.page_faults[1] > 100, "{found:?}");
    let [user, kernel] = found.cpu_percent;
    assert!(
        (0.0..=100.0).contains(&(user + kernel)) && user + kernel > 0.0,
        "{found:?}"
    );
}

#[test]
fn threads_are_counted() {
    let (sender, receiver) = std::sync::mpsc::channel::<()>();
    let threads = || {
        OnDemandState::default()
            .resources(&own_event())
            .unwrap()
            .threads
    };
    let before = threads();
    let parked = std::thread::spawn(move || receiver.recv().unwrap_err());
    assert_eq!(threads(), before + 1);
    drop(sender);
    parked.join().unwrap();
}

#[test]
fn counts_descriptors_and_deduplicates_types() {
    let child = IdleChild::start("exec 2>&- 5</dev/null 6</dev/null 7</proc/self/status");
    let state = OnDemandState::default();
    let expected_count = fs::read_dir(format!("/proc/{}/fd", child.0.id()))
        .unwrap()
        .count();
    assert_eq!(state.fd_count(&child.event()), Some(expected_count as u64));
    assert_eq!(
        state.fd_kinds(&child.event()),
        Some(vec![FdKind::Pipe, FdKind::File])
    );
    let (kind, name) = state.descriptor(&child.event(), 0).unwrap();
    assert!(kind == FdKind::Pipe && name.starts_with("pipe:["), "{name}");
    assert_eq!(
        state.descriptor(&child.event(), 5),
        Some((FdKind::File, "/dev/null".into()))
    );
    assert_eq!(state.descriptor(&child.event(), 2), None);
}

#[test]
fn recognizes_directories_deleted_files_and_anonymous_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    let handle = File::options()
        .read(true)
        .custom_flags(nix::libc::O_DIRECTORY)
        .open(path)
        .unwrap();
    assert_eq!(
        describe_own_fd(handle.as_raw_fd()),
        (FdKind::Directory, path.to_owned())
    );

    // A deleted file keeps its name.
    let file = File::create(directory.path().join("gone")).unwrap();
    fs::remove_file(directory.path().join("gone")).unwrap();
    assert_eq!(
        describe_own_fd(file.as_raw_fd()),
        (FdKind::File, format!("{path}/gone"))
    );

    // A Tokio runtime opens two anonymous files: an epoll descriptor and an eventfd.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .unwrap();
    let kinds = OnDemandState::default().fd_kinds(&own_event()).unwrap();
    assert!(
        kinds.contains(&FdKind::EventPoll) && kinds.contains(&FdKind::Event),
        "{kinds:?}"
    );
    drop(runtime);
}

#[test]
fn socket_names_start_with_the_client() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = listener.local_addr().unwrap();
    let client = TcpStream::connect(server).unwrap();
    let (accepted, from) = listener.accept().unwrap();
    assert_eq!(
        describe_own_fd(listener.as_raw_fd()),
        (FdKind::Ipv4, server.to_string())
    );
    let connection = (FdKind::Ipv4, format!("{from}->{server}"));
    assert_eq!(describe_own_fd(accepted.as_raw_fd()), connection);
    // Both sockets belong to this process, but only the server's port is listening.
    assert_eq!(describe_own_fd(client.as_raw_fd()), connection);
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    assert_eq!(
        describe_own_fd(udp.as_raw_fd()),
        (FdKind::Ipv4, udp.local_addr().unwrap().to_string())
    );
    let (unix_stream, _other) = std::os::unix::net::UnixStream::pair().unwrap();
    assert_eq!(describe_own_fd(unix_stream.as_raw_fd()).0, FdKind::Unix);
    if let Ok(ipv6_listener) = TcpListener::bind("[::1]:0") {
        assert_eq!(describe_own_fd(ipv6_listener.as_raw_fd()).0, FdKind::Ipv6);
    }
}

#[test]
fn exited_and_replaced_processes_have_no_state() {
    let mut child = Command::new("/bin/true").spawn().unwrap();
    child.wait().unwrap();
    let state = OnDemandState::default();
    assert_eq!(state.resources(&event(child.id())), None);
    assert_eq!(state.fd_count(&event(child.id())), None);
    let mut reused_pid = own_event();
    Arc::make_mut(&mut reused_pid.process).key.started_boot_ns = 1;
    assert_eq!(state.descriptor(&reused_pid, 0), None);
}

#[test]
fn resolves_hostnames_in_rules() {
    let state = OnDemandState::default();
    let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
    assert_eq!(
        state.hostnames_for(loopback),
        None,
        "no hostnames have been set yet"
    );

    // Hostnames are resolved in the background.
    state.set_hostnames([Text::from("localhost")]);
    let deadline = Instant::now() + Duration::from_secs(20);
    while state.hostnames_for(loopback).is_none() {
        assert!(
            Instant::now() < deadline,
            "timed out waiting for the name to resolve"
        );
        std::thread::sleep(Duration::from_millis(5));
    }
    assert_eq!(
        state.hostnames_for(loopback).unwrap().to_vec(),
        [Text::from("localhost")]
    );

    // The IPv4-mapped address also matches.
    assert_eq!(
        state
            .hostnames_for("::ffff:127.0.0.1".parse().unwrap())
            .map(|names| names.len()),
        Some(1)
    );

    // The name is dropped once no rule uses it.
    state.set_hostnames([]);
    assert_eq!(state.hostnames_for(loopback), None);
}
