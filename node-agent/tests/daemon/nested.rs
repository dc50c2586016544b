//! Nodes that are containers themselves, as in kind: each has its own PID namespace and /proc.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::{Agent, NO_SETTINGS, Place, can_capture};

/// Makes the agent's command line (`$@`) start a node. Its init is a shell. Process 2 is a subshell
/// that is older than the agent, and runs each line of the pipe `commands`. Process 3 is the agent.
const NODE: &str = r#"
mkfifo commands
set -- unshare --pid --fork --kill-child --mount-proc sh -c '
  (while read -r line; do eval "$line"; done <>commands) &
  "$@" &
  wait' init "$@"
"#;

/// Makes the agent's command line (`$@`) start a container whose only process is the agent.
const ONLY_AGENT: &str = r#"set -- unshare --pid --fork --kill-child --mount-proc "$@""#;

/// Reports reads of `/etc/shadow` with the identity of the reader and of its parent.
const RULE: &str = "
- rule: Reader
  desc: test
  condition: evt.type = openat and fd.name = /etc/shadow
  output: '%proc.cmdline %proc.pid %proc.ppid %proc.pname %container.id'
  priority: WARNING
";

/// Starts an agent that monitors all processes of a new node.
fn start_node(commands: &str) -> Agent {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("rules.d")).unwrap();
    fs::write(folder.path().join("rules.d/reader.yaml"), RULE).unwrap();

    let init = 1;
    Agent::launch(Place::Host, folder, init, NO_SETTINGS, commands)
}

fn run_in(node: &Agent, command: &str) {
    fs::write(node.path("commands"), format!("{command}\n")).unwrap();
}

/// Returns the check `capture` of `/readyz`.
fn capture_check(agent: &Agent) -> String {
    let response = agent.get("/readyz");
    let (_, body) = response.split_once("\r\n\r\n").unwrap();
    let readiness: Value = serde_json::from_str(body).unwrap();
    let mut checks = readiness["checks"].as_array().unwrap().iter();
    let check = checks.find(|check| check["name"] == "capture");
    check.unwrap().to_string()
}

#[test]
fn each_node_reports_only_its_own_processes_with_their_own_ids() {
    if !can_capture() {
        return;
    }
    let nodes = [("a", start_node(NODE)), ("b", start_node(NODE))];

    // In a third PID namespace, `prlimit` changes a limit of the process with PID 3. Each agent
    // also has PID 3 in its own namespace, but must not report this as an access to itself.
    let status = Command::new("unshare")
        .args(["--pid", "--fork", "--kill-child", "sh", "-c"])
        .arg("sleep 9 & sleep 9 & prlimit --pid 3 --core=0")
        .status();
    assert!(status.unwrap().success());

    // Each reader writes down its own PID. The second read marks the end of the events.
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

    // Neither agent has any other alert: none about the other node, and none about itself.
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
        assert!(check.contains("a test event has passed"), "{check}");
    }
}

#[test]
fn attack_on_the_agent_of_a_nested_node_is_reported() {
    if !can_capture() {
        return;
    }
    let node = start_node(NODE);

    run_in(&node, "prlimit --pid 3 --core=0");
    node.wait("the attack is reported", || !node.alerts().is_empty());

    let alert = node.alerts()[0].to_string();
    assert!(alert.contains("prlimit --pid 3"), "{alert}");
}

/// An agent that is alone in its PID namespace has probably been started in a pod without
/// `hostPID`.
#[test]
fn agent_that_is_alone_in_its_pid_namespace_says_so() {
    if !can_capture() {
        return;
    }
    let agent = start_node(ONLY_AGENT);

    let check = capture_check(&agent);
    assert!(check.contains("alone in its PID namespace"), "{check}");
    assert_eq!(agent.alerts(), [] as [Value; 0]);
}

/// A process that enters the agent's PID namespace from outside, as with `kubectl exec`, must not
/// end the warning that the agent is alone in that namespace.
#[test]
fn process_that_enters_from_outside_leaves_the_agent_alone() {
    if !can_capture() {
        return;
    }
    let agent = start_node(&format!("echo $$ >unshare.pid; {ONLY_AGENT}"));
    let unshare = agent.read("unshare.pid");

    // The agent updates the check `capture` every two seconds, so after five seconds it has done so
    // while `visitor` was in its namespace.
    let mut visitor = Command::new("nsenter")
        .arg(format!(
            "--pid=/proc/{}/ns/pid_for_children",
            unshare.trim()
        ))
        .args(["sleep", "6"])
        .spawn()
        .unwrap();
    std::thread::sleep(std::time::Duration::from_secs(5));
    let check = capture_check(&agent);

    assert!(visitor.wait().unwrap().success());
    assert!(check.contains("alone in its PID namespace"), "{check}");
}

#[test]
fn agent_is_alone_again_when_the_other_processes_have_ended() {
    if !can_capture() {
        return;
    }
    let node = start_node(NODE);
    let is_alone = || capture_check(&node).contains("alone in its PID namespace");
    assert!(!is_alone());

    run_in(&node, "exit");

    node.wait("the agent says that it is alone", is_alone);
}
