//! Rules see file descriptors as they were at the time of the event, even if the process exits
//! before the rules are evaluated.

use std::net::TcpListener;

use crate::harness::script_alert_outputs;
use crate::numbers::native_name;

/// Runs a script with a TCP connection on file descriptor 5, and checks the resulting alert
/// outputs.
#[track_caller]
fn check(script: &str, condition: &str, output: &str, expected: &[&str]) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let script = format!(
        "exec 5<> /dev/tcp/127.0.0.1/{}; {script}",
        listener.local_addr().unwrap().port()
    );
    let Some(outputs) = script_alert_outputs(&script, condition, output) else {
        return;
    };
    assert_eq!(outputs, expected);
}

#[test]
fn short_lived_commands_report_descriptors() {
    check(
        "/usr/bin/true <&5; /usr/bin/true >&5 5>&-; /usr/bin/true <&- 2>&5 5>&-",
        "evt.type = execve",
        "%proc.stdin.type %proc.stdout.type %proc.stderr.type %proc.fdopencount %proc.nthreads",
        &[
            "ipv4 file file 4 1",
            "pipe ipv4 file 3 1",
            "<NA> file ipv4 2 1",
        ],
    );
}

#[test]
fn short_lived_commands_report_inherited_descriptor_types() {
    check(
        "run() { /bin/bash -c 'exec 2>&1; : 6> marker'; }; run; run 63<&5 5<&0; run 5< . 63> inotify; run 5<&-",
        "evt.type = openat and fd.filename = marker",
        "%fd.types[5] %fd.types[63] %fd.types",
        &[
            "(ipv4) <NA> (pipe,file,ipv4)",
            "(pipe) (ipv4) (pipe,file,ipv4)",
            "(directory) (file) (pipe,file,directory)",
            "<NA> <NA> (pipe,file)",
        ],
    );
}

#[test]
fn dup_events_are_unaffected_by_later_dups() {
    check(
        "exec <&5 >&5 2>&5",
        &format!(
            "evt.type = {} and evt.rawres in (0, 1, 2)",
            native_name("dup2")
        ),
        "%fd.types[0] %fd.types[1] %fd.types[2] %fd.types",
        &[
            "(ipv4) (file) (file) (ipv4,file)",
            "(ipv4) (ipv4) (file) (ipv4,file)",
            "(ipv4) (ipv4) (ipv4) (ipv4)",
        ],
    );
}

#[test]
fn other_events_report_stdio_at_event_time() {
    check(
        "exec <&5; (: 6> marker); exec < /dev/null; : 6> marker",
        "evt.type = openat and fd.filename = marker",
        "%proc.stdin.type %proc.stdout.name",
        &["ipv4 /dev/null", "file /dev/null"],
    );
}
