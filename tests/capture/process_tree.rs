//! Every member shows who started a process in a container, and the rules and event rates of the
//! agent.

#![expect(clippy::unwrap_used, reason = "tests panic on errors")]

use std::time::Duration;

use serde_json::Value;
use tiercel_tests::harness::{
    Agent, AgentSetup, Cluster, ClusterSetup, Container, Pki, Rootfs, Scope, Scratch,
    WebhookReceiver, missing_kernel_support, skip, wait_for,
};
use tiercel_tls::Role;

const LIMIT: Duration = Duration::from_secs(60);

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

/// The first shell stands for a web server. The second one reads the first file and exits; its
/// child reads the other one.
const SCRIPT: &str = "sh -c 'cat /etc/passwd; (sleep 1; cat /etc/group) & exit'; sleep 2; :";

fn commands(tree: &Value) -> Vec<(Option<u64>, String, usize)> {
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
fn every_member_shows_who_started_a_process() {
    const TEST: &str = "every_member_shows_who_started_a_process";
    if let Some(why) = missing_kernel_support() {
        return skip(TEST, &why);
    }
    let scratch = Scratch::new("process-tree").unwrap();
    let scope = Scope::create("process-tree").unwrap();
    let pki = Pki::create(&scratch.join("pki")).unwrap();
    let receiver = WebhookReceiver::start().unwrap();
    let setup = ClusterSetup {
        members: 3,
        webhook: receiver.url(),
        rate_per_minute: 60,
    };
    let cluster = Cluster::start(scratch.path(), &pki, &setup).unwrap();
    cluster.wait_for_leader(LIMIT).unwrap();
    let uplink = Some((
        cluster.ingest_addresses(),
        pki.issue(Role::Agent, "web-1").unwrap(),
    ));
    let rules = vec![scratch.write("rules.yaml", RULES).unwrap()];
    let agent = Agent::start(
        &scratch.join("agent"),
        &AgentSetup {
            rules,
            scope: scope.section(),
            uplink,
        },
    )
    .unwrap();

    // In a container, a shell that stands for a server starts a second shell. The second shell runs
    // `cat /etc/passwd` and exits, and its child later runs `cat /etc/group`. Each `cat` is an
    // alert.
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
    assert!(container.run(LIMIT).unwrap().status.success());

    for position in 0..cluster.len() {
        let get = |path: &str| cluster.get(position, path).unwrap();
        let alerts = wait_for("both alerts", LIMIT, || {
            let alerts = cluster.history(position).ok()?;
            let ours: Vec<_> = alerts
                .into_iter()
                .filter(|alert| alert["source"] == "syscall")
                .collect();
            (ours.len() == 2).then_some(ours)
        });
        let alerts = alerts.unwrap_or_else(|error| panic!("{error}{}", agent.daemon().log_tail()));

        // The history lists the newest alert first, so `alerts[1]` is about `cat /etc/passwd`.
        // `commands` lists each process of its tree as (position of its parent in this list,
        // command, number of alerts).
        let tree = get(&format!(
            "/api/v1/alerts/{}/process-tree",
            alerts[1]["id"].as_str().unwrap()
        ));
        let processes = commands(&tree);
        println!("member {position}: {processes:#?}");

        // The parents lead from the alerted `cat` through the second shell to the server.
        let alerted = usize::try_from(tree["alerted"].as_u64().unwrap()).unwrap();
        let parent_of = |index: usize| processes[index].0;
        let command_of = |index: usize| processes[index].1.as_str();
        let alert_count = processes[alerted].2;
        assert_eq!((command_of(alerted), alert_count), ("cat /etc/passwd", 1));
        let shell = usize::try_from(parent_of(alerted).unwrap()).unwrap();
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
            "the runtime started the container"
        );

        // The tree also has the later `cat`, below the second shell.
        let (later_cat_parent, ..) = processes
            .iter()
            .find(|(_, command, _)| command == "cat /etc/group")
            .unwrap();
        // Some shells replace the subshell by its last command.
        let starter = usize::try_from(later_cat_parent.unwrap()).unwrap();
        let is_below_shell = starter == shell || parent_of(starter) == Some(shell as u64);
        assert!(
            is_below_shell,
            "the shell that has exited is missing: {processes:#?}"
        );

        // The member also knows both rules of the agent, with their macros and numbers of alerts.
        // The rule `Accounts read` uses one macro, and has matched once, for `cat /etc/passwd`.
        let rules = wait_for("the rules", LIMIT, || {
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

    // Each hook that the kernel lacks has one entry that says what is not monitored.
    let listed = || cluster.get(0, "/api/v1/agents/web-1").ok();
    let agent = wait_for("the first heartbeat", LIMIT, listed).unwrap();
    println!("{agent:#}");
    assert_eq!(
        agent["not_monitored"].as_array().map(Vec::len),
        agent["missing_hooks"].as_array().map(Vec::len)
    );
}
