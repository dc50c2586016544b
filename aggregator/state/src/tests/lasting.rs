//! Tests for reporting a lasting problem again.

use super::*;

/// A cluster in which agent `web` went offline at 10 seconds.
struct Outage(State);

impl Outage {
    /// Runs the script before the agent goes offline.
    fn after(script: &str) -> Self {
        let mut outage = Self(State::default());
        outage.run("0s heartbeat web");
        outage.run(script);
        outage.run("10s missed web connected");
        outage
    }

    fn run(&mut self, script: &str) {
        run_script(&mut self.0, &Vec::from_iter(script.lines()));
    }

    /// Raises the problem as the leader would if it was routed to `receivers`. Returns the
    /// receivers that hadn't heard of it.
    fn remind(&mut self, second: u64, receivers: &str) -> Vec<String> {
        let now = UnixMillis(second * 1_000);
        let alert = agent_alert("web", "offline", receivers);
        let Some(unreported) = self.0.unreported(alert.clone(), now) else {
            return Vec::new();
        };

        let targets = unreported.targets.iter();
        let told = targets.map(|target| target.receiver.to_string()).collect();
        let command = agent_update(now, "web", AgentChange::StillOverdue, unreported);
        self.0.apply(command);
        assert_eq!(self.0.unreported(alert, now), None, "raised in a loop");
        told
    }
}

#[test]
fn problem_is_reported_when_its_silence_ends() {
    let mut outage = Outage::after("1s silence 1 0 100 rule=offline");
    assert_eq!(outage.remind(99, "hook"), [""; 0]);
    assert_eq!(outage.0.incidents().count(), 0);

    assert_eq!(outage.remind(100, "hook"), ["hook"]);
    assert_eq!(outage.0.outbox_len(), 1);
    assert_eq!(outage.remind(100_000, "hook"), [""; 0]);
}

#[test]
fn problem_is_reported_again_if_a_silence_canceled_its_notification() {
    let mut outage = Outage::after("");
    outage.run("11s silence 1 0 100 rule=offline");
    assert_eq!(outage.0.outbox_len(), 0);
    assert_eq!(outage.remind(100, "hook"), ["hook"]);
}

#[test]
fn receiver_hears_of_a_problem_when_its_route_is_no_longer_muted() {
    let mut outage = Outage::after("");
    assert_eq!(outage.remind(20, "muted"), [""; 0]);
    assert_eq!(outage.remind(30, "hook"), [""; 0]);
    assert_eq!(outage.remind(40, "hook,pager"), ["pager"]);
}

#[test]
fn acknowledging_a_problem_ends_the_reports_but_resolving_only_postpones_them() {
    let mut outage = Outage::after("");
    outage.run("20s acknowledge agent+web");
    assert_eq!(outage.remind(100_000, "hook,pager"), [""; 0]);

    outage.run("100000s resolve agent+web benign");
    outage.run("103599s tick");
    assert_eq!(outage.remind(103_599, "hook"), [""; 0]);
    assert_eq!(outage.remind(103_600, "hook"), ["hook"]);
}

#[test]
fn reminder_that_arrives_after_the_recovery_is_dropped() {
    let mut outage = Outage::after("1s silence 1 0 100 rule=offline");
    outage.run("101s heartbeat web");

    let alert = agent_alert("web", "offline", "hook");
    let command = agent_update(UnixMillis(102_000), "web", AgentChange::StillOverdue, alert);
    outage.0.apply(command);
    assert_eq!(outage.0.incidents().count(), 0);
}
