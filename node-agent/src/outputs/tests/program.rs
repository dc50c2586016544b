use std::path::Path;

use super::*;
use crate::config::ProgramOutput;

fn start_program_output(command: &str, keep_alive: bool, timeout: Duration) -> Outputs {
    let program = ProgramOutput {
        command: command.to_owned(),
        keep_alive,
        timeout,
        format: Format::Text,
    };
    Outputs::start(&OutputsConfig {
        program: Some(program),
        ..OutputsConfig::default()
    })
    .unwrap()
}

fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path)
        .unwrap_or_default()
        .lines()
        .map(str::to_owned)
        .collect()
}

#[test]
fn each_alert_starts_a_process() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("alerts");
    let command = format!("sed 's/^/run: /' >> {0}; echo end >> {0}", path.display());
    let mut outputs = start_program_output(&command, false, Duration::from_secs(10));
    outputs.try_send(&[alert("one"), alert("two")]);
    assert!(outputs.finish(test_deadline()));
    assert_eq!(lines(&path), ["run: one", "end", "run: two", "end"]);
}

#[test]
fn keep_alive_program_reads_all_alerts_and_exits_with_the_agent() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("alerts");
    let command = format!("cat >> {0}; echo end >> {0}", path.display());
    let mut outputs = start_program_output(&command, true, Duration::from_secs(10));
    outputs.try_send(&[alert("one"), alert("two")]);
    assert!(outputs.finish(test_deadline()));
    assert_eq!(lines(&path), ["one", "two", "end"]);
}

#[test]
fn keep_alive_program_that_exits_is_restarted() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("alerts");
    let command = format!("head -n 1 >> {}", path.display());
    let mut outputs = start_program_output(&command, true, Duration::from_secs(10));
    for number in 1..=3 {
        outputs.try_send(&[alert(&format!("alert {number}"))]);
        let deadline = test_deadline();
        while lines(&path).len() < number {
            assert!(Instant::now() < deadline, "{:?}", lines(&path));
            std::thread::sleep(FINISH_POLL_INTERVAL);
        }
        // Wait for `head` to exit. A line sent before then would be lost.
        std::thread::sleep(Duration::from_millis(200));
    }
    assert!(outputs.finish(test_deadline()));
    assert_eq!(lines(&path), ["alert 1", "alert 2", "alert 3"]);
}

#[test]
fn hung_program_does_not_block_next_alert() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("alerts");
    let marker = dir.path().join("hung");
    let script = format!(
        "read line; if [ ! -e {marker} ]; then touch {marker}; sleep 60; fi; echo \"$line\" >> {path}",
        marker = marker.display(),
        path = path.display()
    );
    let mut outputs = start_program_output(&script, false, Duration::from_millis(500));
    let started = Instant::now();
    outputs.try_send(&[alert("hangs"), alert("next")]);
    assert!(outputs.finish(test_deadline()));
    assert!(started.elapsed() < Duration::from_secs(9));
    assert_eq!(lines(&path), ["next"]);
}
