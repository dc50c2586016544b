//! Records responses, such as killing a process or isolating a container, in incident logs.
//!
//! An agent reports a response by attaching a record to an alert. That alert is stored in the
//! history and archives, but it isn't routed and never becomes a finding. If a pause or isolation
//! ends although nobody asked for that, the incident's recipients are notified.

use std::sync::Arc;

use tiercel_alert::{Alert, Fingerprint, InternalRule, Text};
use tiercel_proto::response::{self, Record, Requester};
use tiercel_proto::{AlertId, Sequence};

use super::notify::Action;
use super::{State, direct_id};
use crate::alert::{Sender, StoredAlert, internal_alert};
use crate::delivery::conversation::{Purpose, Subject};
use crate::delivery::conversations::RECORD_BYTES;
use crate::delivery::digest::{Digest, DigestEntry};
use crate::delivery::outbox::OutboxEntry;
use crate::effect::Effect;
use crate::keys::MessageKey;
use crate::policy::Policy;
use crate::triage::containments::containment_key;
use crate::triage::decision::IncidentStatus;
use crate::triage::incident::{Incident, Recipient};

impl State {
    /// Adds a record to the incident that the user requested the response from. A policy's record
    /// goes to the incident in which its containment began, or else to the origin's latest one. An
    /// agent can write only to incidents that may contain one of its alerts.
    pub(super) fn log_response(
        &mut self,
        alert: &StoredAlert,
        record: &Record,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        let agent = &alert.sender;
        let requested_from = match &record.requester {
            Requester::User { incident, .. } => incident.parse::<AlertId>().ok(),
            Requester::Policy { .. } => self.containments.incident(agent, record),
        };
        let incident = requested_from
            .or_else(|| self.incidents.latest_for(alert.origin.key))
            .and_then(|id| self.incidents.get(id))
            .filter(|incident| incident.origin.cluster == alert.origin.cluster)
            .filter(|incident| incident.may_have_contributor(agent));
        let Some((id, earlier_entries)) =
            incident.map(|incident| (incident.id, incident.log.len()))
        else {
            return;
        };

        self.incidents
            .log_response(id, agent, record.clone(), self.now);
        if let Some(incident) = self.incidents.get(id).cloned()
            && incident.log.len() > earlier_entries
            && record.action == response::Action::Kill
            && record.outcome.has_effect()
        {
            self.announce_kill(&incident, agent, record, policy, effects);
        }

        if !self.containments.track(agent, record, id) {
            return;
        }

        self.flush_findings_of(&[id].into(), |_| true, effects);
        if let Some(incident) = self.incidents.get(id).cloned()
            && !incident.status.is_closed()
        {
            self.announce_expiry(&incident, agent, record, policy, effects);
        }
    }

    /// Replies in the incident's chat threads. Anywhere else, a notice would reopen a page or stand
    /// alone.
    fn announce_kill(
        &mut self,
        incident: &Incident,
        agent: &Sender,
        record: &Record,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        let has_chat_thread = |Recipient { receiver, .. }: &&Recipient| {
            let thread = self.latest_thread(receiver, incident.id);
            let message = thread.and_then(|key| self.conversations.message(receiver, key));
            message.is_some_and(|message| message.is_editable())
        };
        let recipients =
            Vec::from_iter(incident.recipients.iter().filter(has_chat_thread).cloned());
        if recipients.is_empty() {
            return;
        }

        let message = format!(
            "At the request of {}, the agent {}",
            record.requester,
            record.describe()
        );
        let (entry, verdict) = self.notice(
            InternalRule::ProcessesKilled,
            &message,
            incident,
            (agent, record),
            policy,
        );
        self.notify_recipients(incident, &recipients, &entry, verdict, policy, effects);
    }

    fn announce_expiry(
        &mut self,
        incident: &Incident,
        agent: &Sender,
        record: &Record,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        let now = self.now;

        let rule = InternalRule::ContainmentEnded;

        // If the incident stayed acknowledged, a new page would be acknowledged right away too.
        if incident.status == IncidentStatus::Acknowledged {
            self.incidents.update(incident.id, |incident| {
                incident.reopen_keeping_assignee(Some(rule.name().into()), now);
            });
            self.announce_reopening(incident.id, effects);
        }

        let message = format!("The agent reports that {}", record.describe());
        let (entry, verdict) = self.notice(rule, &message, incident, (agent, record), policy);
        let recipients = &incident.recipients;
        self.notify_recipients(incident, recipients, &entry, verdict, policy, effects);
    }

    /// Returns a notice about a record, and what its rate limit allows. A compromised agent can make
    /// up any number of records, so the usual limits apply.
    fn notice(
        &mut self,
        rule: InternalRule,
        message: &str,
        incident: &Incident,
        (agent, record): (&Sender, &Record),
        policy: &Policy,
    ) -> (DigestEntry, Action) {
        let notice = StoredAlert::from_cluster(&Alert {
            hostname: agent.name.clone(),
            ..internal_alert(rule, incident.priority, message, self.now)
        });
        let entry = DigestEntry {
            incident: Some(incident.id),
            fingerprint: Fingerprint(containment_key(agent, record)),
            ..DigestEntry::new(direct_id(&notice, Sequence(0)), &notice, self.now)
        };
        (entry, self.charge_rate_limit(&notice, policy))
    }

    pub(super) fn notify_recipients(
        &mut self,
        incident: &Incident,
        recipients: &[Recipient],
        entry: &DigestEntry,
        rate_limit_verdict: Action,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        for recipient in recipients {
            let receiver = &recipient.receiver;
            let subject =
                Subject::incident_group(incident.incident_group, recipient.audience, policy);
            let action = if self.make_room_for(receiver, entry) {
                rate_limit_verdict
            } else {
                Action::OverQuota
            };

            if action == Action::SendNow {
                self.send_notice(receiver, subject, entry.clone(), effects);
            } else {
                self.perform_action(action, receiver, subject, entry.clone(), policy, effects);
            }
        }
    }

    /// Replies in the incident's latest thread, or else posts a new message.
    fn send_notice(
        &mut self,
        receiver: &Text,
        subject: Subject,
        entry: DigestEntry,
        effects: &mut Vec<Effect>,
    ) {
        self.charge_quota(receiver, &entry, 2 * RECORD_BYTES);
        let thread = entry
            .incident
            .and_then(|id| self.latest_thread(receiver, id));
        let owner = entry.quota_owner();
        let digest = Arc::new(Digest::from_entry(entry));
        let message = match thread {
            Some(key) => (Purpose::Reply, key),
            None => (Purpose::Post, subject.message_key(&digest)),
        };

        let outbox_entry = OutboxEntry::new(
            receiver,
            Arc::new(subject),
            owner,
            message,
            digest,
            self.now,
        );
        let id = self.enqueue(outbox_entry.clone(), effects);
        if thread.is_none() {
            self.track_message(id, &outbox_entry);
        }
    }

    pub(super) fn latest_thread(&self, receiver: &Text, incident: AlertId) -> Option<MessageKey> {
        let messages = self.conversations.receiver(receiver)?.messages.iter();
        let (key, message) = messages
            .filter(|(_, message)| message.incidents.contains(&incident))
            .max_by_key(|(_, message)| message.post)?;
        message.shows_replies().then_some(*key)
    }
}
