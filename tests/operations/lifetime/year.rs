//! A year in the life of a cluster, in steps of five days.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use serde_json::json;

use super::site::{DAY, Site};

/// The certificates of agents are valid for seven days, so none expires during a step.
const STEP_DAYS: i64 = 5;

const RETENTION_DAYS: i64 = 90;

const BACKUPS_KEPT: usize = 3;

struct Year {
    site: Site,
    day: i64,
    /// The running agents.
    agents: BTreeSet<String>,
    /// The day of each alert, by its mark.
    raised: BTreeMap<String, i64>,
}

impl Year {
    /// Lets time pass. After each step, all alerts have arrived and nothing is wrong.
    fn live_until(&mut self, day: i64) {
        while self.day < day {
            self.site.run("echo > step");
            self.site.pass_days(STEP_DAYS);
            self.day += STEP_DAYS;

            for agent in &self.agents {
                let renewed = format!("find {agent}/agent.pem -newer step | grep .");
                self.site.expect(&renewed, "");
            }
            self.raise_everywhere();
            self.check();
        }
    }

    fn raise_everywhere(&mut self) {
        for agent in &self.agents {
            let mark = format!("{agent}-{}-{}", self.day, self.raised.len());
            self.site.raise(agent, &mark);
            self.raised.insert(mark, self.day);
        }
    }

    /// Each member has each alert within the retention once, and `doctor` has no warning.
    fn check(&self) {
        let is_kept = |mark: &&String| self.day - self.raised[*mark] < RETENTION_DAYS;
        for member in &self.site.members {
            self.site.wait(&format!("the alerts on {member}"), || {
                let found = self.site.marks_of(member)?;
                let expected = self.raised.keys().filter(is_kept);
                ensure!(found.iter().filter(is_kept).eq(expected), "{found:?}");
                Ok(())
            });
        }
        self.site.expect_no_warnings();
    }

    fn add_agent(&mut self, name: &str) {
        self.site.add_agent(name);
        self.agents.insert(name.to_owned());
    }

    fn shut_down_agent(&mut self, name: &str) {
        self.site.machine(name).shut_down();
        self.agents.remove(name);
    }

    /// Three nodes join, work for a step, and are deleted without a word to the cluster.
    fn scale_up_and_down(&mut self) {
        let names = [1, 2, 3].map(|number| format!("worker-{}-{number}", self.day));
        names.iter().for_each(|name| self.add_agent(name));
        self.live_until(self.day + STEP_DAYS);

        for name in &names {
            self.shut_down_agent(name);
            self.site.discard(name);
        }
    }

    /// A member dies, which `doctor` reports until it is replaced.
    fn lose_member(&mut self, old: &str, new: &str) {
        self.site.machine(old).cut_power();
        let address = self.site.address(old, "raft");
        self.site
            .expect_warning(&format!("({address}) was not reached"));
        self.raise_everywhere();
        self.site.replace_member(old, new);
        self.check();
    }

    /// Follows "Replace the CA" in docs/tasks/certificates.md.
    fn replace_ca(&mut self) {
        let members = self.site.members.join(" ");
        let distribute = format!("for member in {members}; do cp trusted.pem $member/ca.pem; done");
        self.site
            .run("tiercel-certs init --dir new-ca; cat new-ca/ca.pem >> trusted.pem");
        self.site.run(&distribute);
        self.site.ca = "new-ca".to_owned();
        self.wait_for_reload();
        self.live_until(self.day + STEP_DAYS);

        self.site.run(&format!(
            "for member in {members}; do cp new-ca/agent-ca.* new-ca/ca.key $member; done
             tiercel-certs issue client ada --role admin --dir new-ca; cp new-ca/client-ada.* ."
        ));
        self.wait_for_reload();
        self.live_until(self.day + STEP_DAYS);

        self.site.run("cp new-ca/ca.pem trusted.pem");
        self.site.run(&distribute);
        self.wait_for_reload();
    }

    /// The manual promises that members load changed files within ten seconds.
    fn wait_for_reload(&self) {
        std::thread::sleep(std::time::Duration::from_secs(11));
    }

    /// All members are off for ten days, in which the certificates of the agents expire.
    fn outage(&mut self) {
        for member in self.site.members.clone() {
            self.site.machine(&member).cut_power();
        }
        for _ in 0..2 {
            self.site.move_clocks(STEP_DAYS * DAY);
            self.day += STEP_DAYS;
            self.raise_everywhere();
        }

        self.site.start_members();
        self.site.expect_warning("confirm-time");
        self.site.run("tiercelctl cluster confirm-time");
        self.check();
    }

    /// All members are lost right after a backup. Three new ones take over, the first of them at an
    /// address that the agents know.
    fn restore(&mut self) {
        // A backup that becomes due through the jump of a whole day may still have the time from before
        // the jump, and restoring it would rightly raise a warning. So the last minutes pass separately.
        const LAST_SECONDS: i64 = 240;
        self.site.move_clocks(DAY - LAST_SECONDS);
        let confirm = "tiercelctl cluster confirm-time";
        self.site.expect(confirm, "the time of the cluster is");
        let since = self.site.run("date -u +tiercel-%Y%m%dT%H%M%SZ.backup");
        self.site.move_clocks(LAST_SECONDS);
        self.site.expect(confirm, "the time of the cluster is");
        self.day += 1;

        // The name of a backup says when it began.
        let later = format!(
            "find backups -name '*.backup' | sort | awk -F/ '$NF > \"{}\"' | tail -1 | grep .",
            since.trim()
        );
        let backup = self.site.expect(&later, "");

        let lost = self.site.members.clone();
        let listen = self.site.machine(&lost[0]).config["listen"].clone();
        lost.iter().for_each(|member| self.site.discard(member));
        self.raise_everywhere();

        self.site.install_member("m7");
        let machine = self.site.machine("m7");
        let founder = json!({"id": 1, "raft": listen["raft"], "ingest": listen["ingest"]});
        machine.config["member"]["id"] = json!(1);
        machine.config["cluster"] = json!({"bootstrap": true, "members": [founder]});
        machine.config["listen"] = listen;
        machine.write_config();

        let restore = "tiercel-aggregator restore --config m7/config.yaml";
        self.site.run(&format!("{restore} {backup}"));
        self.site.start_members();
        self.site
            .run("tiercelctl dead-letters resend --reason restored");
        self.site.add_voter("m8");
        self.site.add_voter("m9");
        self.check();
    }

    /// Returns the bytes of the replicated state, and those on the disks of a member and of a node.
    fn sizes(&self) -> [u64; 3] {
        let member = &self.site.members[0];
        let state = "rm -f state; tiercelctl cluster backup state > /dev/null; wc -c < state";
        let disk = |path: &str| format!("du -sb {path} | cut -f1");
        [state, &disk(&format!("{member}/data")), &disk("web/spool")]
            .map(|command| self.site.run(command).trim().parse().unwrap())
    }
}

#[test]
fn cluster_runs_for_a_year() {
    let settings = json!({
        "history": {"retention_time": format!("{RETENTION_DAYS}d")},
        "backup": {"interval": "24h", "keep": BACKUPS_KEPT, "include_history": true},
    });
    let Some(site) = Site::start(1, settings) else {
        return;
    };
    let mut year = Year {
        site,
        day: 0,
        agents: BTreeSet::new(),
        raised: BTreeMap::new(),
    };
    year.add_agent("web");
    year.add_agent("laptop");
    year.live_until(15);

    year.site.add_voter("m2");
    year.site.add_voter("m3");
    year.scale_up_and_down();
    year.live_until(40);

    year.shut_down_agent("laptop");
    year.live_until(70);
    year.site.machine("laptop").switch_on();
    year.agents.insert("laptop".to_owned());
    year.raise_everywhere();
    year.check();

    year.site.replace_member("m1", "m4");
    year.live_until(100);
    year.lose_member("m2", "m5");
    year.scale_up_and_down();
    year.live_until(130);
    year.site.replace_member("m3", "m6");
    year.live_until(160);

    year.replace_ca();
    year.live_until(180);
    let half = year.sizes();

    year.outage();
    year.scale_up_and_down();
    year.live_until(250);
    year.restore();
    year.scale_up_and_down();
    year.live_until(365);

    // Alerts are removed by whole files, so some are kept for longer than the retention.
    let found = year.site.marks_of("m7").unwrap();
    let oldest = found.iter().map(|mark| year.raised[mark]).min().unwrap();
    assert!(
        oldest >= year.day - 2 * RETENTION_DAYS,
        "an alert of day {oldest} is left"
    );
    year.site
        .expect("ls backups/*.backup | wc -l", &BACKUPS_KEPT.to_string());
    year.site.expect(
        "tiercelctl agents list -o json | jq -s length | grep -x 2",
        "",
    );

    // Incidents that nobody has resolved stay for a year, so the state can double in the second half.
    let end = year.sizes();
    println!(
        "{} alerts; bytes of state, member and node: {half:?} after half a year, {end:?} after a year",
        year.raised.len()
    );
    for (half, end) in half.into_iter().zip(end) {
        assert!(end < 3 * half, "{half} bytes have grown to {end}");
    }
}
