//! Tests for agent updates.

use expect_test::expect;

use super::*;

/// The leader reports missed heartbeats several times per agent, but an alert is raised only for
/// the first report that matches the agent's current state: at 60s for web-1, and at 63s for the
/// stopped web-2. Likewise, web-1 raises only one alert when it reconnects. Commands for unknown
/// agents are ignored (67s) or rejected (69s).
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

/// `remove-agent` probes whether the agent still exists.
#[test]
fn missing_hosts_are_expected_until_they_are_removed() {
    check(
        "
        0s heartbeat web-1
        0s heartbeat web-2
        1s stopped web-1
        1s missed web-2 connected
        40000000s tick
        40000001s remove-agent web-1
        40000001s remove-agent web-2
        ",
        expect![[r#"
            0s heartbeat web-1
            0s heartbeat web-2
            1s stopped web-1
            1s missed web-2 connected
              enqueued for hook
              1 offline notified hook
            40000000s tick
            40000001s remove-agent web-1
            40000001s remove-agent web-2
        "#]],
    );
}

/// Reconnecting resolves the incident for the first outage, so the second outage isn't a duplicate.
#[test]
fn second_outage_is_reported() {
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
