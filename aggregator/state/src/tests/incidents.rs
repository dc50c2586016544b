//! Tests for incidents and their message threads, from a receiver's point of view. See [`alert`]
//! for the alert notation.

use expect_test::expect;

use super::*;

const HOUR_MS: u64 = 3_600_000;

/// Like [`super::check`], but compares the resulting notifications. All due notifications are
/// delivered after each line that doesn't end with `!`. The `incidents` command prints the
/// [listed](crate::Incident::is_listed) incidents.
///
/// Each receiver's messages are numbered `#1`, `#2` and so on, in order of first use.
#[track_caller]
fn check(script: &str, expected: Expect) {
    let mut state = State::default();
    let mut output = String::new();
    let mut messages: Vec<(tiercel_alert::Text, MessageKey)> = Vec::new();

    for line in script.lines().map(str::trim) {
        let time = line.split(' ').next().unwrap();
        if line.ends_with(" incidents") {
            describe_incidents(&state, time, &mut output);
            continue;
        }

        // Restore from a snapshot after every command to simulate a leader change.
        let mut result = String::new();
        run_line(&mut state, line.trim_end_matches('!'), &mut result);
        state = snapshot_round_trip(&state);
        for rejection in result.lines().filter(|line| line.contains("rejected:")) {
            writeln!(output, "{time} {}", rejection.trim()).unwrap();
        }
        if line.ends_with('!') {
            continue;
        }

        for notification in deliver_all(&mut state) {
            let receiver = &notification.receiver;
            let message = (receiver.clone(), notification.message);
            if !messages.contains(&message) {
                messages.push(message.clone());
            }

            let mut receiver_messages = messages.iter().filter(|(name, _)| name == receiver);
            let number = 1 + receiver_messages
                .position(|other| *other == message)
                .unwrap();
            writeln!(
                output,
                "{time} {receiver} #{number} {}",
                describe_notification(&notification)
            )
            .unwrap();
        }
        assert_eq!(state.imbalance(), 0, "after `{line}`");
    }
    expected.assert_eq(&output);
}

fn describe_incidents(state: &State, time: &str, output: &mut String) {
    let mut incidents = Vec::from_iter(state.incidents());
    incidents.sort_by_key(|incident| (incident.first_at, incident.origin.name.clone()));
    for incident in incidents {
        let status = incident.status.name();
        let findings = incident.finding_count();
        let alerts = incident.alerts;
        let name = &incident.origin.name;
        writeln!(
            output,
            "{time} incident {name}: {status}, {findings} findings, {alerts} alerts"
        )
        .unwrap();
    }
}

/// Formats a notification's kind (new message, reply or update) and its findings.
fn describe_notification(notification: &Notification) -> String {
    let findings = match &notification.content {
        Content::Finding(finding) => format!("{} on {}", finding.alert.rule, finding.resource),
        Content::Group(group) => {
            Vec::from_iter(group.spreads.iter().map(|spread| &*spread.rule)).join(" ")
        }
        Content::RateLimitSummary(summary) => format!("summary {:?}", summary.examples),
    };
    let is_reply = notification
        .incident
        .as_ref()
        .is_some_and(|thread| thread.is_reply);

    match &notification.event {
        NotificationEvent::Alert if is_reply => format!("reply: {findings}"),
        NotificationEvent::Alert if notification.reference.is_some() => {
            format!("again: {findings}")
        }
        NotificationEvent::Alert => format!("message: {findings}"),
        event @ (NotificationEvent::Open
        | NotificationEvent::Acknowledged { .. }
        | NotificationEvent::Resolved { .. }
        | NotificationEvent::Changed(_)
        | NotificationEvent::Expired) => event.status().name().to_owned(),
    }
}

/// Returns script items that send the pager one alert per rule, all from `origin`.
fn pager_alerts(origin: &str, rules: &str) -> String {
    Vec::from_iter(
        rules
            .split(' ')
            .map(|rule| format!("{origin}/{rule}->pager")),
    )
    .join(" ")
}

#[test]
fn session_is_one_thread_until_a_more_severe_finding() {
    check(
        &format!(
            "0s direct {}
            29s tick
            30s tick
            40s direct ssh/o(critical)->pager
            40s incidents",
            pager_alerts("ssh", "a b c d e f g h i j k l m n")
        ),
        expect![[r#"
            0s pager #1 message: a on web-1
            30s pager #1 reply: b c d e f g h i j k l m n
            40s pager #2 message: o(critical) on web-1
            40s incident ssh: open, 15 findings, 15 alerts
        "#]],
    );
}

#[test]
fn decision_does_not_carry_over_to_another_origin() {
    check(
        "0s direct owner/a->pager
        1s acknowledge owner
        2s direct owner/a->pager thief/a->pager
        3s resolve owner benign
        4s direct accomplice/a->pager
        4s incidents",
        expect![[r#"
            0s pager #1 message: a on web-1
            1s pager #1 acknowledged
            2s pager #2 message: a on web-1
            3s pager #1 resolved
            4s pager #3 message: a on web-1
            4s incident owner: resolved, 1 findings, 2 alerts
            4s incident thief: open, 1 findings, 1 alerts
            4s incident accomplice: open, 1 findings, 1 alerts
        "#]],
    );
}

#[test]
fn decision_does_not_outlive_its_incident() {
    check(
        "0s direct s/a->pager t/a->pager
        1s resolve s benign
        1s acknowledge t
        2s direct s/a->pager t/a->pager
        3602s direct t/a->pager
        3602s incidents",
        expect![[r#"
            0s pager #1 message: a on web-1
            0s pager #2 message: a on web-1
            1s pager #1 resolved
            1s pager #2 acknowledged
            2s pager #3 message: a on web-1
            3602s pager #4 message: a on web-1
            3602s incident s: resolved, 1 findings, 1 alerts
            3602s incident t: acknowledged, 1 findings, 2 alerts
            3602s incident s: open, 1 findings, 1 alerts
            3602s incident t: open, 1 findings, 1 alerts
        "#]],
    );
}

#[test]
fn integrations_get_each_finding_and_people_get_batched_replies() {
    check(
        "0s direct s/a->pager,log s/b->pager,log
        30s tick
        40s direct s/c->pager,log
        329s tick
        330s tick
        400s direct s/a->pager s/b->pager
        700s tick",
        expect![[r#"
            0s pager #1 message: a on web-1
            0s log #1 message: a on web-1
            0s log #2 message: b on web-1
            30s pager #1 reply: b on web-1
            40s log #3 message: c on web-1
            330s pager #1 reply: c on web-1
            400s pager #1 again: a on web-1
        "#]],
    );
}

#[test]
fn multi_host_message_resolves_with_its_last_incident() {
    let alerts_on = |name: &str| pager_alerts("job", &format!("a-1+{name} a-2+{name} b+{name}"));
    check(
        &format!(
            "0s direct {} {} {}
            30s tick
            31s resolve job+h1 benign
            32s acknowledge job+h2
            33s resolve job+h3 benign
            34s resolve job+h2 benign
            35s reopen job+h1",
            alerts_on("h1"),
            alerts_on("h2"),
            alerts_on("h3")
        ),
        expect![[r#"
            0s pager #1 message: a-1+h1 on h1
            30s pager #1 reply: a b a
            33s pager #1 acknowledged
            34s pager #1 resolved
            35s pager #1 open
        "#]],
    );
}

#[test]
fn new_host_pages_after_group_is_acknowledged() {
    check(
        "0s direct s/a+h1->pager s/b+h1(critical)->pager
        1s acknowledge s+h1
        2s direct s/a+h2->pager",
        expect![[r#"
            0s pager #1 message: a+h1 on h1
            0s pager #2 message: b+h1(critical) on h1
            1s pager #1 acknowledged
            1s pager #2 acknowledged
            2s pager #3 message: a+h2 on h2
        "#]],
    );
}

#[test]
fn resolved_findings_go_only_to_integrations() {
    check(
        "0s direct s/a+h1->pager,hook s/a+h2->pager,hook
        10s resolve s+h2 true_positive
        30s tick",
        expect![[r#"
            0s pager #1 message: a+h1 on h1
            0s hook #1 message: a+h1 on h1
            30s hook #2 message: a+h2 on h2
            30s hook #2 resolved
        "#]],
    );
}

#[test]
fn waiting_finding_pages_after_its_thread_is_resolved() {
    check(
        "0s direct s/a+h1->pager s/a+h2->pager
        10s resolve s+h1 benign
        30s tick",
        expect![[r#"
            0s pager #1 message: a+h1 on h1
            10s pager #1 resolved
            30s pager #2 message: a+h2 on h2
        "#]],
    );
}

#[test]
fn new_finding_reopens_incident_and_pages_if_equally_severe() {
    check(
        "0s direct s/a->pager
        1s acknowledge s
        400s direct s/a->pager
        400s incidents
        401s direct s/n(notice)->pager
        401s incidents
        402s direct s/b->pager
        431s tick",
        expect![[r#"
            0s pager #1 message: a on web-1
            1s pager #1 acknowledged
            400s incident s: acknowledged, 1 findings, 2 alerts
            401s pager #1 open
            401s incident s: open, 2 findings, 3 alerts
            402s pager #2 message: b on web-1
            431s pager #2 reply: n(notice) on web-1
        "#]],
    );
}

#[test]
fn workload_finding_on_another_host_notifies() {
    check(
        "0s direct s/a+=web-1->pager
        5s direct s/a+=web-2->pager s/a+=web-2->pager
        35s tick
        36s acknowledge s
        37s direct s/a+=web-2->pager s/a+=web-3->pager",
        expect![[r#"
            0s pager #1 message: a+=web-1 on web-1
            35s pager #1 reply: a+=web-2 on web-1 on web-2
            36s pager #1 acknowledged
            37s pager #1 open
            37s pager #2 message: a+=web-3 on web-1 on web-3
        "#]],
    );
}

#[test]
fn acknowledged_finding_pages_on_host_that_had_other_findings() {
    check(
        "0s direct s/a+=web-1->pager s/a+=web-2->pager s/b+=web-3->pager
        30s tick
        31s acknowledge s
        32s direct s/a+=web-3->pager",
        expect![[r#"
            0s pager #1 message: a+=web-1 on web-1
            30s pager #1 reply: a b
            31s pager #1 acknowledged
            32s pager #1 open
            32s pager #2 message: a+=web-3 on web-1 on web-3
        "#]],
    );
}

#[test]
fn every_new_location_reopens_an_acknowledged_incident() {
    let mut state = State::default();
    for host in 0..100 {
        let alert = format!("{host}s direct s/a+=web-{host}->pager");
        run_line(&mut state, &alert, &mut String::new());
        let status = |state: &State| latest_incident(state, "s").unwrap().status;
        assert_eq!(status(&state), IncidentStatus::Open, "on web-{host}");

        run_line(
            &mut state,
            &format!("{host}s acknowledge s"),
            &mut String::new(),
        );
        run_line(&mut state, &alert, &mut String::new());
        assert_eq!(status(&state), IncidentStatus::Acknowledged);
    }
}

#[test]
fn at_most_16_locations_notify_before_a_decision() {
    let alerts = (0..100).map(|host| format!("s/a+=web-{host}->pager"));
    let mut state = state_after(&format!("0s direct {}", Vec::from_iter(alerts).join(" ")));
    assert_eq!(state.counters().notified, 16);

    for line in ["1s acknowledge s", "2s direct s/a+=web-100->pager"] {
        run_line(&mut state, line, &mut String::new());
    }
    assert_eq!(state.counters().notified, 17);
}

#[test]
fn reopened_incident_pages_despite_critical_message_for_another_host() {
    check(
        "0s direct s/a+h1(critical)->pager s/a+h2->pager
        30s tick
        31s acknowledge s+h2
        32s direct s/b+h2->pager",
        expect![[r#"
            0s pager #1 message: a+h1(critical) on h1
            30s pager #1 reply: a+h2 on h2
            32s pager #2 message: b+h2 on h2
        "#]],
    );
}

/// The second message contains a warning and a notice, but the warning is silenced before it is
/// sent. The next warning must not be buried in a reply to the notice.
#[test]
fn finding_pages_if_silence_downgraded_the_pending_message() {
    check(
        "0s direct s/a+h1->pager
        1s direct s/a+h2->pager s/n+h1(notice)->pager
        2s acknowledge s+h1
        31s tick !
        32s silence 1 0 999 hostname=h2 !
        33s direct s/b+h1->pager !
        34s tick",
        expect![[r#"
            0s pager #1 message: a+h1 on h1
            2s pager #1 acknowledged
            34s pager #2 message: n+h1(notice) on h1
            34s pager #1 open
            34s pager #3 message: b+h1 on h1
        "#]],
    );
}

#[test]
fn message_reply_and_status_are_delivered_in_order() {
    check(
        "0s direct s/a->slack s/b->slack !
        1s claim 1 !
        2s timeout 1/1 !
        600s tick !
        601s acknowledge s !
        602s tick",
        expect![[r#"
            602s slack #1 message: a on web-1
            602s slack #1 reply: b on web-1
            602s slack #1 acknowledged
        "#]],
    );
}

#[test]
fn findings_start_a_new_message_if_the_first_was_canceled_or_rejected() {
    check(
        "0s direct s/a->pager t/c->pager t/d->pager u/e->pager u/f->pager !
        1s silence 1 0 99 rule=a !
        1s claim 2 3 !
        1s rejected 2/1 !
        25s refused 3/1 !
        26s direct s/b->pager
        30s tick
        35s tick",
        expect![[r#"
            26s pager #1 message: b on web-1
            30s pager #2 message: d on web-1
            30s pager #3 message: f on web-1
            35s pager #4 message: e on web-1
        "#]],
    );
}

#[test]
fn enqueued_reply_becomes_a_message_if_the_first_one_is_rejected() {
    // A restore enqueues the waiting finding as a reply, although the first message is still pending.
    let mut state = State::default();
    run_line(
        &mut state,
        "0s direct s/a->slack s/b->slack",
        &mut String::new(),
    );
    assert_eq!(state.move_pending_to_dead_letters(), 2);
    run_line(&mut state, "0s resend 1 2", &mut String::new());

    let mut sent = Vec::new();
    for lines in [
        "1s claim 1; 1s rejected 1/1",
        "2s direct s/c->slack; 400s tick",
    ] {
        for line in lines.split("; ") {
            run_line(&mut state, line, &mut String::new());
        }
        sent.extend(deliver_all(&mut state));
    }

    let descriptions = Vec::from_iter(sent.iter().map(describe_notification));
    assert_eq!(descriptions, ["message: b on web-1", "reply: c on web-1"]);
    assert_eq!(sent[0].message, sent[1].message);
}

#[test]
fn message_about_a_notice_is_resolved_with_its_incident() {
    check(
        "0s direct s/n(notice)->pager s/a->pager
        10s resolve s true_positive",
        expect![[r#"
            0s pager #1 message: n(notice) on web-1
            0s pager #2 message: a on web-1
            10s pager #2 resolved
            10s pager #1 resolved
        "#]],
    );
}

#[test]
fn silenced_alerts_and_notices_alone_need_no_decision() {
    check(
        "0s silence 1 0 99 rule=b
        0s direct s/b->none t/c(notice)->none t/d(notice)->none
        1s incidents
        2s direct t/e->none t/b->none
        2s incidents",
        expect![[r#"
            2s incident t: open, 3 findings, 3 alerts
        "#]],
    );
}

#[test]
fn reconnecting_agent_resolves_its_outage() {
    check(
        "0s heartbeat db-1
        60s missed db-1 connected
        200000s heartbeat db-1
        200000s incidents",
        expect![[r#"
            60s hook #1 message: offline+db-1 on db-1
            200000s hook #1 resolved
            200000s hook #2 message: online+db-1 on db-1
            200000s incident agent+db-1: resolved, 1 findings, 1 alerts
        "#]],
    );
}

#[test]
fn rate_limit_summary_includes_examples() {
    check(
        "0s direct x-1 x-2 x-3 x-4 x-5 !\n60s tick",
        expect![[r#"
            60s hook #1 message: x-1 on web-1
            60s hook #2 message: x-2 on web-1
            60s hook #3 message: x-3 on web-1
            60s hook #4 message: summary ["x-4", "x-5"]
        "#]],
    );
}

fn state_after(script: &str) -> State {
    let mut state = State::default();
    for line in script.split(';') {
        run_line(&mut state, line.trim(), &mut String::new());
        deliver_all(&mut state);
    }
    state
}

#[test]
fn decision_does_not_cover_unseen_findings() {
    let mut state = state_after("0s direct s/a->pager t/a->pager");
    let seen = ["s", "t"].map(|origin| latest_incident(&state, origin).unwrap().as_seen());
    run_line(&mut state, "1s direct s/b->pager", &mut String::new());
    let statuses = |state: &State| seen.map(|seen| state.incident(seen.id).unwrap().status);

    // The resolution is rejected for both incidents.
    let at = UnixMillis(2_000);
    let resolution = Decision::Resolve(Some(Classification::Benign));
    let result = state.apply(decide(at, seen.into(), resolution, ""));
    assert_eq!(
        result.reply,
        Reply::UserAction(Err(UserActionError::UnseenFindings))
    );
    assert_eq!(statuses(&state), [IncidentStatus::Open; 2]);

    // The acknowledgment applies only to the unchanged incident, and the unseen finding triggers a
    // new page.
    state.apply(decide(at, seen.into(), Decision::Acknowledge, ""));
    assert_eq!(
        statuses(&state),
        [IncidentStatus::Open, IncidentStatus::Acknowledged]
    );
    run_line(&mut state, "31s tick", &mut String::new());
    let sent = Vec::from_iter(deliver_all(&mut state).iter().map(describe_notification));
    assert_eq!(sent, ["acknowledged", "message: b on web-1"]);
}

#[test]
fn only_findings_in_the_thread_count_as_seen() {
    for (later, has_seen_all) in [
        ("1s tick", true),
        ("1s direct s/n(notice)->none", true),
        ("1s direct s/b->pager; 31s tick", true),
        ("1s direct s/b->pager", false),
        ("1s direct s/b(critical)->pager", false),
        ("1s direct s/b(critical)->none", false),
        ("1s direct s/b->none", false),
        ("1s direct s/a->muted", true),
        ("1s direct s/a-2->muted", false),
    ] {
        let mut first = State::default();
        run_line(&mut first, "0s direct s/a->pager", &mut String::new());
        let key = deliver_all(&mut first)[0].message;

        let state = state_after(&format!("0s direct s/a->pager; {later}"));
        let current = latest_incident(&state, "s").unwrap().as_seen();
        let seen = state.incidents_in_message("pager", key);
        assert_eq!(
            (seen.len(), seen[0] == current),
            (1, has_seen_all),
            "{later}"
        );
    }
}

#[test]
fn resolution_is_logged_and_audited() {
    let state = state_after("0s direct s/a->pager; 5s resolve s true_positive");
    let incident = latest_incident(&state, "s").unwrap();

    let resolved = IncidentEvent::Decided {
        author: "ada".into(),
        decision: Decision::Resolve(Some(Classification::TruePositive)),
        note: "known".into(),
    };
    let receiver = "pager".into();
    let log = Vec::from_iter(
        incident
            .log
            .iter()
            .map(|entry| (entry.at.0, entry.event.clone())),
    );
    assert_eq!(
        log,
        [(0, IncidentEvent::Notified { receiver }), (5_000, resolved)]
    );

    let change = &state.audit_log().next().unwrap().change;
    let expected = Change::new("resolve incident", incident.id, "s", "true_positive: known");
    assert_eq!(*change, expected);
}

#[test]
fn incident_ends_an_hour_after_its_last_alert_or_a_day_after_its_first() {
    let mut state = State::default();
    let mut add = |at: u64| {
        state.apply(command(UnixMillis(at), "direct", &["s/a->none"]));
        state.incidents().count()
    };

    let second_at = 2 * HOUR_MS - 1;
    assert_eq!([0, HOUR_MS - 1, second_at].map(&mut add), [1, 1, 2]);
    let half_hourly = (1..48)
        .map(|step| add(second_at + step * HOUR_MS / 2))
        .max();
    assert_eq!((half_hourly, add(second_at + 24 * HOUR_MS)), (Some(2), 3));
}

#[test]
fn only_resolved_incidents_are_removed_after_90_days() {
    let mut state =
        state_after("0s direct open/a closed/a notice/n(notice); 0s resolve closed benign");
    let mut remaining_after = |days: u64| {
        run_line(
            &mut state,
            &format!("{}s tick", days * 86_400),
            &mut String::new(),
        );
        Vec::from_iter(
            state
                .incidents
                .iter()
                .map(|incident| incident.origin.name.to_string()),
        )
    };

    assert_eq!(remaining_after(89), ["open", "closed"]);
    assert_eq!(remaining_after(90), ["open"]);
    assert_eq!(remaining_after(365), ["open"]);
}

#[test]
fn confirmed_incident_is_kept() {
    let state = state_after("0s direct s/a; 0s resolve s true_positive; 31536000s tick");
    assert_eq!(state.incidents().count(), 1);
}

#[test]
fn reused_alert_id_does_not_join_a_resolved_incident() {
    let mut state = state_after("0s admit web-1 gen=1 seq=1 s/a; 1s resolve s benign");

    // Evict the first generation so that its sequence numbers start over.
    for generation in 0..crate::fleet::producers::LANES_PER_SPOOL_MAX {
        let line = format!("2s admit web-1 gen={} seq=1 bad", generation + 2);
        run_line(&mut state, &line, &mut String::new());
    }
    run_line(
        &mut state,
        "3s admit web-1 gen=1 seq=1 t/a",
        &mut String::new(),
    );

    let statuses = ["s", "t"].map(|origin| latest_incident(&state, origin).unwrap().status);
    assert_eq!(statuses, [IncidentStatus::Resolved, IncidentStatus::Open]);
}

#[test]
fn reply_inherits_thread_priority() {
    let mut state =
        state_after("0s direct s/a(critical)->pager s/b(notice)->pager s/c(notice)->pager");
    run_line(&mut state, "30s tick", &mut String::new());

    let Content::Group(reply) = deliver_all(&mut state).remove(0).content else {
        panic!("{}", state.render())
    };
    assert_eq!(
        (reply.priority, reply.spreads[0].priority),
        (Priority::Critical, Priority::Notice)
    );
}
