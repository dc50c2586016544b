//! Continues a state as another cluster: after a restore from a backup, or a recovery from one
//! surviving member.

use uuid::Uuid;

use crate::cluster::expiry_clock::ExpiryClock;
use crate::delivery::outbox::DeliveryState;
use crate::suppress::inhibition::InhibitionSources;
use crate::suppress::rate_limits::RateLimits;
use crate::{Author, Change, FailureReason, MembershipChange, MembershipError, State, UnixMillis};

/// Parameters of the new cluster.
#[derive(Debug, Clone)]
pub struct NewCluster {
    pub cluster: Uuid,
    /// The only member of the new cluster.
    pub node: u64,
    /// When the new cluster was created.
    pub at: UnixMillis,
    /// Who requested the restore or recovery.
    pub author: Author,
    /// Action for the audit log.
    pub action: &'static str,
    /// Whether the new cluster begins at `at` even if the time of the state is later.
    pub sets_clock_back: bool,
}

impl State {
    /// Turns this state into that of a new cluster, which has a new ID and one member. The ID of
    /// the old cluster is kept as an ancestor, so that members of the old cluster detect that it
    /// was replaced, and stop.
    pub fn start_new_cluster(&mut self, new_cluster: &NewCluster) {
        // The old cluster may have delivered any pending notification, and any finding that still
        // waits for one. So the waiting findings are turned into notifications first, and then all
        // notifications are marked as possible duplicates.
        let mut ignored_effects = Vec::new();
        self.flush_all(&mut ignored_effects);
        for id in self.outbox.iter().map(|(id, _)| *id).collect::<Vec<_>>() {
            self.outbox.update(id, |row| row.result_unknown = true);
        }

        let NewCluster {
            cluster,
            node,
            at,
            author,
            action,
            sets_clock_back,
        } = new_cluster;
        let ancestor = self.cluster_id.replace(*cluster);
        self.membership.start_new_cluster(ancestor, *node);
        if *sets_clock_back && *at < self.now {
            self.set_clock_back(*at);
        }
        self.expiry_clock.advance(self.now, *at);
        self.now = self.now.max(*at);

        // Alerts without a sequence get their IDs from the counter `direct_through`. The old
        // cluster may have counted further than this state, and sent those alerts to archives. To
        // avoid reusing their IDs, the counter jumps to the time in milliseconds since 1970. That
        // number is higher, because a cluster averages fewer than one such alert per millisecond.
        self.direct_through = self.direct_through.max(self.now.0);

        self.accounts.end_sessions();
        // Agent tokens may have been used or revoked since the backup.
        self.agent_tokens.clear();

        let before = ancestor.map_or_else(String::new, |id| id.to_string());
        let after = format!("{cluster}, node {node} alone");
        self.record_change(
            author.clone(),
            Change::new(action, "cluster", before, after),
        );
    }

    /// Sets the time of the state back to `now`, after a wrong clock has advanced it. Later times
    /// in the tables are moved back too, so that nothing waits for a time in the far future.
    fn set_clock_back(&mut self, now: UnixMillis) {
        self.now = now;
        self.expired_at = now;
        self.expiry_clock = ExpiryClock::default();

        self.incidents.set_clock_back(now);
        self.conversations.set_clock_back(now);
        self.agents.set_clock_back(now);
        self.producers.set_clock_back(now);
        self.archives.set_clock_back(now);
        self.rate_limits = RateLimits::default();
        self.inhibition_sources = InhibitionSources::default();
        self.last_errors.clear();

        let ids: Vec<_> = self.outbox.iter().map(|(id, _)| *id).collect();
        for id in ids {
            self.outbox.update(id, |row| {
                row.created_at = row.created_at.min(now);
                row.delivery = DeliveryState::Pending {
                    due: now,
                    error: None,
                };
            });
        }
    }

    /// Dead-letters all pending notifications, including findings that are still waiting, and
    /// returns their number. A restore calls this because the old cluster has probably delivered
    /// them since the backup.
    pub fn dead_letter_pending(&mut self) -> usize {
        self.flush_all(&mut Vec::new());

        let ids: Vec<_> = self.outbox.iter().map(|(id, _)| *id).collect();
        for id in &ids {
            if let Some(row) = self.outbox.take(*id) {
                let error = "pending in the restored backup; may already have been delivered";
                self.dead_letter(*id, row, FailureReason::Restored, error.into());
            }
        }
        ids.len()
    }

    /// Applies an operator's change. Returns the affected node ID, or the new format.
    pub(super) fn change_membership(
        &mut self,
        author: Author,
        change: MembershipChange,
    ) -> Result<u64, MembershipError> {
        let (node, change) = self.membership.apply(self.now, change)?;
        if let Some(change) = change {
            self.record_change(author, change);
        }
        Ok(node)
    }
}
