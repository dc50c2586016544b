//! Shares: how much of a bounded table each sender may use.
//!
//! A sender may add to a table while it uses less than is still free. So one sender that floods the
//! table gets half of it, two such senders get a third each, and a newcomer always finds room.
//! Nothing of one sender is ever evicted for another one.
//!
//! Each kind of sender has a pool of its own, because clients of the HTTP input can have any number
//! of addresses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Sender, SenderKind};

/// The limits of one table, in the unit that it charges: bytes or entries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ShareLimits {
    /// Limit for all senders of one kind together.
    pub(crate) pool: usize,
    /// Limit for one sender, however much of the pool is free.
    pub(crate) sender: usize,
}

/// How much of a table each sender uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shares {
    by_sender: BTreeMap<Sender, usize>,
    by_kind: BTreeMap<SenderKind, PoolUsage>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PoolUsage {
    used: usize,
    senders: usize,
}

impl Shares {
    /// Returns whether the sender may add something to the table.
    pub(crate) fn has_room(&self, sender: &Sender, limits: ShareLimits) -> bool {
        let free = limits.pool.saturating_sub(self.pool(sender.kind).used);
        self.used_by(sender) < free.min(limits.sender)
    }

    /// Returns whether the senders of this kind have used up their pool together.
    pub(crate) fn is_exhausted(&self, kind: SenderKind, limits: ShareLimits) -> bool {
        self.pool(kind).used >= limits.pool
    }

    /// Returns whether the sender should evict old entries to make room for new ones: it uses more
    /// than three quarters of its share. Its share is normally the limit for one sender. While more
    /// than three quarters of the pool are used, the share is at most an equal part of the pool. So
    /// the pool is back at that mark at the latest when no sender is crowded any more.
    pub(crate) fn is_crowded(&self, sender: &Sender, limits: ShareLimits) -> bool {
        let pool = self.pool(sender.kind);
        let share = if pool.used > limits.pool / 4 * 3 {
            limits.sender.min(limits.pool / pool.senders)
        } else {
            limits.sender
        };
        self.used_by(sender) > share / 4 * 3
    }

    pub(crate) fn charge(&mut self, sender: &Sender, amount: usize) {
        let pool = self.by_kind.entry(sender.kind).or_default();
        pool.used += amount;

        if let Some(used) = self.by_sender.get_mut(sender) {
            *used += amount;
        } else if amount > 0 {
            pool.senders += 1;
            self.by_sender.insert(sender.clone(), amount);
        }
    }

    /// Takes back an amount that was charged to the sender before.
    pub(crate) fn release(&mut self, sender: &Sender, amount: usize) {
        let (Some(used), Some(pool)) = (
            self.by_sender.get_mut(sender),
            self.by_kind.get_mut(&sender.kind),
        ) else {
            return;
        };

        *used -= amount;
        pool.used -= amount;
        if *used == 0 {
            pool.senders -= 1;
            self.by_sender.remove(sender);
        }
        if pool.senders == 0 {
            self.by_kind.remove(&sender.kind);
        }
    }

    fn used_by(&self, sender: &Sender) -> usize {
        self.by_sender.get(sender).copied().unwrap_or_default()
    }

    fn pool(&self, kind: SenderKind) -> PoolUsage {
        self.by_kind.get(&kind).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: ShareLimits = ShareLimits {
        pool: 1_000,
        sender: 1_000,
    };

    fn sender(kind: SenderKind, name: &str) -> Sender {
        let name = name.into();
        Sender { kind, name }
    }

    /// Adds entries of size 1 until the sender has no room, and returns their number.
    fn flood(shares: &mut Shares, sender: &Sender) -> usize {
        while shares.has_room(sender, LIMITS) {
            shares.charge(sender, 1);
        }
        shares.used_by(sender)
    }

    #[test]
    fn each_flooding_sender_leaves_half_of_the_rest_to_others() {
        let mut shares = Shares::default();
        let taken =
            ["a", "b", "c"].map(|name| flood(&mut shares, &sender(SenderKind::Agent, name)));

        assert_eq!(taken, [500, 250, 125]);
        assert!(shares.has_room(&sender(SenderKind::Agent, "d"), LIMITS));
    }

    #[test]
    fn many_addresses_at_the_http_input_take_nothing_from_agents() {
        let mut shares = Shares::default();
        for address in 0..100 {
            flood(
                &mut shares,
                &sender(SenderKind::HttpInput, &address.to_string()),
            );
        }

        assert!(shares.is_exhausted(SenderKind::HttpInput, LIMITS));
        assert_eq!(flood(&mut shares, &sender(SenderKind::Agent, "a")), 500);
    }

    #[test]
    fn sender_above_an_equal_share_gives_up_nothing_while_the_pool_has_room() {
        let mut shares = Shares::default();
        let [busy, hostile] = ["busy", "hostile"].map(|name| sender(SenderKind::Agent, name));
        for number in 0..100 {
            shares.charge(&sender(SenderKind::Agent, &number.to_string()), 3);
        }
        shares.charge(&busy, 100);

        assert_eq!(flood(&mut shares, &hostile), 300);
        assert!(!shares.is_crowded(&busy, LIMITS));

        shares.charge(&busy, 60);
        assert!(shares.is_crowded(&busy, LIMITS));
        assert!(!shares.is_crowded(&sender(SenderKind::Agent, "0"), LIMITS));
    }

    #[test]
    fn nothing_remains_of_a_sender_that_has_released_everything() {
        let mut shares = Shares::default();
        let agent = sender(SenderKind::Agent, "a");
        shares.charge(&agent, 7);
        shares.release(&agent, 7);

        assert_eq!(shares, Shares::default());
    }
}
