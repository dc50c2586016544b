//! Tests for an alert's path through the state machine: spool and sequence tracking, deduplication,
//! rate limits and delivery attempts.

use expect_test::expect;

use super::*;
use crate::delivery::conversation::SubjectKey;

#[test]
fn retransmitted_alerts_are_counted_once() {
    // The second batch repeats all three alerts, and the third repeats `c`.
    check(
        "
        1s admit web-1 gen=1 seq=1 a b c
        2s admit web-1 gen=1 seq=1 a b c
        3s admit web-1 gen=1 seq=3 c d
        3s show
        ",
        expect![[r#"
            1s admit web-1 gen=1 seq=1 a b c
              Accepted { through: Sequence(3) }
              enqueued for hook
              1 a notified hook
              enqueued for hook
              2 b notified hook
              enqueued for hook
              3 c notified hook
            2s admit web-1 gen=1 seq=1 a b c
              Accepted { through: Sequence(3) }
            3s admit web-1 gen=1 seq=3 c d
              Accepted { through: Sequence(4) }
              enqueued for hook
              4 d notified hook
            cluster - at 3.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 4
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            incident c: open, 1 findings, 1 alerts
            incident d: open, 1 findings, 1 alerts
            11 rate limits in use
            notification 1 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 1.000s, 0 attempts
            notification 2 to hook: b 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, due at 1.000s, 0 attempts
            notification 3 to hook: c 3dIPznFhASYwObXaUlXO40-1-1-3 suppressed 0, due at 1.000s, 0 attempts
            notification 4 to hook: d 3dIPznFhASYwObXaUlXO40-1-1-4 suppressed 0, due at 3.000s, 0 attempts
            accepted 4
            retransmitted 4
            notified 4
            routed 4
            routed notified 4
            notifications 4
        "#]],
    );
}

#[test]
fn gap_is_rejected_with_the_expected_sequence() {
    check(
        "
        1s admit web-1 gen=1 seq=1 a
        2s admit web-1 gen=1 seq=3 c
        3s admit web-1 gen=2 seq=1 d
        3s admit web-2 gen=1 seq=5 e
        ",
        expect![[r#"
            1s admit web-1 gen=1 seq=1 a
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 a notified hook
            2s admit web-1 gen=1 seq=3 c
              Gap { expected: Sequence(2) }
            3s admit web-1 gen=2 seq=1 d
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 d notified hook
            3s admit web-2 gen=1 seq=5 e
              Gap { expected: Sequence(1) }
        "#]],
    );
}

#[test]
fn spool_ownership_is_permanent() {
    // web-1 uses spool `a` first, so web-2 gets a conflict no matter how long web-1 has been idle.
    // A real agent would then pick a new spool ID.
    check(
        "
        1s admit web-1=a gen=1 seq=1 x
        2s admit web-2=a gen=1 seq=1 y
        3s admit web-2=a gen=1 seq=2 y
        5s admit web-2=a gen=2 seq=1 y
        90000s admit web-2=a gen=1 seq=2 y
        90001s admit web-1=a gen=1 seq=2 z
        ",
        expect![[r#"
            1s admit web-1=a gen=1 seq=1 x
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 x notified hook
            2s admit web-2=a gen=1 seq=1 y
              Conflict
            3s admit web-2=a gen=1 seq=2 y
              Conflict
            5s admit web-2=a gen=2 seq=1 y
              Conflict
            90000s admit web-2=a gen=1 seq=2 y
              Conflict
            90001s admit web-1=a gen=1 seq=2 z
              Accepted { through: Sequence(2) }
              enqueued for hook
              2 z notified hook
        "#]],
    );
}

#[test]
fn dropped_alerts_are_counted_once_when_an_ack_is_lost() {
    // The agent misses the first ack and then reports alerts 1 to 5 as dropped. The cluster already
    // has 1 and 2, so it counts three drops, even after the batch is retransmitted.
    check(
        "
        1s admit web-1 gen=1 seq=1 a b
        2s admit web-1 gen=1 seq=1 skip:5 bad c
        3s admit web-1 gen=1 seq=1 skip:5 bad c
        3s show
        ",
        expect![[r#"
            1s admit web-1 gen=1 seq=1 a b
              Accepted { through: Sequence(2) }
              enqueued for hook
              1 a notified hook
              enqueued for hook
              2 b notified hook
            2s admit web-1 gen=1 seq=1 skip:5 bad c
              Accepted { through: Sequence(7) }
              enqueued for hook
              7 c notified hook
            3s admit web-1 gen=1 seq=1 skip:5 bad c
              Accepted { through: Sequence(7) }
            cluster - at 3.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 7
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            incident c: open, 1 findings, 1 alerts
            7 rate limits in use
            notification 1 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 1.000s, 0 attempts
            notification 2 to hook: b 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, due at 1.000s, 0 attempts
            notification 3 to hook: c 3dIPznFhASYwObXaUlXO40-1-1-7 suppressed 0, due at 2.000s, 0 attempts
            accepted 3
            retransmitted 1
            invalid 1
            notified 3
            routed 3
            routed notified 3
            notifications 3
            dropped (spool full) 3
        "#]],
    );
}

#[test]
fn duplicates_within_the_window_are_only_counted() {
    // The first alert opens a 300s deduplication window. The alerts at 10s and 299s are duplicates.
    // The one at 300s isn't, so it's sent once the pending notification completes.
    check(
        "
        0s admit web-1 gen=1 seq=1 shell
        10s admit web-2 gen=1 seq=1 shell
        299s admit web-1 gen=1 seq=2 shell
        300s admit web-1 gen=1 seq=3 shell
        300s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 shell
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 shell notified hook
            10s admit web-2 gen=1 seq=1 shell
              Accepted { through: Sequence(1) }
              1 shell duplicate of 1, seen 2
            299s admit web-1 gen=1 seq=2 shell
              Accepted { through: Sequence(2) }
              2 shell duplicate of 1, seen 3
            300s admit web-1 gen=1 seq=3 shell
              Accepted { through: Sequence(3) }
              3 shell notified hook
            cluster - at 300.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 3
            producer 7765622d320000000000000000000000/1/1 web-2 through 1
            incident shell: open, 1 findings, 4 alerts
            0 rate limits in use
            waiting for hook until 300.000s: 1 findings
            notification 1 to hook: shell 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 0.000s, 0 attempts
            accepted 4
            duplicates 2
            notified 2
            routed 2
            routed notified 1
            routed grouped 1
            notifications 1
        "#]],
    );
}

#[test]
fn rule_above_its_rate_limit_gets_a_summary() {
    // A single host gets a burst of three notifications per rule. The other two findings go into a
    // summary, which is enqueued as notification 4 after 60s.
    check(
        "
        0s admit web-1 gen=1 seq=1 burst-1 burst-2 burst-3 burst-4 burst-5
        0s show
        59s tick
        60s tick
        60s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 burst-1 burst-2 burst-3 burst-4 burst-5
              Accepted { through: Sequence(5) }
              enqueued for hook
              1 burst notified hook
              enqueued for hook
              2 burst notified hook
              enqueued for hook
              3 burst notified hook
              4 burst rate limited
              5 burst rate limited
            cluster - at 0.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 5
            incident burst-1: open, 1 findings, 1 alerts
            incident burst-2: open, 1 findings, 1 alerts
            incident burst-3: open, 1 findings, 1 alerts
            incident burst-4: open, 1 findings, 1 alerts
            incident burst-5: open, 1 findings, 1 alerts
            5 rate limits in use
            waiting for hook until 60.000s: 2 findings
            notification 1 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 0.000s, 0 attempts
            notification 2 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, due at 0.000s, 0 attempts
            notification 3 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-3 suppressed 0, due at 0.000s, 0 attempts
            accepted 5
            notified 3
            rate limited 2
            routed 5
            routed notified 3
            routed rate limited 2
            notifications 3
            59s tick
            60s tick
              enqueued for hook
            cluster - at 60.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 5
            incident burst-1: open, 1 findings, 1 alerts
            incident burst-2: open, 1 findings, 1 alerts
            incident burst-3: open, 1 findings, 1 alerts
            incident burst-4: open, 1 findings, 1 alerts
            incident burst-5: open, 1 findings, 1 alerts
            0 rate limits in use
            notification 1 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 0.000s, 0 attempts
            notification 2 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, due at 0.000s, 0 attempts
            notification 3 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-3 suppressed 0, due at 0.000s, 0 attempts
            notification 4 to hook: burst rate-limited, 2 alerts, due at 60.000s, 0 attempts
            accepted 5
            notified 3
            rate limited 2
            routed 5
            routed notified 3
            routed rate limited 2
            routed sent later 2
            notifications 4
        "#]],
    );
}

#[test]
fn next_summary_waits_for_a_pending_one() {
    // The first summary is enqueued at 60s and is still undelivered at 121s. The next summary, with
    // two alerts, isn't enqueued until the first is delivered.
    check(
        "
        0s admit web-1 gen=1 seq=1 burst-1 burst-2 burst-3 burst-4
        60s tick
        61s admit web-1 gen=1 seq=5 burst-5 burst-6 burst-7 burst-8 burst-9
        121s tick
        121s show
        122s claim 4
        122s delivered 4/1
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 burst-1 burst-2 burst-3 burst-4
              Accepted { through: Sequence(4) }
              enqueued for hook
              1 burst notified hook
              enqueued for hook
              2 burst notified hook
              enqueued for hook
              3 burst notified hook
              4 burst rate limited
            60s tick
              enqueued for hook
            61s admit web-1 gen=1 seq=5 burst-5 burst-6 burst-7 burst-8 burst-9
              Accepted { through: Sequence(9) }
              enqueued for hook
              5 burst notified hook
              enqueued for hook
              6 burst notified hook
              enqueued for hook
              7 burst notified hook
              8 burst rate limited
              9 burst rate limited
            121s tick
            cluster - at 121.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 9
            incident burst-1: open, 1 findings, 1 alerts
            incident burst-2: open, 1 findings, 1 alerts
            incident burst-3: open, 1 findings, 1 alerts
            incident burst-4: open, 1 findings, 1 alerts
            incident burst-5: open, 1 findings, 1 alerts
            incident burst-6: open, 1 findings, 1 alerts
            incident burst-7: open, 1 findings, 1 alerts
            incident burst-8: open, 1 findings, 1 alerts
            incident burst-9: open, 1 findings, 1 alerts
            0 rate limits in use
            waiting for hook until 121.000s: 2 findings
            notification 1 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 0.000s, 0 attempts
            notification 2 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, due at 0.000s, 0 attempts
            notification 3 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-3 suppressed 0, due at 0.000s, 0 attempts
            notification 4 to hook: burst rate-limited, 1 alert, due at 60.000s, 0 attempts
            notification 5 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-5 suppressed 0, due at 61.000s, 0 attempts
            notification 6 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-6 suppressed 0, due at 61.000s, 0 attempts
            notification 7 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-7 suppressed 0, due at 61.000s, 0 attempts
            accepted 9
            notified 6
            rate limited 3
            routed 9
            routed notified 6
            routed rate limited 3
            routed sent later 1
            notifications 7
            122s claim 4
              granted [4/1]
            122s delivered 4/1
              enqueued for hook
        "#]],
    );
}

/// A process that triggers a rule with 50 different filenames per second must not mask the same
/// attack on other nodes.
#[test]
fn noisy_node_does_not_mask_other_nodes() {
    let mut state = State::default();
    let mut notifies = |at_ms: u64, node: &str, rule: &str| {
        let batch = Batch {
            numbering: Numbering::Direct,
            items: vec![Item::Alert(alert_from(node, rule))],
        };
        let result = state.apply(admit(UnixMillis(at_ms), vec![batch]));
        assert_eq!(state.imbalance(), 0);
        let notified = |effect: &Effect| matches!(effect, Effect::NotificationPending { .. });
        result.effects.iter().any(notified)
    };
    for number in 0..3_000 {
        notifies(number * 20, "web-1", &format!("critical-{number}"));
    }
    for node in ["db-1", "db-2", "build-7"] {
        assert!(
            notifies(59_990, node, &format!("critical-{node}")),
            "{node}"
        );
    }
}

#[test]
fn alert_without_receiver_is_counted() {
    // No route matches `a`, and a time interval mutes `c`. Only `b` triggers notifications.
    check(
        "
        0s admit web-1 gen=1 seq=1 a->none b->hook,mail c->muted
        0s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a->none b->hook,mail c->muted
              Accepted { through: Sequence(3) }
              1 a no route
              enqueued for hook
              enqueued for mail
              2 b notified hook mail
              3 c muted by night
            cluster - at 0.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 3
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            incident c: open, 1 findings, 1 alerts
            5 rate limits in use
            notification 1 to hook: b 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, due at 0.000s, 0 attempts
            notification 2 to mail: b 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, due at 0.000s, 0 attempts
            accepted 3
            no route 1
            notified 1
            muted 1
            routed 2
            routed notified 2
            notifications 2
        "#]],
    );
}

#[test]
fn direct_alerts_are_assigned_sequence_numbers() {
    // The state machine assigns sequence numbers to direct alerts, and the numbering continues
    // across batches.
    check(
        "
        0s direct a b
        1s direct a c
        1s show
        ",
        expect![[r#"
            0s direct a b
              Accepted { through: Sequence(2) }
              enqueued for hook
              1 a notified hook
              enqueued for hook
              2 b notified hook
            1s direct a c
              Accepted { through: Sequence(4) }
              3 a duplicate of 1, seen 2
              enqueued for hook
              4 c notified hook
            cluster - at 1.000s
            direct through 4
            incident a: open, 1 findings, 2 alerts
            incident b: open, 1 findings, 1 alerts
            incident c: open, 1 findings, 1 alerts
            11 rate limits in use
            notification 1 to hook: a 0-0-1-1 suppressed 0, due at 0.000s, 0 attempts
            notification 2 to hook: b 0-0-1-2 suppressed 0, due at 0.000s, 0 attempts
            notification 3 to hook: c 0-0-1-4 suppressed 0, due at 1.000s, 0 attempts
            accepted 4
            duplicates 1
            notified 3
            routed 3
            routed notified 3
            notifications 3
        "#]],
    );
}

#[test]
fn notification_is_kept_until_its_result_is_recorded() {
    // A claimed notification can't be claimed again (2s). By 3s, notification 1 has been delivered
    // and removed, while notification 2 is waiting for a retry. At 13s, notification 2 is delivered
    // and notification 3 is permanently rejected, which empties the outbox.
    check(
        "
        0s admit web-1 gen=1 seq=1 a b c
        1s claim 1 2
        2s claim 1
        2s delivered 1/1
        2s failed 2/1
        3s show
        12s claim 2 3
        13s delivered 2/2
        13s rejected 3/1
        13s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a b c
              Accepted { through: Sequence(3) }
              enqueued for hook
              1 a notified hook
              enqueued for hook
              2 b notified hook
              enqueued for hook
              3 c notified hook
            1s claim 1 2
              granted [1/1 2/1]
            2s claim 1
              granted []
            2s delivered 1/1
            2s failed 2/1
            cluster - at 2.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 3
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            incident c: open, 1 findings, 1 alerts
            6 rate limits in use
            notification 2 to hook: b 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, due at 12.000s (last error: no route to host), 1 attempts
            notification 3 to hook: c 3dIPznFhASYwObXaUlXO40-1-1-3 suppressed 0, due at 0.000s, 0 attempts
            last error for hook at 2.000s: no route to host
            accepted 3
            notified 3
            routed 3
            routed notified 3
            notifications 3
            delivered 1
            attempts 2
            retries 1
            stale 1
            12s claim 2 3
              granted [2/2 3/1]
            13s delivered 2/2
            13s rejected 3/1
            cluster - at 13.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 3
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            incident c: open, 1 findings, 1 alerts
            0 rate limits in use
            failed 3 to hook: c, rejected at 13.000s: 404
            last error for hook at 13.000s: 404
            accepted 3
            notified 3
            routed 3
            routed notified 3
            notifications 3
            delivered 2
            attempts 4
            retries 1
            stale 1
            failed (rejected) 1
        "#]],
    );
}

#[test]
fn retry_after_a_leader_failure_is_a_possible_duplicate() {
    // The first claim expires without a result, as it would after a leader failure, so the
    // notification is requeued as a possible duplicate. Once the second attempt is claimed, late
    // commands for the first are counted as stale.
    check(
        "
        0s admit web-1 gen=1 seq=1 a
        1s claim 1
        10s expire-claim 1/1
        10s show
        11s claim 1
        11s expire-claim 1/1
        12s delivered 1/1
        12s delivered 1/2
        12s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 a notified hook
            1s claim 1
              granted [1/1]
            10s expire-claim 1/1
              enqueued for hook
            cluster - at 10.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 1
            incident a: open, 1 findings, 1 alerts
            1 rate limits in use
            notification 1 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 10.000s, 1 attempts, possible duplicate
            accepted 1
            notified 1
            routed 1
            routed notified 1
            notifications 1
            attempts 1
            result unknown 1
            11s claim 1
              granted [1/2]
            11s expire-claim 1/1
            12s delivered 1/1
            12s delivered 1/2
            cluster - at 12.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 1
            incident a: open, 1 findings, 1 alerts
            0 rate limits in use
            accepted 1
            notified 1
            routed 1
            routed notified 1
            notifications 1
            delivered 1
            attempts 2
            result unknown 1
            stale 2
        "#]],
    );
}

#[test]
fn attempts_after_an_unknown_result_are_possible_duplicates() {
    let mut state = State::default();
    state.apply(command(UnixMillis(0), "admit", &["web-1", "1", "1", "a"]));

    // The first attempt definitely didn't arrive. The second timed out and may have, so all later
    // attempts are flagged.
    let mut flags = Vec::new();
    for (attempt, result) in [
        ("1/1", "failed"),
        ("1/2", "timeout"),
        ("1/3", "failed"),
        ("1/4", "delivered"),
    ] {
        let at = state.now().plus_ms(10_000);
        state.apply(command(at, "claim", &["1"]));
        flags.push(
            state
                .notification(NotificationId(1))
                .unwrap()
                .unwrap()
                .possible_duplicate,
        );
        state.apply(command(at, result, &[attempt]));
        assert_eq!(state.imbalance(), 0);
    }
    assert_eq!(flags, [false, false, true, true]);
    assert_eq!(
        (state.counters().delivered, state.counters().retries),
        (1, 3)
    );
}

#[test]
fn late_delivery_result_prevents_a_duplicate() {
    // The result arrives after the claim expires but before the next claim, so it is still
    // accepted.
    check(
        "
        0s admit web-1 gen=1 seq=1 a
        1s claim 1
        10s expire-claim 1/1
        11s delivered 1/1
        11s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 a notified hook
            1s claim 1
              granted [1/1]
            10s expire-claim 1/1
              enqueued for hook
            11s delivered 1/1
            cluster - at 11.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 1
            incident a: open, 1 findings, 1 alerts
            1 rate limits in use
            accepted 1
            notified 1
            routed 1
            routed notified 1
            notifications 1
            delivered 1
            attempts 1
            result unknown 1
        "#]],
    );
}

#[test]
fn most_severe_notification_is_due_first() {
    let mut state = State::default();
    state.apply(command(
        UnixMillis(0),
        "admit",
        &["web-1", "1", "1", "a", "b", "critical"],
    ));
    let due = state.due(&"hook".into(), UnixMillis(0), 2);
    assert_eq!(due, [NotificationId(3), NotificationId(1)]);
}

#[test]
fn notification_is_the_same_on_every_attempt_and_member() {
    let mut state = State::default();
    let cluster_id = "8d9c4b1e-44a2-4b5c-9f0e-0123456789ab".parse().unwrap();
    state.apply(Command::InitCluster {
        cluster_id,
        format: FORMAT,
        link_key: LinkKey([7; 32]),
    });

    // Admit an alert and claim the first delivery attempt.
    state.apply(command(
        UnixMillis(0),
        "admit",
        &["web-1", "1", "1", "shell"],
    ));
    state.apply(command(UnixMillis(1_000), "claim", &["1"]));
    let first = state.notification(NotificationId(1)).unwrap().unwrap();

    // A second member starts from a snapshot. On both members, the claim expires without a result,
    // web-2 sends a duplicate of the alert, and the second attempt is claimed.
    let mut replica = snapshot_round_trip(&state);
    for state in [&mut state, &mut replica] {
        state.apply(command(UnixMillis(9_000), "expire-claim", &["1/1"]));
        state.apply(command(
            UnixMillis(9_000),
            "admit",
            &["web-2", "1", "1", "shell"],
        ));
        state.apply(command(UnixMillis(9_000), "claim", &["1"]));
    }

    // Both members build the same notification.
    let second = replica.notification(NotificationId(1)).unwrap().unwrap();
    assert_eq!(
        state.notification(NotificationId(1)).unwrap().unwrap(),
        second
    );

    // The notification's `key` is stable across attempts, while the attempt number, the
    // `possible_duplicate` flag and the duplicate count change.
    assert_eq!(first.key, second.key);
    assert_eq!((first.attempt, first.possible_duplicate), (1, false));
    assert_eq!((second.attempt, second.possible_duplicate), (2, true));
    let Content::Finding(finding) = second.content else {
        panic!("expected a finding")
    };
    assert_eq!((finding.duplicates, &*finding.alert.rule), (1, "shell"));
}

#[test]
fn least_recently_used_lane_is_evicted() {
    let mut state = State::default();
    let mut output = String::new();
    let lanes = u64::try_from(crate::fleet::producers::LANES_PER_SPOOL_MAX).unwrap();

    // Each spool generation is tracked as a separate lane, so these batches reach the spool's lane
    // limit. The invalid alert `bad` consumes a sequence number without triggering a notification.
    for generation in 1..=lanes {
        run_line(
            &mut state,
            &format!("{generation}s admit web-1 gen={generation} seq=1 bad"),
            &mut output,
        );
    }
    assert_eq!(state.counters().producers_expired, 0);

    // Touch generation 1 so that the next new generation evicts generation 2.
    run_line(
        &mut state,
        &format!("{}s admit web-1 gen=1 seq=2 bad", lanes + 1),
        &mut output,
    );
    run_line(
        &mut state,
        &format!("{}s admit web-1 gen={} seq=1 bad", lanes + 2, lanes + 1),
        &mut output,
    );
    assert_eq!(state.counters().producers_expired, 1);
    assert_eq!(
        state.render().matches("\nproducer ").count(),
        crate::fleet::producers::LANES_PER_SPOOL_MAX
    );

    // Generation 1 continues where it left off. Generation 2 was evicted, so the state expects it
    // to restart at sequence 1.
    output.clear();
    run_line(
        &mut state,
        &format!("{}s admit web-1 gen=1 seq=3 bad", lanes + 2),
        &mut output,
    );
    run_line(
        &mut state,
        &format!("{}s admit web-1 gen=2 seq=2 bad", lanes + 2),
        &mut output,
    );
    assert!(
        output.contains("Accepted { through: Sequence(3) }"),
        "{output}"
    );
    assert!(output.contains("Gap { expected: Sequence(1) }"), "{output}");
}

#[test]
fn new_agent_is_rejected_at_the_spool_limit() {
    let mut state = State::default();
    for agent in 0..crate::fleet::producers::SPOOLS_MAX {
        let node = format!("n{agent}");
        let batch = [&*node, "1", "1", "bad"];
        state.apply(command(UnixMillis(1_000), "admit", &batch));
    }
    assert_eq!(state.counters().producers_rejected, 0);

    let mut output = String::new();
    run_line(&mut state, "2s admit more gen=1 seq=1 bad", &mut output);
    assert!(output.ends_with("Full\n"), "{output}");
    assert_eq!(state.counters().producers_rejected, 1);
}

#[test]
fn spools_per_agent_are_limited() {
    let mut state = State::default();
    let mut output = String::new();
    for spool in 1..=crate::fleet::producers::SPOOLS_PER_OWNER_MAX {
        run_line(
            &mut state,
            &format!("1s admit web-1=s{spool} gen=1 seq=1 bad"),
            &mut output,
        );
    }

    // A new spool replaces the least recently used one, so an agent that restarts often isn't
    // locked out. Other agents are unaffected.
    run_line(&mut state, "2s admit web-1=s1 gen=1 seq=2 bad", &mut output);
    run_line(
        &mut state,
        "3s admit web-1=more gen=1 seq=1 bad",
        &mut output,
    );
    run_line(
        &mut state,
        "3s admit web-2=own gen=1 seq=1 bad",
        &mut output,
    );
    assert!(!output.contains("Full"), "{output}");
    let limit = crate::fleet::producers::SPOOLS_PER_OWNER_MAX;
    assert_eq!(state.spool_count(), limit + 1);

    // After 30 days without alerts, a spool expires.
    let mut state = snapshot_round_trip(&state);
    run_line(
        &mut state,
        "86000s admit web-1=s1 gen=1 seq=3 bad",
        &mut output,
    );
    assert!(
        output.ends_with("Accepted { through: Sequence(3) }\n"),
        "{output}"
    );
    run_line(
        &mut state,
        "86000s admit web-2=own gen=1 seq=2 bad",
        &mut output,
    );
    run_line(
        &mut state,
        "2600000s admit web-1=again gen=1 seq=1 bad",
        &mut output,
    );
    assert_eq!(state.spool_count(), 3);
}

#[test]
fn summaries_beyond_the_limit_share_one_notification() {
    let mut state = State::default();
    let mut output = String::new();
    let limit = crate::delivery::conversations::SUMMARIES_MAX;
    let rules = limit + 50;
    for rule in 0..rules {
        // Each rule gets four findings. Three trigger notifications, and the fourth is
        // rate-limited.
        let node = format!("web-{rule}");
        let items = (1..=4)
            .map(|number| Item::Alert(alert_from(&node, &format!("r{rule}-{number}"))))
            .collect();
        state.apply(admit(
            UnixMillis(1_000),
            vec![Batch {
                numbering: Numbering::Direct,
                items,
            }],
        ));
    }

    // The 50 rules over the limit share one "other rules" summary.
    run_line(&mut state, "100s tick", &mut output);
    let summaries: Vec<_> = state
        .outbox
        .iter()
        .filter_map(|(_, entry)| match &entry.subject.key {
            SubjectKey::RateLimit(rule) => Some((&**rule, entry.digest.len())),
            SubjectKey::IncidentGroup(_) | SubjectKey::Activity(_) | SubjectKey::Group(_) => None,
        })
        .collect();
    assert_eq!(summaries.len(), limit + 1);
    assert!(summaries.contains(&("other rules", 50)));
    assert_eq!(state.imbalance(), 0);
}

#[test]
fn duplicate_notifies_new_receivers() {
    // At 1s, the repeated `a` goes only to the pager, which hasn't seen it yet. At 2s, it is a
    // plain duplicate. At 3s, `b` reaches the pager even though its first alert had no receiver.
    check(
        "
        0s admit web-1 gen=1 seq=1 a->desk
        1s admit db-7 gen=1 seq=1 a->pager,desk
        2s admit db-8 gen=1 seq=1 a->pager
        3s admit web-2 gen=1 seq=1 b->none b->pager
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a->desk
              Accepted { through: Sequence(1) }
              enqueued for desk
              1 a notified desk
            1s admit db-7 gen=1 seq=1 a->pager,desk
              Accepted { through: Sequence(1) }
              enqueued for pager
              1 a notified pager
            2s admit db-8 gen=1 seq=1 a->pager
              Accepted { through: Sequence(1) }
              1 a duplicate of 1, seen 2
            3s admit web-2 gen=1 seq=1 b->none b->pager
              Accepted { through: Sequence(2) }
              1 b no route
              enqueued for pager
              2 b notified pager
        "#]],
    );
}
