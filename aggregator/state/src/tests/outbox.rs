//! Tests of pending notifications and dead letters.

use expect_test::expect;

use super::*;

/// The receiver is down, and the same finding returns in each deduplication window of 300 s, which
/// would notify again. While notification 1 is pending, the later alerts wait as one finding. They
/// become notification 2 when the receiver is back.
///
/// The expected text repeats each command, followed by its indented results.
/// * `admit NODE GENERATION FIRST RULE...` is a batch with one alert for each RULE, numbered from
///   FIRST on, for the receiver `hook`. `Accepted` acks the batch.
/// * `1 a notified hook` is the outcome of alert 1, of the rule `a`. `enqueued for hook` means that
///   a notification has become pending. Notifications are numbered from 1 too.
/// * `claim ID...` begins attempts to deliver notifications, and `granted` lists those that begin.
///   `1/2` is notification 1, attempt 2.
/// * `failed` ends an attempt that has surely not arrived, and `timeout` one that may have arrived.
///   Both are retried after 10 s.
/// * `show` prints the state, from the line `cluster` to the counters that are not 0. Each
///   `notification` line is one that is not delivered yet. Its `suppressed` counts the earlier
///   alerts that it stands for. An alert ID ends with the number of the alert.
#[test]
fn one_notification_per_finding_is_pending_while_a_receiver_is_down() {
    check(
        "
        0s admit web-1 1 1 a
        1s claim 1
        1s failed 1/1
        301s admit web-1 1 2 a a
        602s admit web-1 1 4 a
        602s show
        603s claim 1
        603s timeout 1/2
        903s admit web-1 1 5 a
        903s show
        904s claim 1
        904s delivered 1/3
        904s show
        ",
        expect![[r#"
            0s admit web-1 1 1 a
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 a notified hook
            1s claim 1
              granted [1/1]
            1s failed 1/1
            301s admit web-1 1 2 a a
              Accepted { through: Sequence(3) }
              2 a notified hook
              3 a duplicate of 2, seen 2
            602s admit web-1 1 4 a
              Accepted { through: Sequence(4) }
              4 a notified hook
            cluster - at 602.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 4
            incident a: open, 1 findings, 4 alerts
            0 rate limits in use
            waiting for hook until 301.000s: 1 findings
            notification 1 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 11.000s after no route to host, 1 attempts
            last error of hook at 1.000s: no route to host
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
            903s admit web-1 1 5 a
              Accepted { through: Sequence(5) }
              5 a notified hook
            cluster - at 903.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 5
            incident a: open, 1 findings, 5 alerts
            0 rate limits in use
            waiting for hook until 301.000s: 1 findings
            notification 1 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 613.000s after timed out, 2 attempts, possible duplicate
            last error of hook at 603.000s: timed out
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
            last error of hook at 603.000s: timed out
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

/// `run` applies one line of a script at the time with which it begins, and appends the line and
/// its results to `output`. `admit` brings one alert, which becomes notification 1 for the receiver
/// `hook`. `claim 1` begins an attempt to deliver it, which `failed` or `delivered` ends. `1/2` is
/// notification 1, attempt 2. `retry RECEIVER` is a user who asks for a retry without a pause.
#[test]
fn requested_retry_does_not_wait_and_deliveries_are_counted() {
    let (mut state, mut output) = (State::default(), String::new());

    // The first attempt fails, and the requested retry makes the notification due at once, at 2s. A
    // retry for `pager`, which has no pending notifications, is rejected.
    for line in [
        "0s admit web-1 1 1 a",
        "1s claim 1",
        "1s failed 1/1",
        "2s retry hook",
        "2s retry pager",
    ] {
        run(&mut state, line, &mut output);
    }
    assert!(
        output.ends_with("2s retry pager\n  rejected: not found: no object with this name or ID\n"),
        "{output}"
    );
    let now = UnixMillis(2_000);
    assert_eq!(state.backlogs()[0].next_attempt_at, Some(now));
    assert_eq!(state.last_errors()["hook"].retry_requested_at, Some(now));

    // The notification is delivered 5 s after its creation. An hour later, it is counted in the
    // second to last of the 24 hours of the trend.
    for line in ["3s claim 1", "5s delivered 1/2"] {
        run(&mut state, line, &mut output);
    }
    let deliveries = &state.deliveries(UnixMillis(3_700_000))["hook"];
    assert_eq!(
        (deliveries.trend[22], deliveries.latency_p99_ms),
        (1, 5_000)
    );
}

/// Two notifications become dead letters: the receiver rejects 1, and the result of 2 is unknown.
/// At 4s a user resends both, and the unknown ID 3 is ignored. A `resend` without any dead letter
/// (5s) is rejected. Notification 1 is then delivered. Notification 2 is still being sent at the
/// end, as a `possible duplicate`, because its first attempt may have arrived.
///
/// The expected text repeats each command, followed by its indented results.
/// * `admit NODE GENERATION FIRST RULE...` is a batch with one alert for each RULE, numbered from
///   FIRST on, for the receiver `hook`. `Accepted` acks the batch.
/// * `1 a notified hook` is the outcome of alert 1, of the rule `a`. `enqueued for hook` means that
///   a notification has become pending. Notifications are numbered from 1 too.
/// * `claim ID...` begins attempts to deliver notifications, and `granted` lists those that begin.
///   `1/2` is notification 1, attempt 2.
/// * `delivered` and `rejected` end an attempt with the response of the receiver. `fail-claim` ends
///   one whose claim has expired, for a receiver with at-most-once delivery.
/// * `show` prints the state, from the line `cluster` to the counters that are not 0.
///   `failed 1 to hook` is a dead letter, and a `notification` line is one that is not delivered
///   yet. An alert ID ends with the number of the alert.
#[test]
fn dead_letters_can_be_resent() {
    check(
        "
        0s admit web-1 1 1 a b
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
            0s admit web-1 1 1 a b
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
            failed 2 to hook: b, result_unknown at 3.000s: the leader that sent it failed before it recorded the result
            last error of hook at 2.000s: 404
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
            notification 2 to hook: b 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, attempt 2 claimed at 6.000s by node 1 in term 1, possible duplicate
            last error of hook at 2.000s: 404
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

/// The leader sends three watchdogs to the receiver `hook`. The first becomes notification 1
/// (`enqueued for hook`). The second replaces it while it is pending.
/// At 121s its delivery begins, so the third becomes notification 2. A watchdog is
/// no alert: it has the placeholder ID `0-0-1-0`, and there is no counter `accepted`.
///
/// The expected text repeats each command, followed by its indented results.
/// * `claim 1` begins an attempt to deliver notification 1. `granted [1/1]` is its first attempt.
/// * `show` prints the state, from the line `cluster` to the counters that are not 0.
#[test]
fn at_most_one_watchdog_is_pending_and_it_is_no_alert() {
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
            notification 1 to hook: watchdog 0-0-1-0 suppressed 0, attempt 1 claimed at 121.000s by node 1 in term 1
            notification 2 to hook: watchdog 0-0-1-0 suppressed 0, due at 122.000s, 0 attempts
            notifications 2
            attempts 1
        "#]],
    );
}

/// `run` applies one line of a script at the time with which it begins. `direct RULE` brings an
/// alert, `claim N` begins an attempt to deliver notification N, and `rejected N/1` is the receiver
/// that rejects this first attempt. `imbalance` is 0 if the counters add up.
#[test]
fn dead_letters_are_limited() {
    let mut state = State::default();
    let mut output = String::new();
    let total = crate::delivery::dead_letters::LETTERS_MAX + 3;

    // Each round admits an alert of a new rule. The receiver rejects the first attempt to deliver
    // its notification, which makes it a dead letter. The three beyond the limit are evicted.
    for number in 1..=total {
        run(
            &mut state,
            &format!("{number}s direct a{number}"),
            &mut output,
        );
        run(
            &mut state,
            &format!("{number}s claim {number}"),
            &mut output,
        );
        run(
            &mut state,
            &format!("{number}s rejected {number}/1"),
            &mut output,
        );
    }
    assert_eq!(
        (
            state.dead_letters_len(),
            state.counters().dead_letters_evicted
        ),
        (total - 3, 3)
    );
    assert_eq!(state.imbalance(), 0);
}

/// A state with undelivered notifications continues as a new cluster. A restore dead-letters them,
/// and a recovery does not.
///
/// `run` applies one line of a script at the time with which it begins. `direct` brings one alert
/// for each word: `b@chat` is for a receiver that gets groups, and `s-1` to `s-4` are findings of
/// one rule, whose rate limit allows three. `tick` only advances the time.
#[test]
fn pending_notifications_of_previous_cluster_are_possible_duplicates() {
    let new_cluster = NewCluster {
        cluster: uuid::Uuid::from_u128(2),
        node: 1,
        at: UnixMillis(20_000),
        author: ada(),
        action: "recover",
        sets_clock_back: false,
    };
    for is_restore in [false, true] {
        let mut state = State::default();
        let mut output = String::new();

        // These alerts cause six notifications: one for `a`, one for the group of `chat` with `b`,
        // three for findings of the rule `s`, and a summary for its rate-limited fourth finding.
        run(
            &mut state,
            "0s direct a b@chat s-1 s-2 s-3 s-4",
            &mut output,
        );
        if is_restore {
            assert_eq!(state.dead_letter_pending(), 6);
        }
        state.start_new_cluster(&new_cluster);
        run(&mut state, "100s tick", &mut output);
        assert_eq!(state.imbalance(), 0);

        if is_restore {
            assert_eq!((state.outbox_len(), state.dead_letters_len()), (0, 6));
            assert_eq!(state.receivers_with_dead_letters(state.now()).count(), 6);
            run(&mut state, "101s resend 1 2 3 4 5 6", &mut output);
        }
        let possible_duplicates = state.outbox.iter().filter(|(_, row)| row.result_unknown);
        assert_eq!(possible_duplicates.count(), 6, "{}", state.render());
        assert_eq!((state.outbox_len(), state.imbalance()), (6, 0));
    }
}

#[test]
fn restored_dead_letters_are_never_evicted() {
    let (mut state, mut output) = (State::default(), String::new());
    let limit = crate::delivery::dead_letters::LETTERS_MAX;
    let restored = limit + 3;
    for id in 1..=restored {
        run(&mut state, &format!("{id}s direct r{id}"), &mut output);
    }
    assert_eq!(state.dead_letter_pending(), restored);

    // Later failures still get the whole limit, and evict only each other.
    for id in restored + 1..=restored + limit + 1 {
        run(&mut state, &format!("{id}s direct r{id}"), &mut output);
        run(&mut state, &format!("{id}s claim {id}"), &mut output);
        run(&mut state, &format!("{id}s rejected {id}/1"), &mut output);
    }

    let kept = state
        .notifications()
        .filter(|it| it.reason == Some(FailureReason::Restored));
    assert_eq!(kept.count(), restored);
    assert_eq!(state.dead_letters_len(), restored + limit);
    assert_eq!(state.counters().dead_letters_evicted, 1);
    assert_eq!(state.imbalance(), 0);
}
