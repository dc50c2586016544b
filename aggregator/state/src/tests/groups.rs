//! Tests of groups, inhibition and acknowledgements.

use expect_test::expect;

use super::*;

#[test]
fn group_respects_group_wait_and_group_interval() {
    // `admit NODE GENERATION FIRST RULE...` is a batch of alerts from sequence FIRST on.
    // The group of `chat` has a `group_wait` of 10 s and a `group_interval` of 60 s. So `a` and `b`
    // are enqueued at 10s, and `c` follows at 70s. Nothing is delivered here, so `c` is merged into
    // the pending notification (`3 findings`, `coalesced 1`). At 130s the group is idle.
    check(
        "
        0s admit web-1 1 1 a@chat b@chat
        9s tick
        10s tick
        10s show
        20s admit web-1 1 3 c@chat
        69s tick
        70s tick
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
            finding 61 first 3dIPznFhASYwObXaUlXO40-1-1-1 duplicates 0 until 300.000s
            finding 62 first 3dIPznFhASYwObXaUlXO40-1-1-2 duplicates 0 until 300.000s
            0 rate limits in use
            group source=syscall for chat open until 70.000s: 0 findings
            notification 1 to chat: group source=syscall, 2 findings, due at 10.000s, 0 attempts
            accepted 2
            notified 2
            routed 2
            routed grouped 2
            routed gathered 2
            notifications 1
            20s admit web-1 1 3 c@chat
              Accepted { through: Sequence(3) }
              3 c notified chat
            69s tick
            70s tick
            130s tick
            cluster - at 130.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 3
            finding 61 first 3dIPznFhASYwObXaUlXO40-1-1-1 duplicates 0 until 300.000s
            finding 62 first 3dIPznFhASYwObXaUlXO40-1-1-2 duplicates 0 until 300.000s
            finding 63 first 3dIPznFhASYwObXaUlXO40-1-1-3 duplicates 0 until 320.000s
            0 rate limits in use
            group source=syscall for chat idle until 620.000s: 0 findings
            notification 1 to chat: group source=syscall, 3 findings, due at 10.000s, 0 attempts
            accepted 3
            notified 3
            routed 3
            routed grouped 3
            routed gathered 3
            notifications 1
            coalesced 1
            131s admit web-1 1 4 d@chat
              Accepted { through: Sequence(4) }
              4 d notified chat
            141s tick
        "#]],
    );
}

#[test]
fn first_finding_is_sent_immediately_without_group_wait() {
    // `admit NODE GENERATION FIRST RULE...` is a batch of alerts from sequence FIRST on.
    // The group of `desk` has no `group_wait`, so `a` is enqueued at once. `b` and `c` wait for the
    // `group_interval` of 60 s, and are then merged into the still pending notification. The
    // outcome `notified` only says that an alert was accepted for a notification. `show` prints the
    // whole state, in which the line `notification 1` must have all three findings.
    check(
        "
        0s admit web-1 1 1 a@desk b@desk c@desk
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
            59s tick
            60s tick
            cluster - at 60.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 3
            finding 61 first 3dIPznFhASYwObXaUlXO40-1-1-1 duplicates 0 until 300.000s
            finding 62 first 3dIPznFhASYwObXaUlXO40-1-1-2 duplicates 0 until 300.000s
            finding 63 first 3dIPznFhASYwObXaUlXO40-1-1-3 duplicates 0 until 300.000s
            0 rate limits in use
            group source=syscall for desk open until 120.000s: 0 findings
            notification 1 to desk: group source=syscall, 3 findings, due at 0.000s, 0 attempts
            accepted 3
            notified 3
            routed 3
            routed grouped 3
            routed gathered 3
            notifications 1
            coalesced 1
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
    // - 302s: alert 3 is a duplicate in the window that alert 2 has opened.
    // - 650s: the window and the repeat interval have ended: `4 a notified desk`.
    check(
        "
        0s admit web-1 1 1 a@desk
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
            301s admit web-1 1 2 a@desk
              Accepted { through: Sequence(2) }
              2 a duplicate of 1, seen 1
            302s admit web-1 1 3 a@desk
              Accepted { through: Sequence(3) }
              3 a duplicate of 2, seen 2
            650s admit web-1 1 4 a@desk
              Accepted { through: Sequence(4) }
              4 a notified desk
            cluster - at 650.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 4
            finding 61 first 3dIPznFhASYwObXaUlXO40-1-1-4 duplicates 0 until 950.000s
            0 rate limits in use
            group source=syscall for desk open until 710.000s: 0 findings
            notification 1 to desk: group source=syscall, 1 findings, due at 0.000s, 0 attempts
            accepted 4
            duplicates 2
            notified 2
            routed 3
            routed grouped 2
            routed known 1
            routed gathered 2
            notifications 1
            coalesced 1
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
            finding 61 first 3dIPznFhASYwObXaUlXO40-1-1-1 duplicates 0 until 300.000s
            finding 62 first 3dIPznFhASYwObXaUlXO40-1-1-2 duplicates 0 until 300.000s
            0 rate limits in use
            silence 00000000-0000-0000-0000-000000000001 active [rule=a] 5.000s to 20.000s: 0 alerts
            silence 00000000-0000-0000-0000-000000000002 active [rule=b] 11.000s to 20.000s: 0 alerts
            group source=syscall for chat open until 70.000s: 0 findings
            accepted 2
            notified 2
            routed 2
            routed grouped 2
            routed gathered 1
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
            finding 6361757365 first 3dIPznFhASYwObXaUlXO40-1-1-2 duplicates 0 until 300.000s
            finding 656666656374 first 3dIPznFhASYwObXaUlXO40-1-1-1 duplicates 0 until 300.000s
            finding 6566666563742d33 first 3dIPznFhASYwObXaUlXO40-1-1-5 duplicates 0 until 362.000s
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
fn acknowledged_finding_is_suppressed_until_the_idle_timeout() {
    // `admit NODE GENERATION FIRST RULE...` is a batch of alerts from sequence FIRST on.
    // `a` is acknowledged with an idle timeout of 60 s, which its alerts at 50s and 100s restart.
    // So the alert at 160s is the first to be notified again. Reopening ends the second
    // acknowledgement at once, and cannot be repeated.
    check(
        "
        0s admit web-1 1 1 a
        1s acknowledge a 60
        50s admit web-1 1 2 a b
        100s admit web-1 1 4 a
        100s show
        160s admit web-1 1 5 a
        161s acknowledge a 60
        162s reopen a
        163s reopen a
        164s admit web-1 1 6 a
        ",
        expect![[r#"
            0s admit web-1 1 1 a
              Accepted { through: Sequence(1) }
              enqueued for hook
              1 a notified hook
            1s acknowledge a 60
            50s admit web-1 1 2 a b
              Accepted { through: Sequence(3) }
              2 a acknowledged by ada
              enqueued for hook
              3 b notified hook
            100s admit web-1 1 4 a
              Accepted { through: Sequence(4) }
              4 a acknowledged by ada
            cluster - at 100.000s
            producer 7765622d310000000000000000000000/1/1 web-1 through 4
            finding 62 first 3dIPznFhASYwObXaUlXO40-1-1-3 duplicates 0 until 350.000s
            0 rate limits in use
            finding 61 acknowledged by ada until 160.000s: 2 alerts
            notification 1 to hook: a 3dIPznFhASYwObXaUlXO40-1-1-1 suppressed 0, due at 0.000s, 0 attempts
            notification 2 to hook: b 3dIPznFhASYwObXaUlXO40-1-1-3 suppressed 0, due at 50.000s, 0 attempts
            accepted 4
            notified 2
            acknowledged 2
            routed 2
            routed notified 2
            notifications 2
            160s admit web-1 1 5 a
              Accepted { through: Sequence(5) }
              5 a notified hook
            161s acknowledge a 60
            162s reopen a
            163s reopen a
              rejected: not found: no object with this name or ID
            164s admit web-1 1 6 a
              Accepted { through: Sequence(6) }
              6 a notified hook
        "#]],
    );
}

#[test]
fn finding_on_further_resources_is_collected() {
    // `direct RULE...` is a batch of alerts without a spool.
    // `a+web-2` is rule `a` on the host web-2, and `^` makes it critical. The first host is
    // enqueued at once. web-2 and web-3 are collected for 30 s, until 31s, but the critical alert
    // does not wait. web-5 waits for the next interval, until 331s, and joins the pending
    // notification. At 700s the spread has ended, so web-6 is enqueued at once.
    check(
        "
        0s direct a+web-1 b+web-1
        1s direct a+web-2 a+web-1 a+web-3
        2s direct a+web-4^
        30s tick
        31s tick
        32s direct a+web-5
        330s tick
        331s tick
        700s direct a+web-6
        ",
        expect![[r#"
            0s direct a+web-1 b+web-1
              Accepted { through: Sequence(2) }
              enqueued for hook
              1 a notified hook
              enqueued for hook
              2 b notified hook
            1s direct a+web-2 a+web-1 a+web-3
              Accepted { through: Sequence(5) }
              3 a notified hook
              4 a duplicate of 1, seen 2
              5 a notified hook
            2s direct a+web-4^
              Accepted { through: Sequence(6) }
              enqueued for hook
              6 a notified hook
            30s tick
            31s tick
              enqueued for hook
            32s direct a+web-5
              Accepted { through: Sequence(7) }
              7 a notified hook
            330s tick
            331s tick
            700s direct a+web-6
              Accepted { through: Sequence(8) }
              enqueued for hook
              8 a notified hook
        "#]],
    );
}

#[test]
fn rollout_to_a_thousand_nodes_triggers_three_notifications() {
    let mut state = State::default();
    let mut output = String::new();

    // Five further nodes report the same rule each second. Each notification is claimed as soon as
    // it is due, so that no later one is merged into it. `shell+node-7` is rule `shell` on node-7.
    for second in 0..200 {
        let names: Vec<String> = (0..5)
            .map(|node| format!("shell+node-{}", second * 5 + node))
            .collect();
        run(
            &mut state,
            &format!("{second}s direct {}", names.join(" ")),
            &mut output,
        );
        let count_max = 9;
        let due = state.due(&"hook".into(), state.now(), count_max);
        let ids: Vec<String> = due.iter().map(ToString::to_string).collect();
        run(
            &mut state,
            &format!("{second}s claim {}", ids.join(" ")),
            &mut output,
        );
        assert_eq!(state.imbalance(), 0);
    }

    // There is one notification for the first node, one after 30 s, and one for the rest.
    run(&mut state, "400s tick", &mut output);
    assert_eq!(state.counters().notifications, 3);

    // Together, the three notifications name every node.
    let mut resources = std::collections::BTreeSet::new();
    for id in 1..=3 {
        match state
            .notification(NotificationId(id))
            .unwrap()
            .unwrap()
            .content
        {
            Content::Finding(finding) => resources.extend([finding.resource]),
            Content::Group(group) => {
                assert_eq!(
                    (group.rule(), group.spreads.len(), group.omitted),
                    ("shell", 1, 0)
                );
                resources.extend(group.resources().into_iter().cloned());
            }
            Content::RateLimitSummary(_) => panic!("a rollout is no storm"),
        }
    }
    assert_eq!(resources.len(), 1_000);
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
        3s acknowledge a 600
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
              7 a duplicate of 1, seen 3
              8 b duplicate of 2, seen 3
            2s admit web-1 1 9 a^@hook b^@desk
              Accepted { through: Sequence(10) }
              9 a duplicate of 1, seen 4
              10 b duplicate of 2, seen 4
            3s acknowledge a 600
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
    // duplicate (2s). The duplicates from web-1 and web-2 cause one more notification, 30 s after
    // the first of them (33s). web-3 causes none within the hour after that. `lab-7=other` is the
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
              1 shell duplicate of 1, seen 3
            4s admit web-2 1 1 shell+=web-2
              Accepted { through: Sequence(1) }
              1 shell duplicate of 1, seen 4
            33s tick
              enqueued for hook
            34s claim 2
              granted [2/1]
            cluster - at 34.000s
            producer 6c61622d370000000000000000000000/1/1 lab-7 through 1
            producer 6f746865720000000000000000000000/1/1 lab-7 through 1
            producer 7765622d310000000000000000000000/1/1 web-1 through 1
            producer 7765622d320000000000000000000000/1/1 web-2 through 1
            finding 7368656c6c first 3IVftO7f4hC5V4TaYFCiQq-1-1-1 duplicates 3 until 300.000s
            0 rate limits in use
            group rule=shell for hook open until 333.000s: 0 findings
            message `first` to hook about finding 7368656c6c
            notification 2 to hook: group rule=shell, 1 findings, attempt 1 claimed at 34.000s by node 1 in term 1
            accepted 4
            duplicates 3
            notified 1
            routed 2
            routed notified 1
            routed grouped 1
            routed gathered 1
            notifications 2
            delivered 1
            attempts 2
            34s sent 2/1 second
            60s admit web-3 1 1 shell+=web-3
              Accepted { through: Sequence(1) }
              1 shell duplicate of 1, seen 5
            400s tick
        "#]],
    );
}
