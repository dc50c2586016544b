//! The latest notifications with their delivery attempts, so that each alert shows who was notified
//! about it.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, Text};

use crate::collections::persistent_map::PersistentMap;
use crate::delivery::conversation::SubjectKey;
use crate::delivery::outbox::OutboxEntry;
use crate::policy::summarises;
use crate::{NotificationId, State, UnixMillis};

/// Limit for notifications, at about 400 bytes each. Beyond it the oldest one is evicted. Enough
/// for weeks of a normal cluster, in which people read each notification.
const NOTIFICATIONS_MAX: usize = 10_000;

/// Limit for the fingerprints that are logged of one notification. The pages of further findings do
/// not show that notification.
const FINDINGS_MAX: usize = 50;

/// Limit for the attempts of one notification; the oldest one is evicted.
const ATTEMPTS_MAX: usize = 8;

/// The number of hours that [`Deliveries`] covers.
const HOURS: usize = 24;
const HOUR_MS: u64 = 3_600_000;

/// The latest claimed notifications.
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
    until: UnixMillis,
    subject: Covered,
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
    /// Number in each hour, oldest first.
    pub trend: [u64; HOURS],
    /// 99th percentile of the time from the creation of a notification to the response of the
    /// receiver.
    pub latency_p99_ms: u64,
}

/// What a logged notification reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Covered {
    Findings(Vec<Fingerprint>),
    /// A rate-limit summary.
    Rule(Text),
}

impl LoggedNotification {
    fn of(row: &OutboxEntry) -> Self {
        let subject = if let SubjectKey::Limit(rule) = &row.subject.key {
            Covered::Rule(rule.clone())
        } else {
            let named = row.digest.named().take(FINDINGS_MAX);
            Covered::Findings(named.map(|entry| entry.fingerprint).collect())
        };

        Self {
            receiver: row.receiver.clone(),
            summary: row.summary().into(),
            created_at: row.created_at,
            attempts: VecDeque::new(),
            until: row.digest.until,
            subject,
        }
    }

    /// Returns when the notification was delivered, if its last attempt has succeeded.
    fn delivered_at(&self) -> Option<UnixMillis> {
        match self.attempts.back()?.result {
            Some((at, None)) => Some(at),
            Some((_, Some(_))) | None => None,
        }
    }

    /// Whether the notification reports the finding, with an alert received at this time or later.
    fn covers(&self, rule: &str, fingerprint: Fingerprint, received_at: UnixMillis) -> bool {
        received_at <= self.until
            && match &self.subject {
                Covered::Findings(fingerprints) => fingerprints.contains(&fingerprint),
                Covered::Rule(summarised) => summarises(summarised, rule),
            }
    }
}

impl DeliveryLog {
    /// Logs the start of an attempt to deliver a notification. The entry gets the current content
    /// of the notification, and keeps its earlier attempts. The oldest attempts and notifications
    /// are evicted at their limits.
    pub(super) fn begin(&mut self, id: NotificationId, row: &OutboxEntry, now: UnixMillis) {
        let attempts = self
            .by_id
            .get_mut(id)
            .map(|known| std::mem::take(&mut known.attempts))
            .unwrap_or_default();
        let mut notification = LoggedNotification {
            attempts,
            ..LoggedNotification::of(row)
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
    /// Returns the logged deliveries to each receiver.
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

    /// Returns, for each receiver, the first notification that reports the finding. Logged
    /// notifications count only if they have an alert from `received_at` or later.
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

        // A notification is logged only from its first attempt on.
        let is_unsent = |id: NotificationId| self.delivery_log.by_id.get(id).is_none();
        let unsent = self
            .outbox
            .iter()
            .filter(|(id, _)| is_unsent(**id))
            .map(|(id, row)| (*id, LoggedNotification::of(row)))
            .filter(|(_, unsent)| unsent.covers(rule, fingerprint, received_at));

        let mut found: Vec<(NotificationId, LoggedNotification)> = Vec::new();
        for (id, notification) in logged.chain(unsent) {
            if !found
                .iter()
                .any(|(_, known)| known.receiver == notification.receiver)
            {
                found.push((id, notification));
            }
        }
        found
    }
}
