//! Tests of messages that receivers update.

use super::*;

/// Runs a script, and compares the notifications that are then due for `hook`.
/// Each is written as `ID EVENT REFERENCE xALERTS [in THREAD]`. The reference is the message that
/// the notification edits, and the thread is the message to which it replies.
#[track_caller]
fn check(script: &str, expected: &str) {
    let (mut leader, mut output) = (State::default(), String::new());
    for line in script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        run(&mut leader, line, &mut output);
        assert_eq!(
            leader.imbalance(),
            0,
            "after `{line}`:\n{}",
            leader.render()
        );
        // The leader fails after each command, and a member that was restored from a snapshot takes
        // over.
        leader = restored(&leader);
    }
    let receiver = "hook".into();
    let due = leader.due(&receiver, leader.now(), 10);
    let notifications = due
        .iter()
        .map(|id| leader.notification(*id).unwrap().unwrap());
    let described = notifications.map(|it| {
        let Content::Finding(finding) = &it.content else {
            panic!("{it:?}")
        };
        let thread = it
            .thread
            .as_deref()
            .map(|thread| format!(" in {thread}"))
            .unwrap_or_default();
        format!(
            "{} {:?} {:?} x{}{thread}",
            it.id,
            it.event,
            it.reference.as_deref(),
            1 + finding.duplicates
        )
    });
    assert_eq!(
        described.collect::<Vec<_>>().join("\n"),
        expected,
        "\n{output}\n{}",
        leader.render()
    );
}

#[test]
fn repeated_finding_updates_its_message() {
    // `admit NODE GENERATION SEQUENCE RULE` is an alert, and `sent ID/ATTEMPT MESSAGE` a delivery.
    // An expectation is the next notification: `ID EVENT EDITED_MESSAGE xALERTS [in THREAD]`.
    // Every script begins with finding `a`, which is sent as message C1.
    let first = "0s admit web-1 1 1 a
        1s claim 1
        2s sent 1/1 C1";

    // After the deduplication window of 300 s, the same finding edits its message.
    check(
        &format!("{first}\n301s admit web-1 1 2 a"),
        "2 Alert Some(\"C1\") x2",
    );

    // Another finding gets a new message.
    check(
        &format!("{first}\n301s admit web-1 1 2 b"),
        "2 Alert None x1",
    );

    // A higher priority (`^`) or a later incident needs a new message, which people notice.
    check(
        &format!("{first}\n301s admit web-1 1 2 a^"),
        "2 Alert None x1",
    );
    check(
        &format!("{first}\n90000s admit web-1 1 2 a"),
        "2 Alert None x1",
    );

    // A duplicate is only counted at first. The message gets the count two windows after its
    // delivery.
    check(&format!("{first}\n3s admit web-1 1 2 a\n601s tick"), "");
    check(
        &format!("{first}\n3s admit web-1 1 2 a\n602s tick"),
        "2 Open Some(\"C1\") x2",
    );
}

#[test]
fn status_is_sent_to_receivers_that_can_update_their_message() {
    // `admit NODE GENERATION SEQUENCE RULE` is an alert, and `sent ID/ATTEMPT MESSAGE` a delivery.
    // An expectation is the next notification,
    // `ID EVENT EDITED_MESSAGE xALERTS [in THREAD]`, or "" if nothing is due.
    let acknowledged = "Acknowledged { by: \"ada\", note: \"mine\" }";
    let first = "0s admit web-1 1 1 a
        1s claim 1";

    // A receiver that returned no reference to its message gets no status.
    check(&format!("{first}\n2s delivered 1/1\n3s acknowledge a"), "");

    // With the reference C1, the status edits the message and replies to it.
    let sent = format!("{first}\n2s sent 1/1 C1\n3s acknowledge a");
    check(&sent, &format!("2 {acknowledged} Some(\"C1\") x1 in C1"));

    // A resolution is sent too. Whatever its verdict, the next alert gets a new message.
    let resolved = format!("{sent}\n4s claim 2\n4s sent 2/1 C1\n4s resolve a benign");
    check(
        &resolved,
        "3 Resolved { by: \"ada\", note: \"known\" } Some(\"C1\") x1 in C1",
    );
    check(
        &format!("{resolved}\n5s claim 3\n6s sent 3/1 C1\n7s admit web-1 1 2 a"),
        "4 Alert None x1",
    );

    // An update waits until the update before it is delivered, so that both arrive in order.
    let sending = format!("{sent}\n4s claim 2\n5s reopen a");
    check(&sending, "");
    check(
        &format!("{sending}\n6s sent 2/1 C1"),
        "3 Open Some(\"C1\") x1",
    );
}

#[test]
fn status_that_changed_before_the_delivery_follows_it() {
    let acknowledged = "Acknowledged { by: \"ada\", note: \"mine\" } Some(\"C1\") x1 in C1";
    check(
        "0s admit web-1 1 1 a\n1s acknowledge a\n2s claim 1\n3s sent 1/1 C1",
        &format!("2 {acknowledged}"),
    );
    check(
        "0s admit web-1 1 1 a\n1s claim 1\n2s acknowledge a\n3s sent 1/1 C1",
        &format!("2 {acknowledged}"),
    );
    // An alert with a higher priority triggers a notification, and opens the incident again.
    check(
        "0s admit web-1 1 1 a\n1s claim 1\n2s acknowledge a\n3s sent 1/1 C1\n4s admit web-1 1 2 a^\n5s claim 2\n6s sent 2/1 C1",
        "3 Alert None x1\n4 Open Some(\"C1\") x2",
    );
}

/// Runs a script with commands separated by `;`, and delivers what is due for `chat` after each.
/// Returns these notifications as `TIME EVENT KEY`. The keys, by which a receiver connects the
/// notifications of one incident, are written X, Y and Z in the order of their first use.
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
        run(&mut state, line, &mut String::new());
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

            // Only a status update refers to the earlier message, which is always delivered as "G".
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

            run(&mut state, &format!("{at} claim {id}"), &mut String::new());
            run(
                &mut state,
                &format!("{at} sent {id}/1 G"),
                &mut String::new(),
            );

            // The state must remember all incidents of the delivered message, to update it later.
            let known = state.incidents_in_message("chat", message);
            assert_eq!(
                Vec::from_iter(known.iter().map(|it| it.id)),
                group.incidents
            );
        }
        assert_eq!(state.imbalance(), 0, "after `{line}`");
        state = restored(&state);
    }
    events.join("; ")
}

#[test]
fn incident_of_a_group_ends_with_its_last_finding_and_hides_no_later_one() {
    // Every script begins with a notification about `a` and `b` at 10s, which opens incident X at
    // the receiver. The expectation lists the later notifications as `TIME EVENT INCIDENT`.
    // `direct RULE@RECEIVER...` admits alerts, and `tick` only advances the time. The group of
    // `chat` is sent at most once a minute, and its `repeat_interval` is ten minutes.
    let first = "0s direct a@chat b@chat; 10s tick";
    for (script, expected) in [
        // A message has the least advanced status of its incidents.
        ("11s resolve a benign", ""),
        (
            "11s resolve a benign; 12s resolve b true_positive",
            "; 12s Resolved X",
        ),
        (
            "11s acknowledge a; 12s resolve b benign; 13s reopen a",
            "; 12s Acknowledged X; 13s Open X",
        ),
        // Other findings open another incident.
        (
            "20s direct c@chat d@chat; 70s tick; 71s resolve c benign; 72s resolve d benign",
            "; 70s Alert Y; 72s Resolved Y",
        ),
        // After `repeat_interval`, the same findings belong to the same incident.
        (
            "700s direct a@chat b@chat; 710s tick; 711s resolve a benign; 712s resolve b benign",
            "; 710s Alert X; 712s Resolved X",
        ),
        // An old attack that returns is not hidden by the open incident of a finding that repeats.
        (
            "11s resolve a true_positive; 20s direct c@chat d@chat; 70s tick; 700s direct a@chat c@chat d@chat; 760s tick",
            "; 70s Alert Y; 760s Alert Z",
        ),
        // Decisions that were made while the group waited follow its notification.
        (
            "20s direct c@chat d@chat; 21s resolve c benign; 22s resolve d benign; 70s tick",
            "; 70s Alert Y; 70s Resolved Y",
        ),
        // If the same attacks return, they are new incidents, also for the receiver.
        (
            "11s resolve a true_positive; 12s resolve b true_positive; 13s direct a@chat b@chat; 70s tick; 71s resolve a benign; 72s resolve b benign",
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
