//! End-to-end tests for fields that are read from `/proc` during rule evaluation.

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

/// Opens the `marker` file twice, 50ms apart, then prints `ready` and waits for stdin to close.
const SCRIPT: &str = "read -r go; exec 7</dev/null; : <marker; read -t 0.05 -r unused; : <marker; echo ready; read \
     -r end";

pub(crate) fn detector(rules: &str) -> Detector {
    detector_for_files(&[RuleFile {
        name: "on_demand.yaml".to_owned(),
        text: rules.to_owned(),
    }])
}

pub(crate) fn detector_for_files(files: &[RuleFile]) -> Detector {
    let mut host = LinuxHost::new();
    let snapshot = host.snapshot().unwrap();
    let options = Options {
        host_state: Some(Arc::new(OnDemandState::default())),
        ..Options::default()
    };
    let enricher = Enricher::new(&snapshot, Box::new(host), options);
    let (rules, report) = RuleSet::load(
        files,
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

fn numeric_field(alert: &Alert, field: &str) -> f64 {
    field_value(alert, field)
        .to_string()
        .parse()
        .unwrap_or_else(|_| panic!("{field} is not a number in {alert:?}"))
}

fn field_value<'a>(alert: &'a Alert, field: &str) -> &'a FieldValue {
    let found = alert.fields.iter().find(|(name, _)| **name == *field);
    &found.unwrap_or_else(|| panic!("no {field} in {alert:?}")).1
}

fn proc_status(pid: u32, key: &str) -> f64 {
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
fn on_demand_fields_match_proc() {
    if let Some(missing_requirement) = missing_requirement() {
        return skip(format!("on-demand fields: {missing_requirement}"));
    }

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

    // Start the script and wait until it prints `ready`. It keeps running afterward, so the alerts
    // can be compared with `/proc`.
    child.stdin.as_mut().unwrap().write_all(b"go\n").unwrap();
    child
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut [0; "ready\n".len()])
        .unwrap();
    let opens_marker = |event: &KernelEvent| matches!(&event.data, KernelEventData::Open(open) if open.raw_path.ends_with("marker"));
    let events = drain_until(&mut source, |all| {
        all.iter().filter(|event| opens_marker(event)).count() == 2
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
    let open_count = numeric_field(first, "proc.fdopencount");
    assert_eq!(
        (open_count, numeric_field(first, "proc.fdlimit")),
        (f64::from(u32::try_from(descriptors).unwrap()), limit)
    );
    assert!((numeric_field(first, "proc.fdusage") - open_count * 100.0 / limit).abs() < 0.06);

    // Compare threads, memory and CPU. Bash is single-threaded, and `proc.nchilds` excludes the
    // main thread. Page faults and CPU usage vary, so they only have to be plausible.
    assert_eq!(
        (
            numeric_field(first, "proc.nthreads"),
            numeric_field(first, "proc.nchilds")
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
        assert_eq!(
            numeric_field(first, field),
            proc_status(pid, key),
            "{field}"
        );
    }
    assert!(
        numeric_field(first, "thread.pfminor") > 50.0
            && numeric_field(first, "thread.pfmajor") >= 0.0
    );
    assert!((0.0..=100.0).contains(&numeric_field(first, "thread.cpu")));

    // Compare the standard streams: two pipes to this test, and `/dev/null`. `fd.types` lists the
    // distinct types of all descriptors, and `fd.types[7]` the type of descriptor 7.
    let text = |field: &str| field_value(first, field).to_string();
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
    // includes the 50ms delay and can't exceed the time since the first open.
    assert!(numeric_field(second, "evt.reltime") > numeric_field(first, "evt.reltime"));
    let delta = numeric_field(second, "evt.deltatime");
    let since_first = numeric_field(second, "evt.reltime") - numeric_field(first, "evt.reltime");
    assert!(
        delta > 40_000_000.0 && delta <= since_first,
        "delta is {delta} ns, time since first open is {since_first} ns"
    );
    drop(child.stdin.take());
    child.wait().unwrap();
}
