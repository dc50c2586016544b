//! Tests that one member's incorrect clock can't override the majority's time, and that a clock
//! jump never causes data to be deleted.

use std::time::Duration;

use serde_json::{Value, json};

use super::site::{DAY, Site, markers};

/// Long enough for the members to compare their clocks several times.
const SKEW_DURATION: Duration = Duration::from_secs(15);

const HAS_INCIDENT_COMMAND: &str =
    "tiercelctl incidents list -o json | jq -s 'any(tostring | contains(\"Mark\"))'";

fn backup_settings() -> Value {
    json!({"backup": {"interval": "1m", "keep": 14, "include_history": true}})
}

/// Starts a site with 30 alerts and a two-hour silence.
fn site_with_alerts(members: usize) -> Option<Site> {
    let mut site = Site::start(members, backup_settings())?;
    site.add_agent("web");
    for marker in markers("old", 30) {
        site.raise_alert("web", &marker);
    }
    site.expect_markers(&markers("old", 30));
    site.release_evidence();
    site.run("tiercelctl silence add rule=Other --duration 2h --comment maintenance");
    Some(site)
}

/// Checks that everything [`site_with_alerts`] created is still there and that the cluster time is
/// correct.
fn expect_intact(site: &Site) {
    site.expect_no_warnings();
    site.run_until(HAS_INCIDENT_COMMAND, "true");
    site.run_until("tiercelctl silence list", "maintenance");

    site.raise_alert("web", "new-0");
    site.expect_markers(&(&markers("old", 30) | &markers("new", 1)));
    let newest =
        site.run("tiercelctl cluster status -o json | jq -r 'first(.. | .newest_at? // empty)'");
    let newest: jiff::Timestamp = newest.trim().parse().unwrap();
    let skew = jiff::Timestamp::now().duration_since(newest).abs();
    assert!(skew.as_secs() < 120, "the newest alert is from {newest}");
}

#[test]
fn leader_clock_jump_is_harmless() {
    let Some(mut site) = site_with_alerts(3) else {
        return;
    };

    let leader = site.leader();
    site.machine(&leader).clock.set(40 * DAY).unwrap();
    site.expect_warning("clock");
    std::thread::sleep(SKEW_DURATION);
    site.machine(&leader).clock.set(0).unwrap();

    expect_intact(&site);
}

#[test]
fn single_member_clock_jump_is_harmless() {
    let Some(mut site) = site_with_alerts(1) else {
        return;
    };

    site.machine("m1").clock.set(40 * DAY).unwrap();
    site.expect_warning("member clocks jumped");
    std::thread::sleep(SKEW_DURATION);
    site.machine("m1").clock.set(0).unwrap();

    expect_intact(&site);
}

#[test]
fn cluster_time_can_be_set_back_after_starting_with_bad_clock() {
    let Some(mut site) = site_with_alerts(1) else {
        return;
    };

    site.machine("m1").shut_down();
    site.machine("m1").clock.set(40 * DAY).unwrap();
    site.machine("m1").power_on();
    site.expect_warning("retention ignores the jump");
    site.expect_markers(&markers("old", 30));

    // Once the member's clock is fixed, `confirm-time` refuses to confirm the incorrect cluster
    // time and suggests the option that sets it back.
    site.machine("m1").clock.set(0).unwrap();
    site.run_until("! tiercelctl cluster confirm-time", "--set-clock-back");

    site.machine("m1").shut_down();
    site.run(
        "tiercel-aggregator recover --config m1/config.yaml --force-new-cluster --set-clock-back",
    );
    site.machine("m1").power_on();

    expect_intact(&site);
}

#[test]
fn leader_confirms_a_jump_after_a_day() {
    let Some(mut site) = Site::start(1, Value::Null) else {
        return;
    };

    // Creating a token writes the current time to the Raft log. The cluster needs that baseline to
    // detect the jump.
    site.run_until("tiercelctl agents token create", "");

    // Restarts the member with its clock `seconds` ahead, and returns whether the jump is
    // confirmed. A freshly started member trusts its clock immediately, and creating a token writes
    // that time to the Raft log.
    let mut restart_with_offset = |seconds: i64| {
        site.machine("m1").shut_down();
        site.machine("m1").clock.set(seconds).unwrap();
        site.machine("m1").power_on();
        site.run_until("tiercelctl agents token create", "");
        site.run("tiercelctl cluster audit")
            .contains("confirm time")
    };

    // The first restart moves the clock 40 days ahead. Each later step is under two hours, so it
    // doesn't count as another jump. The leader confirms a jump after a day, and those steps add up
    // to slightly less, so the jump must still be unconfirmed.
    for step in 0..=12 {
        assert!(!restart_with_offset(40 * DAY + step * 7_000), "step {step}");
    }
    restart_with_offset(41 * DAY + 600);
    site.run_until("tiercelctl cluster audit", "confirm time");
}

#[test]
fn restoring_old_backup_warns_and_leaves_backups_intact() {
    let Some(mut site) = site_with_alerts(1) else {
        return;
    };

    // Advance the clock to trigger a backup that includes the alerts. Backups are due once a
    // minute.
    site.run("echo > alerts-are-stored");
    site.advance_clocks(120);
    site.run_until("tiercelctl cluster confirm-time", "");
    let find_new_backup = "find backups -name '*.backup' -newer alerts-are-stored | grep .";
    let backup = site.run_until(find_new_backup, "");
    let backup = backup.lines().next().unwrap();
    site.machine("web").shut_down();
    site.machine("m1").shut_down();
    site.run("rm -r m1/data; find backups -type f | xargs sha256sum > sums");

    site.advance_clocks(45 * DAY);
    let restored = site.run(&format!(
        "tiercel-aggregator restore --resume {backup} --config m1/config.yaml"
    ));
    assert!(restored.contains("`history.retention_time`"), "{restored}");
    site.run("echo > restored");
    site.machine("m1").power_on();

    site.run_until("find backups -name '*.backup' -newer restored | grep .", "");
    site.run("sha256sum --check sums");
    site.expect_markers(&markers("old", 30));
    site.run_until(HAS_INCIDENT_COMMAND, "true");
}
