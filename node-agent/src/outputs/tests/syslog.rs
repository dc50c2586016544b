use std::os::unix::net::UnixDatagram;

use super::*;
use crate::config::SyslogOutput;

fn to_socket(socket: &std::path::Path) -> OutputsConfig {
    let syslog = SyslogOutput {
        socket: socket.to_owned(),
        format: Format::Text,
    };
    OutputsConfig {
        syslog: Some(syslog),
        ..OutputsConfig::default()
    }
}

fn received(socket: &UnixDatagram) -> String {
    socket
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    let mut buffer = [0; 4096];
    let length = socket.recv(&mut buffer).unwrap();
    String::from_utf8(buffer[..length].to_vec()).unwrap()
}

#[test]
fn alerts_arrive_with_facility_and_severity() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let daemon = UnixDatagram::bind(&path).unwrap();
    let mut outputs = Outputs::start(&to_socket(&path)).unwrap();
    outputs.try_send(&[alert("the output")]);
    let message = received(&daemon);
    assert!(message.starts_with("<13>Jan  1 "), "{message}");
    let sender = format!(" tiercel-agent[{}]: the output", std::process::id());
    assert!(message.ends_with(&sender), "{message}");
    assert!(outputs.finish(soon()));
}

#[test]
fn restarted_log_daemon_receives_later_alerts() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let daemon = UnixDatagram::bind(&path).unwrap();
    let mut outputs = Outputs::start(&to_socket(&path)).unwrap();
    outputs.try_send(&[alert("before")]);
    assert!(received(&daemon).ends_with(": before"));
    drop(daemon);
    fs::remove_file(&path).unwrap();
    let daemon = UnixDatagram::bind(&path).unwrap();
    outputs.try_send(&[alert("after")]);
    assert!(received(&daemon).ends_with(": after"));
    assert!(outputs.finish(soon()));
}

#[test]
fn log_daemon_that_starts_later_receives_all_alerts() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let outputs = Outputs::start(&to_socket(&path)).unwrap();
    // More than the socket can hold.
    (0..1_000).for_each(|number| outputs.try_send(&[alert(&number.to_string())]));
    let daemon = UnixDatagram::bind(&path).unwrap();
    (0..1_000).for_each(|number| assert!(received(&daemon).ends_with(&format!(": {number}"))));
}
