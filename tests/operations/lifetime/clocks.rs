//! One clock does not overrule two, and no jump of a clock deletes anything.

use std::time::Duration;

use serde_json::{Value, json};

use super::site::{DAY, Site, marks};

/// How long a clock is wrong. The members compare their clocks several times meanwhile.
const WRONG_FOR: Duration = Duration::from_secs(15);

const INCIDENTS: &str =
    "tiercelctl incidents list -o json | jq -s 'any(tostring | contains(\"Mark\"))'";

fn with_backups() -> Value {
    json!({"backup": {"interval": "1m", "keep": 14, "include_history": true}})
}

/// Starts a site with 30 alerts and a silence for two hours.
fn site_with_alerts(members: usize) -> Option<Site> {
    let mut site = Site::start(members, with_backups())?;
    site.add_agent("web");
    for mark in marks("old", 30) {
        site.raise("web", &mark);
    }
    site.expect_marks(&marks("old", 30));
    site.run("tiercelctl silence add rule=Other --duration 2h --comment maintenance");
    Some(site)
}

/// Checks that the site still has all that [`site_with_alerts`] has created, and the true time.
fn expect_no_damage(site: &Site) {
    site.expect_no_warnings();
    site.expect(INCIDENTS, "true");
    site.expect("tiercelctl silence list", "maintenance");

    site.raise("web", "new-0");
    site.expect_marks(&(&marks("old", 30) | &marks("new", 1)));
    let newest =
        site.run("tiercelctl cluster status -o json | jq -r 'first(.. | .newest_at? // empty)'");
    let newest: jiff::Timestamp = newest.trim().parse().unwrap();
    let error = jiff::Timestamp::now().duration_since(newest).abs();
    assert!(error.as_secs() < 120, "the newest alert is from {newest}");
}

#[test]
fn wrong_clock_of_the_leader_changes_nothing() {
    let Some(mut site) = site_with_alerts(3) else {
        return;
    };

    let leader = site.leader();
    site.machine(&leader).clock.set(40 * DAY).unwrap();
    site.expect_warning("clock");
    std::thread::sleep(WRONG_FOR);
    site.machine(&leader).clock.set(0).unwrap();

    expect_no_damage(&site);
}

#[test]
fn wrong_clock_of_the_only_member_changes_nothing() {
    let Some(mut site) = site_with_alerts(1) else {
        return;
    };

    site.machine("m1").clock.set(40 * DAY).unwrap();
    site.expect_warning("have jumped");
    std::thread::sleep(WRONG_FOR);
    site.machine("m1").clock.set(0).unwrap();

    expect_no_damage(&site);
}

#[test]
fn time_of_a_member_that_started_with_a_wrong_clock_can_be_set_back() {
    let Some(mut site) = site_with_alerts(1) else {
        return;
    };

    site.machine("m1").shut_down();
    site.machine("m1").clock.set(40 * DAY).unwrap();
    site.machine("m1").switch_on();
    site.expect_warning("nothing is deleted");
    site.expect_marks(&marks("old", 30));

    // Once the member's clock is corrected, `confirm-time` refuses to confirm the wrong time of the
    // cluster, and names the option that sets the time back.
    site.machine("m1").clock.set(0).unwrap();
    site.expect("! tiercelctl cluster confirm-time", "--set-clock-back");

    site.machine("m1").shut_down();
    site.run(
        "tiercel-aggregator recover --config m1/config.yaml --force-new-cluster --set-clock-back",
    );
    site.machine("m1").switch_on();

    expect_no_damage(&site);
}

#[test]
fn leader_confirms_a_jump_after_a_day() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };

    // Creating a token writes the current time into the Raft log. Without an earlier time in the
    // log, the cluster would not see the later time as a jump.
    site.expect("tiercelctl agents token create", "");

    // Restarts the member with its clock this many seconds ahead, and returns whether the jump has
    // been confirmed. A member that has just started follows its clock at once, and creating a
    // token writes that time into the Raft log.
    let mut restart_at = |seconds: i64| {
        site.machine("m1").shut_down();
        site.machine("m1").clock.set(seconds).unwrap();
        site.machine("m1").switch_on();
        site.expect("tiercelctl agents token create", "");
        site.run("tiercelctl cluster audit")
            .contains("confirm time")
    };

    // The first restart makes the clock jump by 40 days. Each further step is shorter than two
    // hours, so it does not count as a jump. The last step ends shortly before a day has passed.
    for step in 0..=12 {
        assert!(!restart_at(40 * DAY + step * 7_000), "step {step}");
    }
    restart_at(41 * DAY + 600);
    site.expect("tiercelctl cluster audit", "confirm time");
}

#[test]
fn restore_of_an_old_backup_changes_no_backup_and_warns() {
    let Some(mut site) = site_with_alerts(1) else {
        return;
    };

    // The next backup is due a minute after the first one.
    site.run("echo > alerts-are-stored");
    site.move_clocks(120);
    site.expect("tiercelctl cluster confirm-time", "");
    let newer = "find backups -name '*.backup' -newer alerts-are-stored | grep .";
    let backup = site.expect(newer, "");
    let backup = backup.lines().next().unwrap();
    site.machine("web").shut_down();
    site.machine("m1").shut_down();
    site.run("rm -r m1/data; find backups -type f | xargs sha256sum > sums");

    site.move_clocks(45 * DAY);
    let restored = site.run(&format!(
        "tiercel-aggregator restore {backup} --config m1/config.yaml"
    ));
    assert!(restored.contains("`history.retention_time`"), "{restored}");
    site.run("echo > restored");
    site.machine("m1").switch_on();

    site.expect("find backups -name '*.backup' -newer restored | grep .", "");
    site.run("sha256sum --check sums");
    site.expect_marks(&marks("old", 30));
    site.expect(INCIDENTS, "true");
}
