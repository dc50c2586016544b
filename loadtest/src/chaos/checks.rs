//! The checks at the end of a chaos run. Each check reports an error count and a description, and
//! the run passes if every count is zero.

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
    /// Counters for every agent except the clone.
    pub(super) agents: Vec<Counters>,
    /// Counters for the clone, which uses a copy of another agent's spool.
    pub(super) cloned_agent: Counters,
    pub(super) observations: Observations,
    pub(super) members: Vec<Member>,
    /// Requests to the receiver, in order.
    pub(super) arrivals: Vec<Arrival>,
    /// IDs of the alerts in the archive.
    pub(super) archived: BTreeSet<String>,
    /// Whether the run corrupted a member's state. Until that member is quarantined, it stores
    /// different alerts than the others.
    pub(super) had_corrupt_state: bool,
}

/// A member's final state.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Member {
    pub(super) name: String,
    /// Whether the member is running. No fault may stop it permanently.
    pub(super) is_running: bool,
    pub(super) counters: Value,
    /// All alerts in the member's history.
    pub(super) alerts: Vec<Value>,
    /// The member's log index and state checksum.
    pub(super) replica: Value,
}

/// A failed check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Violation {
    /// Number of errors.
    pub(super) count: u64,
    pub(super) description: String,
}

/// Counts for the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Counts {
    /// Alerts sent by agents.
    pub(super) produced: u64,
    /// Alerts acked by the cluster.
    pub(super) acked: u64,
    /// Lowest accepted alert count across the members.
    pub(super) accepted: u64,
    /// Notifications received.
    pub(super) notified: u64,
    /// Duplicate deliveries.
    pub(super) duplicates: u64,
    /// Highest number of acked alerts missing from any one member's history.
    pub(super) lost: u64,
}

impl Evidence {
    /// Runs all checks and returns the failures.
    pub(super) fn violations(&self) -> Vec<Violation> {
        let mut violations = Vec::new();
        let mut report = |count: u64, description: String| {
            if count > 0 {
                violations.push(Violation { count, description });
            }
        };

        for agent in &self.agents {
            let unacked = agent.alerts - agent.acked;
            report(
                unacked,
                format!("alerts from {} never acked", agent.spool_id),
            );
        }
        for member in &self.members {
            self.check_member(member, &mut report);
        }

        let unarchived = self
            .alert_ids_through(|agent| agent.acked)
            .difference(&self.archived)
            .count() as u64;
        report(
            unarchived,
            "acked alerts missing from the archive".to_owned(),
        );

        self.check_replicas(&mut report);
        self.check_notifications(&mut report);
        self.check_summaries(&mut report);
        self.check_duplicates_are_marked(&mut report);
        self.check_claims(&mut report);
        self.check_silence(&mut report);

        // The observer read and wrote through the API while the faults were active.
        let Observations {
            reads,
            writes,
            contradictions,
        } = &self.observations;
        report(
            u64::from(*reads == 0 || *writes == 0),
            "observer without successful reads or writes".to_owned(),
        );
        for contradiction in contradictions {
            report(1, format!("contradiction: {contradiction}"));
        }

        // The clone reuses another agent's alert IDs, so it must never get an ack.
        report(
            self.cloned_agent.acked,
            "alerts with copied IDs accepted".to_owned(),
        );
        violations
    }

    /// Returns the counts for the report.
    pub(super) fn counts(&self) -> Counts {
        // Requests that share an ID are deliveries of the same notification.
        let notified = self
            .accepted_requests()
            .map(|arrival| &arrival.id)
            .collect::<BTreeSet<_>>()
            .len() as u64;

        // For each member, count the acked alerts that are missing from its history.
        let acked = self.alert_ids_through(|agent| agent.acked);
        let lost = self.members.iter().map(|member| {
            let in_history = member.alerts_by_id();
            acked
                .iter()
                .filter(|id| !in_history.contains_key(id.as_str()))
                .count() as u64
        });

        Counts {
            produced: self.agents.iter().map(|agent| agent.alerts).sum(),
            acked: acked.len() as u64,
            accepted: self
                .members
                .iter()
                .map(|member| number(&member.counters["accepted"]))
                .min()
                .unwrap_or_default(),
            notified,
            duplicates: self.accepted_requests().count() as u64 - notified,
            lost: lost.max().unwrap_or_default(),
        }
    }

    /// Checks that a member stored every acked alert exactly once and unchanged, that it has no
    /// alerts that were never sent, and that its counters are consistent.
    fn check_member(&self, member: &Member, report: &mut impl FnMut(u64, String)) {
        let name = &member.name;
        let sent = self.alert_ids_through(|agent| agent.alerts);
        let acked = self.alert_ids_through(|agent| agent.acked);
        let in_history = member.alerts_by_id();
        let counters = &member.counters;
        let accepted = number(&counters["accepted"]);

        report(u64::from(!member.is_running), format!("{name} exited"));
        report(
            accepted.abs_diff(in_history.len() as u64),
            format!("difference between counters and history on {name}"),
        );
        report(
            // Each member cross-checks its own counters and reports any discrepancy as `imbalance`.
            number(&counters["imbalance"]),
            format!("counter imbalance on {name}"),
        );
        report(
            sum(&counters["dropped"]),
            format!("alerts dropped by agents according to {name}"),
        );

        let missing = acked
            .iter()
            .filter(|id| !in_history.contains_key(id.as_str()))
            .count() as u64;
        report(
            missing,
            format!("acked alerts missing from the history on {name}"),
        );

        // The cluster raises internal alerts about the injected faults. All other alerts must come
        // from the agents.
        let agent_alerts = || {
            in_history
                .iter()
                .filter(|(_, alert)| !self.is_expected_internal_alert(alert))
        };
        let never_sent = agent_alerts()
            .filter(|(id, _)| !sent.contains(**id))
            .count() as u64;
        report(
            never_sent,
            format!("alerts stored on {name} but never sent"),
        );

        let duplicates = member.alerts.len() as u64 - in_history.len() as u64;
        report(duplicates, format!("duplicate alerts stored on {name}"));
        let changed = agent_alerts()
            .filter(|(id, alert)| !is_unchanged(id, alert))
            .count() as u64;
        report(
            changed,
            format!("alerts stored on {name} with changed content"),
        );
    }

    /// Returns whether this is an internal alert about a component that the injected faults are
    /// expected to break.
    fn is_expected_internal_alert(&self, alert: &Value) -> bool {
        let reports_divergence = alert["output"]
            .as_str()
            .is_some_and(|output| output.contains("member that differs"));
        let is_expected = |check: &Value| match check.as_str() {
            Some("receiver/hook" | "history") => true,
            Some("history_replica") => self.had_corrupt_state || !reports_divergence,
            Some(_) | None => false,
        };
        let checks = alert["output_fields"]["component.checks"].as_array();
        alert["source"] == "internal" && checks.is_some_and(|checks| checks.iter().all(is_expected))
    }

    fn check_replicas(&self, report: &mut impl FnMut(u64, String)) {
        let states: BTreeSet<String> = self
            .members
            .iter()
            .map(|member| member.replica.to_string())
            .collect();
        report(
            (states.len() as u64).saturating_sub(1),
            format!("different states: {states:?}"),
        );
    }

    /// Checks that every expected notification was either delivered or counted as failed, and that
    /// no others arrived.
    fn check_notifications(&self, report: &mut impl FnMut(u64, String)) {
        let Some(member) = self.members.first() else {
            return;
        };
        let notifications = &member.counters["notifications"];
        let failed = sum(&notifications["failed"]);
        report(
            number(&notifications["pending"]),
            "notifications still pending".to_owned(),
        );

        // The receiver confirms requests only in `Healthy` mode. In most other modes it accepts the
        // request, but the cluster sees a failure.
        let confirmed: BTreeSet<_> = self
            .arrivals
            .iter()
            .filter(|arrival| arrival.mode == ResponseMode::Healthy)
            .map(|arrival| &arrival.id)
            .collect();
        let unconfirmed =
            number(&notifications["delivered"]).saturating_sub(confirmed.len() as u64);
        report(
            unconfirmed,
            "notifications counted as delivered but never confirmed".to_owned(),
        );

        let expected: BTreeSet<&str> = member.alert_ids_with_outcome("notified").collect();
        let received: BTreeSet<&str> = self
            .accepted_requests()
            .filter(|arrival| !self.is_minimal_summary(arrival))
            .filter_map(|arrival| arrival.alert_id.as_deref())
            .collect();
        // A notification may be missing only if its delivery was counted as failed.
        let missing = (expected.difference(&received).count() as u64).saturating_sub(failed);
        report(missing, "missing notifications".to_owned());
        report(
            received.difference(&expected).count() as u64,
            "unexpected notifications".to_owned(),
        );
    }

    /// Returns whether `arrival` is the minimal version of a rate-limit summary. The cluster falls
    /// back to a minimal notification when the receiver returns errors for the full one. The
    /// minimal version has a placeholder alert ID, and its notification ID is the bitwise
    /// complement of the summary's.
    fn is_minimal_summary(&self, arrival: &Arrival) -> bool {
        let invert = |character: char| {
            let digit = character.to_digit(16);
            let inverted = digit.and_then(|digit| char::from_digit(15 - digit, 16));
            inverted.unwrap_or(character)
        };
        let summary_id: String = arrival.id.chars().map(invert).collect();

        let mut summaries = self
            .arrivals
            .iter()
            .filter(|other| other.alert_id.is_none());
        summaries.any(|summary| summary.id == summary_id)
    }

    /// Checks that the alert counts in the rate-limit summaries add up to the number of alerts that
    /// hit the rate limit or a full outbox. The check is skipped if any notification failed.
    fn check_summaries(&self, report: &mut impl FnMut(u64, String)) {
        let Some(member) = self.members.first() else {
            return;
        };

        // A summary can grow until it is delivered, so use only its last attempt.
        let mut last_attempts: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for summary in self
            .accepted_requests()
            .filter(|arrival| arrival.alert_id.is_none())
        {
            let last = last_attempts.entry(&summary.id).or_default();
            *last = (summary.attempt, summary.alerts).max(*last);
        }
        let summarized: u64 = last_attempts.values().map(|(_, alerts)| alerts).sum();

        let failed = sum(&member.counters["notifications"]["failed"]);
        let routed = &member.counters["routed"];
        let rate_limited = number(&routed["rate_limited"]) + number(&routed["outbox_full"]);
        if failed == 0 {
            report(
                rate_limited.abs_diff(summarized),
                "difference between rate-limited and summarized alerts".to_owned(),
            );
        }
    }

    /// Checks that redeliveries are marked as possible duplicates: each notification may arrive
    /// unmarked at most once. Order is ignored because a delayed first attempt can arrive after the
    /// retry.
    fn check_duplicates_are_marked(&self, report: &mut impl FnMut(u64, String)) {
        if self.members.is_empty() {
            return;
        }
        let mut unmarked: BTreeMap<&str, u64> = BTreeMap::new();
        for arrival in self
            .accepted_requests()
            .filter(|arrival| !arrival.is_marked)
        {
            *unmarked.entry(&arrival.id).or_default() += 1;
        }
        let unmarked = unmarked.values().map(|count| count - 1).sum();
        report(
            unmarked,
            "repeated deliveries not marked as possible duplicates".to_owned(),
        );
    }

    /// Checks that every request to the receiver has its own claim, which is the record of a
    /// delivery attempt in the Raft log.
    fn check_claims(&self, report: &mut impl FnMut(u64, String)) {
        let Some(member) = self.members.first() else {
            return;
        };
        let claims: BTreeSet<_> = self
            .arrivals
            .iter()
            .map(|arrival| (&arrival.id, arrival.attempt))
            .collect();
        let repeated = self.arrivals.len() - claims.len();
        report(repeated as u64, "requests with a reused claim".to_owned());
        let claimed = number(&member.counters["notifications"]["attempts"]);
        report(
            (claims.len() as u64).saturating_sub(claimed),
            "requests without a claim".to_owned(),
        );
    }

    /// Checks that the silenced rule triggered no notifications. The silence was added before the
    /// first alert.
    fn check_silence(&self, report: &mut impl FnMut(u64, String)) {
        for member in &self.members {
            let name = &member.name;
            let notified = member.count_silenced_rule_alerts("notified")
                + member.count_silenced_rule_alerts("rate_limited");
            report(
                notified,
                format!("notifications for silenced alerts according to {name}"),
            );
            report(
                u64::from(member.count_silenced_rule_alerts("silenced") == 0),
                format!("ineffective silence according to {name}"),
            );
        }
    }

    /// Returns the requests that the receiver accepted, even if it didn't confirm them.
    fn accepted_requests(&self) -> impl Iterator<Item = &Arrival> {
        self.arrivals
            .iter()
            .filter(|arrival| arrival.mode != ResponseMode::Busy)
    }

    /// Returns every agent's alert IDs, from sequence 1 through `last(agent)`.
    fn alert_ids_through(&self, last: impl Fn(&Counters) -> u64) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        for agent in &self.agents {
            let spool = agent
                .spool_id
                .parse()
                .expect("agents report valid spool IDs");
            ids.extend((1..=last(agent)).map(|sequence| alert_id(spool, sequence)));
        }
        ids
    }
}

impl Member {
    fn alerts_by_id(&self) -> BTreeMap<&str, &Value> {
        self.alerts
            .iter()
            .filter_map(|alert| Some((alert["id"].as_str()?, alert)))
            .collect()
    }

    /// Counts the silenced rule's alerts with the given outcome.
    fn count_silenced_rule_alerts(&self, outcome: &str) -> u64 {
        self.alerts
            .iter()
            .filter(|alert| alert["rule"] == SILENCED_RULE && alert["outcome"]["kind"] == outcome)
            .count() as u64
    }

    fn alert_ids_with_outcome(&self, kind: &str) -> impl Iterator<Item = &str> {
        self.alerts
            .iter()
            .filter(move |alert| alert["outcome"]["kind"] == kind)
            .filter_map(|alert| alert["id"].as_str())
    }
}

/// Builds an alert ID for a simulated agent, which uses a single generation and lane.
fn alert_id(spool: SpoolId, sequence: u64) -> String {
    let id = AlertId {
        spool,
        generation: Generation(1),
        lane: Lane::Important,
        sequence: Sequence(sequence),
    };
    id.to_string()
}

/// Returns whether the alert's output still ends with the sequence number that the agent put there.
fn is_unchanged(id: &str, alert: &Value) -> bool {
    let parts = alert["output"]
        .as_str()
        .and_then(|output| output.rsplit_once("number="));
    parts.is_some_and(|(_, number)| {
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

    /// Returns evidence from a passing run. Two members have the same three alerts: one notified,
    /// one rate limited and reported in a summary, and one silenced.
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
            // Log index and state checksum.
            replica: json!([7, "sum"]),
        };
        let arrival = |id: &str, alert_id: Option<String>| Arrival {
            id: id.to_owned(),
            attempt: 1,
            is_marked: false,
            mode: ResponseMode::Healthy,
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

        // The clone must never get an ack.
        let cloned_agent = Counters {
            acked: 0,
            ..agent.clone()
        };
        let observations = Observations {
            reads: 5,
            writes: 1,
            contradictions: Vec::new(),
        };
        let members = vec![member("one"), member("two")];
        let archived = members[0]
            .alerts_by_id()
            .into_keys()
            .map(str::to_owned)
            .collect();
        Evidence {
            agents: vec![agent],
            cloned_agent,
            observations,
            members,
            arrivals,
            archived,
            had_corrupt_state: false,
        }
    }

    #[test]
    fn unarchived_alert_is_detected() {
        assert_violation("missing from the archive", |evidence| {
            drop(evidence.archived.pop_first())
        });
    }

    /// Mutates passing evidence and asserts that the expected check fails.
    #[track_caller]
    fn assert_violation(expected: &str, mutate: impl FnOnce(&mut Evidence)) {
        let mut evidence = evidence();
        mutate(&mut evidence);
        let violations = evidence.violations();
        assert!(
            violations
                .iter()
                .any(|violation| violation.description.contains(expected)),
            "{expected}: {violations:?}"
        );
    }

    #[test]
    fn consistent_evidence_has_no_violations() {
        assert_eq!(evidence().violations(), []);
        let counts = Counts {
            produced: 3,
            acked: 3,
            accepted: 3,
            notified: 2,
            duplicates: 0,
            lost: 0,
        };
        assert_eq!(evidence().counts(), counts);
    }

    #[test]
    fn lost_or_changed_alerts_are_detected() {
        assert_violation("never acked", |evidence| evidence.agents[0].acked = 1);
        assert_violation("two exited", |evidence| {
            evidence.members[1].is_running = false
        });
        assert_violation("missing from the history on two", |evidence| {
            drop(evidence.members[1].alerts.pop())
        });
        assert_violation("difference between counters and history", |evidence| {
            evidence.members[0].counters["accepted"] = json!(4)
        });
        assert_violation("never sent", |evidence| {
            evidence.members[0].alerts[0]["id"] = json!("cd-1-1-2")
        });

        // An internal alert that no injected fault explains also counts as never sent.
        assert_violation("never sent", |evidence| {
            let fields = json!({"component.checks": ["dispatcher"]});
            evidence.members[0]
                .alerts
                .push(json!({"id": "0-0-1-1", "source": "internal", "output_fields": fields}));
        });

        // An internal alert about a diverged history is unexpected too, because this run didn't
        // corrupt any member's state.
        assert_violation("never sent", |evidence| {
            let (fields, output) = (
                json!({"component.checks": ["history_replica"]}),
                "stop the member that differs",
            );
            let alert = json!({"id": "0-0-1-1", "source": "internal", "output": output, "output_fields": fields});
            evidence.members[0].alerts.push(alert);
        });
        assert_violation("duplicate alerts", |evidence| {
            let alert = evidence.members[0].alerts[0].clone();
            evidence.members[0].alerts.push(alert);
        });

        // The output must end with the alert's sequence number, 3.
        assert_violation("changed content", |evidence| {
            evidence.members[0].alerts[0]["output"] = json!("number=1")
        });
        assert_violation("imbalance", |evidence| {
            evidence.members[0].counters["imbalance"] = json!(1)
        });
        assert_violation("dropped by agents", |evidence| {
            evidence.members[0].counters["dropped"] = json!({ "over_quota": 1 })
        });

        // Same log index, different checksum.
        assert_violation("different states", |evidence| {
            evidence.members[1].replica = json!([7, "other"])
        });
        assert_violation("still pending", |evidence| {
            evidence.members[0].counters["notifications"]["pending"] = json!(1)
        });
    }

    #[test]
    fn wrong_notifications_are_detected() {
        assert_violation("missing notifications", |evidence| {
            drop(evidence.arrivals.remove(0))
        });
        assert_violation("never confirmed", |evidence| {
            evidence.arrivals[0].mode = ResponseMode::Slow
        });
        assert_violation("unexpected notifications", |evidence| {
            evidence.arrivals[0].alert_id = Some("another".to_owned())
        });
        assert_violation("summarized alerts", |evidence| {
            evidence.arrivals[1].alerts = 5
        });
        assert_violation("not marked", |evidence| {
            let retry = Arrival {
                attempt: 2,
                ..evidence.arrivals[0].clone()
            };
            evidence.arrivals.push(retry);
        });
    }

    #[test]
    fn violated_invariants_are_detected() {
        assert_violation("reused claim", |evidence| {
            evidence.arrivals.push(evidence.arrivals[0].clone())
        });
        assert_violation("without a claim", |evidence| {
            evidence.members[0].counters["notifications"]["attempts"] = json!(1)
        });
        assert_violation("for silenced alerts", |evidence| {
            evidence.members[1].alerts[0]["outcome"]["kind"] = json!("notified");
        });
        assert_violation("ineffective silence", |evidence| {
            evidence.members[1].alerts[0]["outcome"]["kind"] = json!("duplicate")
        });
        assert_violation("contradiction: 3 decreased", |evidence| {
            evidence
                .observations
                .contradictions
                .push("3 decreased".to_owned());
        });
        assert_violation("observer without", |evidence| {
            evidence.observations.reads = 0
        });
        assert_violation("copied IDs", |evidence| evidence.cloned_agent.acked = 1);
    }

    #[test]
    fn minimal_notification_requires_matching_summary() {
        let add_minimal_notification = |evidence: &mut Evidence| {
            let minimal = Arrival {
                id: "3ba8-2746".to_owned(),
                alert_id: Some("0-0-1-0".to_owned()),
                mode: ResponseMode::Failing,
                ..evidence.arrivals[0].clone()
            };
            evidence.arrivals.push(minimal);
        };
        assert_violation("unexpected notifications", add_minimal_notification);

        let mut evidence = evidence();
        let summary = &mut evidence.arrivals[1];
        summary.id = "c457-d8b9".to_owned();
        add_minimal_notification(&mut evidence);
        assert_eq!(evidence.violations(), []);
    }

    #[test]
    fn marked_duplicate_is_allowed() {
        let mut evidence = evidence();
        evidence.arrivals[0].mode = ResponseMode::Silent;
        let retry = Arrival {
            attempt: 2,
            is_marked: true,
            mode: ResponseMode::Healthy,
            ..evidence.arrivals[0].clone()
        };
        evidence.arrivals.push(retry);
        assert_eq!(evidence.violations(), []);
        assert_eq!(evidence.counts().duplicates, 1);
    }
}
