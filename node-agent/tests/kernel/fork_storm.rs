//! Order of alerts during a fork storm, and completeness of the ancestors.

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

/// Four families of 250 children with one child each. Every process opens the marker twice.
const OPENS: usize = 4 * 250 * 4;

/// Evaluates the events and returns the alerts. The enricher has no access to /proc, so it knows a
/// new process only if the fork event arrives before the other events of that process.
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

/// In the workload, four shells fork 2,000 processes in parallel, each of which opens the file
/// `marker` twice. `evaluate` replays the events with a rule that reports each of these `OPENS`.
#[test]
fn alerts_of_a_fork_storm_are_ordered_and_have_all_ancestors() {
    let Some(captured) = capture("fork storm") else {
        return;
    };
    let snapshot = LinuxHost::new().snapshot().unwrap();
    let one_thread_one_batch = (1, usize::MAX);
    let alerts = evaluate(&captured.events, &snapshot, one_thread_one_batch);
    assert_eq!(alerts.len(), OPENS);

    // Each alert ends with event number, time, PID, parent PID, and the names of parent and
    // grandparent, which are both shells. Event numbers must increase, and so must the times within
    // each process. A process must keep its parent.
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
            "the opens of process {pid} are out of order"
        );
        assert_eq!(*parents.entry(pid).or_insert(parent), parent);
        assert_eq!(words[4..], ["sh", "sh"], "{text}");
    }
    assert_eq!(
        parents.len(),
        OPENS / 2,
        "each process opens the marker twice"
    );

    // The alerts must not depend on the number of threads and the size of the batches.
    for spread in [(2, 1500), (4, 1500), (4, 100), (4, usize::MAX)] {
        let found = evaluate(&captured.events, &snapshot, spread);
        assert!(
            found == alerts,
            "{spread:?} (threads, batch size) changes the alerts"
        );
    }
}
