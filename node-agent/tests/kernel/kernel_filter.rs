//! Kernel filtering must not change the alerts. Two sensors capture the same workload, one of them
//! without filters.

use std::fs;
use std::io::{BufRead as _, IoSlice};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::{MsgFlags, SockaddrIn, sendmsg};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use tiercel_agent::detect::Detector;
use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_capture::{
    FilteredSyscalls, KernelEvent, KernelOptions, KernelSource, RequiredSyscalls, Source as _,
};
use tiercel_agent_enrich::{Enricher, LinuxHost, Options};
use tiercel_agent_response::Enforcement;
use tiercel_alert::Alert;
use tiercel_detection::{LoadOptions, Matching, OutputContext, RuleFile, RuleSet, TimeFormat};

use crate::harness::{Workload, drain_until, skip};
use crate::numbers::{self, native_name};
use crate::scope::Cgroup;
use crate::workload::{AT_FDCWD, c_string, call, ptr};

/// The number of random rule sets. Override with `TIERCEL_RANDOM_RULES`.
const RANDOM_RULE_SETS: usize = 25;
const RULES_PER_SET: usize = 3;

/// The scenario that most tests use.
const SCENARIO: &str = "mixed syscalls";

/// A file that appears in only one test's rules.
const ORDINARY_FILE: &str = "/etc/hostname";

/// A local port without a listener.
const DISCARD_PORT: u16 = 9;

/// A nonexistent directory. The workload ends each round with a failed `chdir` to it, which the
/// sensors always capture.
const END_MARKER: &str = "/no/such/end";

/// Runs the [`SCENARIO`] workload, which makes syscalls with a wide range of arguments. Each line
/// on stdin starts a round, and a failed `chdir` to [`END_MARKER`] ends it.
pub(crate) fn run(directory: &Path) {
    let paths = create_files(directory);
    for _ in std::io::stdin().lock().lines() {
        open_all(&paths);
        use_sockets(directory);
        use_numeric_arguments(directory);
        call(libc::SYS_chdir, &[ptr(&c_string(END_MARKER))]);
    }
}

/// Creates files and links in `directory` and returns the paths for the workload to open. Several
/// paths resolve to the same file, and some don't exist. Also changes into `directory`, because two
/// of the paths are relative.
fn create_files(directory: &Path) -> Vec<PathBuf> {
    let inner = directory.join("inner");
    fs::create_dir_all(inner.join(".ssh")).unwrap();
    fs::write(inner.join("shadow"), "").unwrap();
    fs::write(inner.join(".ssh/id"), "").unwrap();
    fs::hard_link(inner.join("shadow"), directory.join("hard")).unwrap();
    symlink("/etc/passwd", directory.join("soft")).unwrap();
    symlink(&inner, directory.join("directory_link")).unwrap();
    std::env::set_current_dir(directory).unwrap();

    let inside = [
        "inner/shadow",
        "inner//shadow",
        "inner/../hard",
        "hard",
        "soft",
        "directory_link/shadow",
        "inner/.ssh/id",
        "absent",
    ];
    let elsewhere = [
        "/etc/passwd",
        "//etc/passwd",
        "/etc/./passwd",
        "/proc/self/root/etc/passwd",
        "/etc",
        "/",
        "/dev/null",
        "/proc/self/environ",
        "/usr/bin/env",
        "/var/log/absent",
        "inner/shadow",
        "./soft",
    ];
    inside
        .iter()
        .map(|name| directory.join(name))
        .chain(elsewhere.map(PathBuf::from))
        .collect()
}

fn open_all(paths: &[PathBuf]) {
    const FLAGS: [i32; 6] = [
        libc::O_RDONLY,
        libc::O_WRONLY,
        libc::O_RDWR | libc::O_APPEND,
        libc::O_RDONLY | libc::O_DIRECTORY,
        libc::O_RDONLY | libc::O_CREAT | libc::O_EXCL,
        libc::O_PATH,
    ];
    for path in paths.iter().map(c_string) {
        for flags in FLAGS.map(|flags| (flags | libc::O_NOCTTY | libc::O_NONBLOCK) as usize) {
            for fd in [
                call(libc::SYS_openat, &[AT_FDCWD, ptr(&path), flags, 0o600]),
                call(numbers::SYS_open, &[ptr(&path), flags, 0]),
            ] {
                close(fd);
            }
        }
        let how = [u64::from(libc::O_RDONLY as u32), 0, 0];
        close(call(
            libc::SYS_openat2,
            &[AT_FDCWD, ptr(&path), how.as_ptr() as usize, 24],
        ));
    }
}

fn close(fd: i64) {
    if let Ok(fd) = usize::try_from(fd) {
        call(libc::SYS_close, &[fd]);
    }
}

/// Exercises many kinds of sockets, so that socket rules have events to match.
fn use_sockets(directory: &Path) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (server, _) = listener.accept().unwrap();
    call(
        libc::SYS_sendto,
        &[
            server.as_raw_fd() as usize,
            b"x".as_ptr() as usize,
            1,
            0,
            0,
            0,
        ],
    );

    // Duplicate a connected socket to two arbitrary descriptors and to the next free one.
    for fd in [50, 51] {
        call(numbers::SYS_dup2, &[client.as_raw_fd() as usize, fd]);
        close(fd as i64);
    }
    close(call(libc::SYS_dup, &[client.as_raw_fd() as usize]));

    // Both calls fail, because the Unix socket does not exist.
    UnixStream::connect(directory.join("absent")).unwrap_err();
    drop(
        UnixDatagram::unbound()
            .unwrap()
            .send_to(b"x", directory.join("absent")),
    );

    // Send UDP datagrams, and create datagram sockets in several other address families. Not every
    // kernel supports all of these families, but failed calls produce events too.
    use_datagrams();
    for domain in [
        libc::AF_UNIX,
        libc::AF_INET6,
        libc::AF_NETLINK,
        libc::AF_ALG,
        44, // AF_XDP
    ] {
        close(call(
            libc::SYS_socket,
            &[domain as usize, libc::SOCK_DGRAM as usize, 0],
        ));
    }
}

/// Sends datagrams to local ports without a listener. Only connected sockets receive the error, in
/// a later system call.
fn use_datagrams() {
    let [unconnected, connected] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    for port in [DISCARD_PORT, 53, 53, DISCARD_PORT] {
        unconnected.send_to(b"x", ("127.0.0.1", port)).unwrap();
    }
    let send = |socket: &UdpSocket, to: Option<&SockaddrIn>| {
        sendmsg(
            socket.as_raw_fd(),
            &[IoSlice::new(b"x")],
            &[],
            MsgFlags::empty(),
            to,
        )
    };
    send(&unconnected, Some(&SockaddrIn::new(127, 0, 0, 1, 53))).unwrap();
    for port in [DISCARD_PORT, 53] {
        connected.connect(("127.0.0.1", port)).unwrap();
        connected.send(b"x").ok();
        send(&connected, None).ok();
        TcpStream::connect(("127.0.0.1", port)).unwrap_err();
    }
}

/// Makes syscalls with various modes, requests and commands, so that rules on numeric arguments
/// have events to match. Most of the calls fail, but still produce events.
fn use_numeric_arguments(directory: &Path) {
    for mode in [0o600, 0o644, 0o755, 0o4755, 0o2700] {
        fs::set_permissions(directory.join("hard"), fs::Permissions::from_mode(mode)).unwrap();
        let path = c_string(directory.join("hard"));
        call(libc::SYS_fchmodat, &[AT_FDCWD, ptr(&path), mode as usize]);
    }

    let missing_pid = 0x7fff_fff0;
    let unknown_request = 777;
    for request in [
        libc::PTRACE_PEEKDATA,
        libc::PTRACE_ATTACH,
        libc::PTRACE_SEIZE,
        libc::PTRACE_CONT,
        unknown_request,
    ] {
        call(libc::SYS_ptrace, &[request as usize, missing_pid, 0, 0]);
    }

    // The commands are BPF_MAP_CREATE, BPF_PROG_LOAD, BPF_PROG_DETACH and an unknown one.
    for command in [0, 5, 9, 70] {
        call(libc::SYS_bpf, &[command, 0, 0]);
    }

    call(libc::SYS_kill, &[missing_pid, 0]);
    call(libc::SYS_unshare, &[0]);
    call(
        numbers::SYS_rename,
        &[
            ptr(&c_string(directory.join("absent"))),
            ptr(&c_string("/etc/absent")),
        ],
    );
}

/// Filenames for random file trees. The last one is too long to be stored inline in a dentry.
const NAMES: [&str; 7] = [
    "a",
    "key",
    ".ssh",
    "shadow",
    "plain",
    "notes.txt",
    "a-name-that-is-longer-than-32-bytes.key",
];

/// Runs the `random tree` workload. For each line on stdin, builds a new file tree through random
/// changes and opens random paths in it. The mounts are private to this process.
pub(crate) fn random_tree(directory: &Path) {
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_REC | MsFlags::MS_PRIVATE,
        None::<&str>,
    )
    .unwrap();

    // Generates a relative path with up to `parts_max` components.
    let path = |parts: Vec<&'static str>, parts_max| {
        prop::collection::vec(prop::sample::select(parts), 1..=parts_max)
            .prop_map(|parts| parts.join("/"))
    };
    // `path_with_dots` may escape the tree through `..`, so it is only opened for reading.
    let path_with_dots = path([&NAMES[..], &[".", "./", ".."]].concat(), 3);
    // Each step is (change kind, source, target, path to open).
    let steps = prop::collection::vec(
        (
            0..10,
            path(NAMES.into(), 2),
            path(NAMES.into(), 2),
            path_with_dots,
        ),
        150,
    );

    let mut runner = TestRunner::default();
    for (round, _) in std::io::stdin().lock().lines().enumerate() {
        let root = directory.join(round.to_string());
        fs::create_dir(&root).unwrap();
        std::env::set_current_dir(&root).unwrap();
        for (kind, from, to, path_with_dots) in steps.new_tree(&mut runner).unwrap().current() {
            // Most random changes fail.
            drop(change_tree(kind, &root.join(from), &root.join(&to)));

            // Open both paths in absolute and relative form.
            for path in [
                root.join(&path_with_dots),
                root.join(&to),
                path_with_dots.into(),
                to.into(),
            ] {
                drop(fs::File::open(path));
            }
        }

        call(libc::SYS_chdir, &[ptr(&c_string(END_MARKER))]);
    }
}

/// Applies one change to a file tree. `kind` is a random number from 0 to 9. Creating a directory
/// and creating a file are each twice as likely as any other change.
fn change_tree(kind: i32, from: &Path, to: &Path) -> std::io::Result<()> {
    match kind {
        0 | 1 => fs::create_dir_all(to),
        2 | 3 => fs::write(to, ""),
        4 => fs::hard_link(from, to),
        5 => symlink(from, to),
        6 => fs::rename(from, to),
        7 => std::env::set_current_dir(to),
        8 => Ok(mount(
            Some(from),
            to,
            None::<&str>,
            MsFlags::MS_BIND,
            None::<&str>,
        )?),
        _ => {
            let layers = format!("lowerdir={}:{}", from.display(), to.display());
            Ok(mount(
                Some("overlay"),
                to,
                Some("overlay"),
                MsFlags::empty(),
                Some(&*layers),
            )?)
        }
    }
}

/// Simulates a container escape: a process in its own mount namespace runs a command in the host's
/// mount namespace.
pub(crate) fn escape_container(_: &Path) {
    let host_namespace = fs::File::open("/proc/self/ns/mnt").unwrap();
    let host_mounts = format!(
        "--mount=/proc/{}/fd/{}",
        std::process::id(),
        host_namespace.as_raw_fd()
    );
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    for _ in std::io::stdin().lock().lines() {
        let read_twice = format!("cat {ORDINARY_FILE} && cat {ORDINARY_FILE}");
        let arguments = [&host_mounts, "sh", "-c", &read_twice];
        let output = Command::new("nsenter").args(arguments).output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        call(libc::SYS_chdir, &[ptr(&c_string(END_MARKER))]);
    }
}

/// A sensor with its own detector.
struct Sensor {
    source: KernelSource,
    enricher: Option<Enricher>,
    detector: Option<Detector>,
}

impl Sensor {
    fn open(workload: &Workload, kernel_filtering: bool) -> Self {
        let mut host = LinuxHost::new();
        let snapshot = host.snapshot().unwrap();
        let options = Options {
            process_tree: Some(workload.pid()),
            ..Options::default()
        };
        let options = (
            options,
            KernelOptions {
                kernel_filtering,
                syscalls: RequiredSyscalls::for_process_table(),
                ..workload.options()
            },
        );
        let source = KernelSource::open(&options.1).unwrap();
        Self {
            source,
            enricher: Some(Enricher::new(&snapshot, Box::new(host), options.0)),
            detector: None,
        }
    }

    /// Replaces the rules the same way the agent does.
    fn set_rules(&mut self, rules: RuleSet) {
        match (&mut self.detector, self.enricher.take()) {
            (Some(detector), _) => detector.replace_rules(rules, Enforcement::IMMEDIATE),
            (slot, Some(enricher)) => *slot = Some(Detector::new(enricher, rules, context())),
            (None, None) => unreachable!("the enricher is taken by the first detector"),
        }
        let syscalls = self.detector.as_ref().unwrap().required_syscalls();
        self.source.set_syscalls(&syscalls).unwrap();
    }

    /// Returns the alerts from one round.
    fn alerts(&mut self) -> Vec<String> {
        let events = drain_until(&mut self.source, |all| all.iter().any(is_end_marker));
        self.detector
            .as_mut()
            .unwrap()
            .handle(&events)
            .iter()
            .map(format_alert)
            .collect()
    }

    fn filtered_syscalls(&mut self) -> FilteredSyscalls {
        let drops = self.source.drops();
        assert_eq!(drops.undelivered(), 0, "events were dropped");
        drops.filtered
    }
}

fn is_end_marker(kernel_event: &KernelEvent) -> bool {
    matches!(&kernel_event.data, KernelEventData::Path(call) if *call.first.raw == *END_MARKER)
}

/// Formats an alert without its `evt.time*` and `correlation.*` fields, because timestamps differ
/// between the sensors.
fn format_alert(alert: &Alert) -> String {
    let fields = alert
        .fields
        .iter()
        .filter(|(name, _)| !name.starts_with("evt.time") && !name.starts_with("correlation."));
    let fields: Vec<String> = fields
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    format!("{}: {}", alert.rule, fields.join(" "))
}

fn context() -> OutputContext {
    let time_zone = jiff::tz::TimeZone::UTC;
    OutputContext {
        time_format: TimeFormat::Iso8601,
        ..OutputContext::new("node".into(), time_zone)
    }
}

fn load(files: &[RuleFile]) -> RuleSet {
    let options = LoadOptions {
        matching: Matching::All,
        append_output: false,
        ..LoadOptions::default()
    };
    let (rules, report) = RuleSet::load(files, &options);
    assert!(report.is_ok(), "{report}");
    rules
}

/// Runs one workload round per rule set, and asserts that the alerts are the same with and without
/// kernel filtering. Returns the alert count and the filtered syscall counts.
fn assert_same_alerts(
    name: &str,
    mut workload: Workload,
    rule_sets: impl Iterator<Item = Vec<RuleFile>>,
) -> (usize, FilteredSyscalls) {
    let [mut filtered, mut unfiltered] =
        [true, false].map(|kernel_filtering| Sensor::open(&workload, kernel_filtering));

    workload.send("go\n");
    let mut alert_count = 0;
    for files in rule_sets {
        let rules = load(&files);
        unfiltered.set_rules(rules.clone());
        filtered.set_rules(rules);

        // Start the next round.
        workload.send("\n");
        let (expected, actual) = (unfiltered.alerts(), filtered.alerts());
        let missing: Vec<&String> = expected
            .iter()
            .filter(|alert| !actual.contains(alert))
            .collect();

        // On failure, print the rule files unless they are long.
        let rule_sources: Vec<&str> = files
            .iter()
            .filter(|file| file.text.len() < 4_000)
            .map(|file| &*file.text)
            .collect();
        assert_eq!(
            actual.len(),
            expected.len(),
            "{name}: filtering suppressed {missing:#?} with these rules:\n{}",
            rule_sources.join("\n")
        );
        assert!(
            missing.is_empty(),
            "{name}: filtering suppressed {missing:#?} with these rules:\n{}",
            rule_sources.join("\n")
        );
        alert_count += expected.len();
    }

    assert_eq!(
        unfiltered.filtered_syscalls(),
        FilteredSyscalls::default(),
        "events were filtered even though filtering is disabled"
    );
    let syscalls = filtered.filtered_syscalls();
    workload.finish();
    eprintln!("{name}: {alert_count} alerts, filtered {syscalls:?}");
    (alert_count, syscalls)
}

#[test]
fn official_rules_have_the_same_alerts_with_kernel_filtering() {
    const NAME: &str = "official_rules_have_the_same_alerts_with_kernel_filtering";
    let dir = std::env::var_os("TIERCEL_COMPAT_DIR").map(|dir| Path::new(&dir).join("rules"));
    let Some(dir) = dir.filter(|dir| dir.is_dir()) else {
        return skip(format!(
            "{NAME}: TIERCEL_COMPAT_DIR has no rules; run `make compat-data`"
        ));
    };
    let read = |name: &str| RuleFile {
        name: name.to_owned(),
        text: fs::read_to_string(dir.join(name)).unwrap(),
    };
    let files = [
        "falco_rules.yaml",
        "falco-incubating_rules.yaml",
        "falco-sandbox_rules.yaml",
    ]
    .map(read);
    let Some(workload) = Workload::start(SCENARIO) else {
        return;
    };

    // Check the stable rules alone, then all files together.
    let (count, filtered) = assert_same_alerts(
        NAME,
        workload,
        [files[..1].to_vec(), files.to_vec()].into_iter(),
    );

    // The comparison is only meaningful if there were alerts and the kernel filtered syscalls both
    // by argument value and by path.
    assert!(count > 0, "no rule matches the workload");
    assert!(filtered.values > 0 && filtered.path > 0, "{filtered:?}");
}

/// The built-in rules must let the kernel filter syscalls by path. A single rule with a path
/// condition that the kernel can't evaluate could prevent this.
#[test]
fn builtin_rules_allow_filtering_by_path() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../detection/rules");
    // Emulated machines only have the installed rules.
    let entries = fs::read_dir(directory)
        .or_else(|_| fs::read_dir("/etc/tiercel/rules.d"))
        .unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "yaml")
    });
    paths.sort();
    let read = |path: &PathBuf| RuleFile {
        name: path.display().to_string(),
        text: fs::read_to_string(path).unwrap(),
    };
    let Some(workload) = Workload::start(SCENARIO) else {
        return;
    };

    let (count, filtered) = assert_same_alerts(
        "built-in rules",
        workload,
        std::iter::once(paths.iter().map(read).collect()),
    );
    assert!(
        count > 0 && filtered.path > 0,
        "{count} alerts, {filtered:?}"
    );
}

#[test]
fn correlations_have_the_same_alerts_with_kernel_filtering() {
    // A sequence, a distinct count and an unordered correlation. The workload completes all three.
    let steps = [
        "steps: [{condition: evt.type = openat and fd.name = /etc/passwd}, {condition: evt.type = connect and fd.sport = 53}]",
        "steps: [{condition: evt.type = openat and fd.filename = shadow, count: 3, distinct: [fd.nameraw]}]",
        "ordered: false, steps: [{condition: evt.type = bpf and evt.arg.cmd = BPF_PROG_LOAD}, {condition: evt.type = openat and fd.name contains /.ssh/}]",
    ];
    for steps in steps {
        let text = format!(
            "- {{correlation: c, desc: d, output: '%step1.fd.name', priority: INFO, within: 1h, by: [proc.pid], {steps}}}"
        );
        let Some(workload) = Workload::start(SCENARIO) else {
            return;
        };

        // The comparison is only meaningful if there were alerts and the kernel filtered syscalls
        // by path.
        let (count, filtered) = assert_same_alerts(
            steps,
            workload,
            std::iter::once(vec![RuleFile {
                name: "c.yaml".to_owned(),
                text,
            }]),
        );
        assert!(
            count > 0 && filtered.path > 0,
            "{steps}: {count} alerts, {filtered:?}"
        );
    }
}

#[test]
fn random_rules_have_the_same_alerts_with_kernel_filtering() {
    let sets = std::env::var("TIERCEL_RANDOM_RULES")
        .map_or(RANDOM_RULE_SETS, |text| text.parse().unwrap());
    let mut runner = TestRunner::default();
    let files = (0..sets).map(|_| {
        let conditions = prop::collection::vec(condition(), RULES_PER_SET)
            .new_tree(&mut runner)
            .unwrap()
            .current();
        vec![RuleFile {
            name: "random.yaml".to_owned(),
            text: rules_for(&conditions),
        }]
    });
    let Some(workload) = Workload::start(SCENARIO) else {
        return;
    };
    let (count, filtered) = assert_same_alerts("random rules", workload, files);
    assert!(
        count > 0 && filtered.values > 0,
        "{count} alerts, {filtered:?}"
    );
}

/// In each round, the workload builds a random tree of files, links and mounts from the names in
/// the conditions, and opens random paths in it. The kernel's path filters must never discard an
/// open that matches a rule.
#[test]
fn random_trees_have_the_same_alerts_with_kernel_filtering() {
    const CONDITIONS: [&str; 10] = [
        "fd.name contains /a/",
        "fd.name endswith /key",
        "fd.name contains .ssh/shadow",
        "fd.name contains plain/a",
        "fd.name glob \"*/.ssh/*\"",
        "fd.name glob \"*/[a-k]*.key\"",
        "fd.filename in (shadow, notes.txt)",
        "fd.name endswith bytes.key",
        "fd.nameraw contains ../",
        "fd.nameraw contains ./key",
    ];

    // Each round uses a new random tree and a single rule with the next condition.
    let rounds = std::env::var("TIERCEL_RANDOM_RULES")
        .map_or(2 * CONDITIONS.len(), |text| text.parse().unwrap());
    let files = CONDITIONS.iter().cycle().take(rounds).map(|condition| {
        let text = rules_for(&[format!("evt.type in (open, openat) and {condition}")]);
        vec![RuleFile {
            name: "trees.yaml".to_owned(),
            text,
        }]
    });
    let Some(workload) = Workload::start("random tree") else {
        return;
    };

    let (count, filtered) = assert_same_alerts("random trees", workload, files);

    // Expect more than one alert per round on average. Only 300 of a round's 600 opens use absolute
    // paths, so filtering more than 330 shows that relative paths are filtered too.
    assert!(
        count > rounds && filtered.path > 330 * rounds as u64,
        "{count} alerts, {filtered:?}"
    );
}

#[test]
fn sockets_on_other_ports_are_filtered() {
    let condition =
        format!("evt.type in (connect, bind, listen, accept4) and fd.sport = {DISCARD_PORT}");
    check_filtered("ports", &condition, 2);
}

#[test]
fn duplicated_sockets_keep_connection_name() {
    let Some(workload) = Workload::start(SCENARIO) else {
        return;
    };
    let conditions = [
        format!("evt.type = connect and fd.sport = {DISCARD_PORT}"),
        format!("evt.type = {} and fd.num = 50", native_name("dup2")),
    ];
    let rules = vec![RuleFile {
        name: "duplicates.yaml".to_owned(),
        text: rules_for(&conditions),
    }];
    // The kernel chooses the ports, so only the connect event shows which end is the server.
    let (count, _) = assert_same_alerts(
        "duplicated sockets",
        workload,
        std::iter::repeat_n(rules, 10),
    );
    assert!(count >= 10, "{count} alerts");
}

#[test]
fn transfers_without_a_new_peer_are_filtered() {
    check_filtered(
        "new peers",
        "evt.type in (sendto, sendmsg) and fd.name_changed = true",
        4,
    );
}

/// Asserts that `condition` triggers exactly `expected_alerts` alerts and that the kernel filters
/// some syscalls by argument value.
#[track_caller]
fn check_filtered(name: &str, condition: &str, expected_alerts: usize) {
    let Some(workload) = Workload::start(SCENARIO) else {
        return;
    };
    let rules = vec![RuleFile {
        name: "sockets.yaml".to_owned(),
        text: rules_for(&[condition.to_owned()]),
    }];
    let (count, filtered) = assert_same_alerts(name, workload, std::iter::once(rules));
    assert!(
        count == expected_alerts && filtered.values > 0,
        "{count} alerts, {filtered:?}"
    );
}

#[test]
fn processes_that_left_a_container_are_not_filtered() {
    let Some(workload) = Workload::start("leave a container") else {
        return;
    };
    let Some(cgroup) = Cgroup::create(&format!("docker-{}.scope", "5a".repeat(32))) else {
        skip("processes_that_left_a_container_are_not_filtered: no writable cgroup2 mount");
        return workload.finish();
    };
    cgroup.add(workload.pid());
    let text = rules_for(&[format!(
        "evt.type in (open, openat) and fd.name = {ORDINARY_FILE} and container.id != host"
    )]);
    let files = vec![RuleFile {
        name: "left.yaml".to_owned(),
        text,
    }];
    let (count, _) = assert_same_alerts(
        "process outside its container",
        workload,
        std::iter::once(files),
    );
    assert_eq!(count, 2);
}

fn rules_for(conditions: &[String]) -> String {
    let rule = |(number, condition): (usize, &String)| {
        let output = "%evt.type %evt.rawres %fd.name %fd.nameraw %evt.args";
        format!(
            "- {{rule: r{number}, desc: x, priority: INFO, output: '{output}', condition: '{condition}'}}\n"
        )
    };
    conditions.iter().enumerate().map(rule).collect()
}

fn pick(items: &'static [&'static str]) -> prop::sample::Select<&'static str> {
    prop::sample::select(items)
}

/// Generates a random comparison that the kernel filters support, using values that occur in the
/// workload.
fn comparison() -> impl Strategy<Value = String> {
    let path = pick(&["fd.name", "fd.nameraw", "fd.directory", "fd.filename"]);
    let operator = pick(&["=", "!=", "startswith", "endswith", "contains"]);
    let part = pick(&[
        "/etc/passwd",
        "/etc",
        "/dev/null",
        "shadow",
        "inner",
        "../",
        ".ssh/id",
        "/proc/self/environ",
        "a",
        "absent",
    ]);
    let number = pick(&["evt.rawres", "fd.num", "user.uid"]);
    let relation = pick(&["=", "!=", "<", ">="]);
    let limit = pick(&["0", "1", "50", "1000"]);
    let others = pick(&[
        "evt.is_open_read = true",
        "evt.is_open_write = true",
        "evt.is_open_create = true",
        "evt.is_open_truncate = true",
        "evt.is_open_exec = false",
        "evt.failed = true",
        "evt.res = SUCCESS",
        "evt.res in (ENOENT, EEXIST)",
        "evt.arg.flags contains O_DIRECTORY",
        "evt.arg.flags contains O_CREAT",
        "evt.arg.mode contains S_ISUID",
        "evt.arg.request contains PTRACE_ATTACH",
        "evt.arg.cmd contains BPF_PROG",
        "evt.arg.domain contains AF_INET",
        "fd.typechar = f",
        "fd.type = directory",
        "fd.type in (ipv4, ipv6)",
        "fd.l4proto = tcp",
        "fd.name_changed = true",
        "fd.sport = 9",
        "fd.port < 1024",
        "fd.rport in (9, 443)",
        "container.id != host",
        "container.id = host",
    ]);

    prop_oneof![
        3 => (path, operator, part).prop_map(|(field, operator, text)| format!("{field} {operator} \"{text}\"")),
        1 => (number, relation, limit).prop_map(|(field, relation, limit)| format!("{field} {relation} {limit}")),
        4 => others.prop_map(str::to_owned),
    ]
}

/// Generates a random condition. It always restricts the event type, because an unrestricted
/// condition would disable filtering for every syscall.
fn condition() -> impl Strategy<Value = String> {
    let kinds = pick(&[
        "evt.type in (open, openat, openat2)",
        "evt.type = openat",
        "evt.type in (chmod, fchmodat)",
        "evt.type in (connect, accept4, socket, sendto)",
        "evt.type in (connect, bind, listen, accept4)",
        "evt.type in (sendto, sendmsg)",
        "evt.type in (dup, dup2, dup3)",
        "evt.type in (ptrace, bpf, kill, rename, renameat)",
    ]);
    let expression = comparison().prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            3 => prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join(" and "))),
            2 => prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join(" or "))),
            1 => inner.prop_map(|part| format!("not ({part})")),
        ]
    });
    (kinds, expression).prop_map(|(kinds, tests)| format!("{kinds} and {tests}"))
}
