//! Incidents and their threads, as a receiver sees them. [`alert`] explains the notation of alerts.

use expect_test::expect;

use super::*;

const HOUR_MS: u64 = 3_600_000;

/// Runs a script as [`super::check`] does, and compares the notifications that it causes. All due
/// notifications are delivered after each line, unless the line ends with `!`. The command
/// `incidents` prints all incidents.
///
/// The output numbers the messages of each receiver in the order of their first use: `#1`, `#2`.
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

        // The state is restored from a snapshot after each command, as after a change of the leader.
        let mut result = String::new();
        run(&mut state, line.trim_end_matches('!'), &mut result);
        state = restored(&state);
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

            let mut of_receiver = messages.iter().filter(|(known, _)| known == receiver);
            let number = 1 + of_receiver.position(|known| *known == message).unwrap();
            writeln!(
                output,
                "{time} {receiver} #{number} {}",
                describe(&notification)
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
        let findings = incident.findings_len();
        let alerts = incident.alerts;
        let name = &incident.origin.name;
        writeln!(
            output,
            "{time} incident {name}: {status}, {findings} findings, {alerts} alerts"
        )
        .unwrap();
    }
}

/// Says whether a notification is a new message, a reply or an update, and names its findings.
fn describe(notification: &Notification) -> String {
    let findings = match &notification.content {
        Content::Finding(finding) => format!("{} on {}", finding.alert.rule, finding.resource),
        Content::Group(group) => Vec::from_iter(group.spreads.iter().map(|it| &*it.rule)).join(" "),
        Content::RateLimitSummary(summary) => format!("summary {:?}", summary.examples),
    };
    let is_reply = notification.incident.as_ref().is_some_and(|it| it.is_reply);

    match &notification.event {
        NotificationEvent::Alert if is_reply => format!("reply: {findings}"),
        NotificationEvent::Alert if notification.reference.is_some() => {
            format!("again: {findings}")
        }
        NotificationEvent::Alert => format!("message: {findings}"),
        event @ (NotificationEvent::Open
        | NotificationEvent::Acknowledged { .. }
        | NotificationEvent::Resolved { .. }
        | NotificationEvent::Expired) => event.status().name().to_owned(),
    }
}

/// Returns the alerts `RULE...` of one origin for the pager.
fn session(origin: &str, rules: &str) -> String {
    Vec::from_iter(
        rules
            .split(' ')
            .map(|rule| format!("{origin}/{rule}@pager")),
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
            40s direct ssh/o^@pager
            40s incidents",
            session("ssh", "a b c d e f g h i j k l m n")
        ),
        expect![[r#"
            0s pager #1 message: a on web-1
            30s pager #1 reply: b c d e f g h i j k l m n
            40s pager #2 message: o^ on web-1
            40s incident ssh: open, 15 findings, 15 alerts
        "#]],
    );
}

#[test]
fn stolen_key_inherits_no_decision_about_its_owner() {
    check(
        "0s direct owner/a@pager
        1s acknowledge owner
        2s direct owner/a@pager thief/a@pager
        3s resolve owner benign
        4s direct accomplice/a@pager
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
fn decision_ends_with_its_incident() {
    check(
        "0s direct s/a@pager t/a@pager
        1s resolve s benign
        1s acknowledge t
        2s direct s/a@pager t/a@pager
        3602s direct t/a@pager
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
fn programs_get_each_finding_and_replies_come_every_five_minutes() {
    check(
        "0s direct s/a@pager,log s/b@pager,log
        30s tick
        40s direct s/c@pager,log
        329s tick
        330s tick
        400s direct s/a@pager s/b@pager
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
fn backup_on_three_hosts_is_one_message_that_ends_with_the_last_incident() {
    let host = |name: &str| session("job", &format!("a-1+{name} a-2+{name} b+{name}"));
    check(
        &format!(
            "0s direct {} {} {}
            30s tick
            31s resolve job+h1 benign
            32s acknowledge job+h2
            33s resolve job+h3 benign
            34s resolve job+h2 benign
            35s reopen job+h1",
            host("h1"),
            host("h2"),
            host("h3")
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
fn further_host_wakes_somebody_after_a_decision_about_its_incident_group() {
    check(
        "0s direct s/a+h1@pager s/b+h1^@pager
        1s acknowledge s+h1
        2s direct s/a+h2@pager",
        expect![[r#"
            0s pager #1 message: a+h1 on h1
            0s pager #2 message: b+h1^ on h1
            1s pager #1 acknowledged
            1s pager #2 acknowledged
            2s pager #3 message: a+h2 on h2
        "#]],
    );
}

#[test]
fn findings_of_a_resolved_incident_are_sent_only_to_programs() {
    check(
        "0s direct s/a+h1@pager,hook s/a+h2@pager,hook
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
fn open_finding_that_waited_during_a_decision_wakes_somebody() {
    check(
        "0s direct s/a+h1@pager s/a+h2@pager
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
fn new_finding_opens_an_acknowledged_incident_and_wakes_somebody_if_it_is_as_severe() {
    check(
        "0s direct s/a@pager
        1s acknowledge s
        400s direct s/a@pager
        400s incidents
        401s direct s/n_@pager
        401s incidents
        402s direct s/b@pager
        431s tick",
        expect![[r#"
            0s pager #1 message: a on web-1
            1s pager #1 acknowledged
            400s incident s: acknowledged, 1 findings, 2 alerts
            401s pager #1 open
            401s incident s: open, 2 findings, 3 alerts
            402s pager #2 message: b on web-1
            431s pager #2 reply: n_ on web-1
        "#]],
    );
}

#[test]
fn attack_that_reaches_another_host_of_a_workload_is_news() {
    check(
        "0s direct s/a+=web-1@pager
        5s direct s/a+=web-2@pager s/a+=web-2@pager
        35s tick
        36s acknowledge s
        37s direct s/a+=web-2@pager s/a+=web-3@pager",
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
fn acknowledged_attack_is_news_in_a_place_where_the_incident_had_only_other_findings() {
    check(
        "0s direct s/a+=web-1@pager s/a+=web-2@pager s/b+=web-3@pager
        30s tick
        31s acknowledge s
        32s direct s/a+=web-3@pager",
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
fn acknowledged_attack_is_news_in_any_number_of_places() {
    let mut state = State::default();
    for host in 0..100 {
        let alert = format!("{host}s direct s/a+=web-{host}@pager");
        run(&mut state, &alert, &mut String::new());
        let status = |state: &State| latest_incident(state, "s").unwrap().status;
        assert_eq!(status(&state), IncidentStatus::Open, "on web-{host}");

        run(
            &mut state,
            &format!("{host}s acknowledge s"),
            &mut String::new(),
        );
        run(&mut state, &alert, &mut String::new());
        assert_eq!(status(&state), IncidentStatus::Acknowledged);
    }
}

#[test]
fn people_are_told_of_16_places_and_of_a_further_one_only_after_a_decision() {
    let alerts = (0..100).map(|host| format!("s/a+=web-{host}@pager"));
    let mut state = state_after(&format!("0s direct {}", Vec::from_iter(alerts).join(" ")));
    assert_eq!(state.counters().notified, 16);

    for line in ["1s acknowledge s", "2s direct s/a+=web-100@pager"] {
        run(&mut state, line, &mut String::new());
    }
    assert_eq!(state.counters().notified, 17);
}

#[test]
fn severe_message_about_one_host_does_not_cover_news_of_another_after_a_decision() {
    check(
        "0s direct s/a+h1^@pager s/a+h2@pager
        30s tick
        31s acknowledge s+h2
        32s direct s/b+h2@pager",
        expect![[r#"
            0s pager #1 message: a+h1^ on h1
            30s pager #1 reply: a+h2 on h2
            32s pager #2 message: b+h2 on h2
        "#]],
    );
}

/// The second message has a warning and a notice, and a silence takes the warning out of it before
/// it is sent. The next warning must not become a reply to a mere notice.
#[test]
fn finding_wakes_somebody_if_a_silence_has_made_the_pending_message_less_severe() {
    check(
        "0s direct s/a+h1@pager
        1s direct s/a+h2@pager s/n+h1_@pager
        2s acknowledge s+h1
        31s tick !
        32s silence 1 0 999 hostname=h2 !
        33s direct s/b+h1@pager !
        34s tick",
        expect![[r#"
            0s pager #1 message: a+h1 on h1
            2s pager #1 acknowledged
            34s pager #2 message: n+h1_ on h1
            34s pager #1 open
            34s pager #3 message: b+h1 on h1
        "#]],
    );
}

#[test]
fn reply_waits_for_its_first_message_and_the_status_for_the_reply() {
    check(
        "0s direct s/a@slack s/b@slack !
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
fn findings_become_a_message_if_the_first_one_was_cancelled_or_rejected() {
    check(
        "0s direct s/a@pager t/c@pager t/d@pager u/e@pager u/f@pager !
        1s silence 1 0 99 rule=a !
        1s claim 2 3 !
        1s rejected 2/1 !
        25s refused 3/1 !
        26s direct s/b@pager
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
    run(
        &mut state,
        "0s direct s/a@slack s/b@slack",
        &mut String::new(),
    );
    assert_eq!(state.dead_letter_pending(), 2);
    run(&mut state, "0s resend 1 2", &mut String::new());

    let mut sent = Vec::new();
    for lines in [
        "1s claim 1; 1s rejected 1/1",
        "2s direct s/c@slack; 400s tick",
    ] {
        for line in lines.split("; ") {
            run(&mut state, line, &mut String::new());
        }
        sent.extend(deliver_all(&mut state));
    }

    let described = Vec::from_iter(sent.iter().map(describe));
    assert_eq!(described, ["message: b on web-1", "reply: c on web-1"]);
    assert_eq!(sent[0].message, sent[1].message);
}

#[test]
fn message_about_a_notice_is_resolved_with_its_incident() {
    check(
        "0s direct s/n_@pager s/a@pager
        10s resolve s true_positive",
        expect![[r#"
            0s pager #1 message: n_ on web-1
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
        0s direct s/b@none t/c_@none t/d_@none
        1s incidents
        2s direct t/e@none t/b@none
        2s incidents",
        expect![[r#"
            2s incident t: open, 3 findings, 3 alerts
        "#]],
    );
}

#[test]
fn return_of_an_agent_resolves_its_outage() {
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
fn summary_of_a_rate_limit_names_commands() {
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
        run(&mut state, line.trim(), &mut String::new());
        deliver_all(&mut state);
    }
    state
}

#[test]
fn decision_does_not_cover_findings_that_its_author_has_not_seen() {
    let mut state = state_after("0s direct s/a@pager t/a@pager");
    let seen = ["s", "t"].map(|origin| latest_incident(&state, origin).unwrap().as_seen());
    run(&mut state, "1s direct s/b@pager", &mut String::new());
    let statuses = |state: &State| seen.map(|seen| state.incident(seen.id).unwrap().status);

    // The resolution is rejected for both incidents.
    let at = UnixMillis(2_000);
    let resolution = Decision::Resolve(Classification::Benign);
    let applied = state.apply(decide(at, seen.into(), resolution, ""));
    assert_eq!(
        applied.reply,
        Reply::UserAction(Err(UserActionError::UnseenFindings))
    );
    assert_eq!(statuses(&state), [IncidentStatus::Open; 2]);

    // The acknowledgement holds only for the incident without news, and the unseen finding pages.
    state.apply(decide(at, seen.into(), Decision::Acknowledge, ""));
    assert_eq!(
        statuses(&state),
        [IncidentStatus::Open, IncidentStatus::Acknowledged]
    );
    run(&mut state, "31s tick", &mut String::new());
    let sent = Vec::from_iter(deliver_all(&mut state).iter().map(describe));
    assert_eq!(sent, ["acknowledged", "message: b on web-1"]);
}

#[test]
fn reader_of_a_message_has_not_seen_what_waits_or_is_in_a_later_message() {
    for (later, has_seen_all) in [
        ("1s tick", true),
        ("1s direct s/n_@none", true),
        ("1s direct s/b@pager; 31s tick", true),
        ("1s direct s/b@pager", false),
        ("1s direct s/b^@pager", false),
        ("1s direct s/b^@none", false),
        ("1s direct s/b@none", false),
        ("1s direct s/a@muted", true),
        ("1s direct s/a-2@muted", false),
    ] {
        let mut first = State::default();
        run(&mut first, "0s direct s/a@pager", &mut String::new());
        let key = deliver_all(&mut first)[0].message;

        let state = state_after(&format!("0s direct s/a@pager; {later}"));
        let now_seen = latest_incident(&state, "s").unwrap().as_seen();
        let seen = state.incidents_in_message("pager", key);
        assert_eq!(
            (seen.len(), seen[0] == now_seen),
            (1, has_seen_all),
            "{later}"
        );
    }
}

#[test]
fn log_and_audit_log_record_the_verdict_with_its_author_and_note() {
    let state = state_after("0s direct s/a@pager; 5s resolve s true_positive");
    let incident = latest_incident(&state, "s").unwrap();

    let resolved = IncidentEvent::Decided {
        author: "ada".into(),
        decision: Decision::Resolve(Classification::TruePositive),
        note: "known".into(),
    };
    let receiver = "pager".into();
    let log = Vec::from_iter(incident.log.iter().map(|it| (it.at.0, it.event.clone())));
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
        state.apply(command(UnixMillis(at), "direct", &["s/a@none"]));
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
fn open_incident_stays_for_a_year_and_a_resolved_one_for_90_days() {
    let mut state = state_after("0s direct open/a closed/a notice/n_; 0s resolve closed benign");
    let mut left_after = |days: u64| {
        run(
            &mut state,
            &format!("{}s tick", days * 86_400),
            &mut String::new(),
        );
        Vec::from_iter(state.incidents.iter().map(|it| it.origin.name.to_string()))
    };

    assert_eq!(left_after(89), ["open", "closed"]);
    assert_eq!(left_after(90), ["open"]);
    assert_eq!(left_after(365), ["open"]);
}

#[test]
fn repeated_alert_id_does_not_lead_into_a_resolved_incident() {
    let mut state = state_after("0s admit web-1 1 1 s/a; 1s resolve s benign");

    // Further generations make the cluster forget the first one, whose sequences then start over.
    for generation in 0..crate::fleet::producers::LANES_PER_SPOOL_MAX {
        let line = format!("2s admit web-1 {} 1 bad", generation + 2);
        run(&mut state, &line, &mut String::new());
    }
    run(&mut state, "3s admit web-1 1 1 t/a", &mut String::new());

    let statuses = ["s", "t"].map(|origin| latest_incident(&state, origin).unwrap().status);
    assert_eq!(statuses, [IncidentStatus::Resolved, IncidentStatus::Open]);
}

#[test]
fn reply_has_the_priority_of_its_thread() {
    let mut state = state_after("0s direct s/a^@pager s/b_@pager s/c_@pager");
    run(&mut state, "30s tick", &mut String::new());

    let Content::Group(reply) = deliver_all(&mut state).remove(0).content else {
        panic!("{}", state.render())
    };
    assert_eq!(
        (reply.priority, reply.spreads[0].priority),
        (Priority::Critical, Priority::Notice)
    );
}
