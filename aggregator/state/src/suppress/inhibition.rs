//! Inhibition: while a source alert is active, matching target alerts are suppressed.

use serde::{Deserialize, Serialize};
use tiercel_proto::AlertId;

use crate::collections::expiring::Expiring;
use crate::{Inhibition, InhibitionKey, StoredAlert, UnixMillis};

/// Limit for source alerts. Beyond it the one that expires first is evicted, and its targets
/// trigger notifications again.
const SOURCES_MAX: usize = 10_000;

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
    sources: Expiring<(InhibitionKey, bool), AlertId>,
}

impl InhibitionSources {
    /// Stores the alert if it is a source, and returns how many others were evicted for it.
    pub(crate) fn record(&mut self, id: AlertId, alert: &StoredAlert, now: UnixMillis) -> u64 {
        let mut evicted = 0;
        for inhibition in alert.inhibitions.iter() {
            if let Some(for_ms) = inhibition.source_for_ms {
                let key = (inhibition.key, inhibition.is_both());
                evicted += self
                    .sources
                    .insert(key, now.plus_ms(for_ms), id, SOURCES_MAX);
            }
        }
        evicted
    }

    /// Returns the active source that inhibits the alert.
    pub(crate) fn source_of(&self, alert: &StoredAlert, now: UnixMillis) -> Option<AlertId> {
        alert
            .inhibitions
            .iter()
            .filter(|inhibition| inhibition.is_target)
            .find_map(|inhibition| {
                if let Some(only_source) = self.sources.get((inhibition.key, false), now) {
                    return Some(*only_source);
                }
                if inhibition.is_both() {
                    return None;
                }
                self.sources.get((inhibition.key, true), now).copied()
            })
    }

    pub(crate) fn expire(&mut self, now: UnixMillis) {
        self.sources.expire(now);
    }

    #[cfg(test)]
    pub(crate) fn iter(&self) -> impl Iterator<Item = (InhibitionKey, UnixMillis, AlertId)> {
        self.sources
            .iter()
            .map(|((key, _), ends_at, id)| (*key, ends_at, *id))
    }
}
