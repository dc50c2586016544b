//! Queues an alert for its receivers. For each one, [`State::notify_receiver`] deduplicates the
//! alert, chooses and performs an [`Action`], and updates the finding's notification log.

use std::sync::{Arc, LazyLock};

use tiercel_alert::Text;
use tiercel_proto::AlertId;

use super::State;
use crate::alert::{Audience, StoredAlert, Target};
use crate::delivery::conversation::{Conversation, Subject, SubjectKey};
use crate::delivery::conversations::{RECORD_BYTES, Sweep, Timer};
use crate::delivery::digest::{AddOutcome, Digest, DigestEntry};
use crate::effect::{AlertOutcome, Effect};
use crate::policy::{OTHER_RULES, Policy};
use crate::suppress::rate_limits::RateLimited;
use crate::triage::finding::{Finding, NotificationLogEntry, ReportedAlert};
use crate::triage::incident::{Incident, Novelty};
use crate::triage::incidents::TriagedAlert;
use crate::triage::repeats::Report;

/// The placeholder rule name for a rate-limit summary that covers several rules.
static SHARED_SUMMARY_RULE: LazyLock<Text> = LazyLock::new(|| OTHER_RULES.into());

/// How a finding reaches one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Send it in its own notification.
    SendNow,
    /// Send it as soon as the conversation's pending notification completes.
    SendAfterPending,
    /// Send it with other findings when the conversation's timer fires.
    Batch,
    /// Count it in a summary, because it exceeds a rate limit.
    RateLimit(RateLimited),
    /// Count it in a summary, because its sender has used up its quota for this receiver.
    OverQuota,
}

impl State {
    /// Queues the alert for every receiver that hasn't already been notified about it.
    pub(super) fn notify(
        &mut self,
        triaged: &TriagedAlert<'_>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> AlertOutcome {
        let mut notified: Vec<Text> = Vec::new();
        let mut is_rate_limited = false;
        let mut rate_limit_verdict = None;

        for target in triaged.alert.targets.iter() {
            match self.notify_receiver(triaged, target, &mut rate_limit_verdict, policy, effects) {
                None => {}
                Some(Action::RateLimit(_)) => is_rate_limited = true,
                Some(
                    Action::SendNow | Action::SendAfterPending | Action::Batch | Action::OverQuota,
                ) => {
                    notified.push(target.receiver.clone());
                }
            }
        }

        let outcome = if !notified.is_empty() {
            let receivers = notified.into();
            AlertOutcome::Notified { receivers }
        } else if is_rate_limited {
            AlertOutcome::RateLimited
        } else if let Some(of) = self.duplicate_of(triaged, policy) {
            return AlertOutcome::Duplicate { of };
        } else {
            AlertOutcome::NoRoute
        };

        let now = self.now;
        if let Some(finding) = self.finding_mut(triaged) {
            finding.last_reported = Some(ReportedAlert {
                alert: triaged.id,
                position: finding.alerts,
                at: now,
            });
        }
        outcome
    }

    /// Returns the action taken, or `None` if the alert is a duplicate for this receiver.
    ///
    /// An alert's receivers share `rate_limit_verdict`, so that the limit is charged at most once.
    fn notify_receiver(
        &mut self,
        triaged: &TriagedAlert<'_>,
        target: &Target,
        rate_limit_verdict: &mut Option<Action>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> Option<Action> {
        let (alert, receiver) = (triaged.alert, &target.receiver);
        let incident = self.incidents.get(triaged.incident)?;
        let finding = incident.finding(alert.fingerprint)?;

        // Deduplicate.
        let last = finding.last_notification(receiver);
        let is_duplicate = last
            .is_some_and(|last| last.is_duplicate(alert.priority, self.now, self.cancellations));
        let has_spread = is_duplicate && has_spread(triaged, incident, target.audience);
        if is_duplicate && !has_spread && !triaged.is_overflow() {
            return None;
        }

        // A second node's report counts only while the first one could still be a forgery.
        let may_be_forged = |report: &Report| {
            triaged.novelty == Novelty::SecondSender && report.incident == triaged.incident
        };
        let group = incident.incident_group;
        if let Some(report) = self.repeats.get(alert, receiver, self.now)
            && !may_be_forged(&report)
            && self.repeats.record(group, alert, receiver, report)
        {
            return None;
        }
        let tracks_repeats = target.audience.is_human() && incident.needs_decision();

        // Describe the finding for this receiver.
        let number = finding.alerts;
        let mut entry = DigestEntry::new(triaged.id, alert, self.now);
        entry.incident = Some(incident.id);
        entry.number = number;
        entry.suppressed = last.map_or(0, |last| number - last.position - 1);
        if has_spread {
            entry.resource = resource_with_node(alert);
        }
        let subject = Subject::for_target(target, group, &entry, policy);

        // Choose an action. In an overflow incident, unrelated alerts share one finding. They
        // aren't true duplicates, so count them in a summary instead of dropping them.
        let mut action = if is_duplicate && triaged.is_overflow() {
            Action::RateLimit(RateLimited {
                is_sender_wide: false,
                has_recent_notification: true,
            })
        } else {
            self.choose_action(receiver, &subject.key, &entry)
        };
        if action == Action::SendNow {
            action =
                *rate_limit_verdict.get_or_insert_with(|| self.charge_rate_limit(alert, policy));
        }

        // Perform the action. The repeat interval applies only to batched findings.
        let mut dedup_ms = policy.dedup_window_ms;
        if action == Action::Batch {
            dedup_ms = dedup_ms.max(subject.repeat_ms);
        }
        let is_named = self.perform_action(action, receiver, subject, entry, policy, effects);
        self.log_notification(triaged, receiver, number, dedup_ms, is_named);
        if tracks_repeats && is_named {
            let report = Report::new(triaged, self.now);
            let is_recorded = self.repeats.record(group, alert, receiver, report);
            self.counters.repeats_untracked += u64::from(!is_recorded);
        }
        Some(action)
    }

    /// Makes the next alerts in these incidents' groups notify people again.
    pub(super) fn forget_repeats(&mut self, incidents: impl Iterator<Item = AlertId>) {
        for incident in incidents.filter_map(|id| self.incidents.get(id)) {
            self.repeats.forget(incident.incident_group);
        }
    }

    /// Chooses an action without regard to rate limits.
    fn choose_action(
        &mut self,
        receiver: &Text,
        subject: &SubjectKey,
        entry: &DigestEntry,
    ) -> Action {
        if !self.make_room_for(receiver, entry) {
            return Action::OverQuota;
        }

        let conversation = self.conversation_view(receiver, subject);
        if conversation.repeats_lead(entry) {
            match self.blocking_notification(receiver, subject) {
                Some(_) => Action::SendAfterPending,
                None => Action::SendNow,
            }
        } else if conversation.is_urgent(entry) {
            Action::SendNow
        } else {
            Action::Batch
        }
    }

    /// Returns whether the entry's sender is within its quota. If it isn't, sweeps the
    /// conversations to free up quota and checks again.
    pub(super) fn make_room_for(&mut self, receiver: &Text, entry: &DigestEntry) -> bool {
        let sender = entry.quota_owner();
        if self.conversations.has_room(receiver, &sender) {
            return true;
        }

        // Notifications delivered since the last sweep still count against the quota.
        self.sweep_conversations(Sweep::OverQuota);
        self.conversations.has_room(receiver, &sender)
    }

    pub(super) fn charge_rate_limit(&mut self, alert: &StoredAlert, policy: &Policy) -> Action {
        match self.rate_limits.take(alert, self.now, policy) {
            Ok(()) => Action::SendNow,
            Err(limited) => Action::RateLimit(limited),
        }
    }

    /// Returns whether a notification will name the finding, as opposed to only counting it.
    pub(super) fn perform_action(
        &mut self,
        action: Action,
        receiver: &Text,
        subject: Subject,
        entry: DigestEntry,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> bool {
        self.counters.routed += 1;
        match action {
            Action::SendNow => {
                self.counters.routed_notified += 1;
                self.send_now(receiver, subject, entry, effects);
                true
            }
            Action::SendAfterPending | Action::Batch => {
                let is_due_now = action == Action::SendAfterPending;
                let added = self.add_to_batch(receiver, subject, entry, is_due_now, effects);
                match added {
                    AddOutcome::Named | AddOutcome::Counted => self.counters.routed_grouped += 1,
                    AddOutcome::Merged => self.counters.routed_known += 1,
                }
                added != AddOutcome::Counted
            }
            Action::RateLimit(limited) => {
                self.counters.routed_rate_limited += 1;
                self.add_to_summary(receiver, entry, limited, policy);
                false
            }
            Action::OverQuota => {
                self.counters.routed_overflowed += 1;
                let limited = RateLimited {
                    is_sender_wide: false,
                    has_recent_notification: false,
                };
                self.add_to_summary(receiver, entry, limited, policy);
                false
            }
        }
    }

    fn send_now(
        &mut self,
        receiver: &Text,
        subject: Subject,
        entry: DigestEntry,
        effects: &mut Vec<Effect>,
    ) {
        let key = subject.key.clone();

        // Charge the sender's quota for both a notification and a message.
        self.charge_quota(receiver, &entry, 2 * RECORD_BYTES);
        self.conversation_for(receiver, subject, &entry);
        let message = self.send(receiver, &key, Digest::from_entry(entry), effects);

        if let Some(conversation) = self.conversations.get_mut(receiver, &key) {
            conversation.lead = message;
            conversation.active_at = self.now;
        }
    }

    fn add_to_batch(
        &mut self,
        receiver: &Text,
        subject: Subject,
        entry: DigestEntry,
        is_due_now: bool,
        effects: &mut Vec<Effect>,
    ) -> AddOutcome {
        let key = subject.key.clone();

        let waiting = self.waiting_digest(receiver, subject, &entry, is_due_now);
        let added = waiting.add(entry.clone());
        if added == AddOutcome::Named {
            self.charge_quota(receiver, &entry, 0);
        }

        // A group without `group_wait` is due immediately.
        self.send_waiting(receiver, &key, effects);
        added
    }

    fn add_to_summary(
        &mut self,
        receiver: &Text,
        entry: DigestEntry,
        limited: RateLimited,
        policy: &Policy,
    ) {
        let rule = if limited.is_sender_wide {
            &*SHARED_SUMMARY_RULE
        } else {
            &entry.rule
        };
        let mut subject = Subject::rate_limit(rule.clone(), policy);
        if !self
            .conversations
            .has_room_for_summary(receiver, &subject.key)
        {
            subject = Subject::rate_limit(SHARED_SUMMARY_RULE.clone(), policy);
        }

        let is_due_now = false;
        self.waiting_digest(receiver, subject, &entry, is_due_now)
            .summarize(entry, limited.has_recent_notification);
    }

    /// Returns the digest of findings waiting for the conversation's next notification. If there
    /// isn't one yet, creates it and starts the timer.
    fn waiting_digest(
        &mut self,
        receiver: &Text,
        subject: Subject,
        entry: &DigestEntry,
        is_due_now: bool,
    ) -> &mut Digest {
        let now = self.now;
        let key = subject.key.clone();

        let conversation = self.conversation_for(receiver, subject, entry);
        conversation.active_at = now;
        if conversation.waiting.is_none() {
            let due = if is_due_now {
                now
            } else {
                conversation.due_after(now)
            };
            conversation.due = due;
            conversation.waiting = Some(Digest::empty_for(entry));
            self.conversations
                .set_timer(due, receiver, Timer::Send(key.clone()));
        }

        self.conversations
            .get_mut(receiver, &key)
            .and_then(|conversation| conversation.waiting.as_mut())
            .expect("the digest was created above")
    }

    /// Returns the conversation for a finding, creating it if necessary.
    fn conversation_for(
        &mut self,
        receiver: &Text,
        subject: Subject,
        entry: &DigestEntry,
    ) -> &mut Conversation {
        let now = self.now;
        let subject = Arc::new(subject);
        let receiver = self.conversations.receiver_mut(receiver);

        let conversation = receiver
            .conversations
            .entry(subject.key.clone())
            .or_insert_with(|| {
                let owner = entry.quota_owner();
                receiver.quotas.charge(&owner, RECORD_BYTES);
                receiver.summary_count +=
                    usize::from(matches!(subject.key, SubjectKey::RateLimit(_)));
                Conversation::new(Arc::clone(&subject), owner, now)
            });

        // The route's timing settings may have changed.
        conversation.subject = subject;
        conversation
    }

    pub(super) fn charge_quota(
        &mut self,
        receiver: &Text,
        entry: &DigestEntry,
        extra_bytes: usize,
    ) {
        let quotas = &mut self.conversations.receiver_mut(receiver).quotas;
        quotas.charge(&entry.quota_owner(), entry.bytes() + extra_bytes);
    }

    /// Records that the receiver was notified about the finding's alerts up to and including
    /// `position`. For the next `dedup_ms`, later alerts are duplicates unless they have a higher
    /// priority.
    fn log_notification(
        &mut self,
        triaged: &TriagedAlert<'_>,
        receiver: &Text,
        position: u64,
        dedup_ms: u64,
        is_named: bool,
    ) {
        let logged = NotificationLogEntry {
            receiver: receiver.clone(),
            priority: triaged.alert.priority,
            expires_at: self.now.plus_ms(dedup_ms),
            position,
            cancellations: (!is_named).then_some(self.cancellations),
        };
        if let Some(finding) = self.finding_mut(triaged) {
            finding.log_notification(logged);
        }

        if !is_named {
            self.flag_unreported(triaged);
        }
    }

    /// For an alert that triggered no notifications, returns the earlier alert that it duplicates.
    fn duplicate_of(&self, triaged: &TriagedAlert<'_>, policy: &Policy) -> Option<AlertId> {
        let alert = triaged.alert;
        let finding = self
            .incidents
            .finding(triaged.incident, alert.fingerprint)?;
        let Some(reported) = finding.last_reported else {
            let mut targets = alert.targets.iter();
            let earlier =
                targets.find_map(|target| self.repeats.get(alert, &target.receiver, self.now));
            return Some(earlier?.alert);
        };

        let has_receivers = !alert.targets.is_empty();
        let is_in_window = self.now.since_ms(reported.at) < policy.dedup_window_ms;
        (has_receivers || is_in_window).then_some(reported.alert)
    }

    fn finding_mut(&mut self, triaged: &TriagedAlert<'_>) -> Option<&mut Finding> {
        self.incidents
            .finding_mut(triaged.incident, triaged.alert.fingerprint)
    }
}

/// Returns whether a known finding has reached a pod or host that is worth another notification.
fn has_spread(triaged: &TriagedAlert<'_>, incident: &Incident, audience: Audience) -> bool {
    match triaged.novelty {
        Novelty::SecondSender => true,
        // A new location qualifies only if it reopened the incident or fits in the incident's
        // bounded location list. Otherwise, a CronJob that creates a pod for each run would trigger
        // replies forever.
        Novelty::NewLocation => {
            audience.is_human()
                && (triaged.reopened_incident || incident.has_location(triaged.alert))
        }
        Novelty::NewFinding | Novelty::Repeat => false,
    }
}

/// Describes where a finding spread to, such as `shop/cart on node-7`. For an alert from an agent,
/// the node name comes from the agent's certificate, because alert fields can be spoofed.
fn resource_with_node(alert: &StoredAlert) -> Text {
    let node = if alert.sender.is_agent() {
        &alert.sender.name
    } else {
        &alert.hostname
    };
    format!("{} on {node}", alert.resource).into()
}
