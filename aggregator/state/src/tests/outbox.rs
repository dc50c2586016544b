//! Tests for pending notifications and dead letters.

use expect_test::expect;

use super::*;

/// The same finding recurs in every 300s deduplication window, which would normally trigger a
/// notification each time. While notification 1 is pending, the later alerts are coalesced. They
/// become notification 2 once the receiver recovers.
#[test]
fn one_notification_per_finding_is_pending_while_a_receiver_is_down() {
    check(
        "
        0s admit web-1 gen=1 seq=1 a
        1s claim 1
        1s failed 1/1
        301s admit web-1 gen=1 seq=2 a a
        602s admit web-1 gen=1 seq=4 a
        602s show
        603s claim 1
        603s timeout 1/2
        903s admit web-1 gen=1 seq=5 a
        903s show
        904s claim 1
        904s delivered 1/3
        904s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 a notified hook
            1s claim 1
              granted [1/1]
            1s failed 1/1
            301s admit web-1 gen=1 seq=2 a a
              Accepted { through: Sequence(3) }
              2 a notified hook
              3 a duplicate of 2, seen 2
            602s admit web-1 gen=1 seq=4 a
              Accepted { through: Sequence(4) }
              4 a notified hook
            cluster - at 602.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 4
            incident a: open, 1 findings, 4 alerts
            0 rate limits in use
            waiting for hook until 301.000s: 1 findings
            notification 1 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 11.000s (last error: no route to host), 1 attempts
            last error for hook at 1.000s: no route to host
            accepted 4
            duplicates 1
            notified 3
            routed 3
            routed notified 1
            routed grouped 1
            routed known 1
            notifications 1
            attempts 1
            retries 1
            603s claim 1
              granted [1/2]
            603s timeout 1/2
            903s admit web-1 gen=1 seq=5 a
              Accepted { through: Sequence(5) }
              5 a notified hook
            cluster - at 903.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 5
            incident a: open, 1 findings, 5 alerts
            0 rate limits in use
            waiting for hook until 301.000s: 1 findings
            notification 1 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 613.000s (last error: timed out), 2 attempts, possible duplicate
            last error for hook at 603.000s: timed out
            accepted 5
            duplicates 1
            notified 4
            routed 4
            routed notified 1
            routed grouped 1
            routed known 2
            notifications 1
            attempts 2
            retries 2
            904s claim 1
              granted [1/3]
            904s delivered 1/3
              enqueued for hook
            cluster - at 904.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 5
            incident a: open, 1 findings, 5 alerts
            0 rate limits in use
            notification 2 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-5 suppressed 3, due at 904.000s, 0 attempts
            last error for hook at 603.000s: timed out
            accepted 5
            duplicates 1
            notified 4
            routed 4
            routed notified 1
            routed grouped 1
            routed known 2
            routed sent later 1
            notifications 2
            delivered 1
            attempts 3
            retries 2
        "#]],
    );
}

#[test]
fn manual_retry_skips_backoff_and_delivery_is_counted() {
    let (mut state, mut output) = (State::default(), String::new());

    // The first attempt fails, and the manual retry makes the notification due immediately.
    // Retrying `pager` is rejected because it has nothing pending.
    for line in [
        "0s admit web-1 gen=1 seq=1 a",
        "1s claim 1",
        "1s failed 1/1",
        "2s retry hook",
        "2s retry pager",
    ] {
        run_line(&mut state, line, &mut output);
    }
    assert!(
        output.ends_with("2s retry pager\n  rejected: not found: no object with this name or ID\n"),
        "{output}"
    );
    let now = UnixMillis(2_000);
    assert_eq!(state.backlogs()[0].next_attempt_at, Some(now));
    assert_eq!(state.last_errors()["hook"].retry_requested_at, Some(now));

    // The notification is delivered 5s after the alert arrived. `trend` counts deliveries in 24
    // hourly buckets, so an hour later, this delivery is in the second-to-last bucket.
    for line in ["3s claim 1", "5s delivered 1/2"] {
        run_line(&mut state, line, &mut output);
    }
    let deliveries = &state.deliveries(UnixMillis(3_700_000))["hook"];
    assert_eq!(
        (deliveries.trend[22], deliveries.latency_p99_ms),
        (1, 5_000)
    );
}

/// Notification 1 is dead-lettered because the receiver rejects it, and notification 2 because its
/// result is unknown. Resending ignores unknown IDs (4s), but fails if none of the IDs is a dead
/// letter (5s). Notification 2 is resent as a possible duplicate, because its first attempt may
/// have arrived.
#[test]
fn dead_letters_can_be_resent() {
    check(
        "
        0s admit web-1 gen=1 seq=1 a b
        1s claim 1 2
        2s rejected 1/1
        3s fail-claim 2/1
        3s show
        4s resend 1 2 3
        5s resend 1
        6s claim 1 2
        7s delivered 1/2
        7s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a b
              Accepted { through: Sequence(2) }
              enqueued for hook
              1 a notified hook
              enqueued for hook
              2 b notified hook
            1s claim 1 2
              granted [1/1 2/1]
            2s rejected 1/1
            3s fail-claim 2/1
            cluster - at 3.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 2
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            4 rate limits in use
            failed 1 to hook: a, rejected at 2.000s: 404
            failed 2 to hook: b, result_unknown at 3.000s: the leader failed before it could record the delivery result
            last error for hook at 2.000s: 404
            accepted 2
            notified 2
            routed 2
            routed notified 2
            notifications 2
            attempts 2
            result unknown 1
            failed (rejected) 1
            failed (result_unknown) 1
            4s resend 1 2 3
              enqueued for hook
              enqueued for hook
            5s resend 1
              rejected: not found: no object with this name or ID
            6s claim 1 2
              granted [1/2 2/2]
            7s delivered 1/2
            cluster - at 7.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 2
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            2 rate limits in use
            notification 2 to hook: b 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, attempt 2 claimed at 6.000s by member 1 in term 1, possible duplicate
            last error for hook at 2.000s: 404
            accepted 2
            notified 2
            routed 2
            routed notified 2
            notifications 2
            delivered 1
            resent 2
            attempts 4
            result unknown 1
            failed (rejected) 1
            failed (result_unknown) 1
        "#]],
    );
}

/// The second watchdog replaces the first in notification 1, which is still pending. Notification 1
/// is claimed at 121s, so the third watchdog becomes notification 2. A watchdog isn't an alert: it
/// has the placeholder ID `0-0-1-0` and doesn't count as `accepted`.
#[test]
fn new_watchdog_replaces_pending_one() {
    check(
        "
        1s watchdog hook
        61s watchdog hook
        121s claim 1
        122s watchdog hook
        123s show
        ",
        expect![[r#"
            1s watchdog hook
              enqueued for hook
            61s watchdog hook
            121s claim 1
              granted [1/1]
            122s watchdog hook
              enqueued for hook
            cluster - at 122.000s
            0 rate limits in use
            notification 1 to hook: watchdog 0-0-1-0 suppressed 0, attempt 1 claimed at 121.000s by member 1 in term 1
            notification 2 to hook: watchdog 0-0-1-0 suppressed 0, due at 122.000s, 0 attempts
            notifications 2
            attempts 1
        "#]],
    );
}

#[test]
fn dead_letters_are_limited() {
    let mut state = State::default();
    let mut output = String::new();
    let total = crate::delivery::dead_letters::DEAD_LETTERS_MAX + 3;

    // Each iteration creates one dead letter. The limit is exceeded by three.
    for number in 1..=total {
        run_line(
            &mut state,
            &format!("{number}s direct a{number}"),
            &mut output,
        );
        run_line(
            &mut state,
            &format!("{number}s claim {number}"),
            &mut output,
        );
        run_line(
            &mut state,
            &format!("{number}s rejected {number}/1"),
            &mut output,
        );
    }
    assert_eq!(
        (
            state.dead_letter_count(),
            state.counters().dead_letters_evicted
        ),
        (total - 3, 3)
    );
    assert_eq!(state.imbalance(), 0);
}

/// Both a restore and a recovery start a new cluster from an old state, but only a restore
/// dead-letters the undelivered notifications.
#[test]
fn notifications_from_previous_cluster_are_possible_duplicates() {
    let new_cluster = NewCluster {
        cluster: uuid::Uuid::from_u128(2),
        member_id: 1,
        at: UnixMillis(20_000),
        author: ada(),
        action: "recover",
        set_clock_back: false,
    };
    for is_restore in [false, true] {
        let mut state = State::default();
        let mut output = String::new();

        // These alerts trigger six notifications: one each for `a` and `b`, three for rule `s`, and
        // a summary for its rate-limited fourth finding.
        run_line(
            &mut state,
            "0s direct a b->chat s-1 s-2 s-3 s-4",
            &mut output,
        );
        if is_restore {
            assert_eq!(state.move_pending_to_dead_letters(), 6);
        }
        state.start_new_cluster(&new_cluster);
        run_line(&mut state, "100s tick", &mut output);
        assert_eq!(state.imbalance(), 0);

        if is_restore {
            assert_eq!((state.outbox_len(), state.dead_letter_count()), (0, 6));
            assert_eq!(state.receivers_with_dead_letters(state.now()).count(), 6);
            run_line(&mut state, "101s resend 1 2 3 4 5 6", &mut output);
        }
        let possible_duplicates = state
            .outbox
            .iter()
            .filter(|(_, entry)| entry.result_unknown);
        assert_eq!(possible_duplicates.count(), 6, "{}", state.render());
        assert_eq!((state.outbox_len(), state.imbalance()), (6, 0));
    }
}

#[test]
fn cluster_on_hold_keeps_its_notifications_until_it_is_resumed() {
    let mut state = State::default();
    state.set_on_hold(true);
    run_line(&mut state, "0s direct a->hook", &mut String::new());
    let at = state.now();

    assert_eq!(state.due(&"hook".into(), at, usize::MAX), []);
    let claim = state.apply(command(at, "claim", &["1"]));
    assert_eq!(claim.reply, Reply::Claimed(Vec::new()));

    state.apply(Command::UserAction {
        at,
        author: ada(),
        action: UserAction::ResumeCluster,
    });
    assert_eq!(deliver_due(&mut state, "hook", None).len(), 1);
}

#[test]
fn restored_dead_letters_are_never_evicted() {
    let (mut state, mut output) = (State::default(), String::new());
    let limit = crate::delivery::dead_letters::DEAD_LETTERS_MAX;
    let restored = limit + 3;
    for id in 1..=restored {
        run_line(&mut state, &format!("{id}s direct r{id}"), &mut output);
    }
    assert_eq!(state.move_pending_to_dead_letters(), restored);

    // Dead letters created by a restore don't count toward the limit, so only the rejected
    // notifications below can be evicted.
    for id in restored + 1..=restored + limit + 1 {
        run_line(&mut state, &format!("{id}s direct r{id}"), &mut output);
        run_line(&mut state, &format!("{id}s claim {id}"), &mut output);
        run_line(&mut state, &format!("{id}s rejected {id}/1"), &mut output);
    }

    let kept = state
        .notifications()
        .filter(|letter| letter.reason == Some(FailureReason::Restored));
    assert_eq!(kept.count(), restored);
    assert_eq!(state.dead_letter_count(), restored + limit);
    assert_eq!(state.counters().dead_letters_evicted, 1);
    assert_eq!(state.imbalance(), 0);
}
