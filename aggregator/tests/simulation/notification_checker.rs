//! Finds accepted alerts that a receiver should have been notified about but wasn't.
//!
//! The expected notifications are derived from the accepted alerts, the route tree and user
//! actions, and then compared with the notifications that arrived. The check doesn't rely on the
//! state's fingerprints or counters.

use std::collections::BTreeMap;

use tiercel_alert::{Alert, Priority, Text};
use tiercel_state::{
    AlertOutcome, Content, Decision, Notification, NotificationId, Record, Silence, UnixMillis,
    UserAction,
};

use super::member::POLICY;
use super::{RECEIVER_WITH_THREADS, REPEAT_INTERVAL_MS, route};

/// The rule name used in summaries when a sender exceeds its overall rate limit.
const OTHER_RULES: &str = "other rules";

/// How long a notification covers later alerts about the same [`Subject`]. A notification group
/// repeats a finding only after its repeat interval, and a new deduplication window can open just
/// before the interval ends.
const COVERAGE_MS: u64 = REPEAT_INTERVAL_MS + POLICY.dedup_window_ms;

/// Like `COVERAGE_MS`, but for incident threads, which repeat a finding after four hours.
const THREAD_COVERAGE_MS: u64 = 4 * 3_600_000 + POLICY.dedup_window_ms;

/// Tracks user actions and delivered notifications. All timestamps come from the replicated state.
#[derive(Default)]
pub(super) struct NotificationChecker {
    /// First arrival of each notification.
    arrivals: BTreeMap<(Text, NotificationId), (UnixMillis, Content)>,
    /// User actions and their timestamps, keyed by log index.
    actions: BTreeMap<u64, (UnixMillis, UserAction)>,
}

/// The rule, command and resource that an alert is about. This is the checker's equivalent of a
/// finding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    rule: Text,
    command: String,
    resource: String,
}

struct AcceptedAlert<'a> {
    record: &'a Record,
    alert: Alert,
}

impl NotificationChecker {
    pub(super) fn record_arrival(&mut self, notification: &Notification, at: UnixMillis) {
        let key = (notification.receiver.clone(), notification.id);
        self.arrivals
            .entry(key)
            .or_insert_with(|| (at, notification.content.clone()));
    }

    pub(super) fn record_action(&mut self, log_index: u64, at: UnixMillis, action: UserAction) {
        self.actions.insert(log_index, (at, action));
    }

    /// Returns the contents of the notifications that arrived.
    pub(super) fn contents(&self) -> impl Iterator<Item = &Content> {
        self.arrivals.values().map(|(_, content)| content)
    }

    /// Describes each alert that a receiver should have been notified about but wasn't. `receivers`
    /// lists the at-least-once receivers.
    pub(super) fn find_unnotified<'a>(
        &self,
        records: impl Iterator<Item = &'a Record>,
        receivers: &[&str],
    ) -> Vec<String> {
        let mut by_subject: BTreeMap<Subject, Vec<AcceptedAlert<'_>>> = BTreeMap::new();
        for record in records {
            let alert = record.alert.decode().unwrap();
            by_subject
                .entry(Subject::from_alert(&alert))
                .or_default()
                .push(AcceptedAlert { record, alert });
        }

        // Check each alert in the context of earlier alerts with the same subject.
        let mut violations = Vec::new();
        for (subject, alerts) in &mut by_subject {
            alerts.sort_by_key(|accepted| accepted.record.number);
            for count in 1..=alerts.len() {
                let Record {
                    id,
                    received_at,
                    outcome,
                    ..
                } = alerts[count - 1].record;
                if let Err(reason) = self.check(subject, &alerts[..count], receivers) {
                    violations.push(format!(
                        "alert {id} at {received_at} about {subject:?} is {outcome:?}, but {reason}"
                    ));
                }
            }
        }

        // The summaries must also count all rate-limited alerts.
        for receiver in receivers {
            let alerts = by_subject
                .values()
                .flat_map(|alerts| first_in_each_window(alerts));
            violations.extend(self.find_uncounted(alerts, receiver));
        }
        violations
    }

    /// Checks that the outcome of the last alert is justified. `alerts` must share one subject and
    /// be in the order they were accepted.
    fn check(
        &self,
        subject: &Subject,
        alerts: &[AcceptedAlert<'_>],
        receivers: &[&str],
    ) -> Result<(), String> {
        let Some((AcceptedAlert { record, alert }, earlier)) = alerts.split_last() else {
            return Ok(());
        };
        let now = record.received_at;
        match &record.outcome {
            AlertOutcome::Silenced { by, .. } => {
                let is_silenced = self
                    .matching_silences(alert)
                    .any(|(set_at, silence)| silence.id == *by && set_at <= now);
                is_silenced
                    .then_some(())
                    .ok_or_else(|| "no user silenced it".to_owned())
            }
            AlertOutcome::Acknowledged { .. } => {
                // An acknowledgment justifies the outcome only if the incident already had an alert
                // with this subject and at least this priority.
                let is_known = |at: UnixMillis| {
                    earlier.iter().any(|known| {
                        known.record.received_at <= at
                            && known.record.incident == record.incident
                            && known.alert.priority.is_at_least(alert.priority)
                    })
                };
                self.decisions_for(subject, record)
                    .any(|(at, decision)| {
                        *decision == Decision::Acknowledge && at <= now && is_known(at)
                    })
                    .then_some(())
                    .ok_or_else(|| "no user acknowledged it".to_owned())
            }

            // The simulation never triggers these outcomes.
            AlertOutcome::Inhibited { .. } | AlertOutcome::Muted { .. } | AlertOutcome::NoRoute => {
                Err("nothing in the configuration causes this outcome".to_owned())
            }

            // Every receiver that the alert is routed to must have been notified about the subject.
            AlertOutcome::Notified { .. }
            | AlertOutcome::Duplicate { .. }
            | AlertOutcome::RateLimited => {
                let targets = route().targets(alert, now).receivers;
                let mut selected = receivers
                    .iter()
                    .filter(|name| targets.iter().any(|target| *target.receiver == ***name));
                let unnotified =
                    selected.find(|receiver| !self.is_covered(receiver, subject, alerts));
                unnotified.map_or(Ok(()), |receiver| {
                    Err(format!("no notification to {receiver} covers it"))
                })
            }
        }
    }

    /// Returns whether the last alert is covered for this receiver: a notification names its
    /// subject, a rate-limit summary counts it, or a user silenced or resolved it.
    fn is_covered(&self, receiver: &str, subject: &Subject, alerts: &[AcceptedAlert<'_>]) -> bool {
        let Some(AcceptedAlert { record, alert }) = alerts.last() else {
            return true;
        };
        let now = record.received_at;

        // Only a recent notification or summary covers the alert. The window is longer for incident
        // threads, because they repeat findings less often.
        let coverage_ms = if receiver == RECEIVER_WITH_THREADS {
            THREAD_COVERAGE_MS
        } else {
            COVERAGE_MS
        };
        let cutoff = UnixMillis(now.0 - coverage_ms);
        let arrivals = || {
            self.arrivals
                .iter()
                .filter(|((to, _), _)| **to == *receiver)
                .map(|(_, arrival)| arrival)
        };
        let is_named = arrivals()
            .any(|(at, content)| *at >= cutoff && subject.is_named_in(content, alert.priority));

        // Summaries don't count duplicates, so it's enough that a summary counts any recent
        // rate-limited alert about this subject.
        let mut rate_limited = alerts.iter().filter(|accepted| {
            accepted.record.received_at >= cutoff && accepted.is_rate_limited(receiver)
        });
        let is_counted = |accepted: &AcceptedAlert<'_>| {
            arrivals().any(|(_, content)| accepted.is_counted_in(content, alert.priority))
        };
        is_named
            || rate_limited.any(is_counted)
            || self
                .matching_silences(alert)
                .any(|(_, silence)| now < silence.ends_at)
            || self.is_resolved_for(receiver, subject, record)
    }

    /// Returns whether a user resolved the incident after the alert arrived, making a notification
    /// unnecessary. This applies only to the receiver with threads.
    fn is_resolved_for(&self, receiver: &str, subject: &Subject, record: &Record) -> bool {
        receiver == RECEIVER_WITH_THREADS
            && self.decisions_for(subject, record).any(|(at, decision)| {
                matches!(decision, Decision::Resolve(_)) && at >= record.received_at
            })
    }

    /// Returns the decisions on an alert's incident, with their timestamps. Simulated users put the
    /// intended origin in the decision's note, and a decision applies only if the note matches the
    /// alert's origin.
    fn decisions_for(
        &self,
        subject: &Subject,
        record: &Record,
    ) -> impl Iterator<Item = (UnixMillis, &Decision)> {
        self.actions.values().filter_map(move |(at, action)| {
            let UserAction::Decide {
                incidents,
                decision,
                note,
            } = action
            else {
                return None;
            };
            let matches_incident = incidents
                .iter()
                .any(|incident| Some(incident.id) == record.incident);
            (matches_incident && **note == *subject.origin()).then_some((*at, decision))
        })
    }

    /// Returns a violation for each host whose rate-limited alerts aren't all counted in the
    /// summaries sent to `receiver`.
    fn find_uncounted<'a>(
        &self,
        alerts: impl Iterator<Item = &'a AcceptedAlert<'a>>,
        receiver: &str,
    ) -> Vec<String> {
        let received = || {
            let arrivals = self.arrivals.iter();
            arrivals.filter_map(|((to, _), (_, content))| (**to == *receiver).then_some(content))
        };
        let mut uncounted: BTreeMap<&str, i64> = BTreeMap::new();

        // Count the rate-limited alerts that only a summary can cover.
        for AcceptedAlert { record, alert } in
            alerts.filter(|accepted| accepted.is_rate_limited(receiver))
        {
            let is_silenced = self
                .matching_silences(alert)
                .any(|(_, silence)| record.received_at < silence.ends_at);
            // An alert has one outcome for all receivers, so it can be marked as rate-limited even
            // though this receiver was already notified about the finding in a thread.
            let is_in_thread = receiver == RECEIVER_WITH_THREADS
                && received()
                    .any(|content| Subject::from_alert(alert).is_named_in(content, alert.priority));
            let is_resolved = self.is_resolved_for(receiver, &Subject::from_alert(alert), record);
            *uncounted.entry(&record.alert.hostname).or_default() +=
                i64::from(!is_silenced && !is_in_thread && !is_resolved);
        }

        // Subtract the alerts that the summaries count.
        for content in received() {
            if let Content::RateLimitSummary(summary) = content {
                for ((_, hostname), host_count) in &summary.hosts {
                    *uncounted.entry(hostname).or_default() -= host_count.alerts.cast_signed();
                }
            }
        }

        uncounted.retain(|_, alerts| *alerts > 0);
        let describe = |(hostname, alerts)| {
            format!("summaries for {receiver} are missing {alerts} alerts from {hostname}")
        };
        uncounted.into_iter().map(describe).collect()
    }

    /// Returns the silences that match the alert, with their creation times.
    fn matching_silences(&self, alert: &Alert) -> impl Iterator<Item = (UnixMillis, &Silence)> {
        self.actions.values().filter_map(move |(at, action)| {
            let UserAction::SetSilence(silence) = action else {
                return None;
            };
            silence
                .matchers
                .iter()
                .all(|matcher| matcher.matches(alert))
                .then_some((*at, silence))
        })
    }
}

impl Subject {
    pub(super) fn from_alert(alert: &Alert) -> Self {
        let text = |name| alert.field(name).map(ToString::to_string);
        let resource = match (text("k8s.ns.name"), text("container.name")) {
            (Some(namespace), _) => format!("{namespace}/cart"),
            (None, Some(container)) => format!("{container} on {}", alert.hostname),
            (None, None) => alert.hostname.to_string(),
        };
        Self {
            rule: alert.rule.clone(),
            command: text("proc.cmdline").unwrap(),
            resource,
        }
    }

    /// Returns the origin. In the simulation, each resource is one origin.
    pub(super) fn origin(&self) -> &str {
        &self.resource
    }

    /// Returns whether `resource` names this subject's resource. A workload's name may be followed
    /// by ` on NODE`.
    fn matches_resource(&self, resource: &str) -> bool {
        let workload = resource.split_once(" on ").map(|(name, _)| name);
        resource == self.resource
            || (self.resource.contains('/') && workload == Some(&self.resource))
    }

    /// Returns whether `content` names this subject with at least the given priority.
    fn is_named_in(&self, content: &Content, priority: Priority) -> bool {
        let has_command =
            |alert: &Alert| alert.field("proc.cmdline").unwrap().to_string() == self.command;
        match content {
            Content::Finding(finding) => {
                finding.alert.rule == self.rule
                    && self.matches_resource(&finding.resource)
                    && has_command(&finding.alert)
                    && finding.alert.priority <= priority
            }
            Content::Group(group) => group.spreads.iter().any(|spread| {
                spread.rule == self.rule
                    && spread
                        .resources
                        .keys()
                        .any(|resource| self.matches_resource(resource))
                    && spread
                        .example
                        .as_ref()
                        .is_none_or(|example| has_command(&example.alert))
                    && spread.priority <= priority
            }),
            Content::RateLimitSummary(_) => false,
        }
    }
}

/// Filters one subject's alerts, skipping any that fall in the deduplication window of an earlier
/// `Notified` or `RateLimited` alert. The skipped alerts may be duplicates for some receivers,
/// regardless of their outcome.
fn first_in_each_window<'a>(
    alerts: &'a [AcceptedAlert<'a>],
) -> impl Iterator<Item = &'a AcceptedAlert<'a>> {
    let mut reported_at: Option<UnixMillis> = None;
    alerts.iter().filter(move |AcceptedAlert { record, .. }| {
        let is_first =
            reported_at.is_none_or(|at| record.received_at.since_ms(at) >= POLICY.dedup_window_ms);
        if matches!(
            record.outcome,
            AlertOutcome::Notified { .. } | AlertOutcome::RateLimited
        ) {
            reported_at = Some(record.received_at);
        }
        is_first
    })
}

impl AcceptedAlert<'_> {
    /// Returns whether a summary for `receiver` must count this alert. Groups aren't rate-limited.
    fn is_rate_limited(&self, receiver: &str) -> bool {
        let Record { alert, outcome, .. } = self.record;
        alert
            .targets
            .iter()
            .any(|target| *target.receiver == *receiver && target.group.is_none())
            && match outcome {
                AlertOutcome::RateLimited => true,
                AlertOutcome::Notified { receivers } => {
                    receivers.iter().all(|name| **name != *receiver)
                }
                AlertOutcome::Duplicate { .. }
                | AlertOutcome::NoRoute
                | AlertOutcome::Acknowledged { .. }
                | AlertOutcome::Inhibited { .. }
                | AlertOutcome::Muted { .. }
                | AlertOutcome::Silenced { .. } => false,
            }
    }

    fn is_counted_in(&self, content: &Content, priority: Priority) -> bool {
        let Content::RateLimitSummary(summary) = content else {
            return false;
        };
        (*summary.rule == *self.alert.rule || *summary.rule == *OTHER_RULES)
            && (summary.since..=summary.until).contains(&self.record.received_at)
            && summary
                .hosts
                .keys()
                .any(|(_, hostname)| *hostname == self.alert.hostname)
            && summary.priority <= priority
    }
}
