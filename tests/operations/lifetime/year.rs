//! A year in the life of a cluster, in five-day steps.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use serde_json::json;

use super::site::{DAY, Site};

/// Shorter than the seven-day lifetime of an agent certificate, so a certificate that is renewed at
/// every step never expires.
const STEP_DAYS: i64 = 5;

const RETENTION_DAYS: i64 = 90;

const BACKUPS_KEPT: usize = 3;

struct Year {
    site: Site,
    day: i64,
    /// The running agents.
    agents: BTreeSet<String>,
    /// Maps each alert's marker (its unique output) to the day on which the alert was raised.
    alert_days: BTreeMap<String, i64>,
}

impl Year {
    /// Advances to `day`, checking after each step that all alerts arrived and the cluster is
    /// healthy.
    fn advance_to_day(&mut self, day: i64) {
        while self.day < day {
            self.site.run("echo > step");
            self.site.advance_days(STEP_DAYS);
            self.day += STEP_DAYS;

            for agent in &self.agents {
                let renewed = format!("find {agent}/agent.pem -newer step | grep .");
                self.site.run_until(&renewed, "");
            }
            self.raise_alerts();
            self.check();
        }
    }

    fn raise_alerts(&mut self) {
        for agent in &self.agents {
            let marker = format!("{agent}-{}-{}", self.day, self.alert_days.len());
            self.site.raise_alert(agent, &marker);
            self.alert_days.insert(marker, self.day);
        }
    }

    /// Checks that every member has exactly one copy of each alert within the retention period, and
    /// that `doctor` reports no warnings.
    fn check(&self) {
        let is_retained = |marker: &&String| self.day - self.alert_days[*marker] < RETENTION_DAYS;
        for member in &self.site.members {
            self.site.wait(&format!("the alerts on {member}"), || {
                let found = self.site.stored_markers(member)?;
                let expected = self.alert_days.keys().filter(is_retained);
                ensure!(found.iter().filter(is_retained).eq(expected), "{found:?}");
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

    /// Adds three nodes, runs them for one step, and decommissions them.
    fn scale_up_and_down(&mut self) {
        let names = [1, 2, 3].map(|number| format!("worker-{}-{number}", self.day));
        names.iter().for_each(|name| self.add_agent(name));
        self.advance_to_day(self.day + STEP_DAYS);

        for name in &names {
            self.shut_down_agent(name);
            self.site.destroy(name);
            self.site
                .run_until(&format!("tiercelctl agents remove {name}"), "");
        }
    }

    /// Kills the member `old`, checks that `doctor` reports it, and replaces it with `new`.
    fn kill_and_replace_member(&mut self, old: &str, new: &str) {
        self.site.machine(old).cut_power();
        let address = self.site.address(old, "raft");
        self.site
            .expect_warning(&format!("({address}) is unreachable"));
        self.raise_alerts();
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
        self.site.ca_dir = "new-ca".to_owned();
        self.wait_for_reload();
        self.advance_to_day(self.day + STEP_DAYS);

        self.site.run(&format!(
            "for member in {members}; do cp new-ca/agent-ca.* new-ca/ca.key $member; done
             tiercel-certs issue client ada --role admin --dir new-ca; cp new-ca/client-ada.* ."
        ));
        self.wait_for_reload();
        self.advance_to_day(self.day + STEP_DAYS);

        self.site.run("cp new-ca/ca.pem trusted.pem");
        self.site.run(&distribute);
        self.wait_for_reload();
    }

    /// Waits for the members to reload changed files. A reload is documented to take up to ten
    /// seconds.
    fn wait_for_reload(&self) {
        std::thread::sleep(std::time::Duration::from_secs(11));
    }

    /// Takes all members down for ten days, long enough for the agent certificates to expire.
    fn simulate_outage(&mut self) {
        for member in self.site.members.clone() {
            self.site.machine(&member).cut_power();
        }
        for _ in 0..2 {
            self.site.advance_clocks(STEP_DAYS * DAY);
            self.day += STEP_DAYS;
            self.raise_alerts();
        }

        self.site.start_members();
        self.site.expect_warning("confirm-time");
        self.site.run("tiercelctl cluster confirm-time");
        self.check();
    }

    /// Destroys all members right after a backup, and restores the cluster onto three new members.
    /// The first new member reuses an address that the agents already know.
    fn restore(&mut self) {
        // The backup for the previous step may not have started yet. Wait for it, so that the next
        // backup is due a day from now.
        self.wait_for_backup_after("1 day ago");

        // If the clocks jump a full day at once, the resulting backup may still have a timestamp
        // from before the jump, and restoring it would correctly raise a warning. To avoid that,
        // advance the last few minutes separately.
        const FINAL_JUMP_SECONDS: i64 = 240;
        self.site.advance_clocks(DAY - FINAL_JUMP_SECONDS);
        let confirm = "tiercelctl cluster confirm-time";
        self.site.run_until(confirm, "cluster time is");
        let since = self.site.run("date +@%s");
        self.site.advance_clocks(FINAL_JUMP_SECONDS);
        self.site.run_until(confirm, "cluster time is");
        self.day += 1;
        let backup = self.wait_for_backup_after(since.trim());

        let lost_members = self.site.members.clone();
        let listen = self.site.machine(&lost_members[0]).config["listen"].clone();
        lost_members
            .iter()
            .for_each(|member| self.site.destroy(member));
        self.raise_alerts();

        self.site.install_member("m7");
        let machine = self.site.machine("m7");
        let initial_member = json!({"id": 1, "raft": listen["raft"], "ingest": listen["ingest"]});
        machine.config["member"]["id"] = json!(1);
        machine.config["cluster"] = json!({"bootstrap": true, "members": [initial_member]});
        machine.config["listen"] = listen;
        machine.write_config();

        let restore = "tiercel-aggregator restore --resume --config m7/config.yaml";
        self.site.run(&format!("{restore} {backup}"));
        self.site.start_members();
        self.site
            .run("tiercelctl dead-letters resend --reason restored");
        self.site.add_voter("m8");
        self.site.add_voter("m9");
        self.check();
    }

    /// Waits for a backup that started after `time` and returns its path. `time` uses `date -d`
    /// syntax.
    fn wait_for_backup_after(&self, time: &str) -> String {
        // Backups are named after their start time.
        let find_latest = format!(
            "since=$(date -u -d '{time}' +tiercel-%Y%m%dT%H%M%SZ.backup)
             find backups -name '*.backup' | sort |
               awk -F/ -v since=$since '$NF > since' | tail -1 | grep ."
        );
        self.site.run_until(&find_latest, "")
    }

    /// Returns the sizes in bytes of the replicated state, a member's data directory and a node's
    /// spool.
    fn sizes(&self) -> [u64; 3] {
        let member = &self.site.members[0];
        let state = "rm -f state; tiercelctl cluster backup state &> /dev/null; wc -c < state";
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
        alert_days: BTreeMap::new(),
    };
    year.add_agent("web");
    year.add_agent("laptop");
    year.advance_to_day(15);

    year.site.add_voter("m2");
    year.site.add_voter("m3");
    year.scale_up_and_down();
    year.advance_to_day(40);

    year.shut_down_agent("laptop");
    year.advance_to_day(70);
    year.site.machine("laptop").power_on();
    year.agents.insert("laptop".to_owned());
    year.raise_alerts();
    year.check();

    year.site.replace_member("m1", "m4");
    year.advance_to_day(100);
    year.kill_and_replace_member("m2", "m5");
    year.scale_up_and_down();
    year.advance_to_day(130);
    year.site.replace_member("m3", "m6");
    year.advance_to_day(160);

    year.replace_ca();
    year.advance_to_day(180);
    let midyear_sizes = year.sizes();

    year.simulate_outage();
    year.scale_up_and_down();
    year.advance_to_day(250);
    year.restore();
    year.scale_up_and_down();
    year.advance_to_day(365);

    // No incident was resolved, so every alert has survived the new members and the restore.
    year.site
        .expect_markers(&year.alert_days.keys().cloned().collect());
    year.site
        .run_until("ls backups/*.backup | wc -l", &BACKUPS_KEPT.to_string());
    year.site.run_until(
        "tiercelctl agents list -o json | jq -s length | grep -x 2",
        "",
    );

    // Unresolved incidents are kept for a year, so the state can double in size in the second half
    // of the year.
    let final_sizes = year.sizes();
    println!(
        "{} alerts; state, member and node sizes in bytes: {midyear_sizes:?} after six months, {final_sizes:?} \
         after a year",
        year.alert_days.len()
    );
    for (midyear, end) in midyear_sizes.into_iter().zip(final_sizes) {
        assert!(end < 3 * midyear, "grew from {midyear} to {end} bytes");
    }

    // Retention deletes whole files, so some alerts outlive the retention period.
    year.site.release_evidence();
    year.advance_to_day(year.day + STEP_DAYS);
    year.site.wait("old alerts to expire", || {
        let found = year.site.stored_markers("m7")?;
        let oldest = found
            .iter()
            .map(|marker| year.alert_days[marker])
            .min()
            .unwrap();
        ensure!(
            oldest >= year.day - 2 * RETENTION_DAYS,
            "an alert from day {oldest} was never deleted"
        );
        Ok(())
    });
}
