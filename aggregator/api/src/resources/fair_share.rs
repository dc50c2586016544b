//! Shortens a list so that one sender cannot push the items of all others out of it.

use rustc_hash::FxHashMap;
use tiercel_alert::Priority;
use tiercel_state::{Contributor, Sender};

/// The places in the list are divided into this many shares. Each sender gets at most one share
/// before the other senders have had their turn.
const SHARES: usize = 5;

/// The two parts of a list that was too long. Both keep the order of that list.
pub(crate) struct Shortened<T> {
    pub(crate) kept: Vec<T>,
    pub(crate) omitted: Vec<T>,
}

/// Keeps `count` of the items, which are sorted with the most important first. First each sender
/// gets up to a fifth of the places, and then the remaining places go to the most important other
/// items. An item of several senders needs only one of them to have a place left.
///
/// A sender's places go to the items in which its own alerts are the most severe. Otherwise another
/// sender could use them up, by making routine items of this sender important.
pub(crate) fn shorten<'a, T, Contributors: IntoIterator<Item = &'a Contributor>>(
    items: Vec<T>,
    count: usize,
    contributors_of: impl Fn(&T) -> Contributors,
) -> Shortened<T> {
    let mut claims: Vec<(Priority, usize, &Sender)> = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let contributors = contributors_of(item).into_iter();
        claims.extend(contributors.map(|it| (it.priority, index, &it.sender)));
    }
    claims.sort_by_key(|(priority, index, _)| (*priority, *index));

    let share = count.div_ceil(SHARES);
    let mut places_left = count;
    let mut places_taken: FxHashMap<&Sender, usize> = FxHashMap::default();

    let mut is_within_share = vec![false; items.len()];
    for (_, index, sender) in claims {
        let taken = places_taken.entry(sender).or_default();
        if !is_within_share[index] && *taken < share && places_left > 0 {
            is_within_share[index] = true;
            *taken += 1;
            places_left -= 1;
        }
    }

    let mut kept = Vec::new();
    let mut omitted = Vec::new();
    for (item, is_within_share) in items.into_iter().zip(is_within_share) {
        if is_within_share {
            kept.push(item);
        } else if places_left > 0 {
            kept.push(item);
            places_left -= 1;
        } else {
            omitted.push(item);
        }
    }
    Shortened { kept, omitted }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::agent;

    fn contributor(name: char, priority: Priority) -> Contributor {
        let sender = agent(&name.to_string());
        Contributor { sender, priority }
    }

    /// Each letter is an item of the sender with that name.
    fn kept(items: &str, count: usize) -> String {
        let items = Vec::from_iter(
            items
                .chars()
                .map(|name| contributor(name, Priority::Warning)),
        );
        let shortened = shorten(items.iter().collect(), count, |item| [*item]);
        shortened
            .kept
            .iter()
            .map(|item| &*item.sender.name)
            .collect()
    }

    #[test]
    fn sender_with_the_most_items_loses_its_last_ones() {
        assert_eq!(kept("aaaaaaaaaaaabc", 10), "aaaaaaaabc");
    }

    #[test]
    fn sender_cannot_use_up_the_places_of_another_by_raising_its_routine_items() {
        let junk = contributor('h', Priority::Emergency);
        let attack = vec![contributor('v', Priority::Critical)];
        let mut items = vec![vec![junk.clone()]; 10];
        items.extend(vec![vec![contributor('v', Priority::Warning), junk]; 2]);
        items.push(attack.clone());

        let shortened = shorten(items.iter().collect(), 10, |item| *item);

        assert!(shortened.kept.contains(&&attack));
    }

    #[test]
    fn single_sender_gets_all_places() {
        assert_eq!(kept("aaaaaaaaaaaa", 10), "aaaaaaaaaa");
    }

    #[test]
    fn items_within_a_share_are_not_displaced_by_less_important_ones() {
        assert_eq!(kept("aabcdefghijklm", 10), "aabcdefghi");
    }
}
