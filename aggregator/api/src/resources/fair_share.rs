//! Truncates a list fairly, so that items from one alert sender can't crowd out items from other
//! senders.

use rustc_hash::FxHashMap;
use tiercel_alert::Priority;
use tiercel_state::{Contributor, Sender};

/// Each sender's quota is the list's capacity divided by this number.
const QUOTA_DIVISOR: usize = 5;

/// The result of [`truncate`]. Both parts preserve the original order.
pub(crate) struct Truncated<T> {
    pub(crate) kept: Vec<T>,
    pub(crate) omitted: Vec<T>,
}

/// Keeps up to `capacity` items from a list sorted by descending importance. Each sender first gets
/// a quota of a fifth of the slots, and any leftover slots go to the most important remaining
/// items. An item with multiple senders can use the quota of any one of them.
///
/// A sender's quota is spent on the items where its own alerts are most severe. Otherwise, an
/// attacker could exhaust another sender's quota by adding severe alerts to that sender's routine
/// items.
pub(crate) fn truncate<'a, T, Contributors: IntoIterator<Item = &'a Contributor>>(
    items: Vec<T>,
    capacity: usize,
    get_contributors: impl Fn(&T) -> Contributors,
) -> Truncated<T> {
    let mut claims: Vec<(Priority, usize, &Sender)> = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let contributors = get_contributors(item).into_iter();
        claims.extend(
            contributors.map(|contributor| (contributor.priority, index, &contributor.sender)),
        );
    }
    claims.sort_by_key(|(priority, index, _)| (*priority, *index));

    let quota = capacity.div_ceil(QUOTA_DIVISOR);
    let mut slots_left = capacity;
    let mut slots_taken: FxHashMap<&Sender, usize> = FxHashMap::default();

    let mut is_within_quota = vec![false; items.len()];
    for (_, index, sender) in claims {
        let taken = slots_taken.entry(sender).or_default();
        if !is_within_quota[index] && *taken < quota && slots_left > 0 {
            is_within_quota[index] = true;
            *taken += 1;
            slots_left -= 1;
        }
    }

    let mut kept = Vec::new();
    let mut omitted = Vec::new();
    for (item, is_within_quota) in items.into_iter().zip(is_within_quota) {
        if is_within_quota {
            kept.push(item);
        } else if slots_left > 0 {
            kept.push(item);
            slots_left -= 1;
        } else {
            omitted.push(item);
        }
    }
    Truncated { kept, omitted }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::agent;

    fn contributor(name: char, priority: Priority) -> Contributor {
        let sender = agent(&name.to_string());
        Contributor { sender, priority }
    }

    /// Truncates a list in which each letter is an item from the sender with that name, and returns
    /// the kept items.
    fn kept(items: &str, capacity: usize) -> String {
        let items = Vec::from_iter(
            items
                .chars()
                .map(|name| contributor(name, Priority::Warning)),
        );
        let truncated = truncate(items.iter().collect(), capacity, |item| [*item]);
        truncated
            .kept
            .iter()
            .map(|item| &*item.sender.name)
            .collect()
    }

    #[test]
    fn truncates_noisiest_sender() {
        assert_eq!(kept("aaaaaaaaaaaabc", 10), "aaaaaaaabc");
    }

    #[test]
    fn sender_cannot_exhaust_another_senders_quota() {
        let junk = contributor('h', Priority::Emergency);
        let attack = vec![contributor('v', Priority::Critical)];
        let mut items = vec![vec![junk.clone()]; 10];
        items.extend(vec![vec![contributor('v', Priority::Warning), junk]; 2]);
        items.push(attack.clone());

        let truncated = truncate(items.iter().collect(), 10, |item| *item);

        assert!(truncated.kept.contains(&&attack));
    }

    #[test]
    fn single_sender_gets_all_slots() {
        assert_eq!(kept("aaaaaaaaaaaa", 10), "aaaaaaaaaa");
    }

    #[test]
    fn prefers_important_items_within_quota() {
        assert_eq!(kept("aabcdefghijklm", 10), "aabcdefghi");
    }
}
