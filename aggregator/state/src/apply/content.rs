//! Builds the notification that a receiver gets from what the outbox has stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiercel_alert::{SpreadKey, Text};
use uuid::Uuid;

use crate::delivery::conversation::{Message, SubjectKey};
use crate::delivery::digest::{Digest, DigestEntry};
use crate::delivery::outbox::{OutboxEntry, Purpose};
use crate::{
    Content, DecodeAlertError, Finding, FindingGroup, FindingSpread, HostAlerts, IncidentThread,
    Notification, NotificationEvent, NotificationId, RateLimitSummary, State, decode_alert,
};

impl State {
    /// Builds the notification for the claimed attempt.
    pub fn notification(
        &self,
        id: NotificationId,
    ) -> Option<Result<Notification, DecodeAlertError>> {
        Some(self.build_notification(id, self.outbox.get(id)?))
    }

    fn build_notification(
        &self,
        id: NotificationId,
        row: &OutboxEntry,
    ) -> Result<Notification, DecodeAlertError> {
        let message = self.conversations.message(&row.receiver, row.message);
        let known = message.and_then(|message| message.reference.clone());

        // `edited` names the message that the notification edits, and `replied_to` the one that it
        // replies to. A decision does both, so that people notice it.
        let (event, edited, replied_to) = match &row.purpose {
            Purpose::Post => (NotificationEvent::Alert, None, None),
            Purpose::Repeat => (NotificationEvent::Alert, known, None),
            Purpose::Reply => (NotificationEvent::Alert, None, known),
            Purpose::Update {
                event,
                is_new_status,
            } => {
                let is_noticed = *is_new_status && *event != NotificationEvent::Open;
                (event.clone(), known.clone(), known.filter(|_| is_noticed))
            }
        };

        let mut content = self.content(row)?;
        match (&mut content, message) {
            // An edited message counts all its alerts, not only those since the last notification.
            (Content::Finding(finding), Some(message)) if edited.is_some() => {
                let alerts = message.alerts_now(&self.incidents);
                finding.duplicates = alerts.saturating_sub(message.first_number);
            }
            // A reply must not make the incident of a pager less severe.
            (Content::Group(group), Some(message)) if row.purpose == Purpose::Reply => {
                group.priority = group.priority.most_severe(message.digest.priority);
            }
            _ => {}
        }

        Ok(Notification {
            id,
            key: Uuid::new_v5(&self.cluster_id.unwrap_or_default(), &id.0.to_be_bytes()),
            message: row.message,
            receiver: row.receiver.clone(),
            created_at: row.created_at,
            attempt: row.attempts,
            possible_duplicate: row.result_unknown,
            event,
            reference: edited,
            thread: replied_to,
            link_key: self.link_key.clone(),
            incident: self.thread_of(row, message)?,
            advice: None,
            content,
        })
    }

    /// Describes the thread of a notification about an incident group.
    fn thread_of(
        &self,
        row: &OutboxEntry,
        message: Option<&Message>,
    ) -> Result<Option<IncidentThread>, DecodeAlertError> {
        let SubjectKey::IncidentGroup(key) = row.subject.key else {
            return Ok(None);
        };

        // An incident of notices can be gone before its notification is sent.
        let most_severe = row.digest.named().min_by_key(|entry| entry.priority);
        let incident = most_severe
            .and_then(|entry| entry.incident)
            .into_iter()
            .chain(row.digest.incidents.keys().copied())
            .find_map(|id| self.incidents.get(id));
        let Some(incident) = incident else {
            return Ok(None);
        };

        let is_reply = row.purpose == Purpose::Reply;
        let first = message
            .filter(|_| is_reply)
            .and_then(|message| message.digest.single())
            .map(|entry| self.finding(entry))
            .transpose()?;
        Ok(Some(IncidentThread {
            incident_group: key,
            incident: Arc::clone(incident),
            incidents: row.digest.incidents.len(),
            is_reply,
            first,
        }))
    }

    fn content(&self, row: &OutboxEntry) -> Result<Content, DecodeAlertError> {
        let digest = &*row.digest;
        if let SubjectKey::Limit(rule) = &row.subject.key {
            return Ok(Content::RateLimitSummary(summary(rule, digest)?));
        }

        // A group with a single finding is sent like a finding without a group.
        if let Some(entry) = digest.single() {
            return Ok(Content::Finding(self.finding(entry)?));
        }

        Ok(Content::Group(FindingGroup {
            labels: row.subject.labels.clone(),
            priority: digest.priority,
            since: digest.since,
            until: digest.until,
            spreads: self.spreads(digest)?,
            incidents: digest.incidents.keys().copied().collect(),
            omitted: digest.unnamed(),
        }))
    }

    /// Combines the findings that differ only in their resources into one spread each. The most
    /// severe spreads come first, and among those the ones with an example, in their order.
    fn spreads(&self, digest: &Digest) -> Result<Vec<FindingSpread>, DecodeAlertError> {
        let mut spreads: Vec<FindingSpread> = Vec::new();
        let mut positions: BTreeMap<SpreadKey, usize> = BTreeMap::new();

        for entry in digest.named() {
            let position = *positions.entry(entry.spread_key).or_insert(spreads.len());
            if position == spreads.len() {
                let has_alert = !entry.body.is_empty();
                spreads.push(FindingSpread {
                    rule: entry.rule.clone(),
                    priority: entry.priority,
                    resources: BTreeMap::new(),
                    example: has_alert.then(|| self.finding(entry)).transpose()?,
                });
            }

            let spread = &mut spreads[position];
            spread.priority = spread.priority.most_severe(entry.priority);
            *spread.resources.entry(entry.resource.clone()).or_default() += 1;
        }

        spreads.sort_by_key(|spread| spread.priority);
        Ok(spreads)
    }

    fn finding(&self, entry: &DigestEntry) -> Result<Finding, DecodeAlertError> {
        let finding = entry
            .incident
            .and_then(|incident| self.incidents.finding(incident, entry.fingerprint));

        // Once a later alert is on its way to the receiver, that one reports the duplicates.
        let duplicates = finding
            .filter(|finding| finding.reported.is_some_and(|it| it.number == entry.number))
            .map_or(0, |finding| finding.alerts - entry.number);

        Ok(Finding {
            alert_id: entry.alert_id,
            incident: entry.incident,
            fingerprint: entry.fingerprint,
            resource: entry.resource.clone(),
            received_at: entry.received_at,
            last_at: finding.map_or(entry.received_at, |finding| finding.last_at),
            duplicates,
            suppressed_before: entry.suppressed,
            sender: entry.sender.clone(),
            alert: Arc::new(decode_alert(&entry.body)?),
        })
    }
}

fn summary(rule: &Text, digest: &Digest) -> Result<RateLimitSummary, DecodeAlertError> {
    let mut hosts: BTreeMap<_, HostAlerts> = BTreeMap::new();
    for (kind, count) in &digest.counted {
        let host = hosts
            .entry((kind.sender.clone(), kind.hostname.clone()))
            .or_default();
        host.alerts += count.findings;
        host.is_notified |= count.is_notified;
    }

    let mut examples = Vec::new();
    for sample in digest.samples.iter().filter(|it| !it.body.is_empty()) {
        examples.push(decode_alert(&sample.body)?.activity());
    }

    Ok(RateLimitSummary {
        rule: rule.clone(),
        priority: digest.priority,
        since: digest.since,
        until: digest.until,
        alerts: digest.len(),
        hosts,
        alerts_of_other_hosts: digest.unknown,
        samples: digest.samples.iter().map(|entry| entry.alert_id).collect(),
        examples,
    })
}
