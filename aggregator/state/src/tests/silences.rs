//! Tests of silences.

use expect_test::expect;

use super::*;

/// Silence 1 counts two alerts of the rule `a`, and no longer applies to the third at 60s. Silence
/// 2 starts only at 30s. So the first alert of `b` becomes notification 1, which the silence
/// cancels when it starts (`cancelled 1`). It then counts the second alert of `b`.
///
/// The expected text repeats each command, followed by its indented results.
/// * `silence ID FROM UNTIL MATCHER...` sets a silence, with times in seconds.
/// * `admit NODE GENERATION FIRST RULE...` is a batch with one alert for each RULE, numbered from
///   FIRST on, for the receiver `hook`. `Accepted` acks the batch. `b-2` is another finding of the
///   rule `b`.
/// * `1 a silenced by 1` is the outcome of alert 1, of the rule `a`: silence 1 suppresses it.
///   `enqueued for hook` means that a notification has become pending.
/// * `show` prints the state, from the line `cluster` to the counters that are not 0. Each
///   `silence` line ends with the alerts that it has counted. An alert ID ends with the number of
///   the alert.
#[test]
fn silence_counts_its_alerts_and_expires() {
    check(
        "
        0s silence 1 0 60 rule=a
        1s admit web-1 1 1 a b a
        2s silence 2 30 90 rule=b
        31s admit web-1 1 4 b-2
        60s admit web-1 1 5 a
        61s show
        ",
        expect![[r#"
            0s silence 1 0 60 rule=a
            1s admit web-1 1 1 a b a
              Accepted { through: Sequence(3) }
              1 a silenced by 1
              enqueued for hook
              2 b notified hook
              3 a silenced by 1
            2s silence 2 30 90 rule=b
            31s admit web-1 1 4 b-2
              Accepted { through: Sequence(4) }
              4 b silenced by 2
            60s admit web-1 1 5 a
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
            cancelled 1
        "#]],
    );
}

/// Notifications 1 and 2 are about the rule `a`, and 3 is about `b`. A silence for `a` cancels the
/// pending notification 2 at once, so its later claim is `stale`. Notification 1 is being sent, and
/// is cancelled only when it is claimed again after its failure. So only 3 is granted at 14s.
///
/// The expected text repeats each command, followed by its indented results.
/// * `admit NODE GENERATION FIRST RULE...` is a batch with one alert for each RULE, numbered from
///   FIRST on, for the receiver `hook`. `Accepted` acks the batch. `a-2` is another finding of the
///   rule `a`.
/// * `1 a notified hook` is the outcome of alert 1, of the rule `a`. `enqueued for hook` means that
///   a notification has become pending. Notifications are numbered from 1 too.
/// * `claim ID...` begins attempts to deliver notifications, and `granted` lists those that begin.
///   `1/2` is notification 1, attempt 2. After `failed`, the notification is due again in 10 s.
/// * `silence ID FROM UNTIL MATCHER...` sets a silence, with times in seconds.
/// * `show` prints the state, from the line `cluster` to the counters that are not 0. Each
///   `notification` line is one that is not delivered yet. An alert ID ends with the number of the
///   alert.
#[test]
fn silence_cancels_pending_notifications_but_no_running_attempts() {
    check(
        "
        0s admit web-1 1 1 a a-2 b
        1s claim 1
        2s silence 1 0 60 rule=a
        3s failed 1/1
        14s claim 1 2 3
        14s show
        ",
        expect![[r#"
            0s admit web-1 1 1 a a-2 b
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
            notification 3 to hook: b 3dIPznFhASYwObXaUlXO40-1-1-3 suppressed 0, attempt 1 claimed at 14.000s by node 1 in term 1
            last error of hook at 3.000s: no route to host
            accepted 3
            notified 3
            routed 3
            routed notified 3
            notifications 3
            cancelled 2
            attempts 2
            retries 1
            stale 1
        "#]],
    );
}

/// A silence for the rule `a` starts at 10s, so an alert at 1s still becomes a notification. At 9s
/// the state has the line `notification 1`. At 10s the silence is `active`, and that line is gone
/// (`cancelled 1`).
///
/// The expected text repeats each command, followed by its indented results.
/// * `silence ID FROM UNTIL MATCHER...` sets a silence, with times in seconds.
/// * `admit NODE GENERATION FIRST RULE...` is a batch with one alert for each RULE, numbered from
///   FIRST on, for the receiver `hook`. `Accepted` acks the batch.
/// * `1 a notified hook` is the outcome of alert 1, of the rule `a`. `enqueued for hook` means that
///   a notification has become pending.
/// * `tick` only advances the time.
/// * `show` prints the state, from the line `cluster` to the counters that are not 0. Each
///   `notification` line is one that is not delivered yet. An alert ID ends with the number of the
///   alert.
#[test]
fn future_silence_cancels_notifications_when_it_starts() {
    check(
        "
        0s silence 1 10 60 rule=a
        1s admit web-1 1 1 a
        9s tick
        9s show
        10s tick
        10s show
        ",
        expect![[r#"
            0s silence 1 10 60 rule=a
            1s admit web-1 1 1 a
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
            cancelled 1
        "#]],
    );
}

/// The rate limit lets three of five findings of the rule `burst` through. Their notifications 1 to
/// 3 are already being sent when a silence for the rule starts, so they stay. The summary of the
/// other two findings is cancelled while it waits (`routed cancelled 2`), so nothing is enqueued at
/// 60s.
///
/// The expected text repeats each command, followed by its indented results.
/// * `admit NODE GENERATION FIRST RULE...` is a batch with one alert for each RULE, numbered from
///   FIRST on, for the receiver `hook`. `Accepted` acks the batch. `burst-1` to `burst-5` are
///   different findings of one rule.
/// * `1 burst notified hook` is the outcome of alert 1, of the rule `burst`. `enqueued for hook`
///   means that a notification has become pending. Notifications are numbered from 1 too.
/// * `claim ID...` begins attempts to deliver notifications, and `granted` lists those that begin.
///   `1/2` is notification 1, attempt 2.
/// * `silence ID FROM UNTIL MATCHER...` sets a silence, with times in seconds. `tick` only advances
///   the time.
/// * `show` prints the state, from the line `cluster` to the counters that are not 0. Each
///   `notification` line is one that is not delivered yet. An alert ID ends with the number of the
///   alert.
#[test]
fn silence_cancels_rate_limit_summaries_of_its_rule() {
    check(
        "
        0s admit web-1 1 1 burst-1 burst-2 burst-3 burst-4 burst-5
        1s claim 1 2 3
        2s silence 1 0 600 rule=burst hostname=~web-.*
        60s tick
        61s show
        ",
        expect![[r#"
            0s admit web-1 1 1 burst-1 burst-2 burst-3 burst-4 burst-5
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
            notification 1 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, attempt 1 claimed at 1.000s by node 1 in term 1
            notification 2 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, attempt 1 claimed at 1.000s by node 1 in term 1
            notification 3 to hook: burst 3dIPznFhASYwObXaUlXO40-1-1-3 suppressed 0, attempt 1 claimed at 1.000s by node 1 in term 1
            accepted 5
            notified 3
            rate limited 2
            routed 5
            routed notified 3
            routed rate limited 2
            routed cancelled 2
            notifications 3
            attempts 3
        "#]],
    );
}

/// Silence 1 may be prolonged (6s) and ended (10s). Everything else is `rejected`: other matchers
/// (7s), an end that is not in the future (8s), an unknown ID (9s), and changes after the end (11s,
/// 12s). In the end, silence 1 has lasted from its creation at 5s until 10s.
///
/// The expected text repeats each command, followed by its indented results.
/// * `silence ID FROM UNTIL MATCHER...` creates or updates a silence, with times in seconds. A
///   start in the past means now. `expire-silence ID` ends a silence.
/// * `show` prints the state, from the line `cluster` on.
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
              rejected: the matchers of a silence and an expired silence cannot be changed; create a new silence
            8s silence 2 0 8 rule=b
              rejected: the end time must be after the start time and in the future
            9s expire-silence 3
              rejected: not found: no object with this name or ID
            10s expire-silence 1
            11s expire-silence 1
              rejected: already expired
            12s silence 1 0 90 rule=a
              rejected: the matchers of a silence and an expired silence cannot be changed; create a new silence
            cluster - at 12.000s
            0 rate limits in use
            silence 00000000-0000-0000-0000-000000000001 expired [rule=a] 5.000s to 10.000s: 0 alerts
        "#]],
    );
}

/// `run` applies one line of a script at the time with which it begins, and appends the line and
/// its results to `output`. `silence ID FROM UNTIL MATCHER` sets a silence, with times in seconds.
/// `direct RULE` brings an alert, and `tick` only advances the time. `imbalance` is 0 if the
/// counters add up.
#[test]
fn silences_are_limited_and_expired_ones_are_removed() {
    let mut state = State::default();
    let mut output = String::new();
    let bound = crate::suppress::silences::SILENCES_MAX;

    // Silences up to the limit are accepted, and one more is rejected.
    for number in 0..bound {
        run(
            &mut state,
            &format!("0s silence {number} 0 60 rule=r{number}"),
            &mut output,
        );
    }
    assert!(!output.contains("rejected"), "{output}");
    run(&mut state, "0s silence 999999 0 60 rule=a", &mut output);
    assert!(
        output.ends_with("rejected: limit reached; remove or expire some first\n"),
        "{output}"
    );

    // One silence counts an alert. At 60s all have expired, which makes room for a new one.
    run(&mut state, "1s direct r7", &mut output);
    run(&mut state, "60s silence 999999 0 120 rule=a", &mut output);
    assert_eq!(state.silences().count(), bound + 1);

    // Five days after their end, the silences are removed, but the alert stays counted. Only the
    // new silence is left, because it ended a minute later.
    run(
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

/// Three findings are notified, and the delivery of notification 2, to `pager`, begins. A silence
/// until 20s cancels everything else. At 21s the same findings return, within their deduplication
/// window. They are no duplicates for the receivers that have got nothing, so they are notified
/// again to all receivers but `pager`.
///
/// The expected text repeats each command, followed by its indented results.
/// * `admit NODE GENERATION FIRST RULE@RECEIVERS...` is a batch with one alert for each RULE,
///   numbered from FIRST on. `Accepted` acks the batch.
/// * `1 a notified hook pager` is the outcome of alert 1, of the rule `a`. `enqueued for hook`
///   means that a notification has become pending. Notifications are numbered from 1 too. `chat`
///   and `desk` get groups, so an alert for them is enqueued only when its group is due: for `chat`
///   after 10 s, for `desk` at once and then once a minute.
/// * `claim 2` begins an attempt to deliver notification 2. `granted [2/1]` is its first attempt.
/// * `silence ID FROM UNTIL MATCHER...` sets a silence, with times in seconds.
#[test]
fn cancelled_findings_trigger_notifications_after_the_silence() {
    check(
        "
        0s admit web-1 1 1 a@hook,pager b@chat c@desk
        1s claim 2
        2s silence 1 0 20 hostname=web-1
        21s admit web-1 1 4 a@hook,pager b@chat c@desk
        ",
        expect![[r#"
            0s admit web-1 1 1 a@hook,pager b@chat c@desk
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
            21s admit web-1 1 4 a@hook,pager b@chat c@desk
              Accepted { through: Sequence(6) }
              enqueued for hook
              4 a notified hook
              5 b notified chat
              6 c notified desk
        "#]],
    );
}

/// A finding of the rule `a` has an alert from web-1 and a second alert, and one pending
/// notification. Then a silence is set. If both alerts came from web-1, every silence cancels the
/// notification. If the second came from web-2, a silence that tests the host name leaves it
/// pending, even if both names match.
///
/// The script line `701s silence 1 0 800 MATCHER` sets silence 1 at 701 s, until 800 s.
#[test]
fn silence_for_one_host_keeps_a_finding_that_others_have() {
    for (matcher, pending_with_two_hosts) in [
        ("hostname=web-1", 1),
        ("hostname=~web-.*", 1),
        ("rule=a", 0),
    ] {
        // A second alert after 700 s opens a new deduplication window, and one after 1 s does not.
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
            run(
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

/// The notification about a group shows at most 20 findings, and only counts further ones. Here it
/// shows `loud-1` to `loud-20`, all of the rule `loud`, and counts one more. A silence for that
/// rule must leave the notification pending, unless it covers the counted finding too.
///
/// `run` applies one line of a script at the time with which it begins. `direct` brings one alert
/// for each `FINDING@RECEIVER`, and the receiver `chat` gets them in one group. `tick` only
/// advances the time. `silence ID FROM UNTIL MATCHER` sets a silence, with times in seconds.
#[test]
fn silence_of_shown_findings_keeps_other_counted_ones() {
    for (counted, matcher, expected_pending) in [
        ("loud-21@chat", "rule=loud", 0),
        ("quiet@chat", "rule=loud", 1),
    ] {
        // The group waits until 10s, so the silence finds the findings in the group or in the
        // outbox.
        for silenced_at in ["5s", "11s"] {
            let mut state = State::default();
            let mut output = String::new();
            let loud: Vec<String> = (1..=20)
                .map(|number| format!("loud-{number}@chat"))
                .collect();
            run(
                &mut state,
                &format!("0s direct {} {counted}", loud.join(" ")),
                &mut output,
            );
            run(
                &mut state,
                if silenced_at == "5s" {
                    "4s tick"
                } else {
                    "10s tick"
                },
                &mut output,
            );
            run(
                &mut state,
                &format!("{silenced_at} silence 1 0 100 {matcher}"),
                &mut output,
            );
            run(&mut state, "12s tick", &mut output);
            assert_eq!(
                state.outbox_len(),
                expected_pending,
                "{counted} at {silenced_at}:\n{}",
                state.render()
            );
            assert_eq!(state.imbalance(), 0);
        }
    }
}

/// Runs the commands, and returns whether the alert is notified after them.
fn is_notified(commands: &[String], alert: &str) -> bool {
    let mut state = State::default();
    commands
        .iter()
        .for_each(|command| run(&mut state, command, &mut String::new()));
    let mut output = String::new();
    run(&mut state, alert, &mut output);
    assert_eq!(state.imbalance(), 0);
    output.contains(" notified ")
}

/// Of five findings of the rule `burst`, `burst-4` and `burst-5` are rate-limited and go into a
/// summary. If a silence cancels that summary, the next alert of `burst-5` must be notified.
/// Otherwise it is a duplicate.
///
/// `is_notified` runs the lines of a script, and returns whether one more alert is then notified.
/// Each line begins with its time:
/// * `admit NODE GENERATION FIRST FINDING...` is a batch of alerts, numbered from FIRST on. They
///   have the priority warning and the source `syscall`.
/// * `claim ID...` begins attempts to deliver notifications, and `delivered ID/ATTEMPT...` ends
///   them.
/// * `silence ID FROM UNTIL MATCHER...` sets a silence, with times in seconds. `tick` only advances
///   the time.
#[test]
fn findings_in_a_cancelled_summary_are_notified_after_the_silence() {
    for (matchers, is_cancelled) in [
        ("rule=burst", true),
        ("hostname=web-1", true),
        ("rule=~bu.* hostname!=web-2", true),
        ("rule=burst priority=warning", true),
        // A summary knows no other fields of its alerts, so matchers for these cannot cancel it.
        ("rule=burst source=syscall", false),
        ("hostname=web-2", false),
    ] {
        // The silence is set before or after the summary ends at 60s, and lasts until 70s.
        for cancelled_at in ["59s silence 1 0 70", "62s silence 1 0 70"] {
            // Notifications 1 to 3 are about the first three findings, and 4 is the summary.
            let commands = [
                "0s admit web-1 1 1 burst-1 burst-2 burst-3 burst-4 burst-5",
                "1s claim 1 2 3",
                "2s delivered 1/1 2/1 3/1",
                &format!("{cancelled_at} {matchers}"),
                "63s tick",
                "64s claim 4",
            ]
            .map(str::to_owned);
            assert_eq!(
                is_notified(&commands, "71s admit web-1 1 6 burst-5"),
                is_cancelled,
                "{matchers}, {cancelled_at}"
            );
        }
    }
}

#[test]
fn findings_only_counted_in_a_cancelled_group_are_notified_after_the_silence() {
    let loud: Vec<String> = (1..=600)
        .map(|number| format!("loud-{number}@chat"))
        .collect();
    for cancelled_at in ["5s", "11s"] {
        let commands = [
            format!("0s direct {}", loud.join(" ")),
            format!("{} tick", if cancelled_at == "5s" { "4s" } else { "10s" }),
            format!("{cancelled_at} silence 1 0 100 rule=loud"),
        ];
        for alert in ["loud-1", "loud-300", "loud-600"] {
            assert!(
                is_notified(&commands, &format!("101s direct {alert}@chat")),
                "{alert} at {cancelled_at}"
            );
        }
    }
}

/// The script line `admit` creates a finding of the rule `a`. The user ada silences it (silence 1,
/// from 0 to 60 s) and acknowledges it. The silence, the acknowledgement and the audit log must
/// name ada, whatever author the request claims.
#[test]
fn author_is_the_one_who_sent_the_request() {
    let mut state = State::default();
    run(&mut state, "0s admit web-1 1 1 a", &mut String::new());

    // The command `silence` fills in "mallory" as the author, but ada sends both actions.
    run(&mut state, "0s silence 1 0 60 rule=a", &mut String::new());
    run(&mut state, "0s acknowledge a", &mut String::new());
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

/// A notification only counts some findings instead of listing them, and does not store their
/// hosts. So a silence for one host cancels counted findings only if they cannot have occurred on
/// another host. The findings of a workload (`=web-1`) can, so their notification stays pending.
#[test]
fn silence_for_one_host_keeps_counted_findings_of_a_workload() {
    for (rule, count, receiver) in [("burst", 4, "hook"), ("loud", 600, "chat")] {
        for (host, pending) in [("web-1", 0), ("=web-1", 1)] {
            let alerts: Vec<String> = (1..=count)
                .map(|number| format!("{rule}-{number}+{host}@{receiver}"))
                .collect();

            let mut state = State::default();
            let admit = format!("0s admit web-1 1 1 {}", alerts.join(" "));
            for command in [&*admit, "61s tick", "62s silence 1 0 70 hostname=web-1"] {
                run(&mut state, command, &mut String::new());
            }
            assert_eq!(state.outbox_len(), pending, "{rule} on {host}");
        }
    }
}

#[test]
fn recurring_silence_is_active_only_in_its_periods() {
    let mut state = State::default();

    // The silence runs from 5 s to 300 s, and is active for the first 10 s of every 100 s.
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
    state.apply(Command::from_format(FORMAT, &set.to_format(FORMAT).unwrap()).unwrap());
    let state = restored(&state);

    // The times are seconds around the period from 105 to 115, then in the next period, and after
    // the end.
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
