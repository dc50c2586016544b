//! Tests agents and members whose disks are reverted to a snapshot, cloned or full.

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::Value;
use tiercel_tests::harness::{unshare_root_option, wait_for};

use super::site::{Site, TIMEOUT, markers};

/// Raises an alert on `agent` for each marker (a string that identifies the alert) in `new`. Then
/// adds the markers to `all` and waits until the cluster has stored an alert for every marker in
/// `all`.
fn raise_and_wait(site: &Site, agent: &str, new: BTreeSet<String>, all: &mut BTreeSet<String>) {
    for marker in new {
        site.raise_alert(agent, &marker);
        all.insert(marker);
    }
    site.expect_markers(all);
}

#[test]
fn reverted_and_cloned_nodes_deliver_all_alerts() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    site.add_agent("web");
    let mut all = BTreeSet::new();
    raise_and_wait(&site, "web", markers("first", 3), &mut all);
    site.run("cp -a web/spool snapshot");
    raise_and_wait(&site, "web", markers("before", 20), &mut all);

    site.machine("web").cut_power();
    site.run("rm -r web/spool; cp -a snapshot web/spool");
    site.machine("web").power_on();
    raise_and_wait(&site, "web", markers("reverted", 10), &mut all);

    // Another node is installed from an image that contains the spool.
    site.install_agent("clone");
    site.run("cp -a web/spool clone/spool");
    site.join("clone");
    for agent in ["clone", "web"] {
        for marker in markers(agent, 5) {
            site.raise_alert(agent, &marker);
            all.insert(marker);
        }
    }

    // The clone also resends the copied spool's unacked alerts under its own name. An alert may
    // therefore be stored twice, so compare sets.
    site.wait("alerts from both nodes", || {
        let found = BTreeSet::from_iter(site.stored_markers("m1")?);
        ensure!(found == all, "{found:?}");
        Ok(())
    });
}

/// Raises alerts on the `web` agent while the only member is down, then copies the agent's spool to
/// `snapshot`.
fn copy_spool_with_unacked(site: &mut Site, unacked: &BTreeSet<String>) {
    site.machine("m1").shut_down();
    unacked
        .iter()
        .for_each(|marker| site.raise_alert("web", marker));
    let last = unacked.last().unwrap();
    site.run_until(&format!("grep -l {last} web/spool/*.segment"), "");
    site.run("cp -a web/spool snapshot");
}

#[test]
fn unacked_alerts_in_disk_snapshot_are_stored_once() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    site.add_agent("web");
    let mut all = markers("unacked", 3);
    copy_spool_with_unacked(&mut site, &all);
    site.start_members();
    raise_and_wait(&site, "web", markers("before", 10), &mut all);

    site.machine("web").cut_power();
    site.run("rm -r web/spool; cp -a snapshot web/spool");
    site.machine("web").power_on();
    raise_and_wait(&site, "web", markers("reverted", 1), &mut all);
}

#[test]
fn killed_clone_delivers_unsent_alerts() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    site.add_agent("web");
    copy_spool_with_unacked(&mut site, &markers("clone", 3));
    site.machine("web").cut_power();
    site.run("rm -r web/spool");

    site.start_members();
    site.machine("web").power_on();
    let mut all = BTreeSet::new();
    raise_and_wait(&site, "web", markers("original", 10), &mut all);
    site.machine("web").cut_power();

    // A clone of a running machine assigns the same alert IDs as the original. We can't clone
    // process memory, so build the spool that a clone would leave behind. A segment's file name
    // determines its alert IDs. Replace the segment that holds the ten `original` alerts with the
    // segment that holds the three `clone` alerts, and keep the original file name.
    site.run(
        "name=$(echo web/spool/*-0-*.segment)
         rm web/spool/*.segment web/spool/checkpoint
         cp snapshot/*-0-*.segment $name",
    );
    site.machine("web").power_on();
    all.extend(markers("clone", 3));
    site.expect_markers(&all);
}

#[test]
fn reverted_member_stops_and_is_replaced() {
    let Some(mut site) = Site::start(3, Value::Null) else {
        return;
    };
    site.add_agent("web");
    site.machine("m3").shut_down();
    site.run("cp -a m3/data snapshot");
    site.machine("m3").power_on();

    let mut all = BTreeSet::new();
    raise_and_wait(&site, "web", markers("before", 5), &mut all);
    // Give the other members time to record the progress of `m3`. They poll every five seconds.
    std::thread::sleep(std::time::Duration::from_secs(11));

    site.machine("m3").cut_power();
    site.run("rm -r m3/data; cp -a snapshot m3/data");
    site.machine("m3").power_on();
    let daemon = site.machine("m3").daemon();
    wait_for("the member to exit", TIMEOUT, || {
        (!daemon.is_running()).then_some(())
    })
    .unwrap();
    let log = daemon.log_tail();
    assert!(log.contains("was reverted to an earlier state"), "{log}");

    site.machine("m3").cut_power();
    site.replace_member("m3", "m4");
    raise_and_wait(&site, "web", markers("after", 5), &mut all);
    site.expect_no_warnings();
}

#[test]
fn full_disk_triggers_warning_and_notification() {
    let Some(mut site) = Site::prepare(3, Value::Null) else {
        return;
    };

    // Put the third member's data on a small filesystem in a private mount namespace.
    let data = site.path("m3/data").display().to_string();
    let mount =
        format!("mkdir {data}; mount -t tmpfs -o size=128m,mode=700 tmpfs {data}; exec \"$@\"");
    let wrapper = [
        "unshare",
        unshare_root_option(),
        "--mount",
        "sh",
        "-ec",
        &mount,
        "sh",
    ];
    site.machine("m1").power_on();
    site.machine("m2").power_on();
    site.machine("m3").power_on_with_wrapper(&wrapper);
    site.expect_no_warnings();

    let pid = site.machine("m3").daemon().pid();
    let mount_path = format!("/proc/{pid}/root{data}");
    let free = format!("$(stat --file-system --format '%a * %S' {mount_path})");
    site.run(&format!(
        "fallocate --length $(({free} - 8000000)) {mount_path}/filler"
    ));
    site.expect_warning("disk");
    site.expect_notification("disk");

    site.run(&format!("rm {mount_path}/filler"));
    site.expect_no_warnings();
}
