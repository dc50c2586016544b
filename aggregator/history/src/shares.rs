//! Fair shares: which senders lose alerts when the history is full.

use std::collections::BTreeMap;

use tiercel_alert::Priority;
use tiercel_state::Sender;

use super::block::Entry;

/// The size of the alerts of each sender, in two classes: first below critical, then critical. The
/// classes are evicted in this order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Usage(BTreeMap<Sender, [u64; 2]>);

impl Usage {
    pub(super) fn add(&mut self, entry: &Entry) {
        self.0.entry(entry.sender.clone()).or_default()[class(entry)] += entry.size;
    }

    /// Subtracts an alert. Returns false if nothing was left for its sender and class.
    pub(super) fn take(&mut self, entry: &Entry) -> bool {
        let Some(bytes) = self.0.get_mut(&entry.sender) else {
            return false;
        };
        let left = &mut bytes[class(entry)];
        let is_taken = *left > 0;
        *left = left.saturating_sub(entry.size);
        is_taken
    }

    fn merge(&mut self, other: &Self) {
        for (sender, more) in &other.0 {
            let bytes = self.0.entry(sender.clone()).or_default();
            bytes
                .iter_mut()
                .zip(more)
                .for_each(|(bytes, more)| *bytes += more);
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

/// Returns the index of the class of an alert in [`Usage`].
fn class(entry: &Entry) -> usize {
    usize::from(entry.priority <= Priority::Critical)
}

/// Returns what each part of the history has to lose so that `bytes_max` are left. `parts` are
/// ordered oldest first.
///
/// Only senders above their [fair share](fair_share) lose alerts. They lose their oldest alerts,
/// and critical alerts last.
///
/// A [`Usage`] maps each sender to its bytes in two classes: `[below critical, critical]`.
pub(super) fn excess(parts: &[&Usage], bytes_max: u64) -> Vec<Usage> {
    let mut total = Usage::default();
    for part in parts {
        total.merge(part);
    }
    let by_sender = total.0.values().map(|bytes| bytes.iter().sum()).collect();
    let share = fair_share(by_sender, bytes_max);

    // What each sender has to lose in each class. Its excess is taken from the first class, and
    // only the rest from the critical one.
    let mut to_lose = total.0;
    for classes in to_lose.values_mut() {
        let mut excess = classes.iter().sum::<u64>().saturating_sub(share);
        for bytes in classes {
            *bytes = excess.min(*bytes);
            excess -= *bytes;
        }
    }

    // Each part loses as much of that as it has.
    let mut losses = Vec::with_capacity(parts.len());
    for part in parts {
        let mut loss = Usage::default();
        for (sender, bytes) in &part.0 {
            let Some(left) = to_lose.get_mut(sender) else {
                continue;
            };

            // Index 0 is the class below critical, and index 1 is the critical class.
            let taken = [left[0].min(bytes[0]), left[1].min(bytes[1])];
            left[0] -= taken[0];
            left[1] -= taken[1];
            if taken != [0, 0] {
                loss.0.insert(sender.clone(), taken);
            }
        }
        losses.push(loss);
    }
    losses
}

/// The largest share with which the sum of all usages, each limited to this share, is at most
/// `bytes_max`.
fn fair_share(mut usages: Vec<u64>, bytes_max: u64) -> u64 {
    usages.sort_unstable();
    let mut left = bytes_max;
    let mut senders = usages.len() as u64;
    for usage in usages {
        if usage > left / senders {
            return left / senders;
        }
        left -= usage;
        senders -= 1;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::agent;

    /// Each part as `sender:other+critical`, oldest first.
    fn usage(part: &str) -> Usage {
        let entry = |text: &str| {
            let (sender, bytes) = text.split_once(':').unwrap();
            let (other, critical) = bytes.split_once('+').unwrap();
            (
                agent(sender),
                [other.parse().unwrap(), critical.parse().unwrap()],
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
    fn largest_senders_lose_their_oldest_alerts() {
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
    fn critical_alerts_outlive_others_of_their_sender() {
        check(&["a:10+20", "a:60+10"], 40, &["a:10+0", "a:50+0"]);
        check(&["a:10+20", "a:60+10"], 20, &["a:10+10", "a:60+0"]);
        check(&["a:0+90 b:10+0"], 50, &["a:0+50"]);
    }
}
