//! Checks that every member can show a container process's ancestry and the agent's rules, and that
//! the cluster reports the agent's missing hooks.

use std::time::Duration;

use serde_json::Value;
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Container, Pki, Rootfs, Scope, Scratch,
    WebhookReceiver, missing_kernel_support, skip, wait_for,
};
use tiercel_tls::Role;

const TIMEOUT: Duration = Duration::from_secs(60);

const CONTAINER_ID: &str = "1f0e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";

const RULES: &str = "
- macro: file_opened
  condition: evt.type in (open, openat)
- rule: Accounts read
  desc: Next steps - look at the process tree.
  condition: file_opened and fd.name = /etc/passwd and proc.name = cat
  output: Accounts read
  priority: WARNING
- rule: Groups read
  desc: The same for another file.
  condition: file_opened and fd.name = /etc/group and proc.name = cat
  output: Groups read
  priority: NOTICE
";

/// The outer shell stands in for a web server. The inner shell runs `cat /etc/passwd`, starts a
/// background subshell and exits. A second later, the subshell runs `cat /etc/group`.
const SCRIPT: &str = "sh -c 'cat /etc/passwd; (sleep 1; cat /etc/group) & exit'; sleep 2; :";

fn summarize_processes(tree: &Value) -> Vec<(Option<u64>, String, usize)> {
    let describe = |process: &Value| {
        let command = process["command"].as_str().unwrap().to_owned();
        (
            process["parent"].as_u64(),
            command,
            process["alerts"].as_array().unwrap().len(),
        )
    };
    tree["processes"]
        .as_array()
        .unwrap()
        .iter()
        .map(describe)
        .collect()
}

#[test]
fn every_member_shows_process_ancestry() {
    const TEST: &str = "every_member_shows_process_ancestry";
    if let Some(reason) = missing_kernel_support() {
        return skip(TEST, &reason);
    }
    let scratch = Scratch::new("process-tree").unwrap();
    let scope = Scope::create("process-tree").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 3,
        webhook_url: receiver.url(),
        rate_per_minute: 60,
    };
    let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    cluster.wait_for_leader(TIMEOUT).unwrap();
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "web-1").unwrap(),
    ));
    let rules = vec![scratch.write("rules.yaml", RULES).unwrap()];
    let agent = Agent::start(
        &scratch.join("agent"),
        &AgentSetup {
            rules,
            scope: scope.config_section(),
            uplink,
        },
    )
    .unwrap();

    // Run the script in a container. Each `cat` triggers an alert.
    let rootfs = Rootfs::build(&scratch.join("rootfs"), &["sh", "cat", "sleep"]).unwrap();
    let command = ["/usr/bin/sh", "-c", SCRIPT];
    let container = Container::prepare(
        &scratch.join("bundle"),
        CONTAINER_ID,
        &rootfs,
        &scope,
        &command,
    )
    .unwrap();
    assert!(container.run(TIMEOUT).unwrap().status.success());

    for member in 0..cluster.len() {
        let get = |path: &str| cluster.get(member, path).unwrap();
        let alerts = wait_for("both alerts", TIMEOUT, || {
            let alerts = cluster.history(member).ok()?;
            let syscall_alerts: Vec<_> = alerts
                .into_iter()
                .filter(|alert| alert["source"] == "syscall")
                .collect();
            (syscall_alerts.len() == 2).then_some(syscall_alerts)
        });
        let alerts = alerts.unwrap_or_else(|error| panic!("{error}{}", agent.daemon().log_tail()));

        // The history is sorted newest first, so `alerts[1]` is for `cat /etc/passwd`.
        let tree = get(&format!(
            "/api/v1/alerts/{}/process-tree",
            alerts[1]["id"].as_str().unwrap()
        ));
        let processes = summarize_processes(&tree);
        println!("member {member}: {processes:#?}");

        // The ancestry leads from the alerting `cat` through the inner shell to the server.
        let alerting_cat = usize::try_from(tree["alerted"].as_u64().unwrap()).unwrap();
        let parent_of = |index: usize| processes[index].0;
        let command_of = |index: usize| processes[index].1.as_str();
        let alert_count = processes[alerting_cat].2;
        assert_eq!(
            (command_of(alerting_cat), alert_count),
            ("cat /etc/passwd", 1)
        );
        let shell = usize::try_from(parent_of(alerting_cat).unwrap()).unwrap();
        assert!(
            command_of(shell).starts_with("sh -c cat /etc/passwd"),
            "{processes:#?}"
        );
        let server = usize::try_from(parent_of(shell).unwrap()).unwrap();
        assert!(
            command_of(server).starts_with("sh -c sh -c"),
            "{processes:#?}"
        );
        assert!(
            parent_of(server).is_some(),
            "the runtime should appear as the container's parent"
        );

        // The tree also includes the later `cat`, under the inner shell.
        let (later_cat_parent, ..) = processes
            .iter()
            .find(|(_, command, _)| command == "cat /etc/group")
            .unwrap();
        // Some shells exec a subshell's last command instead of forking.
        let parent = usize::try_from(later_cat_parent.unwrap()).unwrap();
        let is_under_shell = parent == shell || parent_of(parent) == Some(shell as u64);
        assert!(
            is_under_shell,
            "the exited shell is missing from the tree: {processes:#?}"
        );

        // The member also has both of the agent's rules, with their macros and alert counts.
        let rules = wait_for("the rules", TIMEOUT, || {
            Some(get("/api/v1/rules")).filter(|rules| rules["complete"] == true)
        });
        assert_eq!(rules.unwrap()["rules"].as_array().unwrap().len(), 2);
        let rule = get("/api/v1/rules/Accounts%20read");
        assert_eq!(
            rule["definitions"][0]["macros"][0]["condition"],
            "evt.type in (open, openat)"
        );
        assert_eq!(
            (&rule["alerts"], &rule["definitions"][0]["agents"][0]),
            (&1.into(), &"web-1".into())
        );
    }

    // Each missing hook has a corresponding `not_monitored` entry.
    let get_agent = || cluster.get(0, "/api/v1/agents/web-1").ok();
    let agent = wait_for("the first heartbeat", TIMEOUT, get_agent).unwrap();
    println!("{agent:#}");
    assert_eq!(
        agent["not_monitored"].as_array().map(Vec::len),
        agent["missing_hooks"].as_array().map(Vec::len)
    );
}
