//! A log of recent notifications and their delivery attempts, used to show who was notified about
//! an alert.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, Text};

use super::State;
use crate::collections::persistent_map::PersistentMap;
use crate::delivery::conversation::SubjectKey;
use crate::delivery::outbox::OutboxEntry;
use crate::notification::NotificationId;
use crate::policy::summary_covers;
use crate::time::UnixMillis;

/// The log's capacity. Each notification takes about 400 bytes, and the oldest is evicted first.
/// This covers weeks in a typical cluster, where the volume is low enough for people to read every
/// notification.
const NOTIFICATIONS_MAX: usize = 10_000;

/// The maximum number of fingerprints logged per notification. If a notification has more findings,
/// [`State::notifications_about`] doesn't return it for the rest.
const FINDINGS_MAX: usize = 50;

/// The maximum number of attempts logged per notification. The oldest is evicted first.
const ATTEMPTS_MAX: usize = 8;

/// The number of hours that [`Deliveries`] covers.
const HOURS: usize = 24;
const HOUR_MS: u64 = 3_600_000;

/// The most recent notifications that have had a delivery attempt.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct DeliveryLog {
    by_id: PersistentMap<NotificationId, LoggedNotification>,
}

/// A notification and its attempts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedNotification {
    pub receiver: Text,
    /// Summary of the content.
    pub summary: Text,
    pub created_at: UnixMillis,
    /// The latest attempts, oldest first.
    pub attempts: VecDeque<Attempt>,
    /// When the latest alert in the notification was received.
    last_alert_at: UnixMillis,
    subject: LoggedSubject,
}

/// An attempt to deliver a notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub started_at: UnixMillis,
    /// When the attempt ended, and the error if it failed. `None` while it is in progress.
    pub result: Option<(UnixMillis, Option<Text>)>,
}

/// Successful deliveries to one receiver in the last 24 hours.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deliveries {
    /// The number of deliveries per hour, oldest first.
    pub trend: [u64; HOURS],
    /// The 99th percentile latency from notification creation to the receiver's response.
    pub latency_p99_ms: u64,
}

/// The subject of a logged notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LoggedSubject {
    Findings(Vec<Fingerprint>),
    /// A rate-limit summary.
    Rule(Text),
}

impl LoggedNotification {
    fn from_entry(outbox_entry: &OutboxEntry) -> Self {
        let subject = if let SubjectKey::RateLimit(rule) = &outbox_entry.subject.key {
            LoggedSubject::Rule(rule.clone())
        } else {
            let named = outbox_entry.digest.named().take(FINDINGS_MAX);
            LoggedSubject::Findings(named.map(|entry| entry.fingerprint).collect())
        };

        Self {
            receiver: outbox_entry.receiver.clone(),
            summary: outbox_entry.summary().into(),
            created_at: outbox_entry.created_at,
            attempts: VecDeque::new(),
            last_alert_at: outbox_entry.digest.until,
            subject,
        }
    }

    /// Returns the delivery time if the last attempt succeeded.
    fn delivered_at(&self) -> Option<UnixMillis> {
        match self.attempts.back()?.result {
            Some((at, None)) => Some(at),
            Some((_, Some(_))) | None => None,
        }
    }

    /// Returns whether the notification covers the finding and includes an alert received at or
    /// after `received_at`.
    fn covers(&self, rule: &str, fingerprint: Fingerprint, received_at: UnixMillis) -> bool {
        received_at <= self.last_alert_at
            && match &self.subject {
                LoggedSubject::Findings(fingerprints) => fingerprints.contains(&fingerprint),
                LoggedSubject::Rule(summary_rule) => summary_covers(summary_rule, rule),
            }
    }
}

impl DeliveryLog {
    /// Logs the start of a delivery attempt, refreshing the logged content but keeping earlier
    /// attempts. Evicts the oldest attempts and notifications as needed.
    pub(super) fn begin(
        &mut self,
        id: NotificationId,
        outbox_entry: &OutboxEntry,
        now: UnixMillis,
    ) {
        let attempts = self
            .by_id
            .get_mut(id)
            .map(|logged| std::mem::take(&mut logged.attempts))
            .unwrap_or_default();
        let mut notification = LoggedNotification {
            attempts,
            ..LoggedNotification::from_entry(outbox_entry)
        };

        if notification.attempts.len() >= ATTEMPTS_MAX {
            notification.attempts.pop_front();
        }
        notification.attempts.push_back(Attempt {
            started_at: now,
            result: None,
        });
        self.by_id.insert(id, notification);

        while self.by_id.len() > NOTIFICATIONS_MAX {
            let Some(oldest) = self.by_id.first() else {
                break;
            };
            self.by_id.remove(oldest);
        }
    }

    /// Records the result of the current attempt.
    pub(super) fn end(&mut self, id: NotificationId, error: Option<Text>, now: UnixMillis) {
        if let Some(attempt) = self
            .by_id
            .get_mut(id)
            .and_then(|notification| notification.attempts.back_mut())
        {
            attempt.result = Some((now, error));
        }
    }
}

impl State {
    /// Returns each receiver's delivery statistics for the last 24 hours.
    pub fn deliveries(&self, now: UnixMillis) -> BTreeMap<Text, Deliveries> {
        let mut delivered: BTreeMap<Text, (Deliveries, Vec<u64>)> = BTreeMap::new();
        for (_, notification) in self.delivery_log.by_id.iter() {
            let Some(at) = notification.delivered_at() else {
                continue;
            };
            let age_hours = usize::try_from(now.since_ms(at) / HOUR_MS).unwrap_or(HOURS);
            let Some(hour) = (HOURS - 1).checked_sub(age_hours) else {
                continue;
            };

            let (deliveries, latencies) =
                delivered.entry(notification.receiver.clone()).or_default();
            deliveries.trend[hour] += 1;
            latencies.push(at.since_ms(notification.created_at));
        }

        let mut by_receiver = BTreeMap::new();
        for (receiver, (mut deliveries, mut latencies)) in delivered {
            latencies.sort_unstable();
            deliveries.latency_p99_ms = latencies[latencies.len() * 99 / 100];
            by_receiver.insert(receiver, deliveries);
        }
        by_receiver
    }

    /// Returns each receiver's first notification about the finding that includes an alert received
    /// at or after `received_at`.
    pub fn notifications_about(
        &self,
        rule: &str,
        fingerprint: Fingerprint,
        received_at: UnixMillis,
    ) -> Vec<(NotificationId, LoggedNotification)> {
        let logged = self
            .delivery_log
            .by_id
            .iter()
            .filter(|(_, logged)| logged.covers(rule, fingerprint, received_at))
            .map(|(id, logged)| (*id, logged.clone()));

        // Notifications aren't logged until their first attempt.
        let is_unsent = |id: NotificationId| self.delivery_log.by_id.get(id).is_none();
        let unsent = self
            .outbox
            .iter()
            .filter(|(id, _)| is_unsent(**id))
            .map(|(id, outbox_entry)| (*id, LoggedNotification::from_entry(outbox_entry)))
            .filter(|(_, unsent)| unsent.covers(rule, fingerprint, received_at));

        let mut first_per_receiver: Vec<(NotificationId, LoggedNotification)> = Vec::new();
        for (id, notification) in logged.chain(unsent) {
            if !first_per_receiver
                .iter()
                .any(|(_, other)| other.receiver == notification.receiver)
            {
                first_per_receiver.push((id, notification));
            }
        }
        first_per_receiver
    }
}
