//! Per-sender quotas, which determine whose alerts are evicted when the history is full.

use std::collections::BTreeMap;

use tiercel_alert::Priority;
use tiercel_state::Sender;

use super::block::AlertMetadata;

/// Bytes used per sender, split into `[noncritical, critical]`. Noncritical alerts are evicted
/// first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Usage(BTreeMap<Sender, [u64; 2]>);

impl Usage {
    pub(super) fn add(&mut self, alert: &AlertMetadata) {
        self.0.entry(alert.sender.clone()).or_default()[priority_class(alert)] += alert.size;
    }

    /// Subtracts an alert's size. Returns `false` if the usage for its sender and priority class
    /// was already zero.
    pub(super) fn subtract(&mut self, alert: &AlertMetadata) -> bool {
        let Some(bytes) = self.0.get_mut(&alert.sender) else {
            return false;
        };
        let remaining = &mut bytes[priority_class(alert)];
        let had_usage = *remaining > 0;
        *remaining = remaining.saturating_sub(alert.size);
        had_usage
    }

    pub(super) fn release(&mut self, sender: &Sender, priority_class: usize, released: u64) {
        if let Some(bytes) = self.0.get_mut(sender) {
            bytes[priority_class] -= released;
        }
    }

    fn merge(&mut self, other: &Self) {
        for (sender, other_bytes) in &other.0 {
            let bytes = self.0.entry(sender.clone()).or_default();
            bytes
                .iter_mut()
                .zip(other_bytes)
                .for_each(|(bytes, added)| *bytes += added);
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.0.values().flatten().sum()
    }

    pub(super) fn largest_sender(&self) -> Option<&Sender> {
        self.0
            .iter()
            .max_by_key(|(_, bytes)| bytes.iter().sum::<u64>())
            .map(|(sender, _)| sender)
    }
}

/// Returns the alert's priority class, as an index into a [`Usage`] entry.
pub(super) fn priority_class(alert: &AlertMetadata) -> usize {
    usize::from(alert.priority <= Priority::Critical)
}

/// Returns how much to evict from each part of the history to bring the total down to `bytes_max`.
/// `parts` holds each part's usage, oldest first.
///
/// Only senders over their [quota](fair_quota) are affected. Their alerts are evicted oldest first,
/// with critical alerts last.
pub(super) fn excess(parts: &[&Usage], bytes_max: u64) -> Vec<Usage> {
    let mut total = Usage::default();
    for part in parts {
        total.merge(part);
    }
    let by_sender = total.0.values().map(|bytes| bytes.iter().sum()).collect();
    let quota = fair_quota(by_sender, bytes_max);

    // Take each sender's excess from its noncritical alerts before touching critical ones.
    let mut to_evict = total.0;
    for classes in to_evict.values_mut() {
        let mut excess = classes.iter().sum::<u64>().saturating_sub(quota);
        for bytes in classes {
            *bytes = excess.min(*bytes);
            excess -= *bytes;
        }
    }

    // Evict as much as possible from the oldest parts.
    let mut evictions = Vec::with_capacity(parts.len());
    for part in parts {
        let mut eviction = Usage::default();
        for (sender, bytes) in &part.0 {
            let Some(remaining) = to_evict.get_mut(sender) else {
                continue;
            };

            let taken = [remaining[0].min(bytes[0]), remaining[1].min(bytes[1])];
            remaining[0] -= taken[0];
            remaining[1] -= taken[1];
            if taken != [0, 0] {
                eviction.0.insert(sender.clone(), taken);
            }
        }
        evictions.push(eviction);
    }
    evictions
}

/// Returns the largest per-sender quota that keeps total usage within `bytes_max` (max-min
/// fairness).
pub(super) fn fair_quota(mut usages: Vec<u64>, bytes_max: u64) -> u64 {
    usages.sort_unstable();
    let mut remaining = bytes_max;
    let mut senders = usages.len() as u64;
    for usage in usages {
        if usage > remaining / senders {
            return remaining / senders;
        }
        remaining -= usage;
        senders -= 1;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::agent;

    /// Parses space-separated `sender:noncritical+critical` entries.
    fn usage(part: &str) -> Usage {
        let entry = |text: &str| {
            let (sender, bytes) = text.split_once(':').unwrap();
            let (noncritical, critical) = bytes.split_once('+').unwrap();
            (
                agent(sender),
                [noncritical.parse().unwrap(), critical.parse().unwrap()],
            )
        };
        Usage(part.split_whitespace().map(entry).collect())
    }

    #[track_caller]
    fn check(parts: &[&str], bytes_max: u64, expected: &[&str]) {
        let parts: Vec<_> = parts.iter().map(|part| usage(part)).collect();
        let expected: Vec<_> = expected.iter().map(|part| usage(part)).collect();
        assert_eq!(
            excess(&parts.iter().collect::<Vec<_>>(), bytes_max),
            expected
        );
    }

    #[test]
    fn evicts_oldest_alerts_from_largest_senders() {
        check(&["a:50+0 b:50+0"], 100, &[""]);
        check(&["a:50+0 b:5+0", "a:50+0 b:5+0"], 60, &["a:50+0", ""]);
        check(
            &["b:9+0", "a:90+0", "a:90+0 c:9+0"],
            98,
            &["", "a:90+0", "a:10+0"],
        );
        check(
            &["a:40+0 b:40+0 c:10+0", "a:40+0 b:20+0"],
            90,
            &["a:40+0 b:20+0", ""],
        );
        check(&["a:10+0", "b:10+0"], 0, &["a:10+0", "b:10+0"]);
    }

    #[test]
    fn evicts_critical_alerts_last() {
        check(&["a:10+20", "a:60+10"], 40, &["a:10+0", "a:50+0"]);
        check(&["a:10+20", "a:60+10"], 20, &["a:10+10", "a:60+0"]);
        check(&["a:0+90 b:10+0"], 50, &["a:0+50"]);
    }
}
