//! Starts a new cluster from existing state, when restoring a backup or recovering from a single
//! surviving member. Also applies membership changes.

use uuid::Uuid;

use super::State;
use crate::audit::{Author, Change};
use crate::cluster::expiry_clock::ExpiryClock;
use crate::cluster::membership::{MembershipChange, MembershipError};
use crate::delivery::attempt::FailureReason;
use crate::delivery::outbox::DeliveryState;
use crate::suppress::inhibition::InhibitionSources;
use crate::suppress::rate_limits::RateLimits;
use crate::time::UnixMillis;
use crate::triage::recent_execs::RecentExecs;
use crate::triage::repeats::Repeats;

/// Parameters for the new cluster.
#[derive(Debug, Clone)]
pub struct NewCluster {
    pub cluster: Uuid,
    /// The only member of the new cluster.
    pub member_id: u64,
    /// When the new cluster was created.
    pub at: UnixMillis,
    /// Who requested the restore or recovery.
    pub author: Author,
    /// Action for the audit log.
    pub action: &'static str,
    /// Whether to rewind the state's clock if it's later than `at`.
    pub set_clock_back: bool,
}

impl State {
    /// Converts this state to a single-member cluster with a new ID. The old ID is kept as an
    /// ancestor, so that old members can detect that their cluster was replaced and shut down.
    pub fn start_new_cluster(&mut self, new_cluster: &NewCluster) {
        // The old cluster may already have delivered the pending notifications, as well as the
        // findings that are still waiting to be batched. Flush those findings to the outbox, then
        // mark every notification as a possible duplicate.
        let mut ignored_effects = Vec::new();
        self.flush_all(&mut ignored_effects);
        for id in self.outbox.iter().map(|(id, _)| *id).collect::<Vec<_>>() {
            self.outbox.update(id, |entry| entry.result_unknown = true);
        }

        let NewCluster {
            cluster,
            member_id,
            at,
            author,
            action,
            set_clock_back,
        } = new_cluster;
        let ancestor = self.cluster_id.replace(*cluster);
        self.membership.start_new_cluster(ancestor, *member_id);
        self.config.start_new_cluster();
        if *set_clock_back && *at < self.now {
            self.set_clock_back(*at);
        }
        self.expiry_clock.advance(self.now, *at);
        self.now = self.now.max(*at);

        // Alerts that arrive without a sequence number get their IDs from the `last_direct_sequence`
        // counter. The old cluster may have assigned higher IDs and archived those alerts. To avoid
        // reusing an ID, advance the counter to the current Unix time in milliseconds. That exceeds
        // any number assigned so far, because a cluster averages less than one such alert per
        // millisecond.
        self.last_direct_sequence = self.last_direct_sequence.max(self.now.0);

        // Incidents may have been resolved since the backup.
        self.repeats = Repeats::default();
        self.accounts.end_sessions();
        // Agent tokens may have been used or revoked since the backup.
        self.agent_tokens.revoke_all();

        let before = ancestor.map_or_else(String::new, |id| id.to_string());
        let after = format!("{cluster}, member {member_id} only");
        self.record_change(
            author.clone(),
            Change::new(action, "cluster", before, after),
        );
    }

    /// Returns whether this cluster was restored from a backup and hasn't been resumed. The original
    /// cluster may still be running, so this one must not act in its place: it delivers nothing,
    /// writes no scheduled backups, and leaves the original's agents and members alone.
    pub fn is_on_hold(&self) -> bool {
        self.is_on_hold
    }

    /// Sets the hold while restoring a backup. In a running cluster, only
    /// [`UserAction::ResumeCluster`](crate::UserAction::ResumeCluster) changes it.
    pub fn set_on_hold(&mut self, is_on_hold: bool) {
        self.is_on_hold = is_on_hold;
    }

    /// Rewinds the state's clock to `now` after a bad clock advanced it. Also clamps the timestamps
    /// in the tables, so that nothing is scheduled for the far future.
    fn set_clock_back(&mut self, now: UnixMillis) {
        self.now = now;
        self.last_expiry_at = now;
        self.expiry_clock = ExpiryClock::default();

        self.accounts.set_clock_back(now);
        self.incidents.set_clock_back(now);
        self.conversations.set_clock_back(now);
        self.agents.set_clock_back(now);
        self.revocations.set_clock_back(now);
        self.producers.set_clock_back(now);
        self.archives.set_clock_back(now);
        self.rate_limits = RateLimits::default();
        self.inhibition_sources = InhibitionSources::default();
        self.recent_execs = RecentExecs::default();
        self.last_errors.clear();

        let ids: Vec<_> = self.outbox.iter().map(|(id, _)| *id).collect();
        for id in ids {
            self.outbox.update(id, |entry| {
                entry.created_at = entry.created_at.min(now);
                entry.delivery = DeliveryState::Pending {
                    due: now,
                    error: None,
                };
            });
        }
    }

    /// Dead-letters all pending notifications, including findings that are still waiting, and
    /// returns the count. Used during a restore, because the old cluster probably delivered them
    /// after the backup.
    pub fn move_pending_to_dead_letters(&mut self) -> usize {
        self.flush_all(&mut Vec::new());

        let ids: Vec<_> = self.outbox.iter().map(|(id, _)| *id).collect();
        for id in &ids {
            if let Some(entry) = self.outbox.take(*id) {
                let error = "pending in the restored backup; may already have been delivered";
                self.dead_letter(*id, entry, FailureReason::Restored, error.into());
            }
        }
        ids.len()
    }

    /// Applies an operator's change. Returns the affected member ID or the new format version.
    pub(super) fn change_membership(
        &mut self,
        author: Author,
        change: MembershipChange,
    ) -> Result<u64, MembershipError> {
        let (id_or_format, change) = self.membership.apply(self.now, &author, change)?;
        if let Some(change) = change {
            self.record_change(author, change);
        }
        Ok(id_or_format)
    }
}
