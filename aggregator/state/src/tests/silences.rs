//! Tests for silences.

use expect_test::expect;

use super::*;

/// Silence 1 suppresses two `a` alerts and expires before the third, at 60s. Silence 2 doesn't
/// start until 30s, so the first `b` alert creates a notification. Once silence 2 starts, it
/// cancels that notification and suppresses the second `b` alert.
#[test]
fn silence_counts_its_alerts_and_expires() {
    check(
        "
        0s silence 1 0 60 rule=a
        1s admit web-1 gen=1 seq=1 a b a
        2s silence 2 30 90 rule=b
        31s admit web-1 gen=1 seq=4 b-2
        60s admit web-1 gen=1 seq=5 a
        61s show
        ",
        expect![[r#"
            0s silence 1 0 60 rule=a
            1s admit web-1 gen=1 seq=1 a b a
              Accepted { through: Sequence(3) }
              1 a silenced by 1
              enqueued for hook
              2 b notified hook
              3 a silenced by 1
            2s silence 2 30 90 rule=b
            31s admit web-1 gen=1 seq=4 b-2
              Accepted { through: Sequence(4) }
              4 b silenced by 2
            60s admit web-1 gen=1 seq=5 a
              Accepted { through: Sequence(5) }
              enqueued for hook
              5 a notified hook
            cluster - at 60.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 5
            incident b: open, 1 findings, 1 alerts
            incident a: open, 1 findings, 1 alerts
            5 rate limits in use
            silence 00000000-0000-0000-0000-000000000001 expired [rule=a] 0.000s to 60.000s: 2 alerts
            silence 00000000-0000-0000-0000-000000000002 active [rule=b] 30.000s to 90.000s: 1 alerts
            notification 2 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-5 suppressed 0, due at 60.000s, 0 attempts
            accepted 5
            notified 2
            silenced 3
            routed 2
            routed notified 2
            notifications 2
            canceled 1
        "#]],
    );
}

/// Silencing `a` immediately cancels pending notification 2, so its later claim is stale.
/// Notification 1 is in flight and isn't canceled until it fails and is claimed again. At 14s, only
/// the claim for notification 3 (`b`) is granted.
#[test]
fn silence_cancels_pending_but_not_in_flight_notifications() {
    check(
        "
        0s admit web-1 gen=1 seq=1 a a-2 b
        1s claim 1
        2s silence 1 0 60 rule=a
        3s failed 1/1
        14s claim 1 2 3
        14s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a a-2 b
              Accepted { through: Sequence(3) }
              enqueued for hook
              1 a notified hook
              enqueued for hook
              2 a notified hook
              enqueued for hook
              3 b notified hook
            1s claim 1
              granted [1/1]
            2s silence 1 0 60 rule=a
            3s failed 1/1
            14s claim 1 2 3
              granted [3/1]
            cluster - at 14.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 3
            incident a: open, 1 findings, 1 alerts
            incident a-2: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            0 rate limits in use
            silence 00000000-0000-0000-0000-000000000001 active [rule=a] 2.000s to 60.000s: 0 alerts
            notification 3 to hook: b 3dIPznFhASYwObXaUlXO40-1-1-3 suppressed 0, attempt 1 claimed at 14.000s by member 1 in term 1
            last error for hook at 3.000s: no route to host
            accepted 3
            notified 3
            routed 3
            routed notified 3
            notifications 3
            canceled 2
            attempts 2
            retries 1
            stale 1
        "#]],
    );
}

/// The silence doesn't start until 10s, so the alert at 1s creates a notification. The notification
/// is still pending at 9s and is canceled at 10s.
#[test]
fn future_silence_cancels_notifications_when_it_starts() {
    check(
        "
        0s silence 1 10 60 rule=a
        1s admit web-1 gen=1 seq=1 a
        9s tick
        9s show
        10s tick
        10s show
        ",
        expect![[r#"
            0s silence 1 10 60 rule=a
            1s admit web-1 gen=1 seq=1 a
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 a notified hook
            9s tick
            cluster - at 9.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 1
            incident a: open, 1 findings, 1 alerts
            1 rate limits in use
            silence 00000000-0000-0000-0000-000000000001 pending [rule=a] 10.000s to 60.000s: 0 alerts
            notification 1 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 1.000s, 0 attempts
            accepted 1
            notified 1
            routed 1
            routed notified 1
            notifications 1
            10s tick
            cluster - at 10.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 1
            incident a: open, 1 findings, 1 alerts
            1 rate limits in use
            silence 00000000-0000-0000-0000-000000000001 active [rule=a] 10.000s to 60.000s: 0 alerts
            accepted 1
            notified 1
            routed 1
            routed notified 1
            notifications 1
            canceled 1
        "#]],
    );
}

/// Three of the five findings pass the rate limit. Their notifications are already in flight when
/// the silence starts, so they are unaffected. The waiting summary of the other two is canceled, so
/// nothing is enqueued at 60s.
#[test]
fn silence_cancels_rate_limit_summaries_of_its_rule() {
    check(
        "
        0s admit web-1 gen=1 seq=1 burst-1 burst-2 burst-3 burst-4 burst-5
        1s claim 1 2 3
        2s silence 1 0 600 rule=burst hostname=~web-.*
        60s tick
        61s show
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
            1s claim 1 2 3
              granted [1/1 2/1 3/1]
            2s silence 1 0 600 rule=burst hostname=~web-.*
            60s tick
            cluster - at 60.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 5
            incident burst-1: open, 1 findings, 1 alerts
            incident burst-2: open, 1 findings, 1 alerts
            incident burst-3: open, 1 findings, 1 alerts
            incident burst-4: open, 1 findings, 1 alerts
            incident burst-5: open, 1 findings, 1 alerts
            0 rate limits in use
            silence 00000000-0000-0000-0000-000000000001 active [rule=burst, hostname=~web-.*] 2.000s to 600.000s: 0 alerts
            notification 1 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, attempt 1 claimed at 1.000s by member 1 in term 1
            notification 2 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, attempt 1 claimed at 1.000s by member 1 in term 1
            notification 3 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-3 suppressed 0, attempt 1 claimed at 1.000s by member 1 in term 1
            accepted 5
            notified 3
            rate limited 2
            routed 5
            routed notified 3
            routed rate limited 2
            routed canceled 2
            notifications 3
            attempts 3
        "#]],
    );
}

/// A silence can be extended (6s) and expired (10s). The other commands are rejected: different
/// matchers (7s), an end time that isn't in the future (8s), an unknown ID (9s), and changes after
/// expiry (11s, 12s).
#[test]
fn matchers_and_expired_silences_cannot_be_changed() {
    check(
        "
        5s silence 1 0 60 rule=a
        6s silence 1 0 90 rule=a
        7s silence 1 0 90 rule=b
        8s silence 2 0 8 rule=b
        9s expire-silence 3
        10s expire-silence 1
        11s expire-silence 1
        12s silence 1 0 90 rule=a
        12s show
        ",
        expect![[r#"
            5s silence 1 0 60 rule=a
            6s silence 1 0 90 rule=a
            7s silence 1 0 90 rule=b
              rejected: cannot edit an expired silence or change a silence's matchers; create a new silence instead
            8s silence 2 0 8 rule=b
              rejected: the end time must be after the start time and in the future
            9s expire-silence 3
              rejected: not found: no object with this name or ID
            10s expire-silence 1
            11s expire-silence 1
              rejected: already expired
            12s silence 1 0 90 rule=a
              rejected: cannot edit an expired silence or change a silence's matchers; create a new silence instead
            cluster - at 12.000s
            0 rate limits in use
            silence 00000000-0000-0000-0000-000000000001 expired [rule=a] 5.000s to 10.000s: 0 alerts
        "#]],
    );
}

#[test]
fn silences_are_limited_and_expired_ones_are_removed() {
    let mut state = State::default();
    let mut output = String::new();
    let limit = crate::suppress::silences::SILENCES_MAX;

    // Silences up to the limit are accepted, and one more is rejected.
    for number in 0..limit {
        run_line(
            &mut state,
            &format!("0s silence {number} 0 60 rule=r{number}"),
            &mut output,
        );
    }
    assert!(!output.contains("rejected"), "{output}");
    run_line(&mut state, "0s silence 999999 0 60 rule=a", &mut output);
    assert!(
        output.ends_with("rejected: limit reached; remove or expire some existing entries first\n"),
        "{output}"
    );

    // One silence suppresses an alert. By 60s all have expired, which makes room for a new one.
    run_line(&mut state, "1s direct r7", &mut output);
    run_line(&mut state, "60s silence 999999 0 120 rule=a", &mut output);
    assert_eq!(state.silences().count(), limit + 1);

    // The silences are removed five days after they expire, but the alert is still counted. Only
    // the new silence remains, because it expired a minute later.
    run_line(
        &mut state,
        &format!("{}s tick", 5 * 24 * 3_600 + 60),
        &mut output,
    );
    assert_eq!(
        (
            state.silences().count(),
            state.counters().silenced,
            state.imbalance()
        ),
        (1, 1, 0)
    );
}

/// The silence cancels everything except the in-flight notification to `pager`. The same findings
/// recur at 21s, within the deduplication window, but only `a` is a duplicate, and only for
/// `pager`. All other receivers are notified.
#[test]
fn canceled_findings_notify_after_the_silence() {
    check(
        "
        0s admit web-1 gen=1 seq=1 a->hook,pager b->chat c->desk
        1s claim 2
        2s silence 1 0 20 hostname=web-1
        21s admit web-1 gen=1 seq=4 a->hook,pager b->chat c->desk
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a->hook,pager b->chat c->desk
              Accepted { through: Sequence(3) }
              enqueued for hook
              enqueued for pager
              1 a notified hook pager
              2 b notified chat
              enqueued for desk
              3 c notified desk
            1s claim 2
              granted [2/1]
            2s silence 1 0 20 hostname=web-1
            21s admit web-1 gen=1 seq=4 a->hook,pager b->chat c->desk
              Accepted { through: Sequence(6) }
              enqueued for hook
              4 a notified hook
              5 b notified chat
              6 c notified desk
        "#]],
    );
}

/// A finding has two alerts and a pending notification. If both alerts came from web-1, any
/// matching silence cancels the notification. If the second came from web-2, a hostname silence
/// doesn't cancel the notification, even if the silence matches both hosts.
#[test]
fn host_silence_keeps_multi_host_finding() {
    for (matcher, pending_with_two_hosts) in [
        ("hostname=web-1", 1),
        ("hostname=~web-.*", 1),
        ("rule=a", 0),
    ] {
        // A second alert at 700s opens a new deduplication window, but one at 1s doesn't.
        for (second_host, seconds) in [("web-1", 1), ("web-1", 700), ("web-2", 1), ("web-2", 700)] {
            let mut state = State::default();
            for (hostname, at) in [("web-1", 0), (second_host, seconds)] {
                let items = vec![item(&format!("a+={hostname}"))];
                state.apply(admit(
                    UnixMillis(at * 1_000),
                    vec![Batch {
                        numbering: Numbering::Direct,
                        items,
                    }],
                ));
            }
            run_line(
                &mut state,
                &format!("701s silence 1 0 800 {matcher}"),
                &mut String::new(),
            );
            let expected_pending = if second_host == "web-1" {
                0
            } else {
                pending_with_two_hosts
            };
            assert_eq!(
                state.outbox_len(),
                expected_pending,
                "{matcher}, then {second_host} at {seconds}:\n{}",
                state.render()
            );
        }
    }
}

/// A group notification shows at most 20 findings, and this one has 21. A silence on the shown
/// findings must leave the notification pending, unless the silence also covers the 21st finding.
#[test]
fn silencing_shown_findings_keeps_the_rest() {
    for (extra, matcher, expected_pending) in [
        ("loud-21->chat", "rule=loud", 0),
        ("quiet->chat", "rule=loud", 1),
    ] {
        // The findings are still waiting in the group at 5s, and are in the outbox at 11s.
        for silenced_at in ["5s", "11s"] {
            let mut state = State::default();
            let mut output = String::new();
            let loud: Vec<String> = (1..=20)
                .map(|number| format!("loud-{number}->chat"))
                .collect();
            run_line(
                &mut state,
                &format!("0s direct {} {extra}", loud.join(" ")),
                &mut output,
            );
            run_line(
                &mut state,
                if silenced_at == "5s" {
                    "4s tick"
                } else {
                    "10s tick"
                },
                &mut output,
            );
            run_line(
                &mut state,
                &format!("{silenced_at} silence 1 0 100 {matcher}"),
                &mut output,
            );
            run_line(&mut state, "12s tick", &mut output);
            assert_eq!(
                state.outbox_len(),
                expected_pending,
                "{extra} at {silenced_at}:\n{}",
                state.render()
            );
            assert_eq!(state.imbalance(), 0);
        }
    }
}

/// Runs the commands and returns whether `alert` then triggers a notification.
fn triggers_notification(commands: &[String], alert: &str) -> bool {
    let mut state = State::default();
    commands
        .iter()
        .for_each(|command| run_line(&mut state, command, &mut String::new()));
    let mut output = String::new();
    run_line(&mut state, alert, &mut output);
    assert_eq!(state.imbalance(), 0);
    output.contains(" notified ")
}

/// `burst-4` and `burst-5` are rate-limited and go into a summary. The next `burst-5` alert must
/// trigger a notification if a silence canceled that summary, and must be a duplicate otherwise.
#[test]
fn findings_in_canceled_summary_notify_after_the_silence() {
    for (matchers, is_canceled) in [
        ("rule=burst", true),
        ("hostname=web-1", true),
        ("rule=~bu.* hostname!=web-2", true),
        ("rule=burst priority=warning", true),
        // A summary stores only the rule, hostname and priority, so a silence that matches on
        // another field can't cancel it.
        ("rule=burst source=syscall", false),
        ("hostname=web-2", false),
    ] {
        // Set the silence either before or after the summary is enqueued at 60s.
        for set_silence in ["59s silence 1 0 70", "62s silence 1 0 70"] {
            // Notifications 1 to 3 are about the first three findings, and 4 is the summary.
            let commands = [
                "0s admit web-1 gen=1 seq=1 burst-1 burst-2 burst-3 burst-4 burst-5",
                "1s claim 1 2 3",
                "2s delivered 1/1 2/1 3/1",
                &format!("{set_silence} {matchers}"),
                "63s tick",
                "64s claim 4",
            ]
            .map(str::to_owned);
            assert_eq!(
                triggers_notification(&commands, "71s admit web-1 gen=1 seq=6 burst-5"),
                is_canceled,
                "{matchers}, {set_silence}"
            );
        }
    }
}

#[test]
fn counted_findings_in_canceled_group_notify_after_the_silence() {
    let loud: Vec<String> = (1..=600)
        .map(|number| format!("loud-{number}->chat"))
        .collect();
    for canceled_at in ["5s", "11s"] {
        let commands = [
            format!("0s direct {}", loud.join(" ")),
            format!("{} tick", if canceled_at == "5s" { "4s" } else { "10s" }),
            format!("{canceled_at} silence 1 0 100 rule=loud"),
        ];
        for alert in ["loud-1", "loud-300", "loud-600"] {
            assert!(
                triggers_notification(&commands, &format!("101s direct {alert}->chat")),
                "{alert} at {canceled_at}"
            );
        }
    }
}

#[test]
fn author_cannot_be_spoofed() {
    let mut state = State::default();
    run_line(
        &mut state,
        "0s admit web-1 gen=1 seq=1 a",
        &mut String::new(),
    );

    // The `silence` command claims that mallory is the author, but ada sends both actions.
    run_line(&mut state, "0s silence 1 0 60 rule=a", &mut String::new());
    run_line(&mut state, "0s acknowledge a", &mut String::new());
    assert_eq!(&*state.silences().next().unwrap().author, "ada");
    let incident = latest_incident(&state, "a").unwrap();
    assert_eq!(incident.assignee.as_deref(), Some("ada"));

    // The audit log lists the newest entry first.
    let entries: Vec<_> = state
        .audit_log()
        .map(|entry| (&*entry.change.action, entry.author.to_string()))
        .collect();
    assert_eq!(
        entries,
        [
            ("acknowledge incident", "ada".to_owned()),
            ("create silence", "ada".to_owned())
        ]
    );
}

/// When a notification only counts a finding instead of listing it, the notification doesn't track
/// all of the finding's hosts. A hostname silence therefore cancels a counted finding only if the
/// finding can't span hosts. Workload findings (`=web-1`) can span hosts, so their notification
/// stays pending.
#[test]
fn host_silence_keeps_counted_workload_findings() {
    for (rule, count, receiver) in [("burst", 4, "hook"), ("loud", 600, "chat")] {
        for (host, pending) in [("web-1", 0), ("=web-1", 1)] {
            let alerts: Vec<String> = (1..=count)
                .map(|number| format!("{rule}-{number}+{host}->{receiver}"))
                .collect();

            let mut state = State::default();
            let admit = format!("0s admit web-1 gen=1 seq=1 {}", alerts.join(" "));
            for command in [&*admit, "61s tick", "62s silence 1 0 70 hostname=web-1"] {
                run_line(&mut state, command, &mut String::new());
            }
            assert_eq!(state.outbox_len(), pending, "{rule} on {host}");
        }
    }
}

#[test]
fn recurring_silence_is_active_only_in_its_periods() {
    let mut state = State::default();

    // The silence runs from 5s to 300s, and is active for the first 10s of every 100s.
    let recurrence = Some(Recurrence {
        every_ms: 100_000.try_into().unwrap(),
        duration_ms: 10_000,
    });
    let action = UserAction::SetSilence(Silence {
        recurrence,
        ..silence(&["1", "5", "300", "rule=a"])
    });
    let set = Command::UserAction {
        at: UnixMillis(50_000),
        author: ada(),
        action,
    };
    state.apply(Command::decode(&set.encode(FORMAT).unwrap()).unwrap());
    let state = snapshot_round_trip(&state);

    // Probe the edges of the period from 105s to 115s, the next period, and a time after expiry.
    let states = [104, 105, 114, 115, 205, 305].map(|at| {
        state
            .silences()
            .next()
            .unwrap()
            .state(UnixMillis(at * 1000))
            .name()
    });
    assert_eq!(
        states,
        [
            "pending", "active", "active", "pending", "active", "expired"
        ]
    );
}
