//! Records responses, such as killing a process or isolating a container, in incident logs.
//!
//! An agent reports a response by attaching a record to an alert. That alert is stored in the
//! history and archives, but it isn't routed and never becomes a finding. If a pause or isolation
//! ends although nobody asked for that, the incident's recipients are notified.

use std::sync::Arc;

use tiercel_alert::{Alert, Fingerprint, InternalRule, Text};
use tiercel_proto::response::{Record, Requester};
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
        let Some(id) = incident.map(|incident| incident.id) else {
            return;
        };

        self.incidents
            .log_response(id, agent, record.clone(), self.now);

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
        let notice = StoredAlert::from_cluster(&Alert {
            hostname: agent.name.clone(),
            ..internal_alert(rule, incident.priority, &message, now)
        });
        let entry = DigestEntry {
            incident: Some(incident.id),
            fingerprint: Fingerprint(containment_key(agent, record)),
            ..DigestEntry::new(direct_id(&notice, Sequence(0)), &notice, now)
        };

        // A compromised agent can make up any number of records, so the usual limits apply.
        let verdict = self.charge_rate_limit(&notice, policy);
        let recipients = &incident.recipients;
        self.notify_recipients(incident, recipients, &entry, verdict, policy, effects);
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
