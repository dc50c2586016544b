//! Tests for the notification history.

use super::*;

#[test]
fn lists_notifications_and_attempts_for_an_alert() {
    let mut state = State::default();

    // Finding `a` triggers notification 1 to `hook`, which succeeds on the second attempt, and
    // notification 2 to `mail`, which stays pending. `b` triggers notification 3. At 400s, `a`
    // recurs and triggers notification 4 to `hook`.
    let script = "0s direct a->hook,mail b
        1s claim 1
        2s failed 1/1
        20s claim 1
        21s delivered 1/2
        400s direct a->hook,mail";
    script
        .lines()
        .for_each(|line| run_line(&mut state, line.trim(), &mut String::new()));

    let history_for_alert_at = |at| {
        let notifications =
            state.notifications_about("a", alert("a", "hook").fingerprint, UnixMillis(at));
        let format_notification = |(id, logged): &(NotificationId, LoggedNotification)| {
            let results = logged.attempts.iter().map(|attempt| {
                attempt
                    .result
                    .as_ref()
                    .map(|(_, error)| error.as_deref().unwrap_or("ok"))
            });
            format!(
                "{id} to {}: {:?}",
                logged.receiver,
                results.collect::<Vec<_>>()
            )
        };
        notifications
            .iter()
            .map(format_notification)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        history_for_alert_at(0),
        [
            r#"1 to hook: [Some("no route to host"), Some("ok")]"#,
            "2 to mail: []"
        ]
    );
    assert_eq!(
        history_for_alert_at(400_000),
        ["4 to hook: []"],
        "the alert should wait for the pending notification to `mail`"
    );
}

#[test]
fn notification_is_undelivered_until_accepted() {
    let mut state = State::default();
    let lines = [
        "0s admit web-1 gen=1 seq=1 a",
        "1s claim 1",
        "2s rejected 1/1",
        "3s resend 1",
        "4s claim 1",
        "5s delivered 1/2",
    ];
    let undelivered_counts = lines.map(|line| {
        run_line(&mut state, line, &mut String::new());
        state
            .undelivered()
            .filter(|(incident, receiver)| {
                *incident == latest_incident(&state, "a").unwrap().id && &***receiver == "hook"
            })
            .count()
    });
    assert_eq!(undelivered_counts, [1, 1, 1, 1, 1, 0]);
}
