//! Tests for grouping, activity that spans many resources, and inhibition.

use expect_test::expect;

use super::*;

#[test]
fn group_respects_group_wait_and_group_interval() {
    // `a` and `b` are enqueued after `group_wait` (10s), and `c` follows one `group_interval` later
    // (70s). By 130s the group is idle, so `group_wait` applies again to `d`.
    check(
        "
        0s admit web-1 gen=1 seq=1 a->chat b->chat
        9s tick
        10s tick
        10s show
        11s claim 1
        11s delivered 1/1
        20s admit web-1 gen=1 seq=3 c->chat
        69s tick
        70s tick
        71s claim 2
        71s delivered 2/1
        130s tick
        130s show
        131s admit web-1 gen=1 seq=4 d->chat
        141s tick
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a->chat b->chat
              Accepted { through: Sequence(2) }
              1 a notified chat
              2 b notified chat
            9s tick
            10s tick
              enqueued for chat
            cluster - at 10.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 2
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            0 rate limits in use
            notification 1 to chat: group source=syscall, 2 findings, due at 10.000s, 0 attempts
            accepted 2
            notified 2
            routed 2
            routed grouped 2
            routed sent later 2
            notifications 1
            11s claim 1
              granted [1/1]
            11s delivered 1/1
            20s admit web-1 gen=1 seq=3 c->chat
              Accepted { through: Sequence(3) }
              3 c notified chat
            69s tick
            70s tick
              enqueued for chat
            71s claim 2
              granted [2/1]
            71s delivered 2/1
            130s tick
            cluster - at 130.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 3
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            incident c: open, 1 findings, 1 alerts
            0 rate limits in use
            accepted 3
            notified 3
            routed 3
            routed grouped 3
            routed sent later 3
            notifications 2
            delivered 2
            attempts 2
            131s admit web-1 gen=1 seq=4 d->chat
              Accepted { through: Sequence(4) }
              4 d notified chat
            141s tick
              enqueued for chat
        "#]],
    );
}

#[test]
fn first_finding_is_sent_immediately_without_group_wait() {
    // `desk` has no `group_wait`, so `a` is enqueued immediately, while `b` and `c` wait for the
    // 60s `group_interval`. The `notified` outcome means only that a notification will be sent.
    check(
        "
        0s admit web-1 gen=1 seq=1 a->desk b->desk c->desk
        1s claim 1
        1s delivered 1/1
        59s tick
        60s tick
        60s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a->desk b->desk c->desk
              Accepted { through: Sequence(3) }
              enqueued for desk
              1 a notified desk
              2 b notified desk
              3 c notified desk
            1s claim 1
              granted [1/1]
            1s delivered 1/1
            59s tick
            60s tick
              enqueued for desk
            cluster - at 60.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 3
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            incident c: open, 1 findings, 1 alerts
            0 rate limits in use
            notification 2 to desk: group source=syscall, 2 findings, due at 60.000s, 0 attempts
            accepted 3
            notified 3
            routed 3
            routed grouped 3
            routed sent later 3
            notifications 2
            delivered 1
            attempts 1
        "#]],
    );
}

#[test]
fn finding_is_resent_after_repeat_interval() {
    // The deduplication window is 300s, but `desk` has a `repeat_interval` of 600s. The alerts at
    // 301s and 302s are therefore still duplicates, and the one at 650s triggers another
    // notification.
    check(
        "
        0s admit web-1 gen=1 seq=1 a->desk
        1s claim 1
        1s delivered 1/1
        301s admit web-1 gen=1 seq=2 a->desk
        302s admit web-1 gen=1 seq=3 a->desk
        650s admit web-1 gen=1 seq=4 a->desk
        650s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a->desk
              Accepted { through: Sequence(1) }
              enqueued for desk
              1 a notified desk
            1s claim 1
              granted [1/1]
            1s delivered 1/1
            301s admit web-1 gen=1 seq=2 a->desk
              Accepted { through: Sequence(2) }
              2 a duplicate of 1, seen 2
            302s admit web-1 gen=1 seq=3 a->desk
              Accepted { through: Sequence(3) }
              3 a duplicate of 1, seen 3
            650s admit web-1 gen=1 seq=4 a->desk
              Accepted { through: Sequence(4) }
              enqueued for desk
              4 a notified desk
            cluster - at 650.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 4
            incident a: open, 1 findings, 4 alerts
            0 rate limits in use
            notification 2 to desk: a 3dIPznFhASYwObXaUlXO40-1-1-4 suppressed 2, due at 650.000s, 0 attempts
            accepted 4
            duplicates 2
            notified 2
            routed 2
            routed grouped 2
            routed sent later 2
            notifications 2
            delivered 1
            attempts 1
        "#]],
    );
}

#[test]
fn silence_removes_findings_from_groups() {
    // The first silence removes `a` during `group_wait`, and the second cancels the pending
    // notification for `b`. Because `a` was never sent, it is reported at 320s despite the 600s
    // `repeat_interval`.
    check(
        "
        0s admit web-1 gen=1 seq=1 a->chat b->chat
        5s silence 1 0 20 rule=a
        10s tick
        11s silence 2 0 20 rule=b
        11s show
        310s admit web-1 gen=1 seq=3 a->chat
        320s tick
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a->chat b->chat
              Accepted { through: Sequence(2) }
              1 a notified chat
              2 b notified chat
            5s silence 1 0 20 rule=a
            10s tick
              enqueued for chat
            11s silence 2 0 20 rule=b
            cluster - at 11.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 2
            incident a: open, 1 findings, 1 alerts
            incident b: open, 1 findings, 1 alerts
            0 rate limits in use
            silence 00000000-0000-0000-0000-000000000001 active [rule=a] 5.000s to 20.000s: 0 alerts
            silence 00000000-0000-0000-0000-000000000002 active [rule=b] 11.000s to 20.000s: 0 alerts
            accepted 2
            notified 2
            routed 2
            routed grouped 2
            routed sent later 1
            routed canceled 1
            notifications 1
            canceled 1
            310s admit web-1 gen=1 seq=3 a->chat
              Accepted { through: Sequence(3) }
              3 a notified chat
            320s tick
              enqueued for chat
        "#]],
    );
}

#[test]
fn group_notification_lists_every_finding() {
    let mut state = State::default();
    let names: Vec<String> = (0..25).map(|number| format!("a-{number}->chat")).collect();
    let mut output = String::new();
    run_line(
        &mut state,
        &format!("0s direct {}", names.join(" ")),
        &mut output,
    );
    run_line(&mut state, "10s tick", &mut output);
    run_line(&mut state, "10s claim 1", &mut output);
    let Content::Group(group) = state
        .notification(NotificationId(1))
        .unwrap()
        .unwrap()
        .content
    else {
        panic!("expected a group")
    };
    assert_eq!(
        (group.spreads.len(), group.finding_count(), group.rule()),
        (25, 25, "a")
    );
    assert_eq!(state.imbalance(), 0);
}

#[test]
fn noisy_host_does_not_hide_others_in_a_group() {
    let mut state = State::default();
    let mut output = String::new();

    // web-1 sends more findings than a notification can list. pay-1 then sends one finding, and
    // db-1 sends a critical one.
    let noise: Vec<String> = (0..1_500)
        .map(|number| format!("a-{number}->chat"))
        .collect();
    run_line(
        &mut state,
        &format!(
            "0s direct {} shell+pay-1->chat critical+db-1->chat",
            noise.join(" ")
        ),
        &mut output,
    );
    run_line(&mut state, "10s tick", &mut output);
    run_line(&mut state, "10s claim 1", &mut output);
    let Content::Group(group) = state
        .notification(NotificationId(1))
        .unwrap()
        .unwrap()
        .content
    else {
        panic!("expected a group")
    };

    // Some findings are omitted, but the critical one is shown first and all hosts are listed.
    assert!(group.omitted > 0);
    assert_eq!(
        (&*group.spreads[0].rule, group.spreads[0].example.is_some()),
        ("critical", true)
    );
    let resources: Vec<&str> = group
        .resources()
        .into_iter()
        .map(|resource| &**resource)
        .collect();
    assert_eq!(resources, ["db-1", "pay-1", "web-1"]);
    assert_eq!(state.imbalance(), 0);
}

#[test]
fn target_is_inhibited_while_its_source_is_active() {
    // `cause` (alert 2) inhibits all targets for 60s, including `both`. `effect` triggers a
    // notification before `cause` arrives and again at 62s.
    check(
        "
        0s admit web-1 gen=1 seq=1 effect cause effect-2 both
        1s admit web-2 gen=1 seq=1 both-2
        62s admit web-1 gen=1 seq=5 effect-3
        62s show
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 effect cause effect-2 both
              Accepted { through: Sequence(4) }
              enqueued for hook
              1 effect notified hook
              enqueued for hook
              2 cause notified hook
              3 effect inhibited by 2
              4 both inhibited by 2
            1s admit web-2 gen=1 seq=1 both-2
              Accepted { through: Sequence(1) }
              1 both inhibited by 2
            62s admit web-1 gen=1 seq=5 effect-3
              Accepted { through: Sequence(5) }
              enqueued for hook
              5 effect notified hook
            cluster - at 62.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 5
            producer 7765622d320000000000000000000000/1/1 web-2 through 1
            incident effect: open, 1 findings, 1 alerts
            incident cause: open, 1 findings, 1 alerts
            incident effect-2: open, 1 findings, 1 alerts
            incident both: open, 1 findings, 1 alerts
            incident effect-3: open, 1 findings, 1 alerts
            incident both-2: open, 1 findings, 1 alerts
            5 rate limits in use
            notification 1 to hook: effect 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 0.000s, 0 attempts
            notification 2 to hook: cause 3dIPznFhASYwObXaUlXO40-1-1-2 suppressed 0, due at 0.000s, 0 attempts
            notification 3 to hook: effect 3dIPznFhASYwObXaUlXO40-1-1-5 suppressed 0, due at 62.000s, 0 attempts
            accepted 6
            notified 3
            inhibited 3
            routed 3
            routed notified 3
            notifications 3
        "#]],
    );
}

#[test]
fn finding_on_additional_resources_is_batched() {
    // The first host is reported immediately. web-2 and web-3 are batched until 31s, but the
    // critical alert doesn't wait. web-5 waits for the next interval, at 331s. By 700s, a full
    // deduplication window has passed without a new finding, so web-6 is reported immediately.
    check(
        "
        0s direct a+web-1 b+web-1
        0s claim 1
        0s delivered 1/1
        1s direct a+web-2 a+web-1 a+web-3
        2s direct a+web-4(critical)
        2s claim 3
        2s delivered 3/1
        30s tick
        31s tick
        31s claim 4
        31s delivered 4/1
        32s direct a+web-5
        330s tick
        331s tick
        331s claim 5
        331s delivered 5/1
        700s direct a+web-6
        ",
        expect![[r#"
            0s direct a+web-1 b+web-1
              Accepted { through: Sequence(2) }
              enqueued for hook
              1 a notified hook
              enqueued for hook
              2 b notified hook
            0s claim 1
              granted [1/1]
            0s delivered 1/1
            1s direct a+web-2 a+web-1 a+web-3
              Accepted { through: Sequence(5) }
              3 a notified hook
              4 a duplicate of 1, seen 2
              5 a notified hook
            2s direct a+web-4(critical)
              Accepted { through: Sequence(6) }
              enqueued for hook
              6 a notified hook
            2s claim 3
              granted [3/1]
            2s delivered 3/1
            30s tick
            31s tick
              enqueued for hook
            31s claim 4
              granted [4/1]
            31s delivered 4/1
            32s direct a+web-5
              Accepted { through: Sequence(7) }
              7 a notified hook
            330s tick
            331s tick
              enqueued for hook
            331s claim 5
              granted [5/1]
            331s delivered 5/1
            700s direct a+web-6
              Accepted { through: Sequence(8) }
              enqueued for hook
              8 a notified hook
        "#]],
    );
}

#[test]
fn rollout_to_a_thousand_hosts_triggers_three_notifications() {
    for receiver in ["hook", "pager"] {
        let mut state = State::default();
        let mut notifications = Vec::new();

        // Every second, five more hosts report the same rule.
        for second in 0..200 {
            let alerts: Vec<String> = (0..5)
                .map(|host| format!("shell+node-{}->{receiver}", second * 5 + host))
                .collect();
            let line = format!("{second}s direct {}", alerts.join(" "));
            run_line(&mut state, &line, &mut String::new());
            notifications.extend(deliver_all(&mut state));
        }
        run_line(&mut state, "400s tick", &mut String::new());
        notifications.extend(deliver_all(&mut state));

        // There is one notification for the first host, one after 30s, and one for the rest.
        // Together they list every host.
        let mut resources = std::collections::BTreeSet::new();
        for notification in &notifications {
            match &notification.content {
                Content::Finding(finding) => resources.extend([finding.resource.clone()]),
                Content::Group(group) => resources.extend(group.resources().into_iter().cloned()),
                Content::RateLimitSummary(_) => panic!("a rollout should not be rate-limited"),
            }
        }
        assert_eq!(
            (notifications.len(), resources.len()),
            (3, 1_000),
            "{receiver}"
        );
        assert_eq!(state.imbalance(), 0);
    }
}

#[test]
fn pending_finding_keeps_its_highest_priority() {
    // In both scripts, web-1 and web-2 raise a critical alert, and web-1 is silenced. The pending
    // notification must remain critical even though a later alert is only a warning.
    for commands in [
        // The later alert repeats web-2's finding.
        [
            "0s direct shell+web-1(critical)->chat shell+web-2(critical)->chat",
            "10s tick",
            "700s direct shell+web-2->chat",
            "710s tick",
            "711s silence 1 0 800 hostname=web-1",
        ],
        // The later alert is from web-3, and replaces web-1's silenced alert as the example that
        // the notification shows.
        [
            "0s direct shell+web-1(critical)->chat shell+web-2(critical)->chat",
            "1s silence 1 0 800 hostname=web-1",
            "2s direct shell+web-3->chat",
            "10s tick",
            "11s tick",
        ],
    ] {
        let mut state = State::default();
        commands
            .iter()
            .for_each(|command| run_line(&mut state, command, &mut String::new()));
        let Content::Group(group) = state
            .notification(NotificationId(1))
            .unwrap()
            .unwrap()
            .content
        else {
            panic!("{}", state.render());
        };
        assert_eq!(group.spreads.len(), 1);
        assert_eq!(group.spreads[0].priority, Priority::Critical);
    }
}

#[test]
fn higher_priority_notifies_again() {
    // A known finding triggers another notification the first time it becomes critical (alerts 4 to
    // 6), both with grouping (`desk`, `chat`) and without (`hook`). Later alerts are suppressed,
    // first as duplicates and then because the incident is acknowledged.
    check(
        "
        0s admit web-1 gen=1 seq=1 a->hook b->desk c->chat c(critical)->chat
        1s claim 1
        1s admit web-1 gen=1 seq=5 a(critical)->hook b(critical)->desk a->hook b->desk
        2s admit web-1 gen=1 seq=9 a(critical)->hook b(critical)->desk
        3s acknowledge a
        4s admit web-1 gen=1 seq=11 a a(critical)
        ",
        expect![[r#"
            0s admit web-1 gen=1 seq=1 a->hook b->desk c->chat c(critical)->chat
              Accepted { through: Sequence(4) }
              enqueued for hook
              1 a notified hook
              enqueued for desk
              2 b notified desk
              3 c notified chat
              4 c notified chat
            1s claim 1
              granted [1/1]
            1s admit web-1 gen=1 seq=5 a(critical)->hook b(critical)->desk a->hook b->desk
              Accepted { through: Sequence(8) }
              enqueued for hook
              5 a notified hook
              6 b notified desk
              7 a duplicate of 5, seen 2
              8 b duplicate of 6, seen 2
            2s admit web-1 gen=1 seq=9 a(critical)->hook b(critical)->desk
              Accepted { through: Sequence(10) }
              9 a duplicate of 5, seen 3
              10 b duplicate of 6, seen 3
            3s acknowledge a
            4s admit web-1 gen=1 seq=11 a a(critical)
              Accepted { through: Sequence(12) }
              11 a acknowledged by ada
              12 a acknowledged by ada
        "#]],
    );
}

#[test]
fn second_host_triggers_one_delayed_notification() {
    // All hosts report the same finding. The repeat from lab-7 at 2s is a duplicate, even though it
    // comes from a different spool. The second host, web-1, triggers one more notification after a
    // 30s delay (at 33s), but web-2 and web-3 don't.
    check(
        "
        0s admit lab-7 gen=1 seq=1 shell+=lab-7
        1s claim 1
        1s sent 1/1 first
        2s admit lab-7=other gen=1 seq=1 shell+=lab-7
        3s admit web-1 gen=1 seq=1 shell+=web-1
        4s admit web-2 gen=1 seq=1 shell+=web-2
        33s tick
        34s claim 2
        34s show
        34s sent 2/1 second
        60s admit web-3 gen=1 seq=1 shell+=web-3
        400s tick
        ",
        expect![[r#"
            0s admit lab-7 gen=1 seq=1 shell+=lab-7
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 shell notified hook
            1s claim 1
              granted [1/1]
            1s sent 1/1 first
            2s admit lab-7=other gen=1 seq=1 shell+=lab-7
              Accepted { through: Sequence(1) }
              1 shell duplicate of 1, seen 2
            3s admit web-1 gen=1 seq=1 shell+=web-1
              Accepted { through: Sequence(1) }
              1 shell notified hook
            4s admit web-2 gen=1 seq=1 shell+=web-2
              Accepted { through: Sequence(1) }
              1 shell duplicate of 1, seen 2
            33s tick
              enqueued for hook
            34s claim 2
              granted [2/1]
            cluster - at 34.000s
            producer 6c61622d370000000000000000000000/1/1 lab-7 through 1
            producer 6f746865720000000000000000000000/1/1 lab-7 through 1
            producer 7765622d310000000000000000000000/1/1 web-1 through 1
            producer 7765622d320000000000000000000000/1/1 web-2 through 1
            incident shell: open, 1 findings, 4 alerts
            0 rate limits in use
            message `first` to hook: open
            notification 2 to hook: shell 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 1, attempt 1 claimed at 34.000s by member 1 in term 1
            accepted 4
            duplicates 2
            notified 2
            routed 2
            routed notified 1
            routed grouped 1
            routed sent later 1
            notifications 2
            delivered 1
            attempts 2
            34s sent 2/1 second
            60s admit web-3 gen=1 seq=1 shell+=web-3
              Accepted { through: Sequence(1) }
              1 shell duplicate of 1, seen 3
            400s tick
        "#]],
    );
}
