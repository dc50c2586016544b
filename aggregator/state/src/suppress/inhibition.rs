//! Inhibition: while a source alert is active, matching target alerts are suppressed.

use serde::{Deserialize, Serialize};
use tiercel_proto::AlertId;

use crate::alert::{Inhibition, Sender, StoredAlert};
use crate::collections::expiring::ExpiringMap;
use crate::collections::quotas::{QuotaLimits, Quotas};
use crate::keys::InhibitionKey;
use crate::time::UnixMillis;

/// Limits on the number of active source alerts. Once a sender has used up its quota, its new
/// source alerts don't inhibit anything.
const LIMITS: QuotaLimits = QuotaLimits {
    pool: 10_000,
    sender: 5_000,
};

impl Inhibition {
    /// Returns whether the alert matches both sides of the inhibition rule. As in Alertmanager, two
    /// such alerts don't inhibit each other, because at least one must trigger a notification.
    fn is_source_and_target(&self) -> bool {
        self.is_target && self.source_for_ms.is_some()
    }
}

/// Active source alerts, keyed by their inhibition key and by whether they are also targets.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct InhibitionSources {
    sources: ExpiringMap<(InhibitionKey, bool), Source>,
    quotas: Quotas,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Source {
    alert: AlertId,
    sender: Sender,
}

impl InhibitionSources {
    /// Records the alert as an active source for each inhibition rule whose source side it matches.
    /// Returns the number of sources that were dropped because the sender's quota was used up.
    pub(crate) fn record(&mut self, id: AlertId, alert: &StoredAlert, now: UnixMillis) -> u64 {
        let mut dropped = 0;
        for inhibition in alert.inhibitions.iter() {
            let Some(duration_ms) = inhibition.source_for_ms else {
                continue;
            };
            let key = (inhibition.key, inhibition.is_source_and_target());
            let sender = alert.quota_owner();

            // Extending an active source doesn't use additional quota.
            let sender = match self.sources.remove(key) {
                Some(existing) => existing.sender,
                None if self.quotas.has_room(&sender, LIMITS) => {
                    self.quotas.charge(&sender, 1);
                    sender
                }
                None => {
                    dropped += 1;
                    continue;
                }
            };

            let source = Source { alert: id, sender };
            self.sources
                .insert(key, now.plus_ms(duration_ms), source, usize::MAX);
        }
        dropped
    }

    /// Returns the active source that inhibits the alert.
    pub(crate) fn inhibited_by(&self, alert: &StoredAlert, now: UnixMillis) -> Option<AlertId> {
        alert
            .inhibitions
            .iter()
            .filter(|inhibition| inhibition.is_target)
            .find_map(|inhibition| {
                if let Some(source) = self.sources.get((inhibition.key, false), now) {
                    return Some(source.alert);
                }
                if inhibition.is_source_and_target() {
                    return None;
                }
                Some(self.sources.get((inhibition.key, true), now)?.alert)
            })
    }

    pub(crate) fn expire(&mut self, now: UnixMillis) {
        while let Some(source) = self.sources.take_expired(now) {
            self.quotas.release(&source.sender, 1);
        }
    }

    #[cfg(test)]
    pub(crate) fn iter(&self) -> impl Iterator<Item = (InhibitionKey, UnixMillis, AlertId)> {
        self.sources
            .iter()
            .map(|((key, _), ends_at, source)| (*key, ends_at, source.alert))
    }
}
