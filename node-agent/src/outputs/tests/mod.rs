mod grpc;
mod http;
mod program;
mod syslog;

use std::fs;
use std::path::Path;

use tiercel_alert::{InternalRule, Priority, Timestamp};

use super::queue::LANE_ALERTS_MAX;
use super::*;
use crate::config::{FileOutput, Format, GrpcOutput};

pub(super) fn alert(message: &str) -> Alert {
    Alert {
        time: Timestamp(1_000_000_000),
        rule: "Some rule".into(),
        priority: Priority::Notice,
        source: "syscall".into(),
        hostname: "web-1".into(),
        output: message.into(),
        fields: Vec::new(),
        tags: [].into(),
        processes: Vec::new(),
    }
}

fn file_config(file: FileOutput) -> OutputsConfig {
    OutputsConfig {
        file: Some(file),
        ..OutputsConfig::default()
    }
}

fn test_deadline() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

#[test]
fn alerts_are_appended_to_the_file_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("alerts.log");
    fs::write(&path, "before\n").unwrap();
    let file = FileOutput {
        path: path.clone(),
        format: Format::Text,
    };
    let mut outputs = Outputs::start(&file_config(file)).unwrap();
    outputs.try_send(&[alert("one"), alert("two")]);
    assert!(outputs.finish(test_deadline()));
    assert_eq!(fs::read_to_string(&path).unwrap(), "before\none\ntwo\n");
}

#[test]
fn fallback_output_counts_written_and_missing_alerts() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("alerts.log");
    let config = file_config(FileOutput {
        path: path.clone(),
        format: Format::Text,
    });

    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        let output: &mut dyn FallbackOutput = &mut Outputs::start_fallback(&config).unwrap();
        output.count_missing(3);
        output.try_send(&[alert("one"), alert("two")]);
        assert!(output.finish(test_deadline()));
        assert_eq!(output.completed(), 2);
    });

    assert_eq!(fs::read_to_string(&path).unwrap(), "one\ntwo\n");
    let metrics = recorder.handle().render();
    for line in [
        "tiercel_agent_fallback_alerts_total{output=\"file\"} 2\n",
        "tiercel_agent_fallback_alerts_failed_total{reason=\"missing\"} 3\n",
    ] {
        assert!(metrics.contains(line), "{metrics}");
    }
}

fn start_file_output(path: &Path) -> Outputs {
    Outputs::start(&file_config(FileOutput {
        path: path.to_owned(),
        format: Format::Text,
    }))
    .unwrap()
}

#[track_caller]
fn wait_for_completed(outputs: &Outputs, alerts: u64) {
    let deadline = test_deadline();
    while outputs.completed() < alerts {
        assert!(
            Instant::now() < deadline,
            "{} of {alerts} alerts were written",
            outputs.completed()
        );
        std::thread::sleep(FINISH_POLL_INTERVAL);
    }
}

fn shell(dir: &Path, script: &str) {
    assert!(
        std::process::Command::new("sh")
            .args(["-ec", script])
            .current_dir(dir)
            .status()
            .unwrap()
            .success()
    );
}

fn tick(outputs: &mut Outputs) -> Vec<Alert> {
    let context = OutputContext::new("web-1".into(), TimeZone::UTC);
    outputs.tick(Instant::now(), &context)
}

#[test]
fn reopens_rotated_or_removed_file() {
    // Removals must be reported, but rotations must not.
    for (change, is_reported) in [
        ("mv log/alerts log/alerts.1", false),
        (
            "mv log/alerts log/alerts.1; touch log/alerts; rm log/alerts.1",
            false,
        ),
        ("cp log/alerts log/alerts.1; : >log/alerts", false),
        ("mv log old; mkdir log", false),
        ("rm log/alerts", true),
        ("touch empty; mv empty log/alerts", true),
        ("rm -r log; mkdir log", true),
    ] {
        let dir = tempfile::tempdir().unwrap();
        shell(dir.path(), "mkdir log");
        let path = dir.path().join("log/alerts");
        let mut outputs = start_file_output(&path);
        outputs.try_send(&[alert("before")]);
        wait_for_completed(&outputs, 1);
        shell(dir.path(), change);
        outputs.try_send(&[alert("after")]);
        wait_for_completed(&outputs, 2);

        // Each `change` moves or discards the old file contents, so the file now contains only the
        // second alert.
        assert_eq!(fs::read_to_string(&path).unwrap(), "after\n", "{change}");
        assert_eq!(
            tick(&mut outputs)
                .iter()
                .any(|alert| *alert.rule == *InternalRule::OutputFileRemoved.name()),
            is_reported,
            "{change}"
        );
    }
}

#[test]
fn alerts_wait_until_the_file_can_be_written() {
    for (setup, repair) in [
        (":", "mkdir log"),
        ("mkdir -p log/alerts", "rmdir log/alerts"),
        ("mkdir log; mkfifo log/alerts", "rm log/alerts"),
        ("mkdir log; ln -s /dev/full log/alerts", "rm log/alerts"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        shell(dir.path(), setup);
        let path = dir.path().join("log/alerts");
        let outputs = start_file_output(&path);
        outputs.try_send(&[alert("one"), alert("two")]);
        shell(dir.path(), &format!("sleep 0.05; {repair}"));
        wait_for_completed(&outputs, 2);
        assert_eq!(fs::read_to_string(&path).unwrap(), "one\ntwo\n", "{setup}");
    }
}

#[test]
fn missing_file_does_not_block_replay_or_shutdown() {
    let mut outputs = start_file_output("/proc/nowhere/alerts.log".as_ref());
    (0..2 * LANE_ALERTS_MAX).for_each(|_| outputs.send(alert("lost")));
    assert!(outputs.finish(test_deadline()));
}

#[test]
fn grpc_server_starts_when_its_socket_can_be_created() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("run/falco.sock");
    shell(dir.path(), "touch run");
    let grpc = GrpcOutput::Unix(socket.clone());
    let _outputs = Outputs::start(&OutputsConfig {
        grpc: vec![grpc],
        ..OutputsConfig::default()
    })
    .unwrap();
    shell(dir.path(), "rm run");
    let deadline = test_deadline();
    while let Err(error) = std::os::unix::net::UnixStream::connect(&socket) {
        assert!(Instant::now() < deadline, "{error}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// In each case, the `urgent` priority uses a higher lane of the output queue than the `flood`
/// priority.
#[test]
fn urgent_alerts_overtake_flood_and_drops_are_reported() {
    use Priority::{Critical, Debug, Emergency, Error, Notice, Warning};
    for (flood, urgent) in [
        (Notice, Critical),
        (Warning, Critical),
        (Error, Emergency),
        (Debug, Warning),
    ] {
        // The `log` directory doesn't exist yet, so everything stays queued. Send twice the lane
        // capacity, with 20 urgent alerts mixed in.
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log/alerts");
        let mut outputs = start_file_output(&path);
        for _ in 0..20 {
            outputs.try_send(&vec![
                Alert {
                    priority: flood,
                    ..alert("cheap")
                };
                LANE_ALERTS_MAX / 10
            ]);
            outputs.try_send(&[Alert {
                priority: urgent,
                ..alert("urgent")
            }]);
        }

        // Send the drop report to the same output. More drops don't trigger a second report yet.
        let reports = tick(&mut outputs);
        outputs.try_send(&reports);
        outputs.try_send(&vec![
            Alert {
                priority: flood,
                ..alert("cheap")
            };
            100
        ]);
        assert!(tick(&mut outputs).is_empty(), "reports are rate-limited");

        // Once the file is writable, the 20 urgent alerts and the report are written first.
        shell(dir.path(), "sleep 0.1; mkdir log");
        assert!(outputs.finish(test_deadline()));
        let written = fs::read_to_string(&path).unwrap();
        // One flood alert may already be in flight, so search the first 22 lines.
        let count_at_start = |text| {
            written
                .lines()
                .take(22)
                .filter(|line| line.contains(text))
                .count()
        };
        assert_eq!(
            (
                count_at_start("urgent"),
                count_at_start(InternalRule::OutputDroppedAlerts.name())
            ),
            (20, 1),
            "{flood:?}"
        );
    }
}

#[test]
fn alerts_without_outputs_are_ignored() {
    let mut outputs = Outputs::start(&OutputsConfig::default()).unwrap();
    outputs.try_send(&[alert("dropped")]);
    assert!(outputs.finish(test_deadline()));
}
