//! Alert ordering and process ancestry during a fork storm.

use std::collections::HashMap;
use std::num::NonZeroUsize;

use tiercel_agent::detect::Detector;
use tiercel_agent_capture::KernelEvent;
use tiercel_agent_enrich::{Enricher, HostRecording, LinuxHost, Options, Snapshot};
use tiercel_alert::Alert;
use tiercel_detection::{LoadOptions, OutputContext, RuleFile, RuleSet, TimeFormat};

use crate::harness::capture;

const RULE: &str = "
- rule: marker opened
  desc: Outputs the process that opened the marker, and its ancestors.
  condition: evt.type in (open, openat) and fd.name endswith /marker and evt.is_open_read = true
  output: '%evt.num %evt.rawtime %proc.pid %proc.ppid %proc.pname %proc.aname[2]'
  priority: INFO
";

/// Four shells each fork 250 children, and each child forks a child of its own. Every forked
/// process opens the `marker` file twice.
const EXPECTED_OPENS: usize = 4 * 250 * 4;

/// Evaluates the events and returns the alerts. The enricher has no access to `/proc`, so it only
/// tracks a new process if the fork event arrives before the process's other events.
fn evaluate(
    events: &[KernelEvent],
    snapshot: &Snapshot,
    (threads, batch_size): (usize, usize),
) -> Vec<Alert> {
    let files = [RuleFile {
        name: "storm.yaml".to_owned(),
        text: RULE.to_owned(),
    }];
    let (rules, report) = RuleSet::load(
        &files,
        &LoadOptions {
            append_output: false,
            ..LoadOptions::default()
        },
    );
    assert!(report.is_ok(), "{report}");
    let context = OutputContext {
        time_format: TimeFormat::Iso8601,
        ..OutputContext::new("node".into(), jiff::tz::TimeZone::UTC)
    };
    let enricher = Enricher::new(
        snapshot,
        Box::new(HostRecording::default()),
        Options::default(),
    );
    let mut detector = Detector::with_threads(
        enricher,
        rules,
        context,
        NonZeroUsize::new(threads).unwrap(),
    );
    events
        .chunks(batch_size)
        .flat_map(|batch| detector.handle(batch))
        .collect()
}

/// The workload runs four shells that fork 2,000 processes in parallel.
#[test]
fn fork_storm_alerts_are_ordered_and_have_full_ancestry() {
    let Some(captured) = capture("fork storm") else {
        return;
    };
    let snapshot = LinuxHost::new().snapshot().unwrap();
    let one_thread_one_batch = (1, usize::MAX);
    let alerts = evaluate(&captured.events, &snapshot, one_thread_one_batch);
    assert_eq!(alerts.len(), EXPECTED_OPENS);

    // Event numbers must increase overall, and timestamps must not decrease within a process. A
    // process's parent must never change, and its parent and grandparent must both be shells.
    let mut previous_event = 0;
    let mut latest_times = HashMap::new();
    let mut parents = HashMap::new();
    for alert in &alerts {
        let text = alert.output.rsplit("Informational ").next().unwrap();
        let words: Vec<&str> = text.split(' ').collect();
        let [event, time, pid, parent] =
            [0, 1, 2, 3].map(|word: usize| words[word].parse::<u64>().unwrap());
        assert!(
            event > previous_event,
            "event {event} after event {previous_event}"
        );
        previous_event = event;
        let previous_time = latest_times.insert(pid, time);
        assert!(
            previous_time.is_none_or(|previous_time| previous_time <= time),
            "opens by process {pid} are out of order"
        );
        assert_eq!(*parents.entry(pid).or_insert(parent), parent);
        assert_eq!(words[4..], ["sh", "sh"], "{text}");
    }
    assert_eq!(
        parents.len(),
        EXPECTED_OPENS / 2,
        "each process opens the marker twice"
    );

    // The alerts must not depend on the thread count or batch size.
    for config in [(2, 1500), (4, 1500), (4, 100), (4, usize::MAX)] {
        let actual = evaluate(&captured.events, &snapshot, config);
        assert!(
            actual == alerts,
            "alerts differ with (threads, batch size) = {config:?}"
        );
    }
}
