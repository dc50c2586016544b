//! Remembers exec sessions and exec requests, so that they can be matched in either order.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use tiercel_proto::AlertId;

use crate::alert::Sender;
use crate::collections::quotas::{QuotaLimits, Quotas};
use crate::exec::Exec;
use crate::time::UnixMillis;

/// A session can be open for hours before its first alert, and a log shipper can be down as long.
const RETENTION_MS: u64 = 24 * 3_600_000;
/// Limits on the number of entries, each of which takes less than 1 KiB.
const LIMITS: QuotaLimits = QuotaLimits {
    pool: 15_000,
    sender: 5_000,
};
/// Limits one sender's entries about one pod, and therefore the work that its next alert causes.
const ENTRIES_PER_POD_MAX: usize = 500;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct RecentExecs {
    by_pod: BTreeMap<PodKey, Vec<RecentExec>>,
    /// When each of a sender's entries was received, oldest first.
    by_sender: BTreeMap<Sender, VecDeque<(UnixMillis, PodKey)>>,
    quotas: Quotas,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct PodKey {
    pod: u128,
    is_session: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecentExec {
    /// Set only for sessions.
    pub(crate) incident: Option<AlertId>,
    pub(crate) exec: Exec,
    pub(crate) sender: Sender,
}

impl RecentExec {
    fn key(&self) -> PodKey {
        PodKey {
            pod: self.exec.pod,
            is_session: self.incident.is_some(),
        }
    }
}

impl RecentExecs {
    pub(crate) fn contains(&self, entry: &RecentExec) -> bool {
        self.by_pod
            .get(&entry.key())
            .is_some_and(|entries| entries.contains(entry))
    }

    /// Returns the matching pairs of a request and a session that include `entry`.
    pub(crate) fn matches<'a>(
        &'a self,
        entry: &'a RecentExec,
    ) -> impl Iterator<Item = (&'a RecentExec, &'a RecentExec)> {
        let PodKey { pod, is_session } = entry.key();
        let counterparts = self.by_pod.get(&PodKey {
            pod,
            is_session: !is_session,
        });
        counterparts
            .into_iter()
            .flatten()
            .map(move |other| {
                if is_session {
                    (other, entry)
                } else {
                    (entry, other)
                }
            })
            .filter(|(request, session)| request.exec.could_explain(&session.exec))
    }

    /// Adds an entry, replacing the sender's oldest if it has reached a limit. Returns the number
    /// of entries lost.
    pub(crate) fn insert(&mut self, entry: RecentExec, now: UnixMillis) -> u64 {
        let key = entry.key();
        let sender = entry.sender.clone();
        let has_room = self.quotas.has_room(&sender, LIMITS);

        self.quotas.charge(&sender, 1);
        self.by_pod
            .entry(key)
            .or_insert_with(|| Vec::with_capacity(1))
            .push(entry);
        let queue = self.by_sender.entry(sender.clone()).or_default();
        queue.push_back((now, key));

        let is_same_pod = |(_, other): &(UnixMillis, PodKey)| *other == key;
        let evicted = if queue.iter().copied().filter(is_same_pod).count() > ENTRIES_PER_POD_MAX {
            queue.iter().position(is_same_pod)
        } else {
            (!has_room).then_some(0)
        };
        if let Some(position) = evicted {
            self.remove(&sender, position);
        }
        u64::from(evicted.is_some())
    }

    pub(crate) fn expire(&mut self, now: UnixMillis) {
        for sender in Vec::from_iter(self.by_sender.keys().cloned()) {
            let expired = self.by_sender[&sender]
                .partition_point(|(received_at, _)| now.since_ms(*received_at) >= RETENTION_MS);
            for _ in 0..expired {
                self.remove(&sender, 0);
            }
        }
    }

    /// The entry at `position` must be the sender's oldest for its key.
    fn remove(&mut self, sender: &Sender, position: usize) {
        let queue = self
            .by_sender
            .get_mut(sender)
            .expect("the sender has entries");
        let (_, key) = queue.remove(position).expect("the position is valid");
        if queue.is_empty() {
            self.by_sender.remove(sender);
        }

        let entries = self.by_pod.get_mut(&key).expect("the indexes agree");
        let oldest = entries.iter().position(|entry| entry.sender == *sender);
        entries.remove(oldest.expect("the indexes agree"));
        entries.shrink_to_fit();
        if entries.is_empty() {
            self.by_pod.remove(&key);
        }
        self.quotas.release(sender, 1);
    }
}
