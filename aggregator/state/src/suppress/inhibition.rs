//! Inhibition: while a source alert is active, matching target alerts are suppressed.

use serde::{Deserialize, Serialize};
use tiercel_proto::AlertId;

use crate::collections::expiring::Expiring;
use crate::collections::shares::{ShareLimits, Shares};
use crate::{Inhibition, InhibitionKey, Sender, StoredAlert, UnixMillis};

/// Limits for the number of source alerts. A source beyond the share of its sender inhibits nothing.
const LIMITS: ShareLimits = ShareLimits {
    pool: 10_000,
    sender: 5_000,
};

impl Inhibition {
    /// Whether the alert is both source and target of the rule. Such alerts do not inhibit each
    /// other, as in Alertmanager: one of them must trigger a notification.
    fn is_both(&self) -> bool {
        self.is_target && self.source_for_ms.is_some()
    }
}

/// Active source alerts, by key and whether they are targets too.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct InhibitionSources {
    sources: Expiring<(InhibitionKey, bool), Source>,
    shares: Shares,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Source {
    alert: AlertId,
    sender: Sender,
}

impl InhibitionSources {
    /// Stores the alert for each rule whose source it is. Returns for how many there was no room.
    pub(crate) fn record(&mut self, id: AlertId, alert: &StoredAlert, now: UnixMillis) -> u64 {
        let mut dropped = 0;
        for inhibition in alert.inhibitions.iter() {
            let Some(for_ms) = inhibition.source_for_ms else {
                continue;
            };
            let key = (inhibition.key, inhibition.is_both());
            let sender = alert.originator();

            // An alert that only prolongs an active source takes no further room.
            let sender = match self.sources.remove(key) {
                Some(earlier) => earlier.sender,
                None if self.shares.has_room(&sender, LIMITS) => {
                    self.shares.charge(&sender, 1);
                    sender
                }
                None => {
                    dropped += 1;
                    continue;
                }
            };

            let source = Source { alert: id, sender };
            self.sources
                .insert(key, now.plus_ms(for_ms), source, usize::MAX);
        }
        dropped
    }

    /// Returns the active source that inhibits the alert.
    pub(crate) fn source_of(&self, alert: &StoredAlert, now: UnixMillis) -> Option<AlertId> {
        alert
            .inhibitions
            .iter()
            .filter(|inhibition| inhibition.is_target)
            .find_map(|inhibition| {
                if let Some(only_source) = self.sources.get((inhibition.key, false), now) {
                    return Some(only_source.alert);
                }
                if inhibition.is_both() {
                    return None;
                }
                Some(self.sources.get((inhibition.key, true), now)?.alert)
            })
    }

    pub(crate) fn expire(&mut self, now: UnixMillis) {
        while let Some(source) = self.sources.take_expired(now) {
            self.shares.release(&source.sender, 1);
        }
    }

    #[cfg(test)]
    pub(crate) fn iter(&self) -> impl Iterator<Item = (InhibitionKey, UnixMillis, AlertId)> {
        self.sources
            .iter()
            .map(|((key, _), ends_at, source)| (*key, ends_at, source.alert))
    }
}
