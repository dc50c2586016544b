//! Names the Kubernetes users behind exec sessions.
//!
//! Any sender can make up an audit alert. A name is therefore only a label: it never replaces
//! another name, and never affects grouping, routing or silences.

use tiercel_alert::{Alert, Fingerprint, InternalRule, OriginKind, Priority, Text};
use tiercel_proto::{AlertId, Sequence};

use super::{State, direct_id};
use crate::alert::{Audience, Sender, StoredAlert, internal_alert};
use crate::delivery::digest::DigestEntry;
use crate::effect::Effect;
use crate::policy::Policy;
use crate::triage::incident::Incident;
use crate::triage::recent_execs::RecentExec;

impl State {
    pub(super) fn record_exec_request(
        &mut self,
        alert: &StoredAlert,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        if alert.origin.kind != OriginKind::ExecSession {
            self.record_exec(alert, None, policy, effects);
        }
    }

    pub(super) fn record_exec_session(
        &mut self,
        alert: &StoredAlert,
        incident: AlertId,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        if alert.origin.kind == OriginKind::ExecSession && alert.sender.is_agent() {
            self.record_exec(alert, Some(incident), policy, effects);
        }
    }

    fn record_exec(
        &mut self,
        alert: &StoredAlert,
        incident: Option<AlertId>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        let Some(exec) = alert.exec.as_deref() else {
            return;
        };
        let entry = RecentExec {
            incident,
            exec: exec.clone(),
            sender: alert.sender.clone(),
        };
        if self.recent_execs.contains(&entry) {
            return;
        }

        let matches = self
            .recent_execs
            .matches(&entry)
            .filter_map(|(request, session)| {
                Some((
                    session.incident?,
                    request.exec.user.clone()?,
                    request.sender.clone(),
                ))
            });
        for (id, user, reporter) in Vec::from_iter(matches) {
            self.add_exec_user(id, user, reporter, policy, effects);
        }
        self.counters.execs_evicted += self.recent_execs.insert(entry, self.now);
    }

    fn add_exec_user(
        &mut self,
        id: AlertId,
        user: Text,
        reporter: Sender,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        let Some(incident) = self.incidents.get(id) else {
            return;
        };
        let Some(attribution) = incident.new_attribution(user, reporter) else {
            return;
        };

        let users_before = incident.origin.user.clone();
        let now = self.now;
        self.incidents
            .update(id, |incident| incident.attribute(attribution, now));

        if let Some(incident) = self.incidents.get(id).cloned()
            && incident.origin.user != users_before
            && !incident.status.is_closed()
        {
            self.announce_exec_users(&incident, policy, effects);
        }
    }

    /// Replies in the incident's threads. A name isn't worth a page.
    fn announce_exec_users(
        &mut self,
        incident: &Incident,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        let mut recipients = incident.recipients.clone();
        recipients.retain(|recipient| {
            let thread = self.latest_thread(&recipient.receiver, incident.id);
            let message =
                thread.and_then(|key| self.conversations.message(&recipient.receiver, key));
            recipient.audience == Audience::People
                && message.is_some_and(|message| !message.is_page())
        });
        if recipients.is_empty() {
            return;
        }

        let origin = &incident.origin;
        let message = format!("Audit events indicate an {}", origin.describe());
        let rule = InternalRule::ExecSessionAttributed;
        let notice = StoredAlert::from_cluster(&Alert {
            hostname: incident.sender.name.clone(),
            ..internal_alert(rule, Priority::Notice, &message, self.now)
        });
        let entry = DigestEntry {
            incident: Some(incident.id),
            fingerprint: Fingerprint(origin.key.0),
            ..DigestEntry::new(direct_id(&notice, Sequence(0)), &notice, self.now)
        };

        let verdict = self.charge_rate_limit(&notice, policy);
        self.notify_recipients(incident, &recipients, &entry, verdict, policy, effects);
    }
}
