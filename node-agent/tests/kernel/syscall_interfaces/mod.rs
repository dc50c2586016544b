//! System calls through every interface: the events are equal except for `evt.via`.

#[cfg(target_arch = "aarch64")]
mod arm32;
mod compat;
mod interface;
mod ring;
mod steps;

use std::collections::BTreeMap;
use std::io::Write;

use regex::Regex;
use tiercel_agent_capture::kernel_event::{Entry, KernelEvent};
use tiercel_agent_capture::{KernelSource, RequiredSyscalls};
use tiercel_agent_enrich::{Enricher, LinuxHost, Options};
use tiercel_detection::event::{Event, SyscallInterface};
use tiercel_detection::field::EventView;
use tiercel_detection::output::Format;
use tiercel_detection::{OutputContext, TimeFormat};

use crate::harness::{Captured, Workload, capture_with, skip};
use crate::numbers::native_name;

pub(crate) use steps::{evade, perform};

/// The compared fields. Descriptors are equal because each run opens the same files.
const TEXT: &str =
    "*%evt.type res=%evt.res args=(%evt.args) fd=%fd.name type=%fd.type vpid=%proc.vpid";

/// The interfaces with the expected values of their events.
const INTERFACES: [(&str, Entry, SyscallInterface); 4] = [
    ("syscall", Entry::Syscall, SyscallInterface::Syscall),
    ("compat", Entry::Compat, SyscallInterface::Compat),
    ("io_uring", Entry::IoUring, SyscallInterface::IoUring),
    ("io_uring polled", Entry::IoUring, SyscallInterface::IoUring),
];

/// The events of one interface by step.
type Table = BTreeMap<usize, String>;

pub(crate) fn context() -> OutputContext {
    OutputContext {
        time_format: TimeFormat::Iso8601,
        ..OutputContext::new("node".into(), jiff::tz::TimeZone::UTC)
    }
}

/// Runs a scenario and returns its enriched events.
pub(crate) fn capture_events(scenario: &str) -> Option<(Captured, Vec<(Entry, Event)>)> {
    let workload = Workload::start(scenario)?;
    let mut host = LinuxHost::new();
    let snapshot = host.snapshot().unwrap();
    let mut enricher = Enricher::new(&snapshot, Box::new(host), Options::default());
    let source = KernelSource::open(&workload.options()).unwrap();
    let captured = capture_with(workload, source);
    let event = |event: &KernelEvent| Some((event.entry, enricher.handle(event)?));
    let events = captured.events.iter().filter_map(event).collect();
    Some((captured, events))
}

/// Replaces values that differ between runs: directories, ports, inodes, kernel addresses and
/// process IDs.
fn normalize(text: &str, captured: &Captured) -> String {
    // Only whole numbers: soon after boot, process IDs are short and may be part of other numbers.
    let pid = format!(r"\b{}\b", captured.pid);
    let replacements = [
        (pid.as_str(), "PID"),
        (r"(127\.0\.0\.1|0\.0\.0\.0):[0-9]{4,5}", "$1:PORT"),
        (r"ino=[0-9]+", "ino=INODE"),
        (r"0x[0-9a-f]{8,}|\b[0-9a-f]{16}\b", "ADDRESS"),
        (r"(addr|data)=[0-9A-F]{6,}", "$1=NUMBER"),
    ];
    replacements
        .iter()
        .fold(captured.short(text), |text, (pattern, by)| {
            Regex::new(pattern).unwrap().replace_all(&text, *by).into()
        })
}

fn line(event: &Event, captured: &Captured) -> String {
    let context = context();
    let filled = Format::parse(TEXT)
        .unwrap()
        .render(&EventView::new(event, &context))
        .unwrap();
    normalize(&filled.text, captured)
}

/// Runs all steps through an interface. An open of `step-N` precedes each step.
fn table(interface: &str, entry: Entry, via: SyscallInterface) -> Option<Table> {
    let (captured, events) = capture_events(&format!("interface {interface}"))?;
    let mut table = Table::new();
    let mut step = None;
    for (from, event) in &events {
        let name = event.fd.as_ref().map_or("", |fd| &*fd.name);
        if let Some(number) = name
            .rsplit_once("/step-")
            .and_then(|(_, number)| number.parse().ok())
        {
            step = Some(number);
        } else if let (Some(step), true) = (step, *from == entry) {
            assert_eq!(event.via, via, "step {step} of {interface}");
            table.entry(step).or_insert_with(|| line(event, &captured));
        }
    }
    Some(table)
}

/// A program can make a system call natively, as a 32-bit call, or through `io_uring`. Rules must
/// see the same event in each case. A step is one system call with fixed arguments.
#[test]
fn events_are_equal_through_every_interface() {
    // Run the same steps through each interface. A table maps the number of each step to its event
    // as text; `entry` and `via` are how the events must name the interface. The events of the
    // native system calls are the reference.
    let tables: Vec<Option<Table>> = INTERFACES
        .iter()
        .map(|(interface, entry, via)| table(interface, *entry, *via))
        .collect();
    let [Some(native), others @ ..] = tables.as_slice() else {
        return;
    };

    // The printed matrix has a row for each step and a column for each interface. `-` means that
    // the interface does not have this call, and `older form` that it has, for example, `open`
    // where the native call is `openat`. Only results in capitals fail the test.
    let mut matrix = format!("{:20}", "");
    INTERFACES
        .iter()
        .for_each(|(interface, ..)| matrix += &format!("{interface:17}"));

    let mut differences = Vec::new();
    for (number, name, supporting_interfaces) in steps::list() {
        let expected = native.get(&number);
        matrix += &format!(
            "\n{name:20}{:17}",
            if expected.is_some() {
                "captured"
            } else {
                "MISSING"
            }
        );
        differences.extend(
            expected
                .is_none()
                .then(|| format!("{name}: no event of the system call")),
        );

        for (index, table) in others.iter().enumerate() {
            // `others` begins after the native interface.
            let (interface, ..) = INTERFACES[index + 1];
            let found = table.as_ref().and_then(|table| table.get(&number));
            let result = match found {
                _ if !supporting_interfaces.contains(&interface) => "-",
                None => "MISSING",
                Some(text) if Some(text) == expected => "same",
                Some(text) if expected.is_some_and(|native| is_older_form(name, text, native)) => {
                    "older form"
                }
                Some(_) => "DIFFERENT",
            };
            matrix += &format!("{result:17}");
            if result == "MISSING" || result == "DIFFERENT" {
                differences.push(format!(
                    "{name} by {interface}:\n  {expected:?}\n  {found:?}"
                ));
            }
        }
    }

    print(&matrix);
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Returns whether `event` is an old system call with the same effect as `native_event`, which is
/// its successor. For example, arm64 offers `open` only to 32-bit programs, and `openat` to native
/// ones. `name` is the name of the old call.
fn is_older_form(name: &str, event: &str, native_event: &str) -> bool {
    // The descriptor is compared only if the call returns one. In the other native calls, it is the
    // directory argument, which the old calls do not have.
    let returns_descriptor = ["open", "creat", "dup2"].contains(&name);

    // An event reads `NAME res=RESULT args=(ARGUMENTS) fd=DESCRIPTOR`. Its effect consists of the
    // result, the paths below the workload's directory `$D`, and the returned descriptor.
    let effect = |text: &str, name: &str| {
        let (result, rest) = text
            .strip_prefix(name)?
            .strip_prefix(" res=")?
            .split_once(" args=(")?;
        let paths: Vec<_> = Regex::new(r"\$D[\w/]*")
            .unwrap()
            .find_iter(rest)
            .map(|path| path.as_str())
            .collect();
        Some(format!(
            "{result} {paths:?} {}",
            if returns_descriptor {
                rest.rsplit_once(") fd=")?.1
            } else {
                ""
            }
        ))
    };

    // `native_name` returns the successor of a call that this architecture lacks, and otherwise the
    // same name.
    name != native_name(name)
        && effect(event, name)
            .is_some_and(|old_effect| Some(old_effect) == effect(native_event, native_name(name)))
}

/// On arm64, the exec of a 32-bit program returns in 32-bit mode, but with the 64-bit number of
/// `execve`. In the 32-bit table, that number means `fcntl64`, which must not be reported.
#[cfg(target_arch = "aarch64")]
#[test]
fn exec_of_a_32_bit_program_is_no_call_of_this_program() {
    let Some((captured, events)) = capture_events("interface compat") else {
        return;
    };
    let (_, first) = events
        .iter()
        .find(|(entry, _)| *entry == Entry::Compat)
        .unwrap();
    assert!(
        line(first, &captured).contains("$D/step-0"),
        "{}",
        line(first, &captured)
    );
}

#[expect(
    clippy::explicit_write,
    reason = "eprintln is captured and shown only when a test fails"
)]
fn print(matrix: &str) {
    writeln!(std::io::stderr(), "{matrix}").unwrap();
}

/// Each captured system call is a step, or is listed in [`steps::TESTED_ELSEWHERE`].
#[test]
fn every_captured_syscall_is_tested() {
    let steps: Vec<&str> = steps::list().into_iter().map(|(_, name, _)| name).collect();
    let all = RequiredSyscalls::all();
    let untested: Vec<&str> = (0..u16::MAX)
        .filter(|number| all.contains(*number))
        .map(|number| crate::harness::call_name(number.into()))
        .filter(|name| !steps.contains(name) && !steps::TESTED_ELSEWHERE.contains(name))
        .filter(|name| cfg!(target_arch = "x86_64") || !["iopl", "ioperm"].contains(name))
        .collect();
    assert!(untested.is_empty(), "{untested:?}");
}

/// The workload, the function `evade`, uses `io_uring` in ways that could hide a request. Each
/// request must be an event. Each event is formatted as a line
/// `CALL res=RESULT args=(...) fd=PATH`, in which `$D` stands for the directory of the workload.
#[test]
fn io_uring_requests_cannot_hide_from_the_sensor() {
    let Some((captured, events)) = capture_events("io_uring evasions") else {
        return;
    };
    let lines: Vec<String> = events
        .iter()
        .filter(|(entry, _)| *entry == Entry::IoUring)
        .map(|(_, event)| line(event, &captured))
        .collect();
    if lines.is_empty() {
        return skip("io_uring evasions: io_uring is disabled");
    }
    let count = |part: &str| lines.iter().filter(|line| line.contains(part)).count();
    let text = lines.join("\n");

    // A request that posts no completion is reported.
    assert_eq!(
        count("unlinkat res=SUCCESS args=(res=0 dirfd=-100(AT_FDCWD) name=$D/silent"),
        1,
        "{text}"
    );

    // All 40 requests are reported although their completions overflow the queue.
    assert_eq!(
        count("mkdirat res=SUCCESS args=(res=0 dirfd=-100(AT_FDCWD) path=$D/overflow"),
        40,
        "{text}"
    );

    // One request accepts two connections.
    assert_eq!(
        count("accept4 res=SUCCESS"),
        2,
        "each completion of a request is an event:\n{text}"
    );

    // The workload opens `link`, which points to `secret`, into a slot of the ring. The file has no
    // descriptor, but must be known: `dev=0` would mean an unknown file.
    let slot = lines
        .iter()
        .find(|line| line.starts_with("openat ") && line.contains("link"))
        .unwrap();
    assert!(
        !slot.contains("dev=0 "),
        "the opened file is reported:\n{slot}"
    );

    // A file that is closed before the completion of its open is known too.
    let brief = lines.iter().find(|line| line.contains("$D/brief")).unwrap();
    assert!(
        brief.starts_with("openat res=SUCCESS") && !brief.contains("dev=0 "),
        "{brief}"
    );

    // If the kernel lets the workload forge a completion with ENOENT, the real success of the open
    // must be reported as well. The arguments of `post_completion` do not matter here: `supports`
    // tests only the kind of request.
    if ring::Ring::plain().is_some_and(|ring| ring.supports(&ring.post_completion(0, 0))) {
        assert_eq!(
            count("openat res=ENOENT"),
            1,
            "a forged completion is not trusted:\n{text}"
        );
        assert!(
            lines
                .iter()
                .any(|line| line.starts_with("openat res=SUCCESS") && line.contains("$D/forged")),
            "{text}"
        );
    }

    // Giving the file in the slot a descriptor is reported as `dup`. This operation,
    // FIXED_FD_INSTALL, exists since kernel 6.8.
    let installs = ring::Ring::plain().is_some_and(|ring| ring.supports(&ring::Ring::install(1)));
    let installed = lines
        .iter()
        .filter(|line| line.starts_with("dup ") && line.contains("fd=$D/secret"))
        .count();
    assert_eq!(
        (count("dup res="), installed),
        (usize::from(installs), usize::from(installs)),
        "{text}"
    );

    // A request with a very long path is reported.
    assert_eq!(count("$D/long/"), 1, "{text}");
}
