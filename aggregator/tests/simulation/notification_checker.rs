//! Finds accepted alerts that a receiver should have been notified about, but was not.
//!
//! What a receiver must know follows from the accepted alerts, the route tree and the actions of
//! people. What it knows is the content of the notifications that arrived. Fingerprints and
//! counters of the state are not used.

use std::collections::BTreeMap;

use tiercel_alert::{Alert, Priority, Text};
use tiercel_state::{
    AlertOutcome, Content, Decision, Notification, NotificationId, Record, Silence, UnixMillis,
    UserAction,
};

use super::node::POLICY;
use super::{RECEIVER_WITH_THREADS, REPEAT_INTERVAL_MS, route};

/// Rule name of summaries for senders that exceed their limit for all rules.
const OTHER_RULES: &str = "other rules";

/// How long a notification covers later alerts about the same subject. A group repeats a finding
/// only after its repeat interval, and a new deduplication window can open just before.
const KNOWN_MS: u64 = REPEAT_INTERVAL_MS + POLICY.dedup_window_ms;

/// Like `KNOWN_MS`, for a receiver with incidents: a thread repeats a finding after four hours.
const THREAD_KNOWN_MS: u64 = 4 * 3_600_000 + POLICY.dedup_window_ms;

/// What people did, and what receivers were notified about. All times are those of the replicated
/// state.
#[derive(Default)]
pub(super) struct NotificationChecker {
    /// First arrival of each notification.
    arrivals: BTreeMap<(Text, NotificationId), (UnixMillis, Content)>,
    /// The actions of people with their times, by log index.
    actions: BTreeMap<u64, (UnixMillis, UserAction)>,
}

/// What an alert is about: a rule, a command and a resource. Each subject needs its own
/// investigation.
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

    /// Returns the notifications that arrived.
    pub(super) fn contents(&self) -> impl Iterator<Item = &Content> {
        self.arrivals.values().map(|(_, content)| content)
    }

    /// Returns a description of each alert that a receiver should know about and does not.
    /// `receivers` are those that get every notification at least once.
    pub(super) fn find_unnotified<'a>(
        &self,
        records: impl Iterator<Item = &'a Record>,
        receivers: &[&str],
    ) -> Vec<String> {
        let mut by_subject: BTreeMap<Subject, Vec<AcceptedAlert<'_>>> = BTreeMap::new();
        for record in records {
            let alert = record.alert.decode().unwrap();
            by_subject
                .entry(Subject::of(&alert))
                .or_default()
                .push(AcceptedAlert { record, alert });
        }

        // A subject is a rule, a command and a resource. Each alert is checked together with the
        // earlier alerts of its subject.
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
                .flat_map(|alerts| first_of_windows(alerts));
            violations.extend(self.find_uncounted(alerts, receiver));
        }
        violations
    }

    /// Checks that the outcome of the last of these alerts is justified, or returns why it is not.
    /// The alerts are those of one subject, in the order in which they were accepted. `receivers`
    /// are those that get every notification at least once.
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
                    .silences_of(alert)
                    .any(|(set_at, silence)| silence.id == *by && set_at <= now);
                is_silenced
                    .then_some(())
                    .ok_or_else(|| "no person silenced it".to_owned())
            }
            AlertOutcome::Acknowledged { .. } => {
                // An acknowledgement justifies the outcome only if the incident already had an
                // alert of this subject when it was acknowledged, with at least this alert's
                // priority.
                let is_known = |at: UnixMillis| {
                    earlier.iter().any(|known| {
                        known.record.received_at <= at
                            && known.record.incident == record.incident
                            && known.alert.priority.is_at_least(alert.priority)
                    })
                };
                self.decisions_about(subject, record)
                    .any(|(at, decision)| {
                        *decision == Decision::Acknowledge && at <= now && is_known(at)
                    })
                    .then_some(())
                    .ok_or_else(|| "no person acknowledged it".to_owned())
            }

            // Nothing that the simulation configures or does can cause these outcomes.
            AlertOutcome::Inhibited { .. } | AlertOutcome::Muted { .. } | AlertOutcome::NoRoute => {
                Err("no rule says so".to_owned())
            }

            // Each of `receivers` to which the routes lead must have learnt about the subject.
            AlertOutcome::Notified { .. }
            | AlertOutcome::Duplicate { .. }
            | AlertOutcome::RateLimited => {
                let targets = route().targets(alert, now).receivers;
                let mut selected = receivers
                    .iter()
                    .filter(|name| targets.iter().any(|it| *it.receiver == ***name));
                let unnotified =
                    selected.find(|receiver| !self.is_notified(receiver, subject, alerts));
                unnotified.map_or(Ok(()), |receiver| {
                    Err(format!("no notification to {receiver} covers it"))
                })
            }
        }
    }

    /// Returns whether the last of `alerts` is covered for this receiver: a notification names its
    /// subject, a rate-limit summary counts it, or a person silenced or resolved it.
    fn is_notified(&self, receiver: &str, subject: &Subject, alerts: &[AcceptedAlert<'_>]) -> bool {
        let Some(AcceptedAlert { record, alert }) = alerts.last() else {
            return true;
        };
        let now = record.received_at;

        // A notification or a summary covers the alert only if it is recent enough.
        // The receiver with threads for incidents gets a finding repeated less often.
        let covers_ms = if receiver == RECEIVER_WITH_THREADS {
            THREAD_KNOWN_MS
        } else {
            KNOWN_MS
        };
        let known_since = UnixMillis(now.0 - covers_ms);
        let arrivals = || {
            self.arrivals
                .iter()
                .filter(|((to, _), _)| **to == *receiver)
                .map(|(_, arrival)| arrival)
        };
        let is_named = arrivals()
            .any(|(at, content)| *at >= known_since && subject.is_in(content, alert.priority));

        // Summaries do not count duplicates, so any recent rate-limited alert of this subject will
        // do.
        let mut rate_limited = alerts
            .iter()
            .filter(|it| it.record.received_at >= known_since && it.is_rate_limited(receiver));
        let is_counted = |it: &AcceptedAlert<'_>| {
            arrivals().any(|(_, content)| it.is_counted_in(content, alert.priority))
        };
        is_named
            || rate_limited.any(is_counted)
            || self
                .silences_of(alert)
                .any(|(_, silence)| now < silence.ends_at)
            || self.is_resolved_for(receiver, subject, record)
    }

    /// Returns whether a person resolved the incident after the alert arrived, so that no
    /// notification is needed. This applies only to the receiver with threads.
    fn is_resolved_for(&self, receiver: &str, subject: &Subject, record: &Record) -> bool {
        receiver == RECEIVER_WITH_THREADS
            && self.decisions_about(subject, record).any(|(at, decision)| {
                matches!(decision, Decision::Resolve(_)) && at >= record.received_at
            })
    }

    /// Returns the decisions about the incident of an alert, with their times. Simulated people
    /// write the origin that they mean into the note of a decision. A decision counts only if its
    /// note names the origin of the alert.
    fn decisions_about(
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
            let is_about_it = incidents.iter().any(|it| Some(it.id) == record.incident);
            (is_about_it && **note == *subject.origin()).then_some((*at, decision))
        })
    }

    /// Returns a violation for each host whose rate-limited alerts are not all counted in the
    /// summaries that `receiver` has got.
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

        // Add up the rate-limited alerts that the receiver has no other way to know about.
        for AcceptedAlert { record, alert } in alerts.filter(|it| it.is_rate_limited(receiver)) {
            let is_silenced = self
                .silences_of(alert)
                .any(|(_, silence)| record.received_at < silence.ends_at);
            // An alert has one outcome for all receivers. So it can be rate-limited although this
            // receiver has the finding in a thread.
            let is_in_thread = receiver == RECEIVER_WITH_THREADS
                && received().any(|content| Subject::of(alert).is_in(content, alert.priority));
            let is_resolved = self.is_resolved_for(receiver, &Subject::of(alert), record);
            *uncounted.entry(&record.alert.hostname).or_default() +=
                i64::from(!is_silenced && !is_in_thread && !is_resolved);
        }

        // Subtract the alerts that the summaries count.
        for content in received() {
            if let Content::RateLimitSummary(summary) = content {
                for ((_, hostname), counted) in &summary.hosts {
                    *uncounted.entry(hostname).or_default() -= counted.alerts.cast_signed();
                }
            }
        }

        uncounted.retain(|_, alerts| *alerts > 0);
        let describe = |(hostname, alerts)| {
            format!("no summary for {receiver} counts {alerts} alerts of {hostname}")
        };
        uncounted.into_iter().map(describe).collect()
    }

    /// Returns the silences that match the alert, each with the time of its creation.
    fn silences_of(&self, alert: &Alert) -> impl Iterator<Item = (UnixMillis, &Silence)> {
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
    pub(super) fn of(alert: &Alert) -> Self {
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

    /// Returns whether a notification names the resource, perhaps with a further node of its workload.
    fn is_named_by(&self, resource: &str) -> bool {
        let workload = resource.split_once(" on ").map(|(name, _)| name);
        resource == self.resource
            || (self.resource.contains('/') && workload == Some(&self.resource))
    }

    /// Whether the content names the subject, with at least this priority.
    fn is_in(&self, content: &Content, priority: Priority) -> bool {
        let has_command =
            |alert: &Alert| alert.field("proc.cmdline").unwrap().to_string() == self.command;
        match content {
            Content::Finding(finding) => {
                finding.alert.rule == self.rule
                    && self.is_named_by(&finding.resource)
                    && has_command(&finding.alert)
                    && finding.alert.priority <= priority
            }
            Content::Group(group) => group.spreads.iter().any(|spread| {
                spread.rule == self.rule
                    && spread
                        .resources
                        .keys()
                        .any(|resource| self.is_named_by(resource))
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

/// Returns the alerts of one subject without those that follow a reported one within the
/// deduplication window. These may be duplicates for some receivers, whatever their outcome is.
fn first_of_windows<'a>(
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
    /// Whether a summary must count the alert for the receiver. Groups are not rate-limited.
    fn is_rate_limited(&self, receiver: &str) -> bool {
        let Record { alert, outcome, .. } = self.record;
        alert
            .targets
            .iter()
            .any(|target| *target.receiver == *receiver && target.group.is_none())
            && match outcome {
                AlertOutcome::RateLimited => true,
                AlertOutcome::Notified { receivers } => {
                    receivers.iter().all(|it| **it != *receiver)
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
