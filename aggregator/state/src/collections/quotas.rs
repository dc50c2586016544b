//! Per-sender quotas for bounded tables.
//!
//! Senders of the same kind share a *pool* of space in the table. The kinds are kept separate
//! because HTTP input clients can use any number of addresses and could otherwise starve agents.
//!
//! A sender can add to a table as long as its usage is less than both the per-sender limit and the
//! free space left in its pool. One flooding sender gets up to half of the pool, and two that flood
//! at the same rate get up to a third each. This leaves room for new senders. One sender's entries
//! are never evicted to make room for another's.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::alert::{Sender, SenderKind};

/// A table's limits, in either bytes or entries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QuotaLimits {
    /// The combined limit for all senders of one kind.
    pub(crate) pool: usize,
    /// The per-sender limit, regardless of free space in the pool.
    pub(crate) sender: usize,
}

/// A table's limits in bytes for each kind of sender.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TableLimits {
    pub(crate) agent: QuotaLimits,
    pub(crate) http_input: QuotaLimits,
    pub(crate) cluster: QuotaLimits,
}

impl QuotaLimits {
    pub(crate) const fn from_mib(pool: usize, sender: usize) -> Self {
        // Otherwise, senders could run out of room without ever being near their quota, and their
        // old entries would never be evicted.
        assert!(sender <= pool / 3);
        Self {
            pool: pool << 20,
            sender: sender << 20,
        }
    }
}

impl TableLimits {
    pub(crate) fn for_sender(&self, sender: &Sender) -> QuotaLimits {
        match sender.kind {
            SenderKind::Agent => self.agent,
            SenderKind::HttpInput => self.http_input,
            SenderKind::Cluster => self.cluster,
        }
    }

    pub(crate) const fn total(&self) -> usize {
        self.agent.pool + self.http_input.pool + self.cluster.pool
    }
}

/// How much of a table each sender uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Quotas {
    by_sender: BTreeMap<Sender, usize>,
    by_kind: BTreeMap<SenderKind, PoolUsage>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PoolUsage {
    used: usize,
    senders: usize,
}

impl Quotas {
    /// Returns whether the sender can add to the table.
    pub(crate) fn has_room(&self, sender: &Sender, limits: QuotaLimits) -> bool {
        let free = limits.pool.saturating_sub(self.pool(sender.kind).used);
        self.used_by(sender) < free.min(limits.sender)
    }

    /// Returns whether the pool for this kind of sender is full.
    pub(crate) fn is_exhausted(&self, kind: SenderKind, limits: QuotaLimits) -> bool {
        self.pool(kind).used >= limits.pool
    }

    /// Returns whether the sender is using more than 75% of its quota and should evict old entries.
    ///
    /// The quota is normally the per-sender limit. When the pool is more than 75% full, the quota
    /// is capped at an equal split of the pool. Evicting until no sender is near its quota
    /// therefore brings the pool back to 75% or less.
    pub(crate) fn is_near_quota(&self, sender: &Sender, limits: QuotaLimits) -> bool {
        let pool = self.pool(sender.kind);
        let quota = if pool.used > limits.pool / 4 * 3 {
            limits.sender.min(limits.pool / pool.senders)
        } else {
            limits.sender
        };
        self.used_by(sender) > quota / 4 * 3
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

    /// Releases an amount that was previously charged to the sender.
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

    const LIMITS: QuotaLimits = QuotaLimits {
        pool: 1_000,
        sender: 1_000,
    };

    fn sender(kind: SenderKind, name: &str) -> Sender {
        let name = name.into();
        Sender { kind, name }
    }

    /// Adds entries of size 1 until the sender hits its quota, and returns the count.
    fn flood(quotas: &mut Quotas, sender: &Sender) -> usize {
        while quotas.has_room(sender, LIMITS) {
            quotas.charge(sender, 1);
        }
        quotas.used_by(sender)
    }

    #[test]
    fn each_flooding_sender_gets_half_the_free_space() {
        let mut quotas = Quotas::default();
        let used = ["a", "b", "c"].map(|name| flood(&mut quotas, &sender(SenderKind::Agent, name)));

        assert_eq!(used, [500, 250, 125]);
        assert!(quotas.has_room(&sender(SenderKind::Agent, "d"), LIMITS));
    }

    #[test]
    fn http_input_cannot_starve_agents() {
        let mut quotas = Quotas::default();
        for address in 0..100 {
            flood(
                &mut quotas,
                &sender(SenderKind::HttpInput, &address.to_string()),
            );
        }

        assert!(quotas.is_exhausted(SenderKind::HttpInput, LIMITS));
        assert_eq!(flood(&mut quotas, &sender(SenderKind::Agent, "a")), 500);
    }

    #[test]
    fn equal_split_applies_only_when_pool_is_nearly_full() {
        let mut quotas = Quotas::default();
        let [busy, hostile] = ["busy", "hostile"].map(|name| sender(SenderKind::Agent, name));
        for number in 0..100 {
            quotas.charge(&sender(SenderKind::Agent, &number.to_string()), 3);
        }
        quotas.charge(&busy, 100);

        assert_eq!(flood(&mut quotas, &hostile), 300);
        assert!(!quotas.is_near_quota(&busy, LIMITS));

        quotas.charge(&busy, 60);
        assert!(quotas.is_near_quota(&busy, LIMITS));
        assert!(!quotas.is_near_quota(&sender(SenderKind::Agent, "0"), LIMITS));
    }

    #[test]
    fn releasing_everything_removes_sender() {
        let mut quotas = Quotas::default();
        let agent = sender(SenderKind::Agent, "a");
        quotas.charge(&agent, 7);
        quotas.release(&agent, 7);

        assert_eq!(quotas, Quotas::default());
    }
}
