mod grpc;
mod http;
mod program;
mod syslog;

use std::fs;
use std::path::Path;

use tiercel_alert::{Priority, Timestamp};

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

fn to_file(file: FileOutput) -> OutputsConfig {
    OutputsConfig {
        file: Some(file),
        ..OutputsConfig::default()
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

#[test]
fn alerts_are_appended_to_the_file_in_order() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("alerts.log");
    fs::write(&path, "before\n").unwrap();
    let file = FileOutput {
        path: path.clone(),
        format: Format::Text,
    };
    let mut outputs = Outputs::start(&to_file(file)).unwrap();
    outputs.try_send(&[alert("one"), alert("two")]);
    assert!(outputs.finish(soon()));
    assert_eq!(fs::read_to_string(&path).unwrap(), "before\none\ntwo\n");
}

#[test]
fn fallback_output_counts_written_and_missing_alerts() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("alerts.log");
    let config = to_file(FileOutput {
        path: path.clone(),
        format: Format::Text,
    });

    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        let output: &mut dyn FallbackOutput = &mut Outputs::start_fallback(&config).unwrap();
        output.count_missing(3);
        output.try_send(&[alert("one"), alert("two")]);
        assert!(output.finish(soon()));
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

fn text_file(path: &Path) -> Outputs {
    Outputs::start(&to_file(FileOutput {
        path: path.to_owned(),
        format: Format::Text,
    }))
    .unwrap()
}

#[track_caller]
fn wait_for_completed(outputs: &Outputs, alerts: u64) {
    let deadline = soon();
    while outputs.completed() < alerts {
        assert!(
            Instant::now() < deadline,
            "{} of {alerts} alerts were written",
            outputs.completed()
        );
        std::thread::sleep(FINISH_POLL_INTERVAL);
    }
}

fn shell(folder: &Path, script: &str) {
    assert!(
        std::process::Command::new("sh")
            .args(["-ec", script])
            .current_dir(folder)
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
fn alerts_go_to_the_file_that_has_the_path_now() {
    // Each case has a shell command that runs between two alerts, and whether the command must be
    // reported as a removal of the file. A rotation is not a removal.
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
        let folder = tempfile::tempdir().unwrap();
        shell(folder.path(), "mkdir log");
        let path = folder.path().join("log/alerts");
        let mut outputs = text_file(&path);
        outputs.try_send(&[alert("before")]);
        wait_for_completed(&outputs, 1);
        shell(folder.path(), change);
        outputs.try_send(&[alert("after")]);
        wait_for_completed(&outputs, 2);

        // Each command takes the first alert away from the path, so the file there has only the
        // second. `tick` returns the internal alerts of the outputs.
        assert_eq!(fs::read_to_string(&path).unwrap(), "after\n", "{change}");
        assert_eq!(
            tick(&mut outputs)
                .iter()
                .any(|alert| *alert.rule == *FILE_REMOVED),
            is_reported,
            "{change}"
        );
    }
}

#[test]
fn alerts_wait_until_the_file_can_be_written() {
    for (obstacle, repair) in [
        (":", "mkdir log"),
        ("mkdir -p log/alerts", "rmdir log/alerts"),
        ("mkdir log; mkfifo log/alerts", "rm log/alerts"),
        ("mkdir log; ln -s /dev/full log/alerts", "rm log/alerts"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        shell(folder.path(), obstacle);
        let path = folder.path().join("log/alerts");
        let outputs = text_file(&path);
        outputs.try_send(&[alert("one"), alert("two")]);
        shell(folder.path(), &format!("sleep 0.05; {repair}"));
        wait_for_completed(&outputs, 2);
        assert_eq!(
            fs::read_to_string(&path).unwrap(),
            "one\ntwo\n",
            "{obstacle}"
        );
    }
}

#[test]
fn missing_file_delays_neither_a_replay_nor_the_shutdown() {
    let mut outputs = text_file("/proc/nowhere/alerts.log".as_ref());
    (0..2 * LANE_ALERTS_MAX).for_each(|_| outputs.send(alert("lost")));
    assert!(outputs.finish(soon()));
}

#[test]
fn grpc_server_starts_when_its_socket_can_be_created() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("run/falco.sock");
    shell(folder.path(), "touch run");
    let grpc = GrpcOutput::Unix(socket.clone());
    let _outputs = Outputs::start(&OutputsConfig {
        grpc: vec![grpc],
        ..OutputsConfig::default()
    })
    .unwrap();
    shell(folder.path(), "rm run");
    let deadline = soon();
    while let Err(error) = std::os::unix::net::UnixStream::connect(&socket) {
        assert!(Instant::now() < deadline, "{error}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The queue of an output has a lane for each class of priorities. Each case floods it with alerts
/// of the priority `cheap`, and adds a few with the priority `urgent`, which has a higher lane.
#[test]
fn urgent_alerts_overtake_a_flood_and_the_loss_is_reported() {
    use Priority::{Critical, Debug, Emergency, Error, Notice, Warning};
    for (cheap, urgent) in [
        (Notice, Critical),
        (Warning, Critical),
        (Error, Emergency),
        (Debug, Warning),
    ] {
        // The directory `log` does not exist yet, so all alerts wait in the queue. The cheap alerts
        // are twice as many as a lane holds, and 20 urgent alerts are among them.
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log/alerts");
        let mut outputs = text_file(&path);
        for _ in 0..20 {
            outputs.try_send(&vec![
                Alert {
                    priority: cheap,
                    ..alert("cheap")
                };
                LANE_ALERTS_MAX / 10
            ]);
            outputs.try_send(&[Alert {
                priority: urgent,
                ..alert("urgent")
            }]);
        }

        // The dropped alerts are reported once, and further drops cause no second report yet.
        // `tick` returns the reports as internal alerts, which contain the text `DROPPED` and are
        // sent to the same output.
        let reports = tick(&mut outputs);
        outputs.try_send(&reports);
        outputs.try_send(&vec![
            Alert {
                priority: cheap,
                ..alert("cheap")
            };
            100
        ]);
        assert!(tick(&mut outputs).is_empty(), "reports are rate-limited");

        // When the file can be written, the 20 urgent alerts and the report come first.
        shell(folder.path(), "sleep 0.1; mkdir log");
        assert!(outputs.finish(soon()));
        let written = fs::read_to_string(&path).unwrap();
        // One cheap alert may have left the queue before them, so the first 22 lines are searched.
        let count_at_start = |text| {
            written
                .lines()
                .take(22)
                .filter(|line| line.contains(text))
                .count()
        };
        assert_eq!(
            (count_at_start("urgent"), count_at_start(DROPPED)),
            (20, 1),
            "{cheap:?}"
        );
    }
}

#[test]
fn alerts_without_outputs_are_ignored() {
    let mut outputs = Outputs::start(&OutputsConfig::default()).unwrap();
    outputs.try_send(&[alert("dropped")]);
    assert!(outputs.finish(soon()));
}
