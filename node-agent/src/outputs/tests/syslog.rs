use std::os::unix::net::UnixDatagram;

use super::*;
use crate::config::SyslogOutput;

fn syslog_config(socket: &std::path::Path) -> OutputsConfig {
    let syslog = SyslogOutput {
        socket: socket.to_owned(),
        format: Format::Text,
    };
    OutputsConfig {
        syslog: Some(syslog),
        ..OutputsConfig::default()
    }
}

fn receive(socket: &UnixDatagram) -> String {
    socket
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    let mut buffer = [0; 4096];
    let length = socket.recv(&mut buffer).unwrap();
    String::from_utf8(buffer[..length].to_vec()).unwrap()
}

#[test]
fn alerts_arrive_with_facility_and_severity() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let daemon = UnixDatagram::bind(&path).unwrap();
    let mut outputs = Outputs::start(&syslog_config(&path)).unwrap();
    outputs.try_send(&[alert("the output")]);
    let message = receive(&daemon);
    assert!(message.starts_with("<13>Jan  1 "), "{message}");
    let expected_suffix = format!(" tiercel-agent[{}]: the output", std::process::id());
    assert!(message.ends_with(&expected_suffix), "{message}");
    assert!(outputs.finish(test_deadline()));
}

#[test]
fn restarted_log_daemon_receives_later_alerts() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let daemon = UnixDatagram::bind(&path).unwrap();
    let mut outputs = Outputs::start(&syslog_config(&path)).unwrap();
    outputs.try_send(&[alert("before")]);
    assert!(receive(&daemon).ends_with(": before"));
    drop(daemon);
    fs::remove_file(&path).unwrap();
    let daemon = UnixDatagram::bind(&path).unwrap();
    outputs.try_send(&[alert("after")]);
    assert!(receive(&daemon).ends_with(": after"));
    assert!(outputs.finish(test_deadline()));
}

#[test]
fn log_daemon_that_starts_later_receives_all_alerts() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    let outputs = Outputs::start(&syslog_config(&path)).unwrap();
    // Queue more alerts than the socket buffer can hold.
    (0..1_000).for_each(|number| outputs.try_send(&[alert(&number.to_string())]));
    let daemon = UnixDatagram::bind(&path).unwrap();
    (0..1_000).for_each(|number| assert!(receive(&daemon).ends_with(&format!(": {number}"))));
}
