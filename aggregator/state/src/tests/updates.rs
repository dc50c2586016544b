//! Tests for updating previously sent messages.

use super::*;

/// Runs a script and compares the notifications that are then due for `hook`. Each is formatted as
/// `ID EVENT REFERENCE xALERTS [in THREAD]`, where `REFERENCE` is the message that it edits and
/// `THREAD` is the message that it replies to.
#[track_caller]
fn check(script: &str, expected: &str) {
    let (mut leader, mut output) = (State::default(), String::new());
    for line in script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        run_line(&mut leader, line, &mut output);
        assert_eq!(
            leader.imbalance(),
            0,
            "after `{line}`:\n{}",
            leader.render()
        );
        // Fail over to a member restored from a snapshot after every command.
        leader = snapshot_round_trip(&leader);
    }
    let receiver = "hook".into();
    let due = leader.due(&receiver, leader.now(), 10);
    let notifications = due
        .iter()
        .map(|id| leader.notification(*id).unwrap().unwrap());
    let descriptions = notifications.map(|notification| {
        let Content::Finding(finding) = &notification.content else {
            panic!("{notification:?}")
        };
        let thread = notification
            .thread
            .as_deref()
            .map(|thread| format!(" in {thread}"))
            .unwrap_or_default();
        format!(
            "{} {:?} {:?} x{}{thread}",
            notification.id,
            notification.event,
            notification.reference.as_deref(),
            1 + finding.duplicates
        )
    });
    assert_eq!(
        descriptions.collect::<Vec<_>>().join("\n"),
        expected,
        "\n{output}\n{}",
        leader.render()
    );
}

#[test]
fn repeated_finding_updates_its_message() {
    // Every script starts with finding `a`, which is sent as message C1.
    let first = "0s admit web-1 gen=1 seq=1 a
        1s claim 1
        2s sent 1/1 C1";

    // After the 300s deduplication window, a repeat of the finding edits the original message.
    check(
        &format!("{first}\n301s admit web-1 gen=1 seq=2 a"),
        "2 Alert Some(\"C1\") x2",
    );

    // Another finding gets a new message.
    check(
        &format!("{first}\n301s admit web-1 gen=1 seq=2 b"),
        "2 Alert None x1",
    );

    // A higher priority or a later incident gets a new message so that people notice it.
    check(
        &format!("{first}\n301s admit web-1 gen=1 seq=2 a(critical)"),
        "2 Alert None x1",
    );
    check(
        &format!("{first}\n90000s admit web-1 gen=1 seq=2 a"),
        "2 Alert None x1",
    );

    // At first, a duplicate is only counted. The message's alert count is updated two deduplication
    // windows after delivery.
    check(
        &format!("{first}\n3s admit web-1 gen=1 seq=2 a\n601s tick"),
        "",
    );
    check(
        &format!("{first}\n3s admit web-1 gen=1 seq=2 a\n602s tick"),
        "2 Open Some(\"C1\") x2",
    );
}

#[test]
fn status_is_sent_to_receivers_that_can_update_their_message() {
    let acknowledged = "Acknowledged { by: \"ada\", note: \"mine\" }";
    let first = "0s admit web-1 gen=1 seq=1 a
        1s claim 1";

    // A receiver that didn't return a message reference gets no status updates.
    check(&format!("{first}\n2s delivered 1/1\n3s acknowledge a"), "");

    // With reference C1, an acknowledgment edits the message and replies to it.
    let sent = format!("{first}\n2s sent 1/1 C1\n3s acknowledge a");
    check(&sent, &format!("2 {acknowledged} Some(\"C1\") x1 in C1"));

    // Resolutions are sent too. Regardless of the classification, the next alert gets a new
    // message.
    let resolved = format!("{sent}\n4s claim 2\n4s sent 2/1 C1\n4s resolve a benign");
    check(
        &resolved,
        "3 Resolved { by: \"ada\", note: \"known\", classification: Some(Benign) } Some(\"C1\") x1 in C1",
    );
    check(
        &format!("{resolved}\n5s claim 3\n6s sent 3/1 C1\n7s admit web-1 gen=1 seq=2 a"),
        "4 Alert None x1",
    );

    // An update waits for the previous one so that they arrive in order.
    let sending = format!("{sent}\n4s claim 2\n5s reopen a");
    check(&sending, "");
    check(
        &format!("{sending}\n6s sent 2/1 C1"),
        "3 Open Some(\"C1\") x1",
    );
}

#[test]
fn early_status_change_is_sent_after_delivery() {
    let acknowledged = "Acknowledged { by: \"ada\", note: \"mine\" } Some(\"C1\") x1 in C1";
    check(
        "0s admit web-1 gen=1 seq=1 a\n1s acknowledge a\n2s claim 1\n3s sent 1/1 C1",
        &format!("2 {acknowledged}"),
    );
    check(
        "0s admit web-1 gen=1 seq=1 a\n1s claim 1\n2s acknowledge a\n3s sent 1/1 C1",
        &format!("2 {acknowledged}"),
    );
    // A higher-priority alert triggers a notification and reopens the incident.
    check(
        "0s admit web-1 gen=1 seq=1 a\n1s claim 1\n2s acknowledge a\n3s sent 1/1 C1\n4s admit web-1 gen=1 seq=2 a(critical)\n5s claim 2\n6s sent 2/1 C1",
        "3 Alert None x1\n4 Open Some(\"C1\") x2",
    );
}

/// Runs `;`-separated commands and delivers `chat`'s due notifications after each. Returns the
/// notifications as `TIME EVENT KEY`. Message keys are shown as X, Y and Z in order of first use.
#[track_caller]
fn group_events(script: &str) -> String {
    let mut state = State::default();
    state.apply(Command::InitCluster {
        cluster_id: uuid::Uuid::from_u128(1),
        format: FORMAT,
        link_key: LinkKey([7; 32]),
    });
    let (mut keys, mut events) = (Vec::new(), Vec::new());
    for line in script.split(';').map(str::trim) {
        run_line(&mut state, line, &mut String::new());
        let at = line.split(' ').next().unwrap();
        while let Some(id) = state.due(&"chat".into(), state.now(), 1).pop() {
            let Notification {
                content: Content::Group(group),
                message,
                event,
                reference,
                ..
            } = state.notification(id).unwrap().unwrap()
            else {
                panic!("{}", state.render())
            };

            // Only a status update has a reference to the earlier message. In this test, the
            // receiver returns the reference `G` for every message.
            assert_eq!(
                reference.as_deref(),
                (event != NotificationEvent::Alert).then_some("G")
            );

            if !keys.contains(&message) {
                keys.push(message);
            }
            let key = ["X", "Y", "Z"][keys.iter().position(|key| *key == message).unwrap()];
            events.push(format!(
                "{at} {} {key}",
                format!("{event:?}").split(' ').next().unwrap()
            ));

            run_line(&mut state, &format!("{at} claim {id}"), &mut String::new());
            run_line(
                &mut state,
                &format!("{at} sent {id}/1 G"),
                &mut String::new(),
            );

            // The state must track all of the message's incidents so that it can update the message
            // later.
            let tracked = state.incidents_in_message("chat", message);
            assert_eq!(
                Vec::from_iter(tracked.iter().map(|seen| seen.id)),
                group.incidents
            );
        }
        assert_eq!(state.imbalance(), 0, "after `{line}`");
        state = snapshot_round_trip(&state);
    }
    events.join("; ")
}

#[test]
fn group_resolves_with_its_last_finding_without_masking_later_ones() {
    // Every script starts with a notification for `a` and `b` at 10s, which creates message X. The
    // expectations list the notifications that follow.
    let first = "0s direct a->chat b->chat; 10s tick";
    for (script, expected) in [
        // A message shows the most urgent status among its incidents.
        ("11s resolve a benign", ""),
        (
            "11s resolve a benign; 12s resolve b true_positive",
            "; 12s Resolved X",
        ),
        (
            "11s acknowledge a; 12s resolve b benign; 13s reopen a",
            "; 12s Acknowledged X; 13s Open X",
        ),
        // Other findings get a new message.
        (
            "20s direct c->chat d->chat; 70s tick; 71s resolve c benign; 72s resolve d benign",
            "; 70s Alert Y; 72s Resolved Y",
        ),
        // After `repeat_interval`, the same findings reuse their message.
        (
            "700s direct a->chat b->chat; 710s tick; 711s resolve a benign; 712s resolve b benign",
            "; 710s Alert X; 712s Resolved X",
        ),
        // A resolved attack that recurs gets a new message, instead of being hidden in the open
        // message for `c` and `d`.
        (
            "11s resolve a true_positive; 20s direct c->chat d->chat; 70s tick; 700s direct a->chat c->chat d->chat; 760s tick",
            "; 70s Alert Y; 760s Alert Z",
        ),
        // Decisions made while the group was waiting are sent after its notification.
        (
            "20s direct c->chat d->chat; 21s resolve c benign; 22s resolve d benign; 70s tick",
            "; 70s Alert Y; 70s Resolved Y",
        ),
        // Resolved attacks that recur get a new message, instead of reusing the resolved one.
        (
            "11s resolve a true_positive; 12s resolve b true_positive; 13s direct a->chat b->chat; 70s tick; 71s resolve a benign; 72s resolve b benign",
            "; 12s Resolved X; 70s Alert Y; 72s Resolved Y",
        ),
    ] {
        assert_eq!(
            group_events(&format!("{first}; {script}")),
            format!("10s Alert X{expected}"),
            "{script}"
        );
    }
}

/// Runs a script, and returns how many pending notifications there are and how many pages they are
/// for.
fn pending_notifications_and_pages(script: &[&str]) -> (usize, usize) {
    let mut state = State::default();
    for line in script {
        run_line(&mut state, line, &mut String::new());
        assert_eq!(state.imbalance(), 0, "after `{line}`");
    }
    let keys = state.outbox.iter().map(|(_, entry)| entry.message);
    (
        state.outbox.len(),
        std::collections::BTreeSet::from_iter(keys).len(),
    )
}

#[test]
fn more_severe_finding_raises_a_recent_page_once() {
    let script = [
        "0s direct s/a->pagerduty",
        "9s direct s/b(critical)->pagerduty s/c(critical)->pagerduty",
    ];
    assert_eq!(pending_notifications_and_pages(&script), (2, 1));
}

#[test]
fn more_severe_finding_pages_again_if_an_update_could_go_unnoticed() {
    let scripts: [&[&str]; 3] = [
        &["0s direct s/a->pager", "9s direct s/b(critical)->pager"],
        &[
            "0s direct s/a->pagerduty",
            "300s direct s/b(critical)->pagerduty",
        ],
        &[
            "0s direct s/a->pagerduty",
            "5s acknowledge s",
            "9s direct s/b(critical)->pagerduty",
        ],
    ];
    for script in scripts {
        assert_eq!(
            pending_notifications_and_pages(script),
            (2, 2),
            "{script:?}"
        );
    }
}

#[test]
fn follow_ups_keep_the_priority_of_a_raised_page() {
    let mut state = State::default();
    let mut sent = Vec::new();
    for line in [
        "0s direct s/a->pagerduty",
        "9s direct s/b(critical)->pagerduty",
        "10s direct s/c(notice)->pagerduty",
        "60s tick",
    ] {
        run_line(&mut state, line, &mut String::new());
        sent.extend(deliver_all(&mut state));
    }

    assert_eq!(
        Vec::from_iter(sent.iter().map(Notification::thread_priority)),
        [Priority::Warning, Priority::Critical, Priority::Critical]
    );
    let reply = &sent[2];
    assert_eq!(reply.message, sent[0].message);
    assert_eq!(reply.content.priority(), Priority::Notice);
    assert_eq!(reply.minimal().thread_priority(), Priority::Critical);
}
