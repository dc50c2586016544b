//! People hear of an unresolved group's recurring activity only once.

use super::*;

const DAY: u64 = 24 * 3_600;

/// Runs each command a day after the previous one. Returns the receivers of each alert's
/// notifications, or `-` if there were none.
fn daily(commands: &[&str]) -> String {
    let mut state = State::default();
    let mut results = Vec::new();
    for (day, command) in (0..).zip(commands) {
        let at = UnixMillis(day * DAY * 1_000);
        run_line(
            &mut state,
            &format!("{}s tick", day * DAY),
            &mut String::new(),
        );

        let words = Vec::from_iter(command.split(' '));
        let effects = state
            .apply(command_for(&state, at, words[0], &words[1..]))
            .effects;
        assert_eq!(state.imbalance(), 0);
        for effect in effects {
            let Effect::Record(record) = effect else {
                continue;
            };
            if let AlertOutcome::Notified { receivers } = record.outcome {
                results.push(receivers.join(","));
            } else {
                assert!(matches!(record.outcome, AlertOutcome::Duplicate { .. }));
                results.push("-".to_owned());
            }
        }
    }
    results.join(" ")
}

const BACKUP: &str = "direct nightly/read-1->slack";

#[test]
fn people_are_reminded_weekly_and_integrations_hear_every_time() {
    assert_eq!(daily(&[BACKUP; 9]), "slack - - - - - - slack -");
    assert_eq!(
        daily(&["direct nightly/read->slack,hook"; 2]),
        "slack,hook hook"
    );
}

#[test]
fn anything_new_in_a_noisy_group_notifies() {
    for (news, expected) in [
        ("direct nightly/read-2->slack", "slack - slack"),
        ("direct nightly/write->slack", "slack - slack"),
        ("direct nightly/read-1(critical)->slack", "slack - slack"),
        ("direct nightly/read-1+db-1->slack", "slack - slack"),
        ("direct nightly/read-1->slack,inbox", "slack - inbox"),
    ] {
        assert_eq!(daily(&[BACKUP, BACKUP, news]), expected, "{news}");
    }
}

#[test]
fn resolving_any_incident_of_the_group_ends_the_quiet() {
    let resolve = "resolve nightly true_positive";
    assert_eq!(
        daily(&[BACKUP, BACKUP, resolve, BACKUP, BACKUP]),
        "slack - slack -"
    );
}

#[test]
fn only_the_first_incident_reports_a_second_node() {
    let replicas = "direct nightly/read+=a->slack nightly/read+=b->slack nightly/read+=c->slack";
    assert_eq!(daily(&[replicas; 2]), "slack slack - - - -");
}

#[test]
fn notification_that_a_silence_canceled_does_not_count() {
    let silence = "silence 1 86400 86401 rule=read";
    assert_eq!(daily(&[BACKUP, silence, BACKUP]), "slack slack");
}

#[test]
fn run_that_starts_with_another_alert_is_still_a_repeat() {
    let run = "direct nightly/read->slack nightly/write->slack";
    let reversed = "direct nightly/write->slack nightly/read->slack";
    let resolve = "resolve nightly true_positive";
    assert_eq!(
        daily(&[run, reversed, resolve, run]),
        "slack slack - - slack slack"
    );
}
