//! Shortens a list so that one sender cannot push the items of all others out of it.

use rustc_hash::FxHashMap;
use tiercel_state::Sender;

/// Each sender may take this fraction of the places before the other senders have had their turn.
const SHARES: usize = 5;

/// The two parts of a list that was too long. Both keep the order of that list.
pub(crate) struct Shortened<T> {
    pub(crate) kept: Vec<T>,
    pub(crate) omitted: Vec<T>,
}

/// Keeps `count` of the items, which are sorted with the most important first. First each sender
/// gets up to a fifth of the places, and then the remaining places go to the most important other
/// items. An item of several senders needs only one of them to have a place left.
pub(crate) fn shorten<'a, T, Senders: IntoIterator<Item = &'a Sender>>(
    items: Vec<T>,
    count: usize,
    senders_of: impl Fn(&T) -> Senders,
) -> Shortened<T> {
    let share = count.div_ceil(SHARES);
    let mut places_left = count;
    let mut places_taken: FxHashMap<&Sender, usize> = FxHashMap::default();

    let mut is_within_share = vec![false; items.len()];
    for (item, is_within_share) in items.iter().zip(&mut is_within_share) {
        if places_left == 0 {
            break;
        }
        let sender = senders_of(item)
            .into_iter()
            .find(|sender| places_taken.get(sender).is_none_or(|taken| *taken < share));
        if let Some(sender) = sender {
            *places_taken.entry(sender).or_default() += 1;
            *is_within_share = true;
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

    /// Each letter is an item of the sender with that name.
    fn kept(items: &str, count: usize) -> String {
        let senders: Vec<Sender> = items.chars().map(|name| agent(&name.to_string())).collect();
        let shortened = shorten(senders.iter().collect(), count, |sender| [*sender]);
        shortened.kept.iter().map(|sender| &*sender.name).collect()
    }

    #[test]
    fn sender_with_the_most_items_loses_its_last_ones() {
        assert_eq!(kept("aaaaaaaaaaaabc", 10), "aaaaaaaabc");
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
