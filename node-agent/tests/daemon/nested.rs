//! Tests for nodes that are themselves containers, as in a `kind` cluster. Each node has its own
//! PID namespace and `/proc`.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::{Agent, Deployment, NO_EXTRA_CONFIG, can_capture};

/// Wraps the agent's command line (`$@`) in a nested node. PID 1 is a shell, PID 2 is a subshell
/// that predates the agent and runs each line from the `commands` FIFO, and PID 3 is the agent.
const NODE: &str = r#"
mkfifo commands
set -- unshare --pid --fork --kill-child --mount-proc sh -c '
  (while read -r line; do eval "$line"; done <>commands) &
  "$@" &
  wait' init "$@"
"#;

/// Wraps the agent's command line (`$@`) in a container with no other processes.
const AGENT_ONLY: &str = r#"set -- unshare --pid --fork --kill-child --mount-proc "$@""#;

/// Reports reads of `/etc/shadow`, identifying the reader and its parent.
const RULE: &str = "
- rule: Reader
  desc: test
  condition: evt.type = openat and fd.name = /etc/shadow
  output: '%proc.cmdline %proc.pid %proc.ppid %proc.pname %container.id'
  priority: WARNING
";

/// Starts a new node with an agent that monitors all of its processes.
fn start_node(commands: &str) -> Agent {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("rules.d")).unwrap();
    fs::write(dir.path().join("rules.d/reader.yaml"), RULE).unwrap();

    let init_pid = 1;
    Agent::launch(Deployment::Host, dir, init_pid, NO_EXTRA_CONFIG, commands)
}

fn run_in(node: &Agent, command: &str) {
    fs::write(node.path("commands"), format!("{command}\n")).unwrap();
}

/// Returns the `capture` check from `/readyz`.
fn capture_check(agent: &Agent) -> String {
    let response = agent.get("/readyz");
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    let readiness: Value = serde_json::from_str(body).unwrap();
    let mut checks = readiness["checks"].as_array().unwrap().iter();
    let check = checks.find(|check| check["name"] == "capture");
    check.unwrap().to_string()
}

#[test]
fn each_node_reports_only_its_own_processes_with_local_pids() {
    if !can_capture() {
        return;
    }
    let nodes = [("a", start_node(NODE)), ("b", start_node(NODE))];

    // Change a limit on PID 3 in a third PID namespace. Each agent is also PID 3 in its own
    // namespace, but must not report this as tampering.
    let status = Command::new("unshare")
        .args(["--pid", "--fork", "--kill-child", "sh", "-c"])
        .arg("sleep 9 & sleep 9 & prlimit --pid 3 --core=0")
        .status();
    assert!(status.unwrap().success());

    // Each reader records its own PID. The second read marks the end of the events.
    for mark in ["first", "last"] {
        for (name, node) in &nodes {
            let reader = format!("echo $$ >{mark}.pid; exec cat /etc/shadow {name}-{mark}");
            run_in(node, &format!("sh -c '{reader}' >/dev/null 2>&1"));
            node.wait("the reader has run", || {
                node.read("alerts.jsonl")
                    .contains(&format!("{name}-{mark}"))
            });
        }
    }

    // Neither agent alerts on the other node or on itself.
    for (name, node) in &nodes {
        let expected = ["first", "last"].map(|mark| {
            let pid: u32 = node.read(&format!("{mark}.pid")).trim().parse().unwrap();
            json!({
                "proc.cmdline": format!("cat /etc/shadow {name}-{mark}"),
                "proc.pid": pid,
                "proc.ppid": 2,
                "proc.pname": "sh",
                "container.id": "host",
            })
        });

        let alerts = node.alerts();
        assert_eq!(alerts.len(), expected.len(), "{alerts:#?}");
        for (alert, fields) in alerts.iter().zip(expected) {
            for (field, value) in fields.as_object().unwrap() {
                assert_eq!(&alert["output_fields"][field], value, "{field}: {alert}");
            }
        }
        let check = capture_check(node);
        assert!(
            check.contains("a test event from the kernel reached detection"),
            "{check}"
        );
    }
}

#[test]
fn attack_on_nested_agent_is_reported() {
    if !can_capture() {
        return;
    }
    let node = start_node(NODE);

    run_in(&node, "prlimit --pid 3 --core=0");
    node.wait("the attack is reported", || !node.alerts().is_empty());

    let alert = node.alerts()[0].to_string();
    assert!(alert.contains("prlimit --pid 3"), "{alert}");
}

/// An agent that is alone in its PID namespace was probably started in a pod without `hostPID`.
#[test]
fn warns_when_alone_in_pid_namespace() {
    if !can_capture() {
        return;
    }
    let agent = start_node(AGENT_ONLY);

    let check = capture_check(&agent);
    assert!(check.contains("alone in its PID namespace"), "{check}");
    assert_eq!(agent.alerts(), [] as [Value; 0]);
}

/// A process that joins the agent's PID namespace from outside, as with `kubectl exec`, must not
/// clear the warning that the agent is alone there.
#[test]
fn process_joining_namespace_does_not_clear_warning() {
    if !can_capture() {
        return;
    }
    let agent = start_node(&format!("echo $$ >unshare.pid; {AGENT_ONLY}"));
    let unshare_pid = agent.read("unshare.pid");

    // The `capture` check refreshes every two seconds, so five seconds is enough for a refresh
    // while `sleep` is in the namespace.
    let mut nsenter = Command::new("nsenter")
        .arg(format!(
            "--pid=/proc/{}/ns/pid_for_children",
            unshare_pid.trim()
        ))
        .args(["sleep", "6"])
        .spawn()
        .unwrap();
    std::thread::sleep(std::time::Duration::from_secs(5));
    let check = capture_check(&agent);

    assert!(nsenter.wait().unwrap().success());
    assert!(check.contains("alone in its PID namespace"), "{check}");
}

#[test]
fn warns_once_all_other_processes_exit() {
    if !can_capture() {
        return;
    }
    let node = start_node(NODE);
    let is_alone = || capture_check(&node).contains("alone in its PID namespace");
    assert!(!is_alone());

    run_in(&node, "exit");

    node.wait("the agent reports that it is alone", is_alone);
}
