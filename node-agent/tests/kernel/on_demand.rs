//! Fields that are read from /proc during evaluation, end to end.

use std::fs;
use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};
use std::sync::Arc;

use tiercel_agent::detect::Detector;
use tiercel_agent_capture::kernel_event::KernelEventData;
use tiercel_agent_capture::{KernelEvent, KernelOptions, KernelSource, RequiredSyscalls, Scope};
use tiercel_agent_enrich::{Enricher, LinuxHost, OnDemandState, Options};
use tiercel_alert::{Alert, FieldValue};
use tiercel_detection::{LoadOptions, OutputContext, RuleFile, RuleSet, TimeFormat};

use crate::harness::{drain_until, missing_requirement, skip};

const RULE: &str = "
- rule: marker opened
  desc: Outputs all fields that are read on demand.
  condition: evt.type in (open, openat) and fd.name endswith /marker and proc.nthreads = 1 and proc.stdin.type = pipe
  output: >
    %proc.fdopencount %proc.fdlimit %proc.fdusage %proc.nthreads %proc.nchilds %proc.vmsize %proc.vmrss %proc.vmswap
    %thread.vmsize %thread.vmrss %thread.pfmajor %thread.pfminor %thread.cpu %proc.stdin.type %proc.stdin.name
    %proc.stdout.type %proc.stderr.type %proc.stderr.name %fd.types %fd.types[7] %evt.reltime %evt.deltatime
  priority: INFO
";

/// Opens the marker twice with a pause in between, writes `ready` and waits until its input is
/// closed.
const SCRIPT: &str = "read -r sign; exec 7</dev/null; : <marker; read -t 0.05 -r none; : <marker; echo ready; read -r end";

/// Creates a detector with these rules.
pub(crate) fn detector(rules: &str) -> Detector {
    let mut host = LinuxHost::new();
    let snapshot = host.snapshot().unwrap();
    let options = Options {
        host_state: Some(Arc::new(OnDemandState::default())),
        ..Options::default()
    };
    let enricher = Enricher::new(&snapshot, Box::new(host), options);
    let files = [RuleFile {
        name: "on_demand.yaml".to_owned(),
        text: rules.to_owned(),
    }];
    let (rules, report) = RuleSet::load(
        &files,
        &LoadOptions {
            append_output: false,
            ..LoadOptions::default()
        },
    );
    assert!(report.is_ok(), "{report}");
    let time_zone = jiff::tz::TimeZone::UTC;
    Detector::new(
        enricher,
        rules,
        OutputContext {
            time_format: TimeFormat::Iso8601,
            ..OutputContext::new("node".into(), time_zone)
        },
    )
}

fn number(alert: &Alert, field: &str) -> f64 {
    value(alert, field)
        .to_string()
        .parse()
        .unwrap_or_else(|_| panic!("{field} is not a number in {alert:?}"))
}

fn value<'a>(alert: &'a Alert, field: &str) -> &'a FieldValue {
    let found = alert.fields.iter().find(|(name, _)| **name == *field);
    &found.unwrap_or_else(|| panic!("no {field} in {alert:?}")).1
}

fn status(pid: u32, key: &str) -> f64 {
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

/// The agent reads some fields from `/proc` only when a rule needs them. This test reads `/proc`
/// itself and compares. `number` and `value` return a field of an alert, and `status` returns a
/// number from `/proc/PID/status`.
#[test]
fn on_demand_fields_match_proc() {
    if let Some(missing_requirement) = missing_requirement() {
        return skip(format!("on-demand fields: {missing_requirement}"));
    }

    // The script opens `marker` twice, 50 ms apart, with `/dev/null` on descriptor 7. Each open is
    // an alert with all fields that the agent reads on demand.
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("marker"), "").unwrap();
    let mut command = Command::new("/bin/bash");
    command
        .args(["-c", SCRIPT])
        .current_dir(&directory)
        .stderr(Stdio::null());
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let pid = child.id();
    let scope = Scope::ProcessTree(pid);
    let options = KernelOptions {
        syscalls: RequiredSyscalls::all(),
        scope,
        ..KernelOptions::default()
    };
    let mut source = KernelSource::open(&options).unwrap();
    let mut detector = detector(RULE);

    // Start the script, and wait for its line `ready`. The script then stays alive, so that the
    // test can compare the alerts with `/proc`.
    child.stdin.as_mut().unwrap().write_all(b"go\n").unwrap();
    child
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut [0; "ready\n".len()])
        .unwrap();
    let marked = |event: &KernelEvent| matches!(&event.data, KernelEventData::Open(open) if open.given.ends_with("marker"));
    let events = drain_until(&mut source, |all| {
        all.iter().filter(|event| marked(event)).count() == 2
    });
    let alerts = detector.handle(&events);
    let [first, second] = &alerts[..] else {
        panic!("{} alerts", alerts.len())
    };

    // Compare the descriptors. `proc.fdusage` is a percentage, rounded to one decimal place.
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count();
    let limit: f64 = nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE)
        .map(|(soft, _)| u32::try_from(soft).unwrap().into())
        .unwrap();
    let open = number(first, "proc.fdopencount");
    assert_eq!(
        (open, number(first, "proc.fdlimit")),
        (f64::from(u32::try_from(descriptors).unwrap()), limit)
    );
    assert!((number(first, "proc.fdusage") - open * 100.0 / limit).abs() < 0.06);

    // Compare threads, memory and CPU. Bash has one thread, and `proc.nchilds` counts the threads
    // besides the main one. Page faults and CPU usage vary, so they only have to be plausible.
    assert_eq!(
        (
            number(first, "proc.nthreads"),
            number(first, "proc.nchilds")
        ),
        (1.0, 0.0)
    );
    for (field, key) in [
        ("proc.vmsize", "VmSize"),
        ("proc.vmrss", "VmRSS"),
        ("proc.vmswap", "VmSwap"),
        ("thread.vmsize", "VmSize"),
        ("thread.vmrss", "VmRSS"),
    ] {
        assert_eq!(number(first, field), status(pid, key), "{field}");
    }
    assert!(number(first, "thread.pfminor") > 50.0 && number(first, "thread.pfmajor") >= 0.0);
    assert!((0.0..=100.0).contains(&number(first, "thread.cpu")));

    // Compare the standard streams: two pipes to this test, and `/dev/null`. `fd.types` lists the
    // distinct types of all descriptors, and `fd.types[7]` the type of descriptor 7.
    let text = |field: &str| value(first, field).to_string();
    assert_eq!(
        [
            text("proc.stdin.type"),
            text("proc.stdout.type"),
            text("proc.stderr.type")
        ],
        ["pipe", "pipe", "file"]
    );
    assert_eq!(text("proc.stderr.name"), "/dev/null");
    assert_eq!(
        text("proc.stdin.name"),
        fs::read_link(format!("/proc/{pid}/fd/0"))
            .unwrap()
            .to_str()
            .unwrap()
    );
    assert_eq!(
        [text("fd.types"), text("fd.types[7]")],
        ["(pipe,file)", "(file)"]
    );

    // `evt.deltatime` is the time since the previous event, in nanoseconds. For the second open, it
    // includes the pause of 50 ms, and cannot exceed the time since the first open.
    assert!(number(second, "evt.reltime") > number(first, "evt.reltime"));
    let between = number(second, "evt.deltatime");
    let since_first = number(second, "evt.reltime") - number(first, "evt.reltime");
    assert!(
        between > 40_000_000.0 && between <= since_first,
        "{between} of {since_first}"
    );
    drop(child.stdin.take());
    child.wait().unwrap();
}
