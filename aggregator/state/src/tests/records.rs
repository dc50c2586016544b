//! Tests of what the state records for people: the history of notifications.

use super::*;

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
        let found = state.notifications_about("a", alert("a", "hook").fingerprint, UnixMillis(at));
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
        ["4 to hook: []"],
        "the alert waits for the pending notification to mail"
    );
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
            .filter(|(found, receiver)| {
                *found == latest_incident(&state, "a").unwrap().id && &***receiver == "hook"
            })
            .count()
    });
    assert_eq!(undelivered, [1, 1, 1, 1, 1, 0]);
}
