//! Tests of agent updates.

use expect_test::expect;

use super::*;

/// Two agents send heartbeats, and web-2 stops cleanly. The leader then reports each missing agent
/// several times, but only the first report with the right state raises an alert: at 60s for web-1,
/// and at 63s for the stopped web-2. The return of web-1 also raises one alert, at 65s. Commands
/// about unknown agents (67s, 69s) change nothing.
///
/// The expected text repeats each command, followed by its indented results.
/// * `missed AGENT STATE` says that the leader misses the heartbeats of an agent that it saw in
///   this state. `remove-agent` is a user who removes the agent.
/// * `1 offline notified hook` is the outcome of alert 1, of the rule `offline`.
///   `enqueued for hook` means that a notification has become pending. Notifications are numbered
///   from 1 too.
/// * `show` prints the state, from the line `cluster` to the counters that are not 0. Each
///   `notification` line is one that is not delivered yet. An alert ID ends with the number of the
///   alert.
#[test]
fn offline_agent_is_reported_once() {
    check(
        "
        0s heartbeat web-1
        1s heartbeat web-2
        2s stopped web-2
        60s missed web-1 connected
        61s missed web-1 connected
        62s missed web-2 connected
        63s missed web-2 stopped
        64s missed web-2 stopped
        65s heartbeat web-1
        66s heartbeat web-1
        67s missed web-3 connected
        68s remove-agent web-2
        69s remove-agent web-2
        70s show
        ",
        expect![[r#"
            0s heartbeat web-1
            1s heartbeat web-2
            2s stopped web-2
            60s missed web-1 connected
              enqueued for hook
              1 offline notified hook
            61s missed web-1 connected
            62s missed web-2 connected
            63s missed web-2 stopped
              2 offline notified hook
            64s missed web-2 stopped
            65s heartbeat web-1
              enqueued for hook
              3 online notified hook
            66s heartbeat web-1
            67s missed web-3 connected
            68s remove-agent web-2
            69s remove-agent web-2
              rejected: not found: no object with this name or ID
            cluster - at 69.000s
            direct through 3
            incident agent+web-1: resolved, 1 findings, 1 alerts
            incident agent+web-2: open, 1 findings, 1 alerts
            incident agent+web-1: open, 1 findings, 1 alerts
            2 rate limits in use
            agent web-1 connected, last heartbeat at 66.000s, version 1
            waiting for hook until 93.000s: 1 findings
            notification 1 to hook: offline 0-0-1-1 suppressed 0, due at 60.000s, 0 attempts
            notification 2 to hook: online 0-0-2-3 suppressed 0, due at 65.000s, 0 attempts
            accepted 3
            notified 3
            routed 3
            routed notified 2
            routed grouped 1
            notifications 2
        "#]],
    );
}

/// Of three agents, web-1 stays connected, web-2 stops cleanly, and web-3 goes offline. A stopped
/// agent expires after a day (86,400 s), an offline one after 30 days (2,592,000 s), and a
/// connected one never. Expiry runs at most once an hour, so each of these deadlines gets two
/// ticks, more than an hour apart.
///
/// The expected text repeats each command, followed by its indented results.
/// * `missed web-3 connected` makes the connected web-3 offline. Its two results are the alert
///   about that, and the notification for the receiver `hook`.
/// * `tick` only advances the time.
/// * `remove-agent` tests whether an agent is still known: it is `rejected` if the agent has
///   expired.
#[test]
fn agents_expire_after_a_long_time() {
    check(
        "
        0s heartbeat web-1
        0s heartbeat web-2
        0s heartbeat web-3
        1s stopped web-2
        1s missed web-3 connected
        86300s tick
        90002s tick
        90003s remove-agent web-2
        2592100s tick
        2595800s tick
        2595801s remove-agent web-3
        2595802s remove-agent web-1
        ",
        expect![[r#"
            0s heartbeat web-1
            0s heartbeat web-2
            0s heartbeat web-3
            1s stopped web-2
            1s missed web-3 connected
              enqueued for hook
              1 offline notified hook
            86300s tick
            90002s tick
            90003s remove-agent web-2
              rejected: not found: no object with this name or ID
            2592100s tick
            2595800s tick
            2595801s remove-agent web-3
              rejected: not found: no object with this name or ID
            2595802s remove-agent web-1
        "#]],
    );
}

/// The return of the agent resolves the incident of its first outage.
#[test]
fn agent_that_is_offline_again_is_reported_again() {
    check(
        "
        0s heartbeat web-1
        60s missed web-1 connected
        90s heartbeat web-1
        160s missed web-1 connected
        160s show
        ",
        expect![[r#"
            0s heartbeat web-1
            60s missed web-1 connected
              enqueued for hook
              1 offline notified hook
            90s heartbeat web-1
              enqueued for hook
              2 online notified hook
            160s missed web-1 connected
              enqueued for hook
              3 offline notified hook
            cluster - at 160.000s
            direct through 3
            incident agent+web-1: resolved, 1 findings, 1 alerts
            incident agent+web-1: open, 2 findings, 2 alerts
            5 rate limits in use
            agent web-1 offline, last heartbeat at 160.000s, notified, version 1
            notification 1 to hook: offline 0-0-1-1 suppressed 0, due at 60.000s, 0 attempts
            notification 2 to hook: online 0-0-2-2 suppressed 0, due at 90.000s, 0 attempts
            notification 3 to hook: offline 0-0-1-3 suppressed 0, due at 160.000s, 0 attempts
            accepted 3
            notified 3
            routed 3
            routed notified 3
            notifications 3
        "#]],
    );
}
