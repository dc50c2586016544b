//! Tests of the status of findings, of the notification history, and of notes and views.

use expect_test::expect;

use super::*;

#[test]
fn finding_is_open_until_a_person_or_a_silence_takes_care_of_it() {
    // `direct RULE...` is a batch of alerts without a spool.
    // `^` makes an alert critical, and `findings` prints the status of all five findings.
    // `acknowledge` takes an idle timeout, and `silence` an ID, a start and an end, in seconds.
    // `hide 1 d` applies silence 1 to the existing finding `d`.
    // - 2s: `a` and `e` are acknowledged, `b` is resolved, `d` is silenced, and only `c` is open.
    // - 50s: the critical alert reopens `e`.
    // - 100s: the silence has ended, so `d` is open.
    // - 201s: `a` has returned after its idle timeout of 60 s, and a person has reopened `b`.
    check(
        "
        0s direct a b c^ d e
        1s acknowledge a 60
        1s acknowledge e 600
        1s resolve b benign
        1s silence 1 1 100 rule=d
        1s hide 1 d
        2s findings
        50s direct a d e e^
        50s findings
        100s findings
        200s direct a
        200s reopen b
        201s reopen b
        201s findings
        ",
        expect![[r#"
            0s direct a b c^ d e
              Accepted { through: Sequence(5) }
              enqueued for hook
              1 a notified hook
              enqueued for hook
              2 b notified hook
              enqueued for hook
              3 c notified hook
              enqueued for hook
              4 d notified hook
              enqueued for hook
              5 e notified hook
            1s acknowledge a 60
            1s acknowledge e 600
            1s resolve b benign
            1s silence 1 1 100 rule=d
            1s hide 1 d
            a on web-1: acknowledged, 1 alerts
            b on web-1: resolved, 1 alerts
            c on web-1: open, 1 alerts
            d on web-1: silenced, 1 alerts
            e on web-1: acknowledged, 1 alerts
            50s direct a d e e^
              Accepted { through: Sequence(9) }
              6 a acknowledged by ada
              7 d silenced by 1
              8 e acknowledged by ada
              9 e notified hook
            a on web-1: acknowledged, 2 alerts
            b on web-1: resolved, 1 alerts
            c on web-1: open, 1 alerts
            d on web-1: silenced, 2 alerts
            e on web-1: open, 3 alerts
            a on web-1: acknowledged, 2 alerts
            b on web-1: resolved, 1 alerts
            c on web-1: open, 1 alerts
            d on web-1: open, 2 alerts
            e on web-1: open, 3 alerts
            200s direct a
              Accepted { through: Sequence(10) }
              10 a notified hook
            200s reopen b
            201s reopen b
              rejected: not found: no object with this name or ID
            a on web-1: open, 3 alerts
            b on web-1: open, 1 alerts
            c on web-1: open, 1 alerts
            d on web-1: open, 2 alerts
            e on web-1: open, 3 alerts
        "#]],
    );
}

#[test]
fn expected_finding_reopens_when_it_is_worse_but_not_when_it_is_more_frequent() {
    // `direct RULE...` is a batch of alerts without a spool.
    // Both findings are resolved as harmless. However many alerts follow, they are `expected` and
    // the findings stay resolved. Only the critical alert `b^` reopens its finding.
    check(
        "
        0s direct a a b
        1s resolve a false_positive
        1s resolve b benign
        2s direct a a a a a a a a a a a a a a a a a b
        3s findings
        4s direct a b^
        5s findings
        ",
        expect![[r#"
            0s direct a a b
              Accepted { through: Sequence(3) }
              enqueued for hook
              1 a notified hook
              2 a duplicate of 1, seen 2
              enqueued for hook
              3 b notified hook
            1s resolve a false_positive
            1s resolve b benign
            2s direct a a a a a a a a a a a a a a a a a b
              Accepted { through: Sequence(21) }
              4 a expected by ada
              5 a expected by ada
              6 a expected by ada
              7 a expected by ada
              8 a expected by ada
              9 a expected by ada
              10 a expected by ada
              11 a expected by ada
              12 a expected by ada
              13 a expected by ada
              14 a expected by ada
              15 a expected by ada
              16 a expected by ada
              17 a expected by ada
              18 a expected by ada
              19 a expected by ada
              20 a expected by ada
              21 b expected by ada
            a on web-1: resolved, 19 alerts
            b on web-1: resolved, 2 alerts
            4s direct a b^
              Accepted { through: Sequence(23) }
              22 a expected by ada
              23 b notified hook
            a on web-1: resolved, 20 alerts
            b on web-1: open, 3 alerts
        "#]],
    );
}

#[test]
fn findings_without_need_for_attention_are_evicted_first() {
    let mut findings = crate::triage::findings::TrackedFindings::default();
    let outcome = AlertOutcome::NoRoute;

    // Counts an alert of this finding, and returns how many findings were evicted for it.
    let count =
        |findings: &mut crate::triage::findings::TrackedFindings, fingerprint: u128, priority| {
            let alert = StoredAlert {
                fingerprint: Fingerprint(fingerprint),
                priority,
                ..alert("a", "none")
            };
            let is_silenced_on_some_hosts = false;
            findings.count(
                direct_id(&alert, Sequence(0)),
                &alert,
                &outcome,
                is_silenced_on_some_hosts,
                UnixMillis(1_000),
            )
        };

    // Fill the table to its limit. Every tenth finding is a notice, which needs no attention.
    for number in 0..100_000 {
        let priority = if number % 10 == 0 {
            Priority::Notice
        } else {
            Priority::Error
        };
        assert_eq!(count(&mut findings, number, priority), 0);
    }

    // One more finding evicts a sixteenth of the table, all from the 10,000 notices.
    assert_eq!(count(&mut findings, 100_000, Priority::Critical), 6_250);
    let left = findings
        .iter()
        .filter(|(_, finding)| finding.priority == Priority::Notice);
    assert_eq!((left.count(), findings.iter().count()), (3_750, 93_751));

    // The list of changes reaches back only a little, and ends with the new finding.
    assert!(findings.changed_after(1).is_none(), "too many changes");
    assert_eq!(
        findings
            .changed_after(findings.last_change() - 1)
            .unwrap()
            .collect::<Vec<_>>(),
        [Fingerprint(100_000)]
    );
}

#[test]
fn notifications_about_an_alert_are_found_with_their_attempts() {
    let mut state = State::default();

    // Finding `a` causes notification 1 to hook, which fails once and is then delivered, and
    // notification 2 to mail, which stays pending. At 400s, `a` is notified again.
    // Finding `b` causes notification 3. `1/2` means notification 1, attempt 2.
    let script = "0s direct a@hook,mail b
        1s claim 1
        2s failed 1/1
        20s claim 1
        21s delivered 1/2
        400s direct a@hook,mail";
    script
        .lines()
        .for_each(|line| run(&mut state, line.trim(), &mut String::new()));

    // Lists the notifications about the alert of `a` at this time in milliseconds, with the results
    // of their attempts.
    let about = |at| {
        let found = state.notifications_about("a", fingerprint("a"), UnixMillis(at));
        let line = |(id, it): &(NotificationId, LoggedNotification)| {
            let results = it.attempts.iter().map(|it| {
                it.result
                    .as_ref()
                    .map(|(_, error)| error.as_deref().unwrap_or("ok"))
            });
            format!("{id} to {}: {:?}", it.receiver, results.collect::<Vec<_>>())
        };
        found.iter().map(line).collect::<Vec<_>>()
    };
    assert_eq!(
        about(0),
        [
            r#"1 to hook: [Some("no route to host"), Some("ok")]"#,
            "2 to mail: []"
        ]
    );
    assert_eq!(
        about(400_000),
        ["2 to mail: []", "4 to hook: []"],
        "the pending one to mail was updated"
    );
}

#[test]
fn views_belong_to_their_owner() {
    let mut state = State::default();
    let mut act = |name: &str, action| {
        let author = Author::new(AuthorKind::Certificate, name);
        let Reply::UserAction(result) = state
            .apply(Command::UserAction {
                at: UnixMillis(0),
                author,
                action,
            })
            .reply
        else {
            panic!("another reply")
        };
        result
    };

    // The view names "eve" as its owner, which the state must replace with the author.
    let view = |name: String| {
        UserAction::SaveView(View {
            name: name.into(),
            owner: "eve".into(),
            url: "/".into(),
            is_shared: true,
        })
    };

    // The limit of 100 views applies to each owner separately.
    for number in 0..100 {
        assert_eq!(act("ada", view(number.to_string())), Ok(()));
    }
    assert_eq!(
        act("ada", view("one more".to_owned())),
        Err(UserActionError::TooMany)
    );
    assert_eq!(act("bob", view("7".to_owned())), Ok(()));

    // Nobody can remove another user's view, even one with the same name as their own.
    assert_eq!(
        act("bob", UserAction::RemoveView { name: "8".into() }),
        Err(UserActionError::Unknown)
    );
    assert_eq!(
        act("ada", UserAction::RemoveView { name: "7".into() }),
        Ok(())
    );
    assert_eq!(
        state
            .views()
            .filter(|view| *view.name == *"7")
            .map(|view| &*view.owner)
            .collect::<Vec<_>>(),
        ["bob"]
    );
}

#[test]
fn attack_that_returns_is_open_and_notified_at_once() {
    // A finding is notified, resolved, and has another alert within its deduplication window. Each
    // case has the expected status, and how many of the two alerts are notified.
    for (classification, expected) in [
        ("true_positive", (FindingStatus::Open, 2)),
        ("benign", (FindingStatus::Resolved, 1)),
    ] {
        let mut state = State::default();
        state.apply(Command::InitCluster {
            cluster_id: uuid::Uuid::from_u128(1),
            format: FORMAT,
            link_key: LinkKey([7; 32]),
        });
        for line in [
            "0s admit web-1 1 1 a",
            &format!("1s resolve a {classification}"),
            "2s admit web-1 1 2 a",
        ] {
            run(&mut state, line, &mut String::new());
        }
        let status = state
            .status_of(
                state.tracked_finding(fingerprint("a")).unwrap(),
                state.now(),
            )
            .unwrap();
        assert_eq!(
            (status, state.counters().notified),
            expected,
            "{classification}"
        );
    }
}

#[test]
fn notification_is_undelivered_until_a_receiver_has_accepted_it() {
    let mut state = State::default();
    let lines = [
        "0s admit web-1 1 1 a",
        "1s claim 1",
        "2s rejected 1/1",
        "3s resend 1",
        "4s claim 1",
        "5s delivered 1/2",
    ];
    let undelivered = lines.map(|line| {
        run(&mut state, line, &mut String::new());
        state
            .undelivered()
            .filter(|(found, receiver)| *found == fingerprint("a") && &***receiver == "hook")
            .count()
    });
    assert_eq!(undelivered, [1, 1, 1, 1, 1, 0]);
}
