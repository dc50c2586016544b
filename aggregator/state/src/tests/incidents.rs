//! Incidents and their threads, as a receiver sees them.

use expect_test::expect;

use super::*;
use crate::triage::incidents::LENGTH_MS_MAX;

fn new_state() -> State {
    let mut state = State::default();
    state.apply(Command::InitCluster {
        cluster_id: uuid::Uuid::nil(),
        format: FORMAT,
        link_key: LinkKey([0; 32]),
    });
    state
}

/// Runs a script as [`super::check`] does, and compares the notifications that it causes. All
/// pending notifications are delivered after each line, unless the line ends with `!`. The command
/// `incidents` prints all incidents. Each line has a time such as `30s`, a verb and its arguments.
#[track_caller]
fn check(script: &str, expected: Expect) {
    let (mut state, mut output) = (new_state(), String::new());
    for line in script
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        let words: Vec<_> = line.trim_end_matches('!').split_whitespace().collect();
        let at = UnixMillis(words[0].trim_end_matches('s').parse::<u64>().unwrap() * 1000);
        if words[1] == "incidents" {
            for incident in state.incidents() {
                let status = state.status_of_incident(&incident.findings, at).name();
                writeln!(
                    output,
                    "{} incident {}: {status}, {} findings, {} alerts",
                    words[0],
                    incident.name,
                    incident.findings.len(),
                    incident.alerts
                )
                .unwrap();
            }
            continue;
        }

        // Encode and decode the command, and restore the state from a snapshot, as after a change
        // of the leader.
        state.apply(
            Command::from_format(
                FORMAT,
                &command(at, words[1], &words[2..])
                    .to_format(FORMAT)
                    .unwrap(),
            )
            .unwrap(),
        );
        state = restored(&state);

        let is_delivery_delayed = line.ends_with('!');
        let next_pending = |state: &State| {
            state
                .notifications()
                .find(|it| it.state == NotificationState::Pending)
                .map(|it| it.id)
        };
        while let Some(id) = next_pending(&state).filter(|_| !is_delivery_delayed) {
            state.apply(command(at, "claim", &[&id.to_string()]));
            let notification = state.notification(id).unwrap().unwrap();
            writeln!(output, "{} {}", words[0], describe(&notification)).unwrap();

            // The first attempt (`ID/1`) succeeds. A new message gets a reference such as `m7`, and
            // an updated message keeps its reference.
            let reference = notification
                .reference
                .unwrap_or_else(|| format!("m{id}").into());
            state.apply(command(at, "sent", &[&format!("{id}/1"), &reference]));
        }
        assert_eq!(state.imbalance(), 0, "after `{line}`");
    }
    expected.assert_eq(&output);
}

/// Describes a notification in one line: its receiver, whether it is a new message, a reply or an
/// update, and its rules.
fn describe(notification: &Notification) -> String {
    let rules = match &notification.content {
        Content::Finding(finding) => format!("{} on {}", finding.alert.rule, finding.resource),
        Content::Group(group) => Vec::from_iter(group.spreads.iter().map(|it| &*it.rule)).join(" "),
        Content::RateLimitSummary(summary) => format!("summary {:?}", summary.examples),
    };
    let kind = match (&notification.event, &notification.incident) {
        (
            NotificationEvent::Alert,
            Some(IncidentThread {
                is_reply: true,
                root,
                ..
            }),
        ) => {
            // In these tests, the bytes of a fingerprint spell the name of its finding.
            let root = String::from_utf8_lossy(&root.0.to_be_bytes())
                .trim_start_matches('\0')
                .to_owned();
            format!(
                "reply to {root} ({})",
                notification.thread.as_deref().unwrap_or("no message")
            )
        }
        (NotificationEvent::Alert, _) if notification.reference.is_none() => "message".to_owned(),
        // The first word of the debug output is the name of the variant.
        (event, _) => format!("update {}", format!("{event:?}").split(' ').next().unwrap()),
    };
    format!("{}: {kind}: {rules}", notification.receiver)
}

/// The alerts `RULE...` of one scope for the pager.
fn session(scope: &str, rules: &str) -> String {
    Vec::from_iter(rules.split(' ').map(|rule| format!("{scope}/{rule}@pager"))).join(" ")
}

#[test]
fn shell_session_is_one_thread_and_a_second_login_is_another_incident() {
    let all = "a b c d e f g h i j k l m n";
    check(
        &format!(
            "0s direct {}
            29s tick
            30s tick
            40s direct ssh/o^@pager
            50s direct {}
            90s tick
            90s incidents",
            session("ssh", all),
            session("ssh2", all)
        ),
        expect![[r#"
            0s pager: message: a on web-1
            30s pager: reply to a (m1): b c d e f g h i j k l m n
            40s pager: message: o^ on web-1
            90s incident ssh: open, 15 findings, 15 alerts
            90s incident ssh2: open, 14 findings, 14 alerts
        "#]],
    );
}

#[test]
fn programs_get_each_finding_and_replies_come_every_five_minutes() {
    check(
        "0s direct s/a@pager,hook s/b@pager,hook
        30s tick
        40s direct s/c^@pager,hook s/d@pager,hook
        329s tick
        330s tick
        400s direct s/b@pager
        700s tick",
        expect![[r#"
            0s pager: message: a on web-1
            0s hook: message: a on web-1
            0s hook: message: b on web-1
            30s pager: reply to a (m1): b on web-1
            40s pager: message: c^ on web-1
            40s hook: message: c^ on web-1
            40s hook: message: d on web-1
            330s pager: reply to c (m5): d on web-1
        "#]],
    );
}

#[test]
fn rollout_is_grouped_by_rule_and_begins_no_thread_on_each_host() {
    let host = |name: &str| session(name, &format!("a+{name} b+{name}"));
    check(
        &format!(
            "0s direct {} {} {} {}\n30s tick",
            host("h1"),
            host("h2"),
            host("h3"),
            host("h4")
        ),
        expect![[r#"
            0s pager: message: a+h1 on h1
            30s pager: message: a
            30s pager: message: b
            30s pager: reply to a+h1 (m1): b+h1 on h1
        "#]],
    );
}

#[test]
fn message_is_resolved_with_the_last_of_its_findings() {
    check(
        "0s direct s/a@pager s/b@pager s/n_@pager
        30s tick
        40s resolve a benign
        50s acknowledge b 600
        50s incidents
        60s resolve b true_positive
        60s incidents
        70s direct s/a@pager
        80s direct s/b@pager
        80s incidents",
        expect![[r#"
            0s pager: message: a on web-1
            30s pager: reply to a (m1): b n
            40s pager: update Open: a on web-1
            50s pager: update Acknowledged: a on web-1
            50s incident s: acknowledged, 3 findings, 3 alerts
            60s pager: update Resolved: a on web-1
            60s incident s: resolved, 3 findings, 3 alerts
            80s pager: message: b on web-1
            80s incident s: open, 3 findings, 5 alerts
        "#]],
    );
}

#[test]
fn resolved_findings_leave_a_waiting_reply() {
    check(
        "0s direct s/a@pager s/b@pager s/c@pager t/d@pager t/e@pager
        10s resolve b true_positive
        10s resolve d true_positive
        10s resolve e true_positive
        30s tick",
        expect![[r#"
            0s pager: message: a on web-1
            0s pager: message: d on web-1
            10s pager: update Open: d on web-1
            10s pager: update Resolved: d on web-1
            30s pager: reply to a (m1): c on web-1
        "#]],
    );
}

#[test]
fn message_stays_open_while_a_finding_waits_for_its_reply() {
    check(
        "0s direct s/a@pager s/b@pager
        10s resolve a true_positive
        20s direct s/c@pager
        30s tick
        40s resolve b true_positive",
        expect![[r#"
            0s pager: message: a on web-1
            10s pager: update Open: a on web-1
            20s pager: message: c on web-1
            30s pager: reply to c (m3): b on web-1
            40s pager: update Open: c on web-1
            40s pager: update Resolved: a on web-1
        "#]],
    );
}

#[test]
fn resolved_finding_of_a_further_host_is_sent_only_to_programs() {
    check(
        "0s direct s/a+h1@pager,hook t/a+h2@pager,hook
        10s resolve a+h2 true_positive
        30s tick",
        expect![[r#"
            0s pager: message: a+h1 on h1
            0s hook: message: a+h1 on h1
            30s hook: message: a+h2 on h2
            30s hook: update Resolved: a+h2 on h2
        "#]],
    );
}

#[test]
fn message_is_closed_when_the_reply_that_it_waits_for_is_silenced_or_fails() {
    check(
        "0s direct s/a@pager s/b@pager t/c^@pager t/d@pager
        10s resolve a true_positive
        10s resolve c true_positive
        20s silence 1 0 99 rule=b
        30s claim 6 !
        30s rejected 6/1
        3700s tick",
        expect![[r#"
            0s pager: message: a on web-1
            0s pager: message: c^ on web-1
            10s pager: update Open: a on web-1
            10s pager: update Open: c^ on web-1
            20s pager: update Resolved: a on web-1
            3700s pager: update Resolved: c^ on web-1
        "#]],
    );
}

#[test]
fn equally_severe_finding_that_waited_during_a_decision_wakes_somebody() {
    check(
        "0s direct s/a@pager s/n_@pager s/b@pager s/c@pager
        1s direct t/d@pager t/e@pager u/f@pager u/g@pager
        10s acknowledge a 600
        10s resolve d benign
        30s tick
        30s resolve g benign
        31s tick
        60s tick",
        expect![[r#"
            0s pager: message: a on web-1
            1s pager: message: d on web-1
            1s pager: message: f on web-1
            10s pager: update Acknowledged: a on web-1
            10s pager: update Open: d on web-1
            30s pager: message: b on web-1
            31s pager: message: e on web-1
            31s pager: update Resolved: d on web-1
            60s pager: reply to b (m6): c n
        "#]],
    );
}

#[test]
fn message_stays_open_while_its_reply_is_retried() {
    check(
        "0s direct s/a^@pager s/b@pager x@none
        10s resolve a true_positive
        30s claim 3 !
        31s timeout 3/1 !
        32s claim 3 !
        33s resolve x true_positive
        34s sent 3/2 m",
        expect![[r#"
            0s pager: message: a^ on web-1
            10s pager: update Open: a^ on web-1
            34s pager: update Open: a^ on web-1
        "#]],
    );
}

#[test]
fn open_finding_beyond_those_that_a_reply_shows_wakes_somebody_too() {
    let decided = "a b c d e f g h i j k l m n o p q r s t u";
    let decisions = Vec::from_iter(
        decided
            .split(' ')
            .map(|rule| format!("1s acknowledge {rule} 600")),
    )
    .join("\n");
    check(
        &format!(
            "0s direct {} s/v@pager\n{decisions}\n30s tick",
            session("s", decided)
        ),
        expect![[r#"
            0s pager: message: a on web-1
            1s pager: update Acknowledged: a on web-1
            30s pager: message: b c d e f g h i j k l m n o p q r s t u v
        "#]],
    );
}

#[test]
fn flood_in_one_thread_does_not_evict_what_spreads_elsewhere() {
    let mut state = new_state();

    // `direct` admits alerts, written `SCOPE/RULE+HOST@RECEIVER`. Rule `a` on h1 is notified, and
    // begins a spread, which collects the same activity from further hosts for a later message.
    state.apply(command(UnixMillis(0), "direct", &["h1/a+h1@pager"]));

    // Another scope gets more different findings than the table of spreads holds (65,536).
    // Their keys begin at 2^64, so that they differ from those of the named findings.
    let flooded = alert("s/x", "pager");
    let items = (1 << 64..).take(70_000).map(|key| StoredAlert {
        fingerprint: Fingerprint(key),
        spread_key: SpreadKey(key),
        ..flooded.clone()
    });
    state.apply(admit(
        UnixMillis(1),
        vec![Batch {
            origin: Origin::Direct,
            items: items.map(Item::Alert).collect(),
        }],
    ));

    // Rule `a` on h2 still joins its spread and waits. So only the first alert of `a` and the first
    // of the flood are in the outbox, and nothing was evicted.
    state.apply(command(UnixMillis(2), "direct", &["h2/a+h2@pager"]));
    assert_eq!(
        (
            state.outbox_len(),
            state.counters().findings_evicted,
            state.imbalance()
        ),
        (2, 0, 0)
    );
}

#[test]
fn message_whose_own_finding_was_evicted_is_resolved_with_its_replies() {
    let mut state = new_state();
    let run = |state: &mut State, seconds: u64, line: &str| {
        let words = Vec::from_iter(line.split(' '));
        state.apply(command(UnixMillis(seconds * 1000), words[0], &words[1..]));
    };

    // Alerts are written `SCOPE/RULE@RECEIVER`, and `sent ID/ATTEMPT REFERENCE` is a delivery.
    // `a` gets a message (notification 1), and `b` a reply to it (2). Then only `a` is resolved,
    // which updates the message (3).
    run(&mut state, 0, "direct s/a@pager s/b@pager");
    for line in [
        "claim 1 2",
        "sent 1/1 m",
        "sent 2/1 m",
        "resolve a benign",
        "claim 3",
        "sent 3/1 m",
    ] {
        run(&mut state, 30, line);
    }

    // A flood fills the table of findings and evicts `a`. `b` stays, because it becomes critical.
    // The `^` after `b` sets that priority. The table holds 100,000 findings, and the fingerprints
    // of the flood begin at 2^64, so that they differ from those of `a` and `b`.
    let noise = alert("n_", "none");
    let items = (1 << 64..)
        .take(100_000)
        .map(Fingerprint)
        .map(|fingerprint| {
            Item::Alert(StoredAlert {
                fingerprint,
                priority: Priority::Warning,
                ..noise.clone()
            })
        });
    run(&mut state, 31, "direct s/b^@none");
    state.apply(admit(
        UnixMillis(32_000),
        vec![Batch {
            origin: Origin::Direct,
            items: items.collect(),
        }],
    ));
    assert!(state.tracked_finding(fingerprint("a")).is_none());

    // Resolving the last reply must still resolve the message about `a`.
    run(&mut state, 33, "resolve b true_positive");
    assert_eq!(
        describe(&state.notification(NotificationId(4)).unwrap().unwrap()),
        "pager: update Resolved: a on web-1"
    );
}

#[test]
fn message_about_a_notice_is_resolved_with_its_incident() {
    check(
        "0s direct s/n_@pager s/a@pager s/b^@none
        10s resolve a true_positive
        20s resolve b true_positive
        20s incidents",
        expect![[r#"
            0s pager: message: n_ on web-1
            0s pager: message: a on web-1
            10s pager: update Resolved: a on web-1
            20s pager: update Resolved: n_ on web-1
            20s incident s: resolved, 3 findings, 3 alerts
        "#]],
    );
}

#[test]
fn attack_that_returns_on_several_hosts_is_sent_at_once_for_the_first() {
    check(
        "0s direct s/a+h1@pager t/a+h2@pager
        30s tick
        35s resolve a+h1 true_positive
        35s resolve a+h2 true_positive
        40s direct t/a+h2@pager s/a+h1@pager",
        expect![[r#"
            0s pager: message: a+h1 on h1
            30s pager: message: a+h2 on h2
            35s pager: update Resolved: a+h1 on h1
            35s pager: update Resolved: a+h2 on h2
            40s pager: message: a+h2 on h2
        "#]],
    );
}

#[test]
fn attack_that_returns_is_no_reply_to_an_acknowledged_message() {
    check(
        "0s direct s/a^@pager s/b@pager
        1s resolve b true_positive
        2s acknowledge a 600
        3s direct s/b@pager",
        expect![[r#"
            0s pager: message: a^ on web-1
            2s pager: update Acknowledged: a^ on web-1
            3s pager: message: b on web-1
        "#]],
    );
}

#[test]
fn equally_severe_finding_wakes_somebody_after_an_acknowledgement() {
    check(
        "0s direct s/a@pager
        1s acknowledge a 600
        2s direct s/n_@pager s/b@pager s/c@pager
        32s tick",
        expect![[r#"
            0s pager: message: a on web-1
            1s pager: update Acknowledged: a on web-1
            2s pager: message: b on web-1
            32s pager: reply to b (m3): c n
        "#]],
    );
}

#[test]
fn acknowledged_attack_that_reaches_another_host_is_a_reply() {
    check(
        "0s direct s/a@pager
        1s acknowledge a 600
        2s direct s/a@pager s/a+=web-2@pager
        32s tick",
        expect![[r#"
            0s pager: message: a on web-1
            1s pager: update Acknowledged: a on web-1
            32s pager: reply to a (m1): a+=web-2 on web-2
            32s pager: update Acknowledged: a on web-1
        "#]],
    );
}

#[test]
fn attack_returns_even_with_a_notice() {
    check(
        "0s direct s/a@none s/n_@none
        1s resolve a true_positive
        1s resolve n true_positive
        1s incidents
        2s direct s/n_@none
        2s incidents",
        expect![[r#"
            1s incident s: resolved, 2 findings, 2 alerts
            2s incident s: open, 2 findings, 3 alerts
        "#]],
    );
}

#[test]
fn silence_for_one_host_does_not_hide_the_findings_of_another() {
    let mut state = new_state();
    let at = UnixMillis(0);

    // The command `direct` admits alerts. An alert is written `SCOPE/RULE@RECEIVER`. It comes from
    // web-1, or with `+=web-2` from web-2. Finding `a` occurs on both hosts, finding `b` only on
    // web-2. Then silence 1 covers web-2 from 0 s to 99 s.
    state.apply(command(
        at,
        "direct",
        &["s/a@none", "s/a+=web-2@none", "s/b+=web-2@none"],
    ));
    state.apply(command(at, "silence", &["1", "0", "99", "hostname=web-2"]));

    // Neither marking both findings as silenced nor further silenced alerts may hide `a`.
    let silence = state.silences().next().unwrap().id;
    let action = UserAction::SilenceFindings {
        silence,
        fingerprints: ["a", "b"].map(fingerprint).into(),
    };
    let alerts = command(at, "direct", &["s/a+=web-2@none", "s/b+=web-2@none"]);
    for command in [
        Command::UserAction {
            at,
            author: ada(),
            action,
        },
        alerts,
    ] {
        state.apply(command);
        let status = |name| {
            state
                .status_of(state.tracked_finding(fingerprint(name)).unwrap(), at)
                .unwrap()
                .name()
        };
        assert_eq!(["a", "b"].map(status), ["open", "silenced"]);
    }
}

#[test]
fn new_finding_opens_an_acknowledged_incident_and_a_repetition_does_not() {
    check(
        "0s direct s/a@none s/b@none
        10s acknowledge a 600
        10s acknowledge b 600
        20s direct s/a@pager
        20s incidents
        30s direct s/n_@none
        30s incidents",
        expect![[r#"
            20s incident s: acknowledged, 2 findings, 3 alerts
            30s incident s: open, 3 findings, 4 alerts
        "#]],
    );
}

#[test]
fn expected_finding_is_not_notified_and_makes_no_incident_until_it_gets_more_severe() {
    let often = ["s/a@pager"; 50].join(" ");
    check(
        &format!(
            "0s direct a@none
            1s resolve a benign
            900s direct {often} s/b@none
            900s incidents
            901s direct s/a^@pager
            901s incidents"
        ),
        expect![[r#"
            901s pager: message: a^ on web-1
            901s incident s: open, 2 findings, 2 alerts
        "#]],
    );
}

#[test]
fn silenced_alerts_and_notices_alone_make_no_incident() {
    check(
        "0s silence 1 0 99 rule=b
        0s direct s/a@none s/b@none t/c_@none t/d_@none
        1s incidents
        2s direct t/e@none
        2s incidents",
        expect![[r#"
            2s incident t: open, 3 findings, 3 alerts
        "#]],
    );
}

#[test]
fn findings_of_a_cancelled_message_do_not_become_its_replies() {
    check(
        "0s direct s/a@pager !
        1s silence 1 0 99 rule=a
        2s direct s/b@pager",
        expect![[r#"
            2s pager: message: b on web-1
        "#]],
    );
}

#[test]
fn attack_that_reaches_another_host_of_a_workload_is_a_reply() {
    check(
        "0s direct s/a@pager
        5s direct s/a+=web-2@pager s/a+=web-2@pager
        35s tick",
        expect![[r#"
            0s pager: message: a on web-1
            35s pager: reply to a (m1): a+=web-2 on web-2
        "#]],
    );
}

#[test]
fn summary_of_a_rate_limit_names_commands() {
    check(
        "0s direct x-1 x-2 x-3 x-4 x-5 !\n60s tick",
        expect![[r#"
            60s hook: message: x-1 on web-1
            60s hook: message: x-2 on web-1
            60s hook: message: x-3 on web-1
            60s hook: message: summary ["x-4", "x-5"]
        "#]],
    );
}

#[test]
fn record_ends_an_hour_after_its_last_alert_or_a_day_after_its_first() {
    let mut state = new_state();
    let mut add = |at: u64| {
        state.apply(command(UnixMillis(at), "direct", &["s/a@none", "s/b@none"]));
        state.incidents().count()
    };
    assert_eq!([0, 3_599_999, 7_199_999].map(&mut add), [1, 1, 2]);
    let hourly = (1..48).map(|step| add(7_199_999 + step * 1_800_000)).max();
    assert_eq!((hourly, add(7_199_999 + LENGTH_MS_MAX)), (Some(2), 3));
    state.apply(command(UnixMillis(33 * LENGTH_MS_MAX), "tick", &[]));
    assert_eq!(
        (
            state.incidents.iter().count(),
            state.counters().incidents,
            state.counters().incidents_evicted
        ),
        (0, 3, 0)
    );
}

#[test]
fn incident_keeps_its_most_severe_findings() {
    let mut state = new_state();
    let rules = (0..70)
        .map(|number| format!("s/r{number}_@none"))
        .chain(["s/last@none".to_owned()]);
    state.apply(command(
        UnixMillis(0),
        "direct",
        &Vec::from_iter(Vec::from_iter(rules).iter().map(String::as_str)),
    ));
    let incident = state.incidents().next().unwrap();
    assert_eq!(
        (
            incident.findings.len(),
            incident.has_more_findings,
            incident.alerts
        ),
        (64, true, 71)
    );
    assert_eq!(
        [0, 63].map(|index| incident.findings[index].fingerprint),
        ["r0", "last"].map(fingerprint)
    );
}

#[test]
fn sender_that_floods_scopes_loses_its_own_records() {
    // An alert is written `SCOPE/RULE+HOST@RECEIVER`. Each scope has a record, which becomes an
    // incident with its second finding.
    // db-1 has one finding in the scope `quiet`. Then web-1 opens records in 70,000 scopes, more
    // than the limit of 65,536.
    let mut state = new_state();
    state.apply(command(UnixMillis(0), "direct", &["quiet/a+db-1@none"]));
    let flooded = alert("s/x", "none");
    let items = (0..70_000).map(|key| {
        let mut labels = IncidentLabels::clone(flooded.incident.as_ref().unwrap());
        labels.scope.key = ScopeKey(key);
        Item::Alert(StoredAlert {
            incident: Some(labels.into()),
            ..flooded.clone()
        })
    });
    state.apply(admit(
        UnixMillis(1),
        vec![Batch {
            origin: Origin::Direct,
            items: items.collect(),
        }],
    ));

    // The record of db-1 has survived, so its second finding makes it an incident.
    state.apply(command(UnixMillis(2), "direct", &["quiet/b+db-1@none"]));
    assert_eq!(
        Vec::from_iter(state.incidents().map(|it| &*it.name)),
        ["quiet"]
    );

    // Every record is either kept or counted as evicted.
    assert_eq!(
        state.incidents.iter().count() as u64 + state.counters().incidents_evicted,
        70_001
    );
    assert!(state.incidents.iter().count() <= 65_536);
}

#[test]
fn recurring_silence_is_active_only_in_its_periods() {
    let mut state = new_state();

    // The silence runs from 5 s to 300 s, and is active for the first 10 s of every 100 s.
    let recurrence = Some(Recurrence {
        every_ms: 100_000.try_into().unwrap(),
        duration_ms: 10_000,
    });
    let action = UserAction::SetSilence(Silence {
        recurrence,
        ..silence(&["1", "5", "300", "rule=a"])
    });
    let set = Command::UserAction {
        at: UnixMillis(50_000),
        author: ada(),
        action,
    };
    state.apply(Command::from_format(FORMAT, &set.to_format(FORMAT).unwrap()).unwrap());
    let state = restored(&state);

    // The times are seconds around the period from 105 to 115, then in the next period, and after
    // the end.
    let states = [104, 105, 114, 115, 205, 305].map(|at| {
        state
            .silences()
            .next()
            .unwrap()
            .state(UnixMillis(at * 1000))
            .name()
    });
    assert_eq!(
        states,
        [
            "pending", "active", "active", "pending", "active", "expired"
        ]
    );
}

#[test]
fn reply_has_the_priority_of_its_thread() {
    let mut state = new_state();
    state.apply(command(
        UnixMillis(0),
        "direct",
        &["s/a^@pager", "s/b_@pager", "s/c_@pager"],
    ));
    state.apply(command(UnixMillis(30_000), "tick", &[]));
    let content = |id| {
        state
            .notification(NotificationId(id))
            .unwrap()
            .unwrap()
            .content
    };
    let (Content::Finding(root), Content::Group(reply)) = (content(1), content(2)) else {
        panic!("{}", state.render())
    };
    assert_eq!(
        (reply.priority, reply.spreads[0].priority),
        (root.alert.priority, Priority::Notice)
    );
}
