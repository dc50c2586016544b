//! Disks that are reverted to a snapshot, cloned or full.

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::Value;
use tiercel_tests::harness::{unshare_root_option, wait_for};

use super::site::{LIMIT, Site, marks};

/// Raises alerts on an agent, and adds them to those that the cluster must have.
fn raise_all(site: &Site, agent: &str, new: BTreeSet<String>, all: &mut BTreeSet<String>) {
    for mark in new {
        site.raise(agent, &mark);
        all.insert(mark);
    }
    site.expect_marks(all);
}

#[test]
fn reverted_and_cloned_nodes_deliver_all_alerts() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    site.add_agent("web");
    let mut all = BTreeSet::new();
    raise_all(&site, "web", marks("first", 3), &mut all);
    site.run("cp -a web/spool snapshot");
    raise_all(&site, "web", marks("before", 20), &mut all);

    site.machine("web").cut_power();
    site.run("rm -r web/spool; cp -a snapshot web/spool");
    site.machine("web").switch_on();
    raise_all(&site, "web", marks("reverted", 10), &mut all);

    // Another node is installed from an image that contains the spool.
    site.install_agent("clone");
    site.run("cp -a web/spool clone/spool");
    site.expect(&Site::join_commands("clone"), "joined as");
    site.machine("clone").switch_on();
    for agent in ["clone", "web"] {
        for mark in marks(agent, 5) {
            site.raise(agent, &mark);
            all.insert(mark);
        }
    }

    // The clone also sends, under its own name, the alerts that the copied spool had not marked as
    // acked. So an alert may be stored twice, and only the sets are compared.
    site.wait("the alerts of both nodes", || {
        let found = BTreeSet::from_iter(site.marks_of("m1")?);
        ensure!(found == all, "{found:?}");
        Ok(())
    });
}

/// Lets the agent `web` raise alerts while the only member is switched off, and copies its spool.
fn copy_spool_with_unacked(site: &mut Site, unacked: &BTreeSet<String>) {
    site.machine("m1").shut_down();
    unacked.iter().for_each(|mark| site.raise("web", mark));
    let last = unacked.last().unwrap();
    site.expect(&format!("grep -l {last} web/spool/*.segment"), "");
    site.run("cp -a web/spool snapshot");
}

#[test]
fn alerts_without_an_ack_in_a_snapshot_of_the_disk_are_stored_once() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    site.add_agent("web");
    let mut all = marks("unacked", 3);
    copy_spool_with_unacked(&mut site, &all);
    site.start_members();
    raise_all(&site, "web", marks("before", 10), &mut all);

    site.machine("web").cut_power();
    site.run("rm -r web/spool; cp -a snapshot web/spool");
    site.machine("web").switch_on();
    raise_all(&site, "web", marks("reverted", 1), &mut all);
}

#[test]
fn alerts_of_a_clone_that_was_killed_before_it_could_send_them_arrive() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };
    site.add_agent("web");
    copy_spool_with_unacked(&mut site, &marks("clone", 3));
    site.machine("web").cut_power();
    site.run("rm -r web/spool");

    site.start_members();
    site.machine("web").switch_on();
    let mut all = BTreeSet::new();
    raise_all(&site, "web", marks("original", 10), &mut all);
    site.machine("web").cut_power();

    // A clone of a running machine gives its alerts the same IDs as the original.
    // A test cannot clone the memory of a process, so it builds the spool that a clone would leave:
    // the segment with the three `clone` alerts gets the file name, and thus the IDs, of the segment
    // with the ten `original` alerts.
    site.run(
        "name=$(echo web/spool/*-0-*.segment)
         rm web/spool/*.segment web/spool/checkpoint
         cp snapshot/*-0-*.segment $name",
    );
    site.machine("web").switch_on();
    all.extend(marks("clone", 3));
    site.expect_marks(&all);
}

#[test]
fn reverted_member_stops_and_is_replaced() {
    let Some(mut site) = Site::start(3, Value::Null) else {
        return;
    };
    site.add_agent("web");
    site.machine("m3").shut_down();
    site.run("cp -a m3/data snapshot");
    site.machine("m3").switch_on();

    let mut all = BTreeSet::new();
    raise_all(&site, "web", marks("before", 5), &mut all);
    // The members ask each other how far they have come every five seconds.
    std::thread::sleep(std::time::Duration::from_secs(11));

    site.machine("m3").cut_power();
    site.run("rm -r m3/data; cp -a snapshot m3/data");
    site.machine("m3").switch_on();
    let third = site.machine("m3").daemon();
    wait_for("its exit", LIMIT, || (!third.is_running()).then_some(())).unwrap();
    let log = third.log_tail();
    assert!(log.contains("was reverted to an earlier state"), "{log}");

    site.machine("m3").cut_power();
    site.replace_member("m3", "m4");
    raise_all(&site, "web", marks("after", 5), &mut all);
    site.expect_no_warnings();
}

#[test]
fn full_disk_is_shown_and_notified() {
    let Some(mut site) = Site::prepare(3, Value::Null) else {
        return;
    };

    // The data of the third member is on a small file system that only this process sees.
    let data = site.path("m3/data").display().to_string();
    let mount =
        format!("mkdir {data}; mount -t tmpfs -o size=128m,mode=700 tmpfs {data}; exec \"$@\"");
    let private = [
        "unshare",
        unshare_root_option(),
        "--mount",
        "sh",
        "-ec",
        &mount,
        "sh",
    ];
    site.machine("m1").switch_on();
    site.machine("m2").switch_on();
    site.machine("m3").switch_on_through(&private);
    site.expect_no_warnings();

    let pid = site.machine("m3").daemon().pid();
    let seen = format!("/proc/{pid}/root{data}");
    let free = format!("$(stat --file-system --format '%a * %S' {seen})");
    site.run(&format!(
        "fallocate --length $(({free} - 8000000)) {seen}/filler"
    ));
    site.expect_warning("disk");
    site.expect_notification("disk");

    site.run(&format!("rm {seen}/filler"));
    site.expect_no_warnings();
}
