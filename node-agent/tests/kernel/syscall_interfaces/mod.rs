//! Tests that every syscall interface (native, 32-bit and `io_uring`) produces identical events,
//! except for `evt.via`.
//!
//! The workload runs the same steps through each interface. A step is one system call with fixed
//! arguments.

#[cfg(target_arch = "aarch64")]
mod arm32;
mod compat;
mod interface;
mod ring;
mod steps;

use std::collections::BTreeMap;
use std::io::Write;

use regex::Regex;
use tiercel_agent_capture::kernel_event::{EntryPoint, KernelEvent};
use tiercel_agent_capture::{KernelSource, RequiredSyscalls};
use tiercel_agent_enrich::{Enricher, LinuxHost, Options};
use tiercel_alert::Alert;
use tiercel_detection::event::{Event, SyscallInterface};
use tiercel_detection::field::EventView;
use tiercel_detection::output::Format;
use tiercel_detection::{OutputContext, TimeFormat};

use crate::harness::{CapturedRun, Workload, capture_with, skip};
use crate::numbers::native_name;

pub(crate) use compat::Compat;
#[cfg(target_arch = "x86_64")]
pub(crate) use compat::int80;
pub(crate) use interface::{Argument, Interface, Native, Step};
pub(crate) use ring::Ring;
pub(crate) use steps::{evade, perform};

/// The fields to compare. File descriptors match because each run opens the same files.
const EVENT_FORMAT: &str =
    "*%evt.type res=%evt.res args=(%evt.args) fd=%fd.name type=%fd.type vpid=%proc.vpid";

/// Each interface and the values that identify it in events.
const INTERFACES: [(&str, EntryPoint, SyscallInterface); 4] = [
    ("syscall", EntryPoint::Syscall, SyscallInterface::Syscall),
    ("compat", EntryPoint::Compat, SyscallInterface::Compat),
    ("io_uring", EntryPoint::IoUring, SyscallInterface::IoUring),
    (
        "io_uring polled",
        EntryPoint::IoUring,
        SyscallInterface::IoUring,
    ),
];

/// One interface's rendered events, by step number.
type StepEvents = BTreeMap<usize, String>;

pub(crate) fn context() -> OutputContext {
    OutputContext {
        time_format: TimeFormat::Iso8601,
        ..OutputContext::new("node".into(), jiff::tz::TimeZone::UTC)
    }
}

/// Runs a scenario and returns its enriched events.
pub(crate) fn capture_events(scenario: &str) -> Option<(CapturedRun, Vec<(EntryPoint, Event)>)> {
    let workload = Workload::start(scenario)?;
    let mut host = LinuxHost::new();
    let snapshot = host.snapshot().unwrap();
    let mut enricher = Enricher::new(&snapshot, Box::new(host), Options::default());
    let source = KernelSource::open(&workload.options()).unwrap();
    let captured = capture_with(workload, source);
    let enrich = |event: &KernelEvent| Some((event.entry_point, enricher.handle(event)?));
    let events = captured.events.iter().filter_map(enrich).collect();
    Some((captured, events))
}

/// Replaces values that differ between runs: directories, ports, inodes, kernel addresses and
/// process IDs.
fn normalize(text: &str, captured: &CapturedRun) -> String {
    // Match on word boundaries: shortly after boot, PIDs are small and may appear inside other
    // numbers.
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
        .fold(captured.abbreviate(text), |text, (pattern, replacement)| {
            Regex::new(pattern)
                .unwrap()
                .replace_all(&text, *replacement)
                .into()
        })
}

fn format_event(event: &Event, captured: &CapturedRun) -> String {
    let context = context();
    let rendered = Format::parse(EVENT_FORMAT)
        .unwrap()
        .render(&EventView::new(event, &context))
        .unwrap();
    normalize(&rendered.text, captured)
}

/// Runs all steps through an interface. Each step is preceded by an open of `step-N`.
fn run_steps(interface: &str, entry: EntryPoint, via: SyscallInterface) -> Option<StepEvents> {
    let (captured, events) = capture_events(&format!("interface {interface}"))?;
    let mut step_events = StepEvents::new();
    let mut step = None;
    for (event_entry, event) in &events {
        let name = event.fd.as_ref().map_or("", |fd| &*fd.name);
        if let Some(number) = name
            .rsplit_once("/step-")
            .and_then(|(_, number)| number.parse().ok())
        {
            step = Some(number);
        } else if let (Some(step), true) = (step, *event_entry == entry) {
            assert_eq!(event.via, via, "step {step} via {interface}");
            step_events
                .entry(step)
                .or_insert_with(|| format_event(event, &captured));
        }
    }
    Some(step_events)
}

#[test]
fn events_are_identical_across_interfaces() {
    // The native syscall events are the baseline.
    let events_by_interface: Vec<Option<StepEvents>> = INTERFACES
        .iter()
        .map(|(interface, entry, via)| run_steps(interface, *entry, *via))
        .collect();
    let [Some(native), others @ ..] = events_by_interface.as_slice() else {
        return;
    };

    // The printed matrix has a row per step and a column per interface. `-` means that the
    // interface doesn't support the call. `legacy` means that it uses a legacy variant, such as
    // `open` where the native call is `openat`. Only uppercase results fail the test.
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
                .then(|| format!("{name}: no event for the native syscall")),
        );

        for (index, table) in others.iter().enumerate() {
            // `others` excludes the native interface.
            let (interface, ..) = INTERFACES[index + 1];
            let actual = table.as_ref().and_then(|table| table.get(&number));
            let result = match actual {
                _ if !supporting_interfaces.contains(&interface) => "-",
                None => "MISSING",
                Some(text) if Some(text) == expected => "same",
                Some(text)
                    if expected.is_some_and(|native| is_legacy_equivalent(name, text, native)) =>
                {
                    "legacy"
                }
                Some(_) => "DIFFERENT",
            };
            matrix += &format!("{result:17}");
            if result == "MISSING" || result == "DIFFERENT" {
                differences.push(format!(
                    "{name} via {interface}:\n  {expected:?}\n  {actual:?}"
                ));
            }
        }
    }

    print_matrix(&matrix);
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Returns whether `event`, from the legacy syscall `name`, is equivalent to `native_event`, from
/// its replacement. For example, on arm64 only 32-bit programs have `open`; native programs use
/// `openat`.
fn is_legacy_equivalent(name: &str, event: &str, native_event: &str) -> bool {
    // Only compare the file descriptor if the call returns one. For the other native calls, it is
    // the directory argument, which legacy calls don't take.
    let returns_descriptor = ["open", "creat", "dup2"].contains(&name);

    // Reduce `NAME res=RESULT args=(ARGUMENTS) fd=DESCRIPTOR` to its effect: the result, the paths
    // under `$D` and the returned descriptor.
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

    name != native_name(name)
        && effect(event, name).is_some_and(|legacy_effect| {
            Some(legacy_effect) == effect(native_event, native_name(name))
        })
}

/// On arm64, an `execve` of a 32-bit program returns in 32-bit mode, but keeps its 64-bit syscall
/// number. In the 32-bit syscall table, that number means `fcntl64`. The sensor must not report the
/// exec as that syscall.
#[cfg(target_arch = "aarch64")]
#[test]
fn exec_of_32_bit_program_is_not_reported_as_compat_syscall() {
    let Some((captured, events)) = capture_events("interface compat") else {
        return;
    };
    let (_, first) = events
        .iter()
        .find(|(entry, _)| *entry == EntryPoint::Compat)
        .unwrap();
    assert!(
        format_event(first, &captured).contains("$D/step-0"),
        "{}",
        format_event(first, &captured)
    );
}

#[expect(
    clippy::explicit_write,
    reason = "eprintln is captured and shown only when a test fails"
)]
fn print_matrix(matrix: &str) {
    writeln!(std::io::stderr(), "{matrix}").unwrap();
}

/// Every captured syscall must have a step or be listed in [`steps::TESTED_ELSEWHERE`].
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

/// The workload ([`evade`]) uses `io_uring` in ways that could hide a request. Every request must
/// still produce an event.
#[test]
fn io_uring_requests_cannot_hide_from_the_sensor() {
    let Some((captured, events)) = capture_events("io_uring evasions") else {
        return;
    };
    let lines: Vec<String> = events
        .iter()
        .filter(|(entry, _)| *entry == EntryPoint::IoUring)
        .map(|(_, event)| format_event(event, &captured))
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

    // The kernel never names the file that such a request opened, so the agent must say so.
    let rule = "- {rule: r, desc: d, priority: INFO, condition: evt.type = openat and fd.name = /x, output: o}";
    let alerts = crate::on_demand::detector(rule).handle(&captured.events);
    let is_report =
        |alert: &Alert| alert.output.contains("unknown_file") && alert.output.contains("/unseen");
    assert!(alerts.iter().any(is_report), "{alerts:?}");

    // All 40 requests are reported even though their completions overflow the queue.
    assert_eq!(
        count("mkdirat res=SUCCESS args=(res=0 dirfd=-100(AT_FDCWD) path=$D/overflow"),
        40,
        "{text}"
    );

    // One request accepts two connections.
    assert_eq!(
        count("accept4 res=SUCCESS"),
        2,
        "expected one event per completion:\n{text}"
    );

    // The workload opens `link`, a symlink to `secret`, into a fixed file slot. The file has no
    // descriptor, but must still be identified.
    let is_identified = |line: &str| !line.contains("dev=0 ") && !line.contains("dev=<NA>");
    let fixed_open = lines
        .iter()
        .find(|line| line.starts_with("openat ") && line.contains("link"))
        .unwrap();
    assert!(
        is_identified(fixed_open),
        "the opened file should be identified:\n{fixed_open}"
    );

    // A file that is closed before its open completes is also identified.
    let brief_open = lines.iter().find(|line| line.contains("$D/brief")).unwrap();
    assert!(
        brief_open.starts_with("openat res=SUCCESS") && is_identified(brief_open),
        "{brief_open}"
    );

    // If the kernel lets the workload forge an ENOENT completion, the real, successful open must be
    // reported as well.
    if ring::Ring::plain().is_some_and(|ring| ring.supports(&ring.post_completion(0, 0))) {
        assert_eq!(
            count("openat res=ENOENT"),
            1,
            "expected one event for the forged completion:\n{text}"
        );
        assert!(
            lines
                .iter()
                .any(|line| line.starts_with("openat res=SUCCESS") && line.contains("$D/forged")),
            "{text}"
        );
    }

    // Installing a descriptor for the fixed file is reported as `dup`. FIXED_FD_INSTALL was added
    // in Linux 6.8.
    let supports_install =
        ring::Ring::plain().is_some_and(|ring| ring.supports(&ring::Ring::install(1)));
    let installed = lines
        .iter()
        .filter(|line| line.starts_with("dup ") && line.contains("fd=$D/secret"))
        .count();
    assert_eq!(
        (count("dup res="), installed),
        (usize::from(supports_install), usize::from(supports_install)),
        "{text}"
    );

    // A request with a very long path is reported.
    assert_eq!(count("$D/long/"), 1, "{text}");
}
