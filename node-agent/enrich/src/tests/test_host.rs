//! An in-memory host, kernel event constructors and a Falco-style parameter formatter.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use tiercel_agent_capture::Class;
use tiercel_agent_capture::kernel_event::{
    EntryPoint, Exec, Exit, Fork, KernelEvent, KernelEventData, Open, TaskIdentity,
};
use tiercel_agent_host::host_files::NamedFile;
use tiercel_alert::Text;
use tiercel_detection::event::{
    Container, ContainerSpec, Event, FdKind, L4Protocol, ParameterValue,
};

use crate::containers::{ContainerCandidate, ContainerUpdate, RuntimeContainer};
use crate::{
    Account, AccountTables, Enricher, Host, HostChange, Options, Ownership, RunningProcesses,
    ScannedProcess, Snapshot,
};

pub(super) const SECOND_NS: u64 = 1_000_000_000;

/// The host's namespaces. Only the user namespace is the same in [`CONTAINER_NAMESPACES`].
pub(super) const HOST_NAMESPACES: [u32; 4] = [10, 20, 30, 40];
pub(super) const CONTAINER_NAMESPACES: [u32; 4] = [11, 21, 31, 40];

#[derive(Debug, Default)]
pub(super) struct HostData {
    pub(super) processes: BTreeMap<u32, ScannedProcess>,
    pub(super) accounts: BTreeMap<u32, AccountTables>,
    pub(super) containers: BTreeMap<Text, RuntimeContainer>,
    pub(super) container_spec: Option<Arc<ContainerSpec>>,
    pub(super) files: Vec<NamedFile>,
    /// The answer for every path.
    pub(super) ownership: Option<Ownership>,
    pub(super) change: Option<HostChange>,
    pub(super) running: Option<RunningProcesses>,
    pub(super) queries: Vec<String>,
    pub(super) has_runtimes: bool,
    pub(super) updates: Vec<ContainerUpdate>,
    pub(super) ssh_clients: BTreeMap<u32, IpAddr>,
    pub(super) units: Vec<Text>,
    /// DNS servers by PID. Key 0 holds the host's servers.
    pub(super) resolvers: BTreeMap<u32, Vec<IpAddr>>,
}

/// Host data shared between the enricher and the test.
#[derive(Debug, Clone, Default)]
pub(super) struct TestHost(Arc<Mutex<HostData>>);

impl TestHost {
    pub(super) fn edit<T>(&self, edit: impl FnOnce(&mut HostData) -> T) -> T {
        edit(&mut self.0.lock().unwrap())
    }

    pub(super) fn take_queries(&self) -> Vec<String> {
        self.edit(|data| std::mem::take(&mut data.queries))
    }
}

impl Host for TestHost {
    fn process(&mut self, pid: u32) -> Option<ScannedProcess> {
        self.edit(|data| {
            data.queries.push(format!("process {pid}"));
            data.processes.get(&pid).cloned()
        })
    }

    fn running_processes(&mut self) -> Option<RunningProcesses> {
        self.edit(|data| data.running.clone())
    }

    fn accounts_for_pid(&mut self, pid: u32) -> Option<AccountTables> {
        self.edit(|data| {
            data.queries.push(format!("accounts {pid}"));
            data.accounts.get(&pid).cloned()
        })
    }

    fn container(&mut self, candidate: &ContainerCandidate) -> Option<RuntimeContainer> {
        self.edit(|data| {
            data.queries.push(format!("container {}", candidate.name));
            data.containers.get(&candidate.cgroup).cloned()
        })
    }

    fn request_container(&mut self, id: &Text, engine: &Text) -> bool {
        self.edit(|data| {
            data.queries.push(format!("runtime {engine} {id}"));
            data.has_runtimes
        })
    }

    fn container_spec(&self, _container: &Container) -> Option<Arc<ContainerSpec>> {
        self.edit(|data| data.container_spec.clone())
    }

    fn container_updates(&mut self) -> Vec<ContainerUpdate> {
        self.edit(|data| std::mem::take(&mut data.updates))
    }

    fn named_files(&mut self, paths: &[Text], _until_ns: Option<u64>) -> Vec<NamedFile> {
        self.edit(|data| {
            data.queries.push("files".to_owned());
            data.files
                .iter()
                .filter(|file| paths.contains(&file.path))
                .cloned()
                .collect()
        })
    }

    fn ownership(&mut self, _pids: &[u32], _path: &str) -> Option<Ownership> {
        self.edit(|data| data.ownership)
    }

    fn ssh_client(&mut self, pid: u32) -> Option<IpAddr> {
        self.edit(|data| data.ssh_clients.get(&pid).copied())
    }

    fn resolvers(&mut self, pids: &[u32]) -> Option<Vec<IpAddr>> {
        self.edit(|data| data.resolvers.get(pids.last().unwrap_or(&0)).cloned())
    }

    fn has_unit(&mut self, unit: &Text) -> bool {
        self.edit(|data| data.units.contains(unit))
    }

    fn host_change(&mut self) -> Option<HostChange> {
        self.edit(|data| data.change.take())
    }
}

pub(super) fn account(id: u32, name: &str) -> Account {
    Account {
        id,
        name: name.into(),
        ..Account::default()
    }
}

/// Returns a snapshot with two processes: `init` (PID 1) and `bash /root/run.sh` (PID 100).
pub(super) fn snapshot() -> Snapshot {
    let process = |pid: u32, parent_pid: u32, command: &str, exe_path: &str| ScannedProcess {
        pid,
        parent_pid,
        start_ticks: u64::from(pid),
        virtual_pid: pid,
        session_id: 100,
        group_id: pid,
        virtual_group_id: pid,
        name: command.split(' ').next().unwrap().into(),
        arguments: command.split(' ').map(Text::from).collect(),
        cwd: "/root".into(),
        exe_path: exe_path.into(),
        login_uid: u32::MAX,
        namespaces: HOST_NAMESPACES,
        cgroup: "/".into(),
        ..ScannedProcess::default()
    };
    Snapshot {
        hostname: "web-1".to_owned(),
        boot_offset_ns: 1_000 * SECOND_NS,
        namespaces: HOST_NAMESPACES,
        accounts: AccountTables {
            users: vec![account(0, "root"), account(1000, "alice")],
            groups: vec![account(0, "root"), account(1000, "staff")],
        },
        processes: vec![
            process(100, 1, "bash /root/run.sh", "/usr/bin/bash"),
            process(1, 0, "init", "/usr/sbin/init"),
        ],
    }
}

pub(super) fn enricher(host: &TestHost) -> Enricher {
    Enricher::new(&snapshot(), Box::new(host.clone()), Options::default())
}

pub(super) fn enricher_with(host: &TestHost, options: Options) -> Enricher {
    Enricher::new(&snapshot(), Box::new(host.clone()), options)
}

pub(super) fn kernel_event(pid: u32, data: KernelEventData) -> KernelEvent {
    KernelEvent {
        boot_ns: 10 * SECOND_NS,
        cpu: 0,
        class: Class::Normal,
        sequence: 1,
        pid,
        tid: pid,
        started_boot_ns: start_time_ns(pid),
        uid: 0,
        gid: 0,
        entry_point: EntryPoint::Syscall,
        data,
    }
}

/// Returns a start time that rounds down to `pid` clock ticks, matching the snapshot.
pub(super) fn start_time_ns(pid: u32) -> u64 {
    u64::from(pid) * 10_000_000 + 1_234_567
}

pub(super) fn task(pid: u32, parent: u32, name: &str) -> TaskIdentity {
    TaskIdentity {
        parent_pid: parent,
        parent_started_boot_ns: start_time_ns(parent),
        virtual_pid: pid,
        virtual_tid: pid,
        session_id: 100,
        process_group_id: pid,
        virtual_process_group_id: pid,
        login_uid: u32::MAX,
        namespaces: HOST_NAMESPACES,
        cgroup: "/".into(),
        name: name.into(),
        ..TaskIdentity::default()
    }
}

pub(super) fn exec(pid: u32, parent: u32, command: &str) -> KernelEvent {
    let arguments: Vec<Text> = command.split(' ').map(Text::from).collect();
    let exe_path = format!("/usr/bin/{}", arguments[0]);
    kernel_event(
        pid,
        KernelEventData::Exec(Box::new(Exec {
            syscall: 59,
            task: task(pid, parent, &arguments[0]),
            filename: exe_path.as_str().into(),
            exe_path: exe_path.as_str().into(),
            arguments,
            cwd: "/root".into(),
            exe_writable: true,
            ..Exec::default()
        })),
    )
}

pub(super) fn fork(parent: u32, child: u32, name: &str) -> KernelEvent {
    kernel_event(
        parent,
        KernelEventData::Fork(Fork {
            syscall: 56,
            child: task(child, parent, name),
            child_pid: child,
            child_tid: child,
            child_started_boot_ns: start_time_ns(child),
            ..Fork::default()
        }),
    )
}

pub(super) fn exit(pid: u32, reaper_pid: u32) -> KernelEvent {
    kernel_event(
        pid,
        KernelEventData::Exit(Exit {
            status: 0,
            last_thread: true,
            reaper_pid,
        }),
    )
}

pub(super) fn open(pid: u32, given: &str) -> KernelEvent {
    kernel_event(
        pid,
        KernelEventData::Open(Open {
            syscall: 257,
            result: 3,
            directory_fd: -100,
            raw_path: given.into(),
            ..Open::default()
        }),
    )
}

/// Returns the task of an exec or fork event.
pub(super) fn task_mut(kernel_event: &mut KernelEvent) -> &mut TaskIdentity {
    match &mut kernel_event.data {
        KernelEventData::Exec(exec) => &mut exec.task,
        KernelEventData::Fork(fork) => &mut fork.child,
        KernelEventData::Exit(_)
        | KernelEventData::Open(_)
        | KernelEventData::Network(_)
        | KernelEventData::Path(_)
        | KernelEventData::Dup(_)
        | KernelEventData::Library(_)
        | KernelEventData::Scalar(_)
        | KernelEventData::PathChange(_)
        | KernelEventData::Dns(_)
        | KernelEventData::Upload(_)
        | KernelEventData::Cgroup(_) => {
            panic!("not an exec or fork event")
        }
    }
}

/// Implements the subset of Falco's `evt.args` formatting that these tests need.
pub(super) fn format_arguments(event: &Event) -> String {
    let render = |value: &ParameterValue| match value {
        ParameterValue::Empty | ParameterValue::Missing => "<NA>".to_owned(),
        ParameterValue::Signed(number) | ParameterValue::Errno(number) => number.to_string(),
        ParameterValue::Unsigned(number) => number.to_string(),
        ParameterValue::Hex(number) => format!("{number:X}"),
        ParameterValue::Octal(number) => format!("{number:o}"),
        ParameterValue::Fd { number: -100, .. } => "-100(AT_FDCWD)".to_owned(),
        ParameterValue::Fd {
            number, kind: None, ..
        } => number.to_string(),
        ParameterValue::Fd {
            number,
            kind: Some(kind),
            protocol,
            name,
        } => {
            format!(
                "{number}(<{}{}>{name})",
                type_char(*kind),
                protocol_suffix(*protocol)
            )
        }
        ParameterValue::Pid { id, name } => annotated(id, name.as_deref()),
        ParameterValue::Uid { id: u32::MAX, .. } | ParameterValue::Gid { id: u32::MAX, .. } => {
            "-1(<NONE>)".to_owned()
        }
        ParameterValue::Uid { id, name } | ParameterValue::Gid { id, name } => {
            annotated(id, name.as_deref())
        }
        ParameterValue::Flags(bits, table) => {
            // A zero-valued flag, such as `O_NONE`, applies only if no bits are set.
            let is_set = |bit: u64| {
                if *bits == 0 {
                    bit == 0
                } else {
                    bit != 0 && bits & bit == bit
                }
            };
            let names: Vec<_> = table
                .rows
                .iter()
                .filter(|(bit, _)| is_set(*bit))
                .map(|(_, name)| *name)
                .collect();
            annotated(bits, Some(&names.join("|")))
        }
        ParameterValue::Enum(number, table) => annotated(
            number,
            table
                .rows
                .iter()
                .find(|(value, _)| value == number)
                .map(|(_, name)| *name),
        ),
        ParameterValue::Mode(bits) => format!("0{bits:o}"),
        ParameterValue::Path { given, resolved } => annotated(given, resolved.as_deref()),
        ParameterValue::Preformatted { raw, resolved } => annotated(raw, Some(resolved.as_ref())),
        ParameterValue::Text(text) => text.to_string(),
        ParameterValue::Bytes(bytes) => String::from_utf8_lossy(bytes).replace('\0', "."),
    };
    let rendered: Vec<_> = event
        .parameters
        .iter()
        .map(|p| format!("{}={}", p.name, render(&p.value)))
        .collect();
    rendered.join(" ")
}

/// Returns `RAW(RESOLVED)`, or only `RAW` if there is nothing to add.
fn annotated(raw: impl std::fmt::Display, resolved: Option<&str>) -> String {
    match resolved {
        Some(resolved) if !resolved.is_empty() => format!("{raw}({resolved})"),
        _ => raw.to_string(),
    }
}

fn type_char(kind: FdKind) -> char {
    match kind {
        FdKind::File => 'f',
        FdKind::Directory => 'd',
        FdKind::Ipv4 => '4',
        FdKind::Ipv6 => '6',
        FdKind::Unix => 'u',
        FdKind::Netlink => 'n',
        FdKind::Pipe => 'p',
        FdKind::Memfd => 'm',
        FdKind::Bpf => 'b',
        FdKind::Event
        | FdKind::Signal
        | FdKind::EventPoll
        | FdKind::Inotify
        | FdKind::Timer
        | FdKind::Userfaultfd
        | FdKind::IoUring
        | FdKind::Pidfd
        | FdKind::Unknown => 'o',
    }
}

fn protocol_suffix(protocol: L4Protocol) -> &'static str {
    match protocol {
        L4Protocol::Tcp => "t",
        L4Protocol::Udp => "u",
        L4Protocol::Icmp => "i",
        L4Protocol::Raw => "r",
        L4Protocol::Unknown => "",
    }
}
