//! Generates events typical of a busy server, and rule sets of any size.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tiercel_alert::{Text, Timestamp};
use tiercel_detection::event::flags::{FILE_FLAGS, ppm_open_flags};
use tiercel_detection::event::{
    Container, Endpoint, Event, EventContext, EventKind, FdKind, FileDescriptor, L4Protocol,
    Parameter, ParameterValue, Parameters, Process, Role, Socket, SyscallInterface, Trust, User,
    kinds,
};
use tiercel_detection::{OutputContext, RuleFile};

/// Files that servers often read.
const READ_PATHS: [&str; 12] = [
    "/etc/ld.so.cache",
    "/usr/lib/x86_64-linux-gnu/libc.so.6",
    "/usr/lib/x86_64-linux-gnu/libssl.so.3",
    "/proc/self/stat",
    "/proc/meminfo",
    "/sys/fs/cgroup/memory.current",
    "/usr/share/zoneinfo/UTC",
    "/etc/hosts",
    "/etc/nsswitch.conf",
    "/app/node_modules/express/lib/router/index.js",
    "/var/lib/postgresql/15/main/base/16384/2619",
    "/usr/lib/python3.11/site-packages/requests/__pycache__/api.cpython-311.pyc",
];

const WRITE_PATHS: [&str; 4] = [
    "/var/log/app/access.log",
    "/tmp/upload-31337.part",
    "/dev/null",
    "/var/lib/postgresql/15/main/pg_wal/00001",
];

/// Name, executable and arguments of server processes.
const SERVERS: [(&str, &str, &str); 6] = [
    ("nginx", "/usr/sbin/nginx", "-g daemon off;"),
    (
        "node",
        "/usr/local/bin/node",
        "/app/server.js --port 8080 --max-old-space-size=2048",
    ),
    (
        "python3",
        "/usr/bin/python3.11",
        "-m gunicorn app.wsgi --workers 4 --bind 0.0.0.0:8000",
    ),
    (
        "postgres",
        "/usr/lib/postgresql/15/bin/postgres",
        "-D /var/lib/postgresql/15/main",
    ),
    (
        "java",
        "/opt/jdk/bin/java",
        "-Xmx4g -XX:+UseG1GC -cp /opt/app/lib/*:/opt/app/classes com.example.app.Main",
    ),
    ("cron", "/usr/sbin/cron", "-f"),
];

const COMMANDS: [(&str, &str, &str); 5] = [
    ("ls", "/usr/bin/ls", "-l /var/tmp/build"),
    ("date", "/usr/bin/date", "+%s"),
    ("sed", "/usr/bin/sed", "-e s/a/b/ -n input.txt"),
    (
        "gcc",
        "/usr/bin/gcc",
        "-O2 -Wall -Iinclude -c src/main.c -o build/main.o",
    ),
    ("git", "/usr/bin/git", "rev-parse --short HEAD"),
];

pub(crate) fn context() -> OutputContext {
    OutputContext::new("bench".into(), jiff::tz::TimeZone::UTC)
}

fn user(id: u32, name: &str) -> Arc<User> {
    Arc::new(User {
        id,
        name: name.into(),
        home: "/home/app".into(),
        shell: "/bin/sh".into(),
    })
}

/// Returns a process owned by the `app` user. The IDs are arbitrary.
fn process((name, exe_path, arguments): (&str, &str, &str), in_container: bool) -> Arc<Process> {
    let words: Vec<Text> = arguments.split(' ').map(Text::from).collect();
    let container = Container {
        id: "48c79bbc242d".into(),
        full_id: "48c79bbc242d48c79bbc242d48c79bbc242d48c79bbc242d48c79bbc242d4545".into(),
        engine: "containerd".into(),
        name: Some("app".into()),
        image_repository: Some("registry.example.com/shop/app".into()),
        image_tag: Some("1.42.0".into()),
        privileged: Some(false),
        ..Container::default()
    };
    Arc::new(Process {
        pid: 4711,
        parent_pid: 4700,
        virtual_pid: 11,
        session_id: 1,
        group_id: 4700,
        virtual_group_id: 1,
        name: name.into(),
        exe: exe_path.into(),
        exe_path: exe_path.into(),
        arguments: words.into(),
        arguments_text: arguments.into(),
        command_line: format!("{name} {arguments}").into(),
        cwd: "/app/".into(),
        user: user(1000, "app"),
        group: user(1000, "app"),
        container: in_container.then(|| Arc::new(container)),
        ..Process::default()
    })
}

/// Returns server processes, half of them in containers. As in the agent, processes are shared
/// between events.
fn servers() -> Vec<Arc<Process>> {
    [true, false]
        .into_iter()
        .flat_map(|in_container| SERVERS.map(|server| process(server, in_container)))
        .collect()
}

fn event(kind: EventKind, process: Arc<Process>, result: i64) -> Event {
    let parent = |name| self::process((name, "/usr/bin/parent", "--foreground"), false);
    Event {
        number: 1,
        time: Timestamp(1_795_430_033_419_063_181),
        cpu: 0,
        kind,
        via: SyscallInterface::Syscall,
        trust: Trust::Kernel,
        thread_id: process.pid,
        virtual_thread_id: process.virtual_pid,
        process,
        lineage: ["supervisor", "containerd-shim", "systemd"]
            .map(parent)
            .into(),
        result: Some(result),
        parameters: Parameters::new(),
        fd: None,
        context: EventContext::default(),
        dns: None,
        path_aliases: Vec::new(),
        capture_details: None,
    }
}

fn parameter(name: &'static str, value: ParameterValue) -> Parameter {
    Parameter { name, value }
}

fn path(text: &Text) -> ParameterValue {
    ParameterValue::Path {
        given: text.clone(),
        resolved: None,
    }
}

/// Returns a successful `openat` event for `file`.
fn open(process: Arc<Process>, file: &str, write: bool) -> Event {
    let name: Text = file.into();
    let descriptor = 7;
    let at_fdcwd = -100;
    let read_only = 0;
    let write_create = 0o101; // O_WRONLY | O_CREAT
    let linux_flags = if write { write_create } else { read_only };
    let (created, upper_layer, lower_layer) = (false, false, false);
    let flags = ppm_open_flags(linux_flags, created, upper_layer, lower_layer);
    let fd_value = ParameterValue::Fd {
        number: descriptor,
        kind: Some(FdKind::File),
        protocol: L4Protocol::Unknown,
        name: name.clone(),
    };
    let cwd = ParameterValue::Fd {
        number: at_fdcwd,
        kind: None,
        protocol: L4Protocol::Unknown,
        name: "".into(),
    };
    let fd = FileDescriptor {
        number: descriptor,
        kind: Some(FdKind::File),
        name: name.clone(),
        raw_name: name.clone(),
        ..FileDescriptor::default()
    };

    let parameters = [
        parameter("fd", fd_value),
        parameter("dirfd", cwd),
        parameter("name", path(&name)),
        parameter("flags", ParameterValue::Flags(flags, FILE_FLAGS)),
        parameter("mode", ParameterValue::Octal(0o644)),
    ];
    Event {
        parameters: parameters.into_iter().collect(),
        fd: Some(fd),
        ..event(kinds::OPENAT, process, descriptor)
    }
}

fn exec(command: (&str, &str, &str), in_container: bool) -> Event {
    let process = process(command, in_container);
    let parameters = [
        parameter("res", ParameterValue::Errno(0)),
        parameter("exe", ParameterValue::Text(process.exe.clone())),
        parameter("args", ParameterValue::Text(process.arguments_text.clone())),
        parameter(
            "flags",
            ParameterValue::Flags(0, tiercel_detection::event::flags::EXECVE_FLAGS),
        ),
    ];
    Event {
        parameters: parameters.into_iter().collect(),
        ..event(kinds::EXECVE, process, 0)
    }
}

/// Returns a successful TCP `connect` event.
fn connect(process: Arc<Process>, address: [u8; 4], port: u16) -> Event {
    let endpoint = |address: [u8; 4], port| {
        Some(Endpoint {
            address: IpAddr::from(address),
            port,
        })
    };
    let socket = Socket {
        protocol: L4Protocol::Tcp,
        role: Role::Client,
        local: endpoint([10, 0, 0, 7], 40_000),
        remote: endpoint(address, port),
        connected: true,
        remote_name: None,
        server_is_local: Some(false),
    };
    let [a, b, c, d] = address;
    let name = format!("10.0.0.7:40000->{a}.{b}.{c}.{d}:{port}");
    let fd = FileDescriptor {
        number: 9,
        kind: Some(FdKind::Ipv4),
        name: name.into(),
        socket: Some(socket),
        ..FileDescriptor::default()
    };
    let result = 0;
    Event {
        fd: Some(fd),
        ..event(kinds::CONNECT, process, result)
    }
}

fn rename(process: Arc<Process>) -> Event {
    let parameters = [
        parameter("res", ParameterValue::Errno(0)),
        parameter("oldpath", path(&"/var/lib/app/state.json.tmp".into())),
        parameter("newpath", path(&"/var/lib/app/state.json".into())),
    ];
    Event {
        parameters: parameters.into_iter().collect(),
        ..event(kinds::RENAME, process, 0)
    }
}

/// Returns events that open files for reading.
pub(crate) fn opens() -> Vec<Event> {
    let servers = servers();
    let server = |i: usize| Arc::clone(&servers[i % servers.len()]);
    (0..60)
        .map(|i| open(server(i), READ_PATHS[i % READ_PATHS.len()], false))
        .collect()
}

/// Returns `execve` events.
pub(crate) fn execs() -> Vec<Event> {
    (0..30)
        .map(|i| exec(COMMANDS[i % COMMANDS.len()], i % 2 == 0))
        .collect()
}

/// Returns database and cache connection events.
pub(crate) fn connects() -> Vec<Event> {
    let servers = servers();
    let server = |i: usize| Arc::clone(&servers[i % servers.len()]);
    (0..30)
        .map(|i| {
            connect(
                server(i),
                [10, 0, 1, 9],
                if i % 3 == 0 { 6379 } else { 5432 },
            )
        })
        .collect()
}

/// Returns a realistic mix of reads, writes, execs, connections and renames.
pub(crate) fn mix() -> Vec<Event> {
    let servers = servers();
    let server = |i: usize| Arc::clone(&servers[i % servers.len()]);
    let writes = (0..20).map(|i| open(server(i), WRITE_PATHS[i % WRITE_PATHS.len()], true));
    let renames = (0..5).map(|i| rename(server(i)));
    let mut events: Vec<Event> = opens();
    events.extend(writes);
    events.extend(execs().into_iter().take(15));
    events.extend(connects().into_iter().take(15));
    events.extend(renames);
    // Interleave the event types. The stride is coprime with the event count, so each event appears
    // exactly once.
    let count = events.len();
    (0..count).map(|i| events[i * 37 % count].clone()).collect()
}

/// Returns the official Falco rule files from the compatibility data, if available.
pub(crate) fn official_rules(names: &[&str]) -> Option<Vec<RuleFile>> {
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../.compat-data");
    let dir = std::env::var_os("TIERCEL_COMPAT_DIR")
        .map_or_else(default, PathBuf::from)
        .join("rules");
    let read = |name: &&str| {
        let text = std::fs::read_to_string(dir.join(name)).ok()?;
        Some(RuleFile {
            name: (*name).to_owned(),
            text,
        })
    };
    names.iter().map(read).collect()
}

/// The file with Falco's stable rules, which Falco loads by default.
pub(crate) const STABLE: &[&str] = &["falco_rules.yaml"];
/// All of Falco's official rule files.
pub(crate) const ALL: &[&str] = &[
    "falco_rules.yaml",
    "falco-incubating_rules.yaml",
    "falco-sandbox_rules.yaml",
];

/// Generates typical user-written rules. None of them match the events above.
pub(crate) fn generated_rules(count: usize) -> RuleFile {
    let rules = (0..count).map(|number| {
        let condition = match number % 6 {
            0 => format!(
                "evt.type in (open, openat, openat2) and evt.is_open_read = true and fd.typechar = 'f' \
                 and fd.name in (/srv/app{number}/secret.key, /srv/app{number}/token) and not proc.name in (app{number}, backup)"
            ),
            1 => format!(
                "evt.type in (execve, execveat) and proc.name in (tool{number}, tool{number}-cli) and proc.pname in (sh, bash, dash)"
            ),
            2 => format!("evt.type = connect and proc.name = worker{number} and not fd.sport in (443, {})", 1024 + number),
            3 => format!(
                "evt.type in (open, openat, openat2) and evt.is_open_write = true and fd.name startswith /opt/product{number}/bin/"
            ),
            4 => format!("evt.type in (execve, execveat) and proc.cmdline contains \"--exploit-{number}=\" and user.uid != 0"),
            _ => format!("evt.type in (openat, rename, unlinkat) and proc.name = daemon{number} and not user.name = app"),
        };
        format!("- rule: site rule {number}\n  desc: generated\n  condition: {condition}\n  output: site %proc.name\n  priority: NOTICE\n")
    });
    RuleFile {
        name: "generated.yaml".into(),
        text: rules.collect(),
    }
}
