//! Decides the outcome of each accepted alert: which receivers are notified, when, and in which
//! notification.

use std::sync::Arc;

use tiercel_alert::{Fingerprint, Priority, Text};
use tiercel_proto::{AlertId, Sequence};
use uuid::Uuid;

use crate::delivery::groups::{Group, GroupContent, GroupResult};
use crate::delivery::outbox::PendingContent;
use crate::policy::OTHER_RULES;
use crate::suppress::deduplication::Occurrence;
use crate::suppress::spreads;
use crate::triage::incidents::Placement;
use crate::{
    AlertOutcome, Effect, Grouping, IncidentLabels, PendingFinding, Policy, RateLimitSummary,
    Record, SenderKind, State, StoredAlert, Target, UnixMillis, direct_id,
};

/// How long the samples of a rate-limit summary are kept: it is retried for a day.
const SAMPLES_KEPT_MS: u64 = 48 * 3_600_000;
/// Limits for those samples. Beyond them, a summary has only counts.
const SAMPLES_MAX: usize = 1_000;
const SAMPLE_BYTES_MAX: usize = 16 << 10;

impl State {
    /// Decides whether a new alert is suppressed, a duplicate or notified, and emits its record for
    /// the history.
    pub(super) fn take_alert(
        &mut self,
        id: AlertId,
        mut alert: StoredAlert,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        // Only the history needs the processes, so the copies in the state are made without them.
        let processes = std::mem::take(&mut alert.processes);
        self.counters.accepted += 1;
        self.counters.inhibition_sources_evicted +=
            self.inhibition_sources.record(id, &alert, self.now);

        let suppressed = self.suppressed_by(&alert);
        // `record` is the incident, or the candidate for one, that the alert is added to.
        let record = alert
            .incident
            .take()
            .and_then(|labels| self.add_to_record(id, &alert, labels, suppressed.as_ref()));

        // `seen` is the number of alerts of the finding in its deduplication window so far.
        let (outcome, seen) = match suppressed {
            // A suppressed alert opens no deduplication window, so it does not suppress later
            // alerts.
            Some(outcome) => (outcome, 1),
            None => self.deduplicate_and_notify(id, &alert, record.as_ref(), policy, effects),
        };

        // The person who has acknowledged a finding must learn that it has reached another host or
        // pod.
        if matches!(outcome, AlertOutcome::Acknowledged { .. })
            && record.as_ref().is_some_and(|it| it.is_new_place)
        {
            let is_further_node = false;
            self.gather_further_place(id, &alert, record.as_ref(), is_further_node);
        }

        // Count the alert in the list of findings that people triage.
        let is_silenced_on_some_hosts =
            matches!(outcome, AlertOutcome::Silenced { by, .. } if self.is_for_some_hosts(by));
        self.counters.tracked_findings_evicted +=
            self.tracked_findings
                .count(id, &alert, &outcome, is_silenced_on_some_hosts, self.now);

        let number = self.counters.accepted;
        alert.processes = processes;
        let incident = record.map(|record| record.id);
        effects.push(Effect::Record(Record {
            id,
            number,
            received_at: self.now,
            alert,
            outcome,
            seen,
            incident,
        }));
    }

    pub(super) fn is_for_some_hosts(&self, silence: Uuid) -> bool {
        self.silences
            .get(silence)
            .is_some_and(|it| !it.matchers.include_all_hosts())
    }

    fn add_to_record(
        &mut self,
        id: AlertId,
        alert: &StoredAlert,
        labels: Arc<IncidentLabels>,
        suppressed: Option<&AlertOutcome>,
    ) -> Option<Placement> {
        if self.incidents.is_full() {
            self.counters.incidents_evicted +=
                self.incidents.expire(self.now, &self.tracked_findings);
        }
        let is_harmless = matches!(
            suppressed,
            Some(AlertOutcome::Silenced { .. } | AlertOutcome::Expected { .. })
        );
        let counts = alert.priority <= Priority::Notice && !is_harmless;
        self.incidents.add(
            (id, alert),
            labels,
            counts,
            self.now,
            &mut self.counters.incidents,
        )
    }

    /// Returns the silence, decision, inhibition or time interval that suppresses the alert.
    fn suppressed_by(&mut self, alert: &StoredAlert) -> Option<AlertOutcome> {
        if let Some(silence) = self.silences.suppress(alert, self.now) {
            self.counters.silenced += 1;
            return Some(AlertOutcome::Silenced {
                by: silence.id,
                author: silence.author.clone(),
            });
        }
        if let Some(outcome) = self.tracked_findings.suppress(alert, self.now) {
            let is_expected = matches!(outcome, AlertOutcome::Expected { .. });
            *if is_expected {
                &mut self.counters.expected
            } else {
                &mut self.counters.acknowledged
            } += 1;
            return Some(outcome);
        }
        if let Some(by) = self.inhibition_sources.source_of(alert, self.now) {
            self.counters.inhibited += 1;
            return Some(AlertOutcome::Inhibited { by });
        }
        let by = alert.muted_by.clone()?;
        self.counters.muted += 1;
        Some(AlertOutcome::Muted { by })
    }

    /// Deduplicates an alert that nothing suppresses, and notifies the receivers for which it is
    /// new. Returns the outcome, and how often the finding was seen in its deduplication window.
    /// `record` is the incident of the alert, and says whether it has reached a new host or pod.
    fn deduplicate_and_notify(
        &mut self,
        id: AlertId,
        alert: &StoredAlert,
        record: Option<&Placement>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> (AlertOutcome, u64) {
        let (occurrence, evicted) =
            self.findings
                .count(id, alert, self.now, policy.dedup_window_ms);
        self.counters.findings_evicted += evicted;

        // `suppressed` is the number of duplicates in the previous window, which were only counted.
        let (suppressed, seen, targets) = match occurrence {
            Occurrence::First { suppressed } => (suppressed, 1, alert.targets.clone()),
            Occurrence::Duplicate {
                of,
                seen,
                new_receivers,
            } if new_receivers.is_empty() => {
                self.counters.duplicates += 1;
                let is_further_node = self.is_from_further_node(id, of, alert);
                if is_further_node || record.is_some_and(|record| record.is_new_place) {
                    self.gather_further_place(id, alert, record, is_further_node);
                }
                return (AlertOutcome::Duplicate { of }, seen);
            }

            // A duplicate still goes to the receivers that have not been notified in this window.
            Occurrence::Duplicate {
                seen,
                new_receivers,
                ..
            } => (0, seen, new_receivers.into()),
        };

        let alert = StoredAlert {
            targets,
            ..alert.clone()
        };
        let finding = PendingFinding {
            alert_id: id,
            received_at: self.now,
            suppressed,
            alert,
        };
        (self.notify(&finding, record, policy, effects), seen)
    }

    /// Whether a duplicate comes from another node than the `first` alert of its finding.
    ///
    /// The replicas of a workload share one finding, but any agent can claim any pod. So a
    /// compromised agent could forge the first alert to hide a real one on another node.
    fn is_from_further_node(&self, id: AlertId, first: AlertId, alert: &StoredAlert) -> bool {
        id.spool != first.spool
            && alert.sender.kind == SenderKind::Agent
            && self
                .producers
                .owner(first.spool)
                .is_some_and(|owner| *owner != alert.sender.name)
    }

    /// Reports a duplicate that comes from another node or pod. It becomes a reply in the thread of
    /// its incident. Without a thread, it is reported only if it comes from another node.
    fn gather_further_place(
        &mut self,
        id: AlertId,
        alert: &StoredAlert,
        record: Option<&Placement>,
        is_further_node: bool,
    ) {
        // An agent is identified by its certificate. Other senders only have the host name.
        let node = if alert.sender.kind == SenderKind::Agent {
            &alert.sender.name
        } else {
            &alert.hostname
        };
        for Target { receiver, .. } in alert.targets.iter() {
            let (grouping, resource) = match self.reply_group(receiver, alert, record) {
                // Do not add the node to the resource: in a waiting reply, this alert may replace
                // an alert of the same finding from another node.
                Some(replies) => (replies, alert.resource.clone()),
                None if is_further_node => (
                    spreads::further_node(receiver, alert),
                    format!("{} on {node}", alert.resource).into(),
                ),
                None => continue,
            };
            let alert = StoredAlert {
                resource,
                ..alert.clone()
            };
            let finding = PendingFinding {
                alert_id: id,
                received_at: self.now,
                suppressed: 0,
                alert,
            };
            if self.groups.gather(receiver, &grouping, finding, self.now) == GroupResult::Taken {
                self.counters.routed += 1;
                self.counters.routed_grouped += 1;
            }
        }
    }

    /// Removes the finding from all deduplication windows and groups: its next alert triggers a
    /// notification.
    pub(super) fn reset_notified(&mut self, fingerprint: Fingerprint) {
        self.findings.reset(fingerprint);
        self.groups.reset(fingerprint);
    }

    /// Adds a finding to the groups of its receivers, and enqueues notifications for receivers
    /// without a group. Findings that spread to further resources or continue a thread always have
    /// a group. `record` is the incident of the alert. The `routed` counters count pairs of alert
    /// and receiver.
    fn notify(
        &mut self,
        finding: &PendingFinding,
        record: Option<&Placement>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> AlertOutcome {
        let alert = &finding.alert;
        if alert.targets.is_empty() {
            self.counters.no_route += 1;
            return AlertOutcome::NoRoute;
        }
        self.counters.routed += alert.targets.len() as u64;

        let mut notified: Vec<Text> = Vec::new();

        // The receivers that get the finding in a notification of its own.
        let mut alone = Vec::new();

        // The earlier alert with which a group has already reported the finding.
        let mut known_in = None;
        let window_end = self.now.plus_ms(policy.dedup_window_ms);
        for target in alert.targets.iter() {
            if target.already_notified {
                self.counters.routed_without_quorum += 1;
                notified.push(target.receiver.clone());
                continue;
            }
            let Some(grouping) = self.choose_group(target, alert, record, window_end) else {
                alone.push(target.receiver.clone());
                continue;
            };
            match self
                .groups
                .gather(&target.receiver, &grouping, finding.clone(), self.now)
            {
                GroupResult::Taken => {
                    self.counters.routed_grouped += 1;
                    notified.push(target.receiver.clone());
                }
                // The finding was already waiting in the group, and this alert has updated it.
                GroupResult::Renewed => {
                    self.counters.routed_known += 1;
                    notified.push(target.receiver.clone());
                }
                GroupResult::Known { in_alert } => {
                    self.counters.routed_known += 1;
                    known_in = Some(in_alert);
                }
                GroupResult::Full => {
                    self.counters.group_limit_reached += 1;
                    alone.push(target.receiver.clone());
                }
            }
        }

        self.send_groups(effects);

        // `notify_alone` returns false if the alert is above a rate limit.
        let is_rate_limited =
            !alone.is_empty() && !self.notify_alone(&alone, finding, record, policy, effects);
        if !is_rate_limited {
            notified.extend(alone);
        }

        // The alert counts as notified if at least one receiver gets it.
        let has_receiver = !notified.is_empty();
        match (has_receiver, known_in) {
            (true, _) => {
                self.counters.notified += 1;
                AlertOutcome::Notified {
                    receivers: notified.into(),
                }
            }
            (false, Some(of)) if !is_rate_limited => {
                self.counters.duplicates += 1;
                AlertOutcome::Duplicate { of }
            }
            (false, _) => {
                self.counters.rate_limited += 1;
                AlertOutcome::RateLimited
            }
        }
    }

    /// Chooses the group in which the alert waits for this receiver: the group of its route, else
    /// the group for the same finding on further resources (a spread), else the replies in the
    /// thread of its incident. Returns `None` if the alert is sent on its own. A spread that the
    /// alert begins or continues lasts until `window_end`.
    fn choose_group(
        &mut self,
        Target {
            receiver, group, ..
        }: &Target,
        alert: &StoredAlert,
        record: Option<&Placement>,
        window_end: UnixMillis,
    ) -> Option<Arc<Grouping>> {
        let findings = &self.tracked_findings;
        // Keep the alert out of a spread if it is a returning attack and somebody has already
        // decided about the first finding of that spread.
        let is_over = |first| {
            findings.get(first).is_some_and(|it| it.decision.is_some())
                && findings
                    .get(alert.fingerprint)
                    .is_some_and(|it| it.is_resolved_as_attack())
        };
        group
            .clone()
            .or_else(|| {
                self.spreads
                    .group(receiver, alert, self.now, window_end, is_over)
            })
            .or_else(|| {
                let replies = self.reply_group(receiver, alert, record)?;
                // A reply begins a spread too, so that the same finding on the next host does not
                // start another thread. Skip this if the reply is overflowing: replies have no rate
                // limit, so a flood would evict the spreads of other findings.
                if !self
                    .groups
                    .get(replies.key)
                    .is_some_and(Group::is_overflowing)
                {
                    self.counters.findings_evicted +=
                        self.spreads.begin(receiver, alert, window_end);
                }
                Some(replies)
            })
    }

    /// Enqueues a notification about one finding for each receiver. Returns false when the alert is
    /// above a rate limit: a summary counts it instead.
    fn notify_alone(
        &mut self,
        receivers: &[Text],
        finding: &PendingFinding,
        record: Option<&Placement>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let alert = &finding.alert;
        let limited = self.rate_limits.take(alert, self.now, policy).err();
        for receiver in receivers {
            if limited.is_some() {
                self.counters.routed_rate_limited += 1;
            } else if self
                .enqueue(receiver, PendingContent::Finding(finding.clone()), effects)
                .is_ok()
            {
                self.counters.routed_notified += 1;

                // Further alerts can now join this notification: the same finding on other
                // resources as a spread, and other findings of the incident as replies, if this
                // receiver has threads.
                let window_end = self.now.plus_ms(policy.dedup_window_ms);
                self.counters.findings_evicted += self.spreads.begin(receiver, alert, window_end);
                if let Some(record) =
                    record.filter(|record| record.labels.receivers.contains(receiver))
                {
                    self.begin_thread(receiver, alert, record.id);
                }
                continue;
            } else {
                self.counters.routed_overflowed += 1;
            }

            // The alert is above a rate limit or the outbox is full, so a summary counts the alert.
            // The summary shows a few of its alerts as samples.
            let is_sample = self.rate_limit_summaries.count(
                receiver,
                finding,
                limited.as_ref(),
                policy.summary_interval_ms,
            );
            if is_sample && alert.body.len() <= SAMPLE_BYTES_MAX {
                self.samples.insert(
                    finding.alert_id,
                    self.now.plus_ms(SAMPLES_KEPT_MS),
                    alert.body.clone(),
                    SAMPLES_MAX,
                );
            }
        }
        limited.is_none()
    }

    /// Enqueues the notifications of groups that are due.
    pub(super) fn send_groups(&mut self, effects: &mut Vec<Effect>) {
        self.groups
            .due(self.now)
            .into_iter()
            .for_each(|key| self.split_reply(key, effects));
        let messages = self.groups.finish(self.now);
        self.enqueue_groups(messages, effects);
    }

    /// Enqueues the rate-limit summaries whose interval has ended at `over_at`.
    pub(super) fn send_summaries(&mut self, over_at: UnixMillis, effects: &mut Vec<Effect>) {
        for (receiver, summary) in self.rate_limit_summaries.finish(over_at) {
            self.counters.routed_summarised += summary.alerts;
            self.summarise(&receiver, summary, effects);
        }
    }

    /// Enqueues open groups and rate-limit summaries immediately.
    pub(super) fn enqueue_gathered(&mut self, effects: &mut Vec<Effect>) {
        let messages = self.groups.take_gathered();
        self.enqueue_groups(messages, effects);
        self.send_summaries(UnixMillis(u64::MAX), effects);
    }

    fn enqueue_groups(&mut self, messages: Vec<(Text, GroupContent)>, effects: &mut Vec<Effect>) {
        for (receiver, content) in messages {
            self.counters.routed_gathered += content.findings_len();
            if let Err(PendingContent::Group(content)) =
                self.enqueue(&receiver, PendingContent::Group(content), effects)
            {
                self.summarise(&receiver, content.into_summary(OTHER_RULES), effects);
            }
        }
    }

    /// Enqueues a rate-limit summary, or merges it into a pending summary of the same rule. If the
    /// receiver has too many summaries, it is merged into the one for `OTHER_RULES`.
    pub(super) fn summarise(
        &mut self,
        receiver: &Text,
        summary: RateLimitSummary,
        effects: &mut Vec<Effect>,
    ) {
        let summary = match self.outbox.has_room_for(receiver, &summary.rule) {
            true => summary,
            false => RateLimitSummary {
                rule: OTHER_RULES.into(),
                ..summary
            },
        };
        self.enqueue_or_merge(receiver, PendingContent::RateLimitSummary(summary), effects);
    }

    /// Enqueues a notification, or merges it into a pending one about the same subject. The limits
    /// of the outbox do not apply, so the caller must bound the number of such notifications.
    pub(super) fn enqueue_or_merge(
        &mut self,
        receiver: &Text,
        content: PendingContent,
        effects: &mut Vec<Effect>,
    ) {
        match self.outbox.coalesce(receiver, content) {
            Ok(()) => self.counters.coalesced += 1,
            Err(content) => self.enqueue_new(receiver, content, effects),
        }
    }

    /// Enqueues a notification, or merges it into a pending one about the same subject. Returns the
    /// content when too much is pending for the receiver.
    #[expect(
        clippy::result_large_err,
        reason = "the caller needs the rejected content"
    )]
    pub(super) fn enqueue(
        &mut self,
        receiver: &Text,
        content: PendingContent,
        effects: &mut Vec<Effect>,
    ) -> Result<(), PendingContent> {
        if !self.outbox.has_bytes(receiver) {
            return Err(content);
        }
        match self.outbox.coalesce(receiver, content) {
            Ok(()) => self.counters.coalesced += 1,
            Err(content) if self.outbox.has_room(receiver) => {
                self.enqueue_new(receiver, content, effects)
            }
            Err(content) => return Err(content),
        }
        Ok(())
    }

    /// Enqueues a watchdog notification. It is no alert, so it is not counted as one, and at most
    /// one is pending.
    pub(super) fn send_watchdog(&mut self, alert: &StoredAlert, effects: &mut Vec<Effect>) {
        let alert_id = direct_id(alert, Sequence(0));
        for target in alert.targets.iter() {
            let alert = PendingFinding {
                alert_id,
                received_at: self.now,
                suppressed: 0,
                alert: alert.clone(),
            };
            // If too much is pending for the receiver, the missing watchdog is the correct signal.
            drop(self.enqueue(&target.receiver, PendingContent::Finding(alert), effects));
        }
    }

    fn enqueue_new(&mut self, receiver: &Text, content: PendingContent, effects: &mut Vec<Effect>) {
        self.counters.notifications += 1;
        self.outbox.enqueue(receiver, content, self.now);
        effects.push(Effect::NotificationPending {
            receiver: receiver.clone(),
        });
    }
}
