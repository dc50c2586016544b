//! Builds notifications from outbox entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiercel_alert::{SpreadKey, Text};
use uuid::Uuid;

use super::State;
use crate::alert::{DecodeAlertError, decode_alert};
use crate::delivery::conversation::{Message, Purpose, SubjectKey};
use crate::delivery::digest::{Digest, DigestEntry};
use crate::delivery::outbox::OutboxEntry;
use crate::notification::{
    Content, Finding, FindingGroup, FindingSpread, HostAlerts, IncidentThread, Notification,
    NotificationEvent, NotificationId, RateLimitSummary,
};

impl State {
    /// Builds the notification to send in the current delivery attempt. Returns `None` if `id`
    /// isn't in the outbox.
    pub fn notification(
        &self,
        id: NotificationId,
    ) -> Option<Result<Notification, DecodeAlertError>> {
        Some(self.build_notification(id, self.outbox.get(id)?))
    }

    fn build_notification(
        &self,
        id: NotificationId,
        outbox_entry: &OutboxEntry,
    ) -> Result<Notification, DecodeAlertError> {
        let message = self
            .conversations
            .message(&outbox_entry.receiver, outbox_entry.message);
        let reference = message.and_then(|message| message.reference.clone());

        // A triage decision edits the message. If it changes the status to anything but open, it
        // also replies to the message, so that people notice.
        let (event, edited, replied_to) = match &outbox_entry.purpose {
            Purpose::Post => (NotificationEvent::Alert, None, None),
            Purpose::Repeat => (NotificationEvent::Alert, reference, None),
            Purpose::Reply => (NotificationEvent::Alert, None, reference),
            Purpose::Update {
                event,
                is_new_status,
            } => {
                let needs_reply = *is_new_status && *event != NotificationEvent::Open;
                (
                    event.clone(),
                    reference.clone(),
                    reference.filter(|_| needs_reply),
                )
            }
        };

        let mut content = self.content(outbox_entry)?;
        match (&mut content, message) {
            // An edited message shows the total alert count, not the count since the last
            // notification. A more severe finding doesn't inherit that count.
            (Content::Finding(finding), Some(message))
                if edited.is_some()
                    && !outbox_entry
                        .digest
                        .priority
                        .is_above(message.digest.priority) =>
            {
                let alerts = message.current_alert_count(&self.incidents);
                finding.duplicates = alerts.saturating_sub(message.initial_alert_count);
            }
            // A reply must not lower the severity in a paging service.
            (Content::Group(group), Some(message)) if outbox_entry.purpose == Purpose::Reply => {
                group.priority = group.priority.most_severe(message.digest.priority);
            }
            _ => {}
        }

        Ok(Notification {
            id,
            key: Uuid::new_v5(&self.cluster_id.unwrap_or_default(), &id.0.to_be_bytes()),
            message: outbox_entry.message,
            receiver: outbox_entry.receiver.clone(),
            created_at: outbox_entry.created_at,
            attempt: outbox_entry.attempts,
            possible_duplicate: outbox_entry.result_unknown,
            event,
            reference: edited,
            thread: replied_to,
            link_key: self.link_key.clone(),
            incident: self.incident_thread(outbox_entry, message)?,
            advice: None,
            content,
        })
    }

    /// Returns the thread details for a notification about an incident group.
    fn incident_thread(
        &self,
        outbox_entry: &OutboxEntry,
        message: Option<&Message>,
    ) -> Result<Option<IncidentThread>, DecodeAlertError> {
        let SubjectKey::IncidentGroup(key) = outbox_entry.subject.key else {
            return Ok(None);
        };

        // An incident with only low-priority alerts may be removed before its notification is sent.
        let most_severe = outbox_entry
            .digest
            .named()
            .min_by_key(|entry| entry.priority);
        let incident = most_severe
            .and_then(|entry| entry.incident)
            .into_iter()
            .chain(outbox_entry.digest.incidents.keys().copied())
            .find_map(|id| self.incidents.get(id));
        let Some(incident) = incident else {
            return Ok(None);
        };

        let is_reply = outbox_entry.purpose == Purpose::Reply;
        let first_finding = message
            .filter(|_| is_reply)
            .and_then(|message| message.digest.single())
            .map(|entry| self.finding(entry))
            .transpose()?;
        Ok(Some(IncidentThread {
            incident_group: key,
            incident: Arc::clone(incident),
            incident_count: outbox_entry.digest.incidents.len(),
            is_reply,
            first_finding,
            priority: message.map(|message| message.digest.priority),
        }))
    }

    fn content(&self, outbox_entry: &OutboxEntry) -> Result<Content, DecodeAlertError> {
        let digest = &*outbox_entry.digest;
        if let SubjectKey::RateLimit(rule) = &outbox_entry.subject.key {
            return Ok(Content::RateLimitSummary(rate_limit_summary(rule, digest)?));
        }

        // A group with a single finding is sent as an ungrouped finding.
        if let Some(entry) = digest.single() {
            return Ok(Content::Finding(self.finding(entry)?));
        }

        Ok(Content::Group(FindingGroup {
            labels: outbox_entry.subject.labels.clone(),
            priority: digest.priority,
            since: digest.since,
            until: digest.until,
            spreads: self.spreads(digest)?,
            incidents: digest.incidents.keys().copied().collect(),
            omitted: digest.unnamed_count(),
        }))
    }

    /// Merges findings that differ only by resource into one [`FindingSpread`]. The spreads are
    /// sorted by priority. Within a priority, those with an example alert come first, in their
    /// original order.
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

        // Once a later alert for this finding is queued, the duplicates are reported in that
        // alert's notification instead of this one.
        let duplicates = finding
            .filter(|finding| {
                finding
                    .last_reported
                    .is_some_and(|last| last.position == entry.number)
            })
            .map_or(0, |finding| finding.alerts - entry.number);

        Ok(Finding {
            alert_id: entry.alert_id,
            incident: entry.incident,
            fingerprint: entry.fingerprint,
            resource: entry.resource.clone(),
            received_at: entry.received_at,
            last_alert_at: finding.map_or(entry.received_at, |finding| finding.last_at),
            duplicates,
            suppressed_before: entry.suppressed,
            sender: entry.sender.clone(),
            alert: Arc::new(decode_alert(&entry.body)?),
        })
    }
}

fn rate_limit_summary(rule: &Text, digest: &Digest) -> Result<RateLimitSummary, DecodeAlertError> {
    let mut hosts: BTreeMap<_, HostAlerts> = BTreeMap::new();
    for (key, count) in &digest.counted {
        let host = hosts
            .entry((key.sender.clone(), key.hostname.clone()))
            .or_default();
        host.alerts += count.findings;
        host.has_recent_notification |= count.has_recent_notification;
    }

    let mut examples = Vec::new();
    for sample in digest
        .samples
        .iter()
        .filter(|sample| !sample.body.is_empty())
    {
        examples.push(decode_alert(&sample.body)?.activity());
    }

    Ok(RateLimitSummary {
        rule: rule.clone(),
        priority: digest.priority,
        since: digest.since,
        until: digest.until,
        alerts: digest.len(),
        hosts,
        other_host_alerts: digest.overflow,
        samples: digest.samples.iter().map(|entry| entry.alert_id).collect(),
        examples,
    })
}
