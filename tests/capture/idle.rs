//! Tests how often an idle agent wakes up.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::json;
use tiercel_tests::harness::{Scope, skip, wait_for};

use crate::fleet::Fleet;

const WAKEUPS_PER_SECOND_MAX: f64 = 20.0;

/// Long enough to include every frequent job.
const WINDOW: Duration = Duration::from_secs(20);

#[test]
fn idle_agent_rarely_wakes_up() {
    let Some(fleet) = Fleet::start("idle", 1) else {
        return;
    };
    let scope = Scope::create("idle").unwrap();
    if !matches!(scope, Scope::Cgroup { .. }) {
        skip("idle", "needs an empty cgroup to monitor");
        return;
    }
    let node = fleet.start_node_with("web-1", 0, scope, |config| {
        config["rules"]["builtin"] = json!(true);
        config["rules"]["watch"] = json!(true);
        config["journal"] = json!({ "directory": fleet.scratch.join("journal") });
        config["response"] = json!({
            "mode": "enforce",
            "actions": ["kill"],
            "manual": ["kill"],
            "directory": fleet.scratch.join("response"),
        });
    });
    let pid = node.agent.daemon().pid().to_string();

    let threads = ["capture", "journal", "self-protection", "tiercel-respond"];
    wait_for("the agent's threads", Duration::from_secs(60), || {
        let statuses = thread_statuses(&pid);
        let names: Vec<_> = statuses
            .values()
            .map(|status| field(status, "Name:"))
            .collect();
        threads
            .iter()
            .all(|name| names.contains(name))
            .then_some(())
    })
    .unwrap();

    let rates = wakeups_per_second(&pid);

    for name in threads {
        assert!(rates.contains_key(name), "`{name}` has exited");
    }
    assert!(
        rates.values().sum::<f64>() <= WAKEUPS_PER_SECOND_MAX,
        "too many wakeups per second: {rates:#.1?}"
    );
}

/// Measures the voluntary context switches of a process and its descendants, by thread name.
fn wakeups_per_second(pid: &str) -> BTreeMap<String, f64> {
    let switches =
        |status: &str| -> f64 { field(status, "voluntary_ctxt_switches:").parse().unwrap() };

    let started = Instant::now();
    let before = thread_statuses(pid);
    std::thread::sleep(WINDOW);
    let after = thread_statuses(pid);
    let seconds = started.elapsed().as_secs_f64();

    let mut rates = BTreeMap::<String, f64>::new();
    for (thread, status) in &after {
        let count = switches(status) - before.get(thread).map_or(0.0, |status| switches(status));
        *rates.entry(field(status, "Name:").to_owned()).or_default() += count / seconds;
    }
    rates
}

fn thread_statuses(pid: &str) -> BTreeMap<PathBuf, String> {
    let mut threads = statuses(&format!("/proc/{pid}/task"));
    for status in statuses("/proc").values() {
        if field(status, "PPid:") == pid {
            threads.extend(thread_statuses(field(status, "Pid:")));
        }
    }
    threads
}

/// Reads the status of each process or thread in a `/proc` directory.
fn statuses(directory: &str) -> BTreeMap<PathBuf, String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| {
            let status = fs::read_to_string(entry.path().join("status")).ok()?;
            Some((entry.path(), status))
        })
        .collect()
}

fn field<'a>(status: &'a str, key: &str) -> &'a str {
    let value = status.lines().find_map(|line| line.strip_prefix(key));
    value.unwrap_or_default().trim()
}
