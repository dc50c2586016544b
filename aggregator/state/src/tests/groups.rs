//! Tests of groups, of the same activity on many resources, and of inhibition.

use expect_test::expect;

use super::*;

#[test]
fn group_respects_group_wait_and_group_interval() {
    // `admit NODE GENERATION FIRST RULE...` is a batch of alerts from sequence FIRST on.
    // The group of `chat` has a `group_wait` of 10 s and a `group_interval` of 60 s. So `a` and `b`
    // are enqueued at 10s, and `c` follows at 70s. At 130s the group is idle, so `d` waits for
    // `group_wait` again.
    check(
        "
        0s admit web-1 1 1 a@chat b@chat
        9s tick
        10s tick
        10s show
        11s claim 1
        11s delivered 1/1
        20s admit web-1 1 3 c@chat
        69s tick
        70s tick
        71s claim 2
        71s delivered 2/1
        130s tick
        130s show
        131s admit web-1 1 4 d@chat
        141s tick
        ",
        expect![[r#"
            0s admit web-1 1 1 a@chat b@chat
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
            20s admit web-1 1 3 c@chat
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
            131s admit web-1 1 4 d@chat
              Accepted { through: Sequence(4) }
              4 d notified chat
            141s tick
              enqueued for chat
        "#]],
    );
}

#[test]
fn first_finding_is_sent_immediately_without_group_wait() {
    // `admit NODE GENERATION FIRST RULE...` is a batch of alerts from sequence FIRST on.
    // The group of `desk` has no `group_wait`, so `a` is enqueued at once. `b` and `c` wait for the
    // `group_interval` of 60 s. The outcome `notified` only says that an alert was accepted for a
    // notification.
    check(
        "
        0s admit web-1 1 1 a@desk b@desk c@desk
        1s claim 1
        1s delivered 1/1
        59s tick
        60s tick
        60s show
        ",
        expect![[r#"
            0s admit web-1 1 1 a@desk b@desk c@desk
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
fn group_contains_a_finding_again_after_repeat_interval() {
    // `admit NODE GENERATION FIRST RULE...` is a batch of alerts from sequence FIRST on.
    // All four alerts are the finding `a` for the receiver `desk`, whose group has a
    // `repeat_interval` of 600 s. The deduplication window lasts 300 s.
    // - 301s: the window has ended, but the group still knows the finding, so alert 2 is a
    //   duplicate.
    // - 302s: alert 3 is a duplicate too.
    // - 650s: the window and the repeat interval have ended: `4 a notified desk`.
    check(
        "
        0s admit web-1 1 1 a@desk
        1s claim 1
        1s delivered 1/1
        301s admit web-1 1 2 a@desk
        302s admit web-1 1 3 a@desk
        650s admit web-1 1 4 a@desk
        650s show
        ",
        expect![[r#"
            0s admit web-1 1 1 a@desk
              Accepted { through: Sequence(1) }
              enqueued for desk
              1 a notified desk
            1s claim 1
              granted [1/1]
            1s delivered 1/1
            301s admit web-1 1 2 a@desk
              Accepted { through: Sequence(2) }
              2 a duplicate of 1, seen 2
            302s admit web-1 1 3 a@desk
              Accepted { through: Sequence(3) }
              3 a duplicate of 1, seen 3
            650s admit web-1 1 4 a@desk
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
    // `admit NODE GENERATION FIRST RULE...` is a batch of alerts from sequence FIRST on.
    // `silence ID FROM UNTIL MATCHER...` sets a silence, with times in seconds.
    // The first silence removes `a` while the group of `chat` waits (`routed cancelled 1`). The
    // second cancels the pending notification with `b` (`cancelled 1`). The group has forgotten
    // `a`, so it reports `a` at 320s, within its repeat interval of 600 s.
    check(
        "
        0s admit web-1 1 1 a@chat b@chat
        5s silence 1 0 20 rule=a
        10s tick
        11s silence 2 0 20 rule=b
        11s show
        310s admit web-1 1 3 a@chat
        320s tick
        ",
        expect![[r#"
            0s admit web-1 1 1 a@chat b@chat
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
            routed cancelled 1
            notifications 1
            cancelled 1
            310s admit web-1 1 3 a@chat
              Accepted { through: Sequence(3) }
              3 a notified chat
            320s tick
              enqueued for chat
        "#]],
    );
}

#[test]
fn notification_shows_the_first_findings_and_counts_the_rest() {
    let mut state = State::default();
    let names: Vec<String> = (0..25).map(|number| format!("a-{number}@chat")).collect();
    let mut output = String::new();
    run(
        &mut state,
        &format!("0s direct {}", names.join(" ")),
        &mut output,
    );
    run(&mut state, "10s tick", &mut output);
    run(&mut state, "10s claim 1", &mut output);
    let Content::Group(group) = state
        .notification(NotificationId(1))
        .unwrap()
        .unwrap()
        .content
    else {
        panic!("a group")
    };
    assert_eq!(
        (group.spreads.len(), group.findings_len(), group.rule()),
        (25, 25, "a")
    );
    assert_eq!(state.imbalance(), 0);
}

#[test]
fn noisy_host_does_not_hide_others_in_a_group() {
    let mut state = State::default();
    let mut output = String::new();

    // web-1 sends more findings than a notification can name. Then pay-1 sends one finding, and
    // db-1 a critical one. All go to the group of `chat`, which is sent after 10 s. An alert is
    // written as `RULE+HOST@RECEIVER`, and comes from web-1 if it names no host.
    let noise: Vec<String> = (0..1_500)
        .map(|number| format!("a-{number}@chat"))
        .collect();
    run(
        &mut state,
        &format!(
            "0s direct {} shell+pay-1@chat critical+db-1@chat",
            noise.join(" ")
        ),
        &mut output,
    );
    run(&mut state, "10s tick", &mut output);
    run(&mut state, "10s claim 1", &mut output);
    let Content::Group(group) = state
        .notification(NotificationId(1))
        .unwrap()
        .unwrap()
        .content
    else {
        panic!("a group")
    };

    // Some findings are omitted, but the critical one is shown first and all hosts are named.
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
fn target_is_suppressed_while_its_source_is_active() {
    // `admit NODE GENERATION FIRST RULE...` is a batch of alerts from sequence FIRST on.
    // The rule `cause` inhibits the rule `effect` for 60 s, and `both` is source and target at
    // once. `effect` is notified before the cause and again at 62s. In between, all targets are
    // `inhibited by 2`, the alert of `cause`.
    check(
        "
        0s admit web-1 1 1 effect cause effect-2 both
        1s admit web-2 1 1 both-2
        62s admit web-1 1 5 effect-3
        62s show
        ",
        expect![[r#"
            0s admit web-1 1 1 effect cause effect-2 both
              Accepted { through: Sequence(4) }
              enqueued for hook
              1 effect notified hook
              enqueued for hook
              2 cause notified hook
              3 effect inhibited by 2
              4 both inhibited by 2
            1s admit web-2 1 1 both-2
              Accepted { through: Sequence(1) }
              1 both inhibited by 2
            62s admit web-1 1 5 effect-3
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
fn finding_on_further_resources_is_collected() {
    // `direct RULE...` is a batch of alerts without a spool.
    // `a+web-2` is rule `a` on the host web-2, and `^` makes it critical. The first host is
    // enqueued at once. web-2 and web-3 are collected for 30 s, until 31s, but the critical alert
    // does not wait. web-5 waits for the next interval, until 331s.
    // At 700s the spread has ended, so web-6 is enqueued at once.
    check(
        "
        0s direct a+web-1 b+web-1
        0s claim 1
        0s delivered 1/1
        1s direct a+web-2 a+web-1 a+web-3
        2s direct a+web-4^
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
            2s direct a+web-4^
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
fn rollout_to_a_thousand_nodes_triggers_three_notifications() {
    for receiver in ["hook", "pager"] {
        let mut state = State::default();
        let mut notifications = Vec::new();

        // Five further nodes report the same rule each second. `shell+node-7` is rule `shell` on
        // node-7.
        for second in 0..200 {
            let alerts: Vec<String> = (0..5)
                .map(|node| format!("shell+node-{}@{receiver}", second * 5 + node))
                .collect();
            let line = format!("{second}s direct {}", alerts.join(" "));
            run(&mut state, &line, &mut String::new());
            notifications.extend(deliver_all(&mut state));
        }
        run(&mut state, "400s tick", &mut String::new());
        notifications.extend(deliver_all(&mut state));

        // There is one notification for the first node, one after 30 s, and one for the rest.
        // Together they name every node.
        let mut resources = std::collections::BTreeSet::new();
        for notification in &notifications {
            match &notification.content {
                Content::Finding(finding) => resources.extend([finding.resource.clone()]),
                Content::Group(group) => resources.extend(group.resources().into_iter().cloned()),
                Content::RateLimitSummary(_) => panic!("a rollout is no storm"),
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
    // In both scripts, web-1 and web-2 have a critical alert (`^`), and web-1 is silenced. The
    // pending notification must stay critical, although a later alert is only a warning.
    // An alert is written as `RULE+HOST@RECEIVER`, and a silence as `ID FROM UNTIL MATCHER`.
    for commands in [
        // The later alert repeats the finding of web-2.
        [
            "0s direct shell+web-1^@chat shell+web-2^@chat",
            "10s tick",
            "700s direct shell+web-2@chat",
            "710s tick",
            "711s silence 1 0 800 hostname=web-1",
        ],
        // The alert of web-3 replaces the silenced one as the example.
        [
            "0s direct shell+web-1^@chat shell+web-2^@chat",
            "1s silence 1 0 800 hostname=web-1",
            "2s direct shell+web-3@chat",
            "10s tick",
            "11s tick",
        ],
    ] {
        let mut state = State::default();
        commands
            .iter()
            .for_each(|command| run(&mut state, command, &mut String::new()));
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
fn higher_priority_is_news() {
    // `admit NODE GENERATION FIRST RULE...` is a batch of alerts from sequence FIRST on.
    // `^` makes an alert critical. The first critical alert of each finding is notified although
    // the finding is known (alerts 4 to 6), with a group (`desk`, `chat`) and without (`hook`).
    // After that, critical is nothing new: further alerts are duplicates or acknowledged.
    check(
        "
        0s admit web-1 1 1 a@hook b@desk c@chat c^@chat
        1s claim 1
        1s admit web-1 1 5 a^@hook b^@desk a@hook b@desk
        2s admit web-1 1 9 a^@hook b^@desk
        3s acknowledge a
        4s admit web-1 1 11 a a^
        ",
        expect![[r#"
            0s admit web-1 1 1 a@hook b@desk c@chat c^@chat
              Accepted { through: Sequence(4) }
              enqueued for hook
              1 a notified hook
              enqueued for desk
              2 b notified desk
              3 c notified chat
              4 c notified chat
            1s claim 1
              granted [1/1]
            1s admit web-1 1 5 a^@hook b^@desk a@hook b@desk
              Accepted { through: Sequence(8) }
              enqueued for hook
              5 a notified hook
              6 b notified desk
              7 a duplicate of 5, seen 2
              8 b duplicate of 6, seen 2
            2s admit web-1 1 9 a^@hook b^@desk
              Accepted { through: Sequence(10) }
              9 a duplicate of 5, seen 3
              10 b duplicate of 6, seen 3
            3s acknowledge a
            4s admit web-1 1 11 a a^
              Accepted { through: Sequence(12) }
              11 a acknowledged by ada
              12 a acknowledged by ada
        "#]],
    );
}

#[test]
fn second_node_with_a_finding_is_named_later() {
    // `admit NODE GENERATION FIRST RULE...` is a batch of alerts from sequence FIRST on.
    // `shell+=HOST` is the same finding on each host. Another spool of the first node is a plain
    // duplicate (2s). The alert of web-1 causes one more notification after 30 s (33s),
    // and those of web-2 and web-3 cause none. `lab-7=other` is the
    // agent lab-7 with another spool, and `sent 1/1 first` delivers notification 1 as the message
    // `first`.
    check(
        "
        0s admit lab-7 1 1 shell+=lab-7
        1s claim 1
        1s sent 1/1 first
        2s admit lab-7=other 1 1 shell+=lab-7
        3s admit web-1 1 1 shell+=web-1
        4s admit web-2 1 1 shell+=web-2
        33s tick
        34s claim 2
        34s show
        34s sent 2/1 second
        60s admit web-3 1 1 shell+=web-3
        400s tick
        ",
        expect![[r#"
            0s admit lab-7 1 1 shell+=lab-7
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 shell notified hook
            1s claim 1
              granted [1/1]
            1s sent 1/1 first
            2s admit lab-7=other 1 1 shell+=lab-7
              Accepted { through: Sequence(1) }
              1 shell duplicate of 1, seen 2
            3s admit web-1 1 1 shell+=web-1
              Accepted { through: Sequence(1) }
              1 shell notified hook
            4s admit web-2 1 1 shell+=web-2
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
            notification 2 to hook: shell 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 1, attempt 1 claimed at 34.000s by node 1 in term 1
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
            60s admit web-3 1 1 shell+=web-3
              Accepted { through: Sequence(1) }
              1 shell duplicate of 1, seen 3
            400s tick
        "#]],
    );
}
