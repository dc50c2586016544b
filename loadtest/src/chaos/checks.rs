//! Checks at the end of a run. Each check calls `note` with a number of errors and their
//! description, and the run passes if all numbers are zero.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::Value;
use tiercel_proto::{AlertId, Generation, Lane, Sequence, SpoolId};

use super::observer::{Observations, SILENCED_RULE};
use super::receiver::{Arrival, ResponseMode};
use crate::storm::Counters;

/// Data collected at the end of a run.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Evidence {
    /// Counters of the regular agents.
    pub(super) agents: Vec<Counters>,
    /// Counters of the agent with a copied spool.
    pub(super) copy: Counters,
    /// Results of the observer.
    pub(super) observations: Observations,
    /// State of each member.
    pub(super) members: Vec<Member>,
    /// Requests to the receiver, in order.
    pub(super) arrivals: Vec<Arrival>,
    /// IDs of the alerts in the archive.
    pub(super) archived: BTreeSet<String>,
    /// Whether the run has corrupted the state of a member. Until it is quarantined, that member
    /// stores different alerts than the others.
    pub(super) had_wrong_state: bool,
}

/// State of a member.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Member {
    pub(super) name: String,
    /// Whether the member is running. No fault may stop it permanently.
    pub(super) is_running: bool,
    pub(super) counters: Value,
    /// All alerts in the history of the member.
    pub(super) alerts: Vec<Value>,
    /// The log index and the checksum of the member's state.
    pub(super) replica: Value,
}

/// A check that has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    /// Number of errors.
    pub(super) count: u64,
    pub(super) what: String,
}

/// Counts for the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Counts {
    /// Alerts sent by agents.
    pub(super) produced: u64,
    /// Alerts acked by the cluster.
    pub(super) acked: u64,
    /// Lowest number of accepted alerts of any member.
    pub(super) counted: u64,
    /// Notifications received.
    pub(super) notified: u64,
    /// Repeated deliveries of these notifications.
    pub(super) duplicates: u64,
    /// Acked alerts missing on any member.
    pub(super) lost: u64,
}

impl Evidence {
    /// Returns all failed checks. Each check calls `note` with its number of errors, and zero means
    /// that it has passed.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut note = |count: u64, what: String| {
            if count > 0 {
                findings.push(Finding { count, what });
            }
        };

        for agent in &self.agents {
            let unacked = agent.alerts - agent.acked;
            note(unacked, format!("alerts of {} never acked", agent.spool_id));
        }
        for member in &self.members {
            self.check_member(member, &mut note);
        }

        // `ids` returns the IDs of the first alerts of each agent, here as many as were acked.
        let unarchived = self
            .ids(|agent| agent.acked)
            .difference(&self.archived)
            .count() as u64;
        note(unarchived, "acked alerts missing in the archive".to_owned());

        self.check_replicas(&mut note);
        self.check_notifications(&mut note);
        self.check_summaries(&mut note);
        self.check_duplicates_are_marked(&mut note);
        self.check_claims(&mut note);
        self.check_silence(&mut note);

        // The observer has read and written through the API during the faults.
        let Observations {
            reads,
            writes,
            contradictions,
        } = &self.observations;
        note(
            u64::from(*reads == 0 || *writes == 0),
            "observer without successful reads or writes".to_owned(),
        );
        for contradiction in contradictions {
            note(1, format!("contradiction: {contradiction}"));
        }

        // `copy` is the agent that reuses the alert IDs of another one, so it must get no ack.
        note(
            self.copy.acked,
            "alerts with copied IDs accepted".to_owned(),
        );
        findings
    }

    /// Returns the counts for the report.
    pub(super) fn counts(&self) -> Counts {
        // `accepted` returns the requests that the receiver accepted. Several requests with one ID
        // are deliveries of the same notification.
        let notified = self
            .accepted()
            .map(|arrival| &arrival.id)
            .collect::<BTreeSet<_>>()
            .len() as u64;

        // `lost` has, for each member, the number of acked alerts that its history lacks.
        let acked = self.ids(|agent| agent.acked);
        let lost = self.members.iter().map(|member| {
            let known = member.ids();
            acked
                .iter()
                .filter(|id| !known.contains_key(id.as_str()))
                .count() as u64
        });

        Counts {
            produced: self.agents.iter().map(|agent| agent.alerts).sum(),
            acked: acked.len() as u64,
            counted: self
                .members
                .iter()
                .map(|member| number(&member.counters["accepted"]))
                .min()
                .unwrap_or_default(),
            notified,
            duplicates: self.accepted().count() as u64 - notified,
            lost: lost.max().unwrap_or_default(),
        }
    }

    /// Checks that a member has each acked alert exactly once and unchanged, that it has no alert
    /// that was never sent, and that its counters are consistent. `note` takes a number of errors
    /// with their description, and ignores zero.
    fn check_member(&self, member: &Member, note: &mut impl FnMut(u64, String)) {
        let name = &member.name;
        let sent = self.ids(|agent| agent.alerts);
        let acked = self.ids(|agent| agent.acked);
        let in_history = member.ids();
        let counters = &member.counters;
        let counted = number(&counters["accepted"]);

        note(u64::from(!member.is_running), format!("{name} exited"));
        note(
            counted.abs_diff(in_history.len() as u64),
            format!("difference between counters and history of {name}"),
        );
        note(
            // A member reports as `imbalance` the difference between sums that must be equal.
            number(&counters["imbalance"]),
            format!("imbalance of the counters of {name}"),
        );
        note(
            sum(&counters["dropped"]),
            format!("alerts dropped by agents according to {name}"),
        );

        let missing = acked
            .iter()
            .filter(|id| !in_history.contains_key(id.as_str()))
            .count() as u64;
        note(
            missing,
            format!("acked alerts missing in the history of {name}"),
        );

        // The cluster raises alerts of its own about the injected faults. All other alerts must
        // come from the agents.
        let agent_alerts = || {
            in_history
                .iter()
                .filter(|(_, alert)| !self.is_about_fault(alert))
        };
        let invented = agent_alerts()
            .filter(|(id, _)| !sent.contains(**id))
            .count() as u64;
        note(
            invented,
            format!("alerts in the history of {name} never sent"),
        );

        let duplicates = member.alerts.len() as u64 - in_history.len() as u64;
        note(
            duplicates,
            format!("duplicate alerts in the history of {name}"),
        );
        let changed = agent_alerts()
            .filter(|(id, alert)| !is_unchanged(id, alert))
            .count() as u64;
        note(
            changed,
            format!("alerts in the history of {name} with changed content"),
        );
    }

    /// Returns whether this is an internal alert about a component that the injected faults are
    /// expected to break.
    fn is_about_fault(&self, alert: &Value) -> bool {
        let reports_difference = alert["output"]
            .as_str()
            .is_some_and(|output| output.contains("member that differs"));
        alert["source"] == "internal"
            && match alert["output_fields"]["component.name"].as_str() {
                Some("receiver/hook" | "history") => true,
                Some("history_replica") => self.had_wrong_state || !reports_difference,
                Some(_) | None => false,
            }
    }

    fn check_replicas(&self, note: &mut impl FnMut(u64, String)) {
        let states: BTreeSet<String> = self
            .members
            .iter()
            .map(|member| member.replica.to_string())
            .collect();
        note(
            (states.len() as u64).saturating_sub(1),
            format!("different states: {states:?}"),
        );
    }

    /// Checks that each expected notification was delivered or is counted as failed, and that no
    /// other notification arrived. `note` takes a number of errors with their description, and
    /// ignores zero.
    fn check_notifications(&self, note: &mut impl FnMut(u64, String)) {
        let Some(member) = self.members.first() else {
            return;
        };
        let notifications = &member.counters["notifications"];
        let failed = sum(&notifications["failed"]);
        note(
            number(&notifications["pending"]),
            "notifications still pending".to_owned(),
        );

        // The receiver confirms a request only in the mode `Good`. In most other modes it accepts
        // the request, but the cluster sees a failure.
        let confirmed: BTreeSet<_> = self
            .arrivals
            .iter()
            .filter(|arrival| arrival.mode == ResponseMode::Good)
            .map(|arrival| &arrival.id)
            .collect();
        let unconfirmed =
            number(&notifications["delivered"]).saturating_sub(confirmed.len() as u64);
        note(
            unconfirmed,
            "notifications counted as delivered but never confirmed".to_owned(),
        );

        let expected: BTreeSet<&str> = member.with_outcome("notified").collect();
        let received: BTreeSet<&str> = self
            .accepted()
            .filter(|arrival| !self.is_minimal_summary(arrival))
            .filter_map(|arrival| arrival.alert_id.as_deref())
            .collect();
        // An alert legitimately has no notification only if its delivery is counted as failed.
        let missing = (expected.difference(&received).count() as u64).saturating_sub(failed);
        note(missing, "missing notifications".to_owned());
        note(
            received.difference(&expected).count() as u64,
            "unexpected notifications".to_owned(),
        );
    }

    /// Returns whether an arrival is the minimal form of a summary, which the cluster tries when the
    /// receiver fails. Its alert has a placeholder as ID, and its own ID is that of the summary
    /// with all bits inverted.
    fn is_minimal_summary(&self, arrival: &Arrival) -> bool {
        let invert = |letter: char| {
            let digit = letter.to_digit(16);
            let inverted = digit.and_then(|digit| char::from_digit(15 - digit, 16));
            inverted.unwrap_or(letter)
        };
        let whole_id: String = arrival.id.chars().map(invert).collect();

        let mut summaries = self.arrivals.iter().filter(|it| it.alert_id.is_none());
        summaries.any(|summary| summary.id == whole_id)
    }

    /// Checks that the summaries add up to the number of rate-limited alerts.
    fn check_summaries(&self, note: &mut impl FnMut(u64, String)) {
        let Some(member) = self.members.first() else {
            return;
        };

        // A summary can grow until it is delivered, so only its last attempt counts.
        let mut last_attempts: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for summary in self.accepted().filter(|arrival| arrival.alert_id.is_none()) {
            let last = last_attempts.entry(&summary.id).or_default();
            *last = (summary.attempt, summary.alerts).max(*last);
        }
        let summarised: u64 = last_attempts.values().map(|(_, alerts)| alerts).sum();

        let failed = sum(&member.counters["notifications"]["failed"]);
        let routed = &member.counters["routed"];
        let rate_limited = number(&routed["rate_limited"]) + number(&routed["outbox_full"]);
        if failed == 0 {
            note(
                rate_limited.abs_diff(summarised),
                "difference between rate-limited and summarised alerts".to_owned(),
            );
        }
    }

    /// Checks that repeated deliveries are marked as possible duplicates: each notification may
    /// arrive unmarked at most once. The order is ignored, because a delayed first delivery can
    /// arrive after its repetition.
    fn check_duplicates_are_marked(&self, note: &mut impl FnMut(u64, String)) {
        if self.members.is_empty() {
            return;
        }
        let mut unmarked: BTreeMap<&str, u64> = BTreeMap::new();
        for arrival in self.accepted().filter(|arrival| !arrival.is_marked) {
            *unmarked.entry(&arrival.id).or_default() += 1;
        }
        let unmarked = unmarked.values().map(|times| times - 1).sum();
        note(
            unmarked,
            "repeated deliveries not marked as possible duplicates".to_owned(),
        );
    }

    /// Checks that each delivery attempt that reached the receiver was recorded (claimed) in the
    /// Raft log.
    fn check_claims(&self, note: &mut impl FnMut(u64, String)) {
        let Some(member) = self.members.first() else {
            return;
        };
        let claims: BTreeSet<_> = self
            .arrivals
            .iter()
            .map(|arrival| (&arrival.id, arrival.attempt))
            .collect();
        let repeated = self.arrivals.len() - claims.len();
        note(repeated as u64, "requests with a reused claim".to_owned());
        let claimed = number(&member.counters["notifications"]["attempts"]);
        note(
            (claims.len() as u64).saturating_sub(claimed),
            "requests without a claim".to_owned(),
        );
    }

    /// Checks that no alert of the silenced rule was notified. The silence was added before the
    /// first alert.
    fn check_silence(&self, note: &mut impl FnMut(u64, String)) {
        for member in &self.members {
            let name = &member.name;
            let notified = member.count_of_silenced_rule("notified")
                + member.count_of_silenced_rule("rate_limited");
            note(
                notified,
                format!("notifications for silenced alerts according to {name}"),
            );
            note(
                u64::from(member.count_of_silenced_rule("silenced") == 0),
                format!("silence without effect according to {name}"),
            );
        }
    }

    /// Returns the requests that the receiver accepted, whatever its response was.
    fn accepted(&self) -> impl Iterator<Item = &Arrival> {
        self.arrivals
            .iter()
            .filter(|arrival| arrival.mode != ResponseMode::Busy)
    }

    /// Returns the alert IDs of all agents. For each agent, they run from sequence 1 to `last`.
    fn ids(&self, last: impl Fn(&Counters) -> u64) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        for agent in &self.agents {
            let spool = agent.spool_id.parse().expect("the agent wrote this ID");
            ids.extend((1..=last(agent)).map(|sequence| alert_id(spool, sequence)));
        }
        ids
    }
}

impl Member {
    fn ids(&self) -> BTreeMap<&str, &Value> {
        self.alerts
            .iter()
            .filter_map(|alert| Some((alert["id"].as_str()?, alert)))
            .collect()
    }

    /// Counts the alerts of the silenced rule that have this outcome.
    fn count_of_silenced_rule(&self, outcome: &str) -> u64 {
        self.alerts
            .iter()
            .filter(|alert| alert["rule"] == SILENCED_RULE && alert["outcome"]["kind"] == outcome)
            .count() as u64
    }

    fn with_outcome(&self, kind: &str) -> impl Iterator<Item = &str> {
        self.alerts
            .iter()
            .filter(move |alert| alert["outcome"]["kind"] == kind)
            .filter_map(|alert| alert["id"].as_str())
    }
}

/// Returns the ID of an alert of a simulated agent, which uses one generation and one lane.
fn alert_id(spool: SpoolId, sequence: u64) -> String {
    let id = AlertId {
        spool,
        generation: Generation(1),
        lane: Lane::Important,
        sequence: Sequence(sequence),
    };
    id.to_string()
}

/// Returns whether the output contains the sequence of the alert, as written by the agent.
fn is_unchanged(id: &str, alert: &Value) -> bool {
    let written = alert["output"]
        .as_str()
        .and_then(|output| output.rsplit_once("number="));
    written.is_some_and(|(_, number)| {
        id.rsplit_once('-')
            .is_some_and(|(_, sequence)| sequence == number)
    })
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

fn sum(by_reason: &Value) -> u64 {
    by_reason
        .as_object()
        .into_iter()
        .flatten()
        .map(|(_, count)| number(count))
        .sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the evidence of a run without failures. Two members have the same three alerts: one
    /// notified, one rate limited and reported in a summary, and one silenced.
    fn evidence() -> Evidence {
        let spool = SpoolId([0xab; 16]);
        let alert = |sequence: u64, outcome: &str| {
            json!({
                "id": alert_id(spool, sequence),
                "output": format!("Warning Storm | number={sequence}"),
                "outcome": { "kind": outcome },
                "rule": if outcome == "silenced" { SILENCED_RULE } else { "Storm rule 1" },
            })
        };
        let counters = json!({
            "accepted": 3, "imbalance": 0, "dropped": {}, "routed": { "rate_limited": 1, "outbox_full": 0 },
            "notifications": { "pending": 0, "delivered": 2, "failed": {}, "attempts": 3 },
        });
        let member = |name: &str| Member {
            name: name.to_owned(),
            is_running: true,
            counters: counters.clone(),
            alerts: vec![
                alert(3, "silenced"),
                alert(2, "rate_limited"),
                alert(1, "notified"),
            ],
            // The log index and the checksum of the state.
            replica: json!([7, "sum"]),
        };
        let arrival = |id: &str, alert_id: Option<String>| Arrival {
            id: id.to_owned(),
            attempt: 1,
            is_marked: false,
            mode: ResponseMode::Good,
            alert_id,
            alerts: 1,
        };

        // The receiver got two requests: the notification about alert 1, and the summary, which has
        // no alert ID.
        let arrivals = vec![
            arrival("notification", Some(alert_id(spool, 1))),
            arrival("summary", None),
        ];
        let agent = Counters {
            spool_id: spool.to_string(),
            alerts: 3,
            acked: 3,
            sent: 3,
            retransmitted: 0,
            reconnections: 0,
            retries: 0,
            longest_gap_ms: 0,
            elapsed_ms: 0,
        };

        // The agent with the copied spool must get no ack.
        let copy = Counters {
            acked: 0,
            ..agent.clone()
        };
        let observations = Observations {
            reads: 5,
            writes: 1,
            contradictions: Vec::new(),
        };
        let members = vec![member("one"), member("two")];
        let archived = members[0].ids().into_keys().map(str::to_owned).collect();
        Evidence {
            agents: vec![agent],
            copy,
            observations,
            members,
            arrivals,
            archived,
            had_wrong_state: false,
        }
    }

    #[test]
    fn alert_that_is_not_archived_is_found() {
        check("missing in the archive", |evidence| {
            drop(evidence.archived.pop_first())
        });
    }

    /// Changes consistent evidence and expects a failed check.
    #[track_caller]
    fn check(expected: &str, damage: impl FnOnce(&mut Evidence)) {
        let mut evidence = evidence();
        damage(&mut evidence);
        let findings = evidence.findings();
        assert!(
            findings
                .iter()
                .any(|finding| finding.what.contains(expected)),
            "{expected}: {findings:?}"
        );
    }

    #[test]
    fn consistent_evidence_has_no_findings() {
        assert_eq!(evidence().findings(), []);
        let counts = Counts {
            produced: 3,
            acked: 3,
            counted: 3,
            notified: 2,
            duplicates: 0,
            lost: 0,
        };
        assert_eq!(evidence().counts(), counts);
    }

    #[test]
    fn lost_or_changed_alerts_are_detected() {
        // `check` starts from the evidence of a run without failures, in which one agent has sent
        // three alerts, and the members `one` and `two` have stored them. Each case damages that
        // evidence in one way, and names a part of the expected finding.
        check("never acked", |evidence| evidence.agents[0].acked = 1);
        check("two exited", |evidence| {
            evidence.members[1].is_running = false
        });
        check("missing in the history of two", |evidence| {
            drop(evidence.members[1].alerts.pop())
        });
        check("difference between counters and history", |evidence| {
            evidence.members[0].counters["accepted"] = json!(4)
        });
        check("never sent", |evidence| {
            evidence.members[0].alerts[0]["id"] = json!("cd-1-1-2")
        });

        // An internal alert that no injected fault explains also counts as never sent.
        check("never sent", |evidence| {
            let fields = json!({"component.name": "dispatcher"});
            evidence.members[0]
                .alerts
                .push(json!({"id": "0-0-1-1", "source": "internal", "output_fields": fields}));
        });

        // An internal alert that reports a differing history counts as never sent too, because this
        // run has not corrupted the state of any member.
        check("never sent", |evidence| {
            let (fields, output) = (
                json!({"component.name": "history_replica"}),
                "stop the member that differs",
            );
            let alert = json!({"id": "0-0-1-1", "source": "internal", "output": output, "output_fields": fields});
            evidence.members[0].alerts.push(alert);
        });
        check("duplicate alerts", |evidence| {
            let alert = evidence.members[0].alerts[0].clone();
            evidence.members[0].alerts.push(alert);
        });

        // The output must end with the sequence number of its alert, which is 3 for this one.
        check("changed content", |evidence| {
            evidence.members[0].alerts[0]["output"] = json!("number=1")
        });
        check("imbalance", |evidence| {
            evidence.members[0].counters["imbalance"] = json!(1)
        });
        check("dropped by agents", |evidence| {
            evidence.members[0].counters["dropped"] = json!({ "over_quota": 1 })
        });

        // `replica` is the log index and the checksum of the state. The other member has `"sum"`.
        check("different states", |evidence| {
            evidence.members[1].replica = json!([7, "other"])
        });
        check("still pending", |evidence| {
            evidence.members[0].counters["notifications"]["pending"] = json!(1)
        });
    }

    #[test]
    fn wrong_notifications_are_detected() {
        check("missing notifications", |evidence| {
            drop(evidence.arrivals.remove(0))
        });
        check("never confirmed", |evidence| {
            evidence.arrivals[0].mode = ResponseMode::Slow
        });
        check("unexpected notifications", |evidence| {
            evidence.arrivals[0].alert_id = Some("another".to_owned())
        });
        check("summarised alerts", |evidence| {
            evidence.arrivals[1].alerts = 5
        });
        check("not marked", |evidence| {
            let again = Arrival {
                attempt: 2,
                ..evidence.arrivals[0].clone()
            };
            evidence.arrivals.push(again);
        });
    }

    #[test]
    fn violated_invariants_are_detected() {
        check("reused claim", |evidence| {
            evidence.arrivals.push(evidence.arrivals[0].clone())
        });
        check("without a claim", |evidence| {
            evidence.members[0].counters["notifications"]["attempts"] = json!(1)
        });
        check("for silenced alerts", |evidence| {
            evidence.members[1].alerts[0]["outcome"]["kind"] = json!("notified");
        });
        check("without effect", |evidence| {
            evidence.members[1].alerts[0]["outcome"]["kind"] = json!("duplicate")
        });
        check("contradiction: 3 decreased", |evidence| {
            evidence
                .observations
                .contradictions
                .push("3 decreased".to_owned());
        });
        check("observer without", |evidence| {
            evidence.observations.reads = 0
        });
        check("copied IDs", |evidence| evidence.copy.acked = 1);
    }

    #[test]
    fn minimal_form_is_permitted_only_for_a_summary_that_was_sent() {
        let add_minimal_form = |evidence: &mut Evidence| {
            let minimal = Arrival {
                id: "3ba8-2746".to_owned(),
                alert_id: Some("0-0-1-0".to_owned()),
                mode: ResponseMode::Failing,
                ..evidence.arrivals[0].clone()
            };
            evidence.arrivals.push(minimal);
        };
        check("unexpected notifications", add_minimal_form);

        let mut evidence = evidence();
        let summary = &mut evidence.arrivals[1];
        summary.id = "c457-d8b9".to_owned();
        add_minimal_form(&mut evidence);
        assert_eq!(evidence.findings(), []);
    }

    #[test]
    fn marked_duplicate_is_permitted() {
        let mut evidence = evidence();
        evidence.arrivals[0].mode = ResponseMode::Silent;
        let again = Arrival {
            attempt: 2,
            is_marked: true,
            mode: ResponseMode::Good,
            ..evidence.arrivals[0].clone()
        };
        evidence.arrivals.push(again);
        assert_eq!(evidence.findings(), []);
        assert_eq!(evidence.counts().duplicates, 1);
    }
}
