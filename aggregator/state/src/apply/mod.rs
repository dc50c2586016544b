//! The replicated state: accepted alerts, incidents, pending notifications, and everything that
//! decides about them.

mod activity;
mod cancel;
mod content;
mod decide;
mod delivery;
pub(crate) mod delivery_log;
mod explain;
mod messages;
mod notify;
#[cfg(test)]
mod render;
mod responses;
mod restore;
mod send;
mod triage;
mod user_actions;

pub use delivery::{Backlog, LastError, NotificationInfo, NotificationState, OpenClaim};
pub use delivery_log::{Attempt, Deliveries, LoggedNotification};
pub use explain::Explanation;
pub use restore::NewCluster;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::envelope::{AlertId, Generation, Lane, Sequence, SpoolId};
use uuid::Uuid;

use self::delivery_log::DeliveryLog;
use crate::accounts::Accounts;
use crate::audit::{AuditEntry, AuditLog, Author, Change};
use crate::cluster::expiry_clock::{ExpiryClock, TimeJump};
use crate::cluster::membership::Membership;
use crate::delivery::conversations::Conversations;
use crate::delivery::dead_letters::DeadLetters;
use crate::delivery::outbox::Outbox;
use crate::fleet::agent_tokens::AgentTokens;
use crate::fleet::agents::Agents;
use crate::fleet::producers::{BatchError, BatchStart, Producers};
use crate::fleet::rule_bundles::RuleBundles;
use crate::suppress::inhibition::InhibitionSources;
use crate::suppress::rate_limits::RateLimits;
use crate::suppress::silences::Silences;
use crate::triage::incidents::Incidents;
use crate::{
    Admission, AgentChange, AgentToken, AgentUpdates, Applied, Archives, AuthorKind, Batch,
    BatchReply, Command, ConfigVersions, Counters, DIRECT_SPOOL, Effect, Incident, IncidentStatus,
    Item, LinkKey, Numbering, Policy, Reply, Revocations, RuleSets, SecretHash, Sender, Silence,
    StoredAlert, UnixMillis, User,
};

/// How often inactive entries are removed.
const EXPIRE_INTERVAL_MS: u64 = 3_600_000;

/// The whole replicated state. All its collections are ordered, all its numbers are integers, and
/// it follows from the commands alone.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct State {
    pub(super) cluster_id: Option<Uuid>,
    pub(super) link_key: Option<LinkKey>,
    /// The latest time of any command. It goes back only in a restore or a recovery.
    pub(super) now: UnixMillis,
    pub(crate) expiry_clock: ExpiryClock,
    /// When inactive entries were last removed.
    expired_at: UnixMillis,
    pub(super) counters: Counters,

    // Which alerts are stored.
    pub(super) producers: Producers,
    /// The last number assigned to an alert without a sequence.
    pub(super) direct_through: u64,
    pub(super) archives: Archives,

    // What people see and decide.
    pub(crate) incidents: Incidents,

    // Reasons not to notify.
    pub(crate) silences: Silences,
    pub(super) inhibition_sources: InhibitionSources,
    pub(super) rate_limits: RateLimits,

    // What receivers are told.
    pub(super) conversations: Conversations,
    /// How often a silence has cancelled findings that a notification only counted.
    cancellations: u32,
    pub(super) outbox: Outbox,
    pub(super) dead_letters: DeadLetters,
    delivery_log: DeliveryLog,
    pub(super) last_errors: BTreeMap<Text, LastError>,

    // The fleet.
    pub(crate) agents: Agents,
    pub(super) agent_tokens: AgentTokens,
    pub(super) rule_sets: RuleSets,
    rule_bundles: RuleBundles,
    revocations: Revocations,
    is_response_suspended: bool,

    // The cluster and its users.
    pub(super) membership: Membership,
    pub(super) config: ConfigVersions,
    pub(super) accounts: Accounts,
    audit_log: AuditLog,
}

impl State {
    /// Applies a committed command.
    pub fn apply(&mut self, command: Command) -> Applied {
        let mut effects = Vec::new();
        let reply = match command {
            Command::InitCluster {
                cluster_id,
                format,
                link_key,
            } => {
                if self.cluster_id.is_none() {
                    self.cluster_id = Some(cluster_id);
                    self.link_key = Some(link_key);
                    self.membership.set_format(format);
                }
                Reply::Done
            }
            Command::Admit(admission) => Reply::Admitted(self.admit(admission, &mut effects)),
            Command::Claim {
                at,
                owner,
                valid_ms,
                ids,
            } => {
                self.advance_time(at, &mut effects);
                Reply::Claimed(self.claim(owner, valid_ms, &ids, &mut effects))
            }
            Command::Complete {
                at,
                owner,
                completions,
            } => {
                self.advance_time(at, &mut effects);
                self.complete(owner, completions, &mut effects);
                Reply::Done
            }
            Command::ExpireClaims {
                at,
                attempts,
                failed,
            } => {
                self.advance_time(at, &mut effects);
                self.expire_claims(&attempts, &mut effects);
                self.fail_claims(&failed, &mut effects);
                Reply::Done
            }
            Command::Tick { at } => {
                self.advance_time(at, &mut effects);
                Reply::Done
            }
            Command::ChangeMembership { at, author, change } => {
                self.advance_time(at, &mut effects);
                Reply::MembershipChanged(self.change_membership(author, change))
            }
            Command::UserAction { at, author, action } => {
                self.advance_time(at, &mut effects);
                Reply::UserAction(self.apply_user_action(author, action, &mut effects))
            }
            Command::UpdateAgents(agent_updates) => {
                self.update_agents(agent_updates, &mut effects);
                Reply::Done
            }
            Command::SendWatchdog { at, alert } => {
                self.advance_time(at, &mut effects);
                self.send_watchdog(&alert, &mut effects);
                Reply::Done
            }
            Command::AdvanceArchive { at, batch } => {
                self.advance_time(at, &mut effects);
                self.counters.dead_letters_evicted += self.archives.advance(batch);
                Reply::Done
            }
        };
        Applied { reply, effects }
    }

    /// The cluster ID, once the first leader has set it.
    pub fn cluster_id(&self) -> Option<Uuid> {
        self.cluster_id
    }

    /// The key that signs links in notifications, once the first leader has set it.
    pub fn link_key(&self) -> Option<&LinkKey> {
        self.link_key.as_ref()
    }

    /// The [format](crate::codec) in which the cluster stores and sends data.
    pub fn format(&self) -> u32 {
        self.membership.format()
    }

    /// The latest time of any command.
    pub fn now(&self) -> UnixMillis {
        self.now
    }

    /// Returns the jump of the time that deletion does not follow yet. `now` is the cluster's time.
    pub fn time_jump(&self, now: UnixMillis) -> Option<TimeJump> {
        self.expiry_clock.jump(self.now, now)
    }

    /// Returns the time by which the age of things is judged before they are deleted or given up.
    /// It is the cluster's time `now`, without its recent jumps.
    pub fn expiry_time(&self, now: UnixMillis) -> UnixMillis {
        let jump_ms = self.time_jump(now).map_or(0, |jump| jump.length_ms);
        UnixMillis(now.0.saturating_sub(jump_ms))
    }

    /// Returns whether all nodes are to treat their responses as dry runs.
    pub fn is_response_suspended(&self) -> bool {
        self.is_response_suspended
    }

    /// Returns the changes that people and programs made, the latest first.
    pub fn audit_log(&self) -> impl Iterator<Item = &AuditEntry> {
        self.audit_log.iter()
    }

    pub(super) fn record_change(&mut self, author: Author, change: Change) {
        self.audit_log.record(AuditEntry {
            at: self.now,
            author,
            change,
        });
    }

    /// The members of the cluster, and the join tokens.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    pub fn set_members(&mut self, members: BTreeSet<u64>) {
        self.config.set_members(&members);
        self.membership.set_members(members);
    }

    /// The replicated counters.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns when the leader must commit a tick at the latest, so that waiting findings and updated
    /// alert counts are sent in time.
    pub fn next_due(&self) -> UnixMillis {
        let expire_at = self.expired_at.plus_ms(EXPIRE_INTERVAL_MS);
        let timer = self.conversations.next_due();
        timer.map_or(expire_at, |due| due.min(expire_at))
    }

    /// Number of known spools.
    pub fn spools_len(&self) -> usize {
        self.producers.len()
    }

    /// Pending, active and recently expired silences.
    pub fn silences(&self) -> impl Iterator<Item = &Silence> {
        self.silences.iter()
    }

    /// The [listed](Incident::is_listed) incidents, in no useful order. Clones are cheap.
    pub fn incidents(&self) -> impl Iterator<Item = &Arc<Incident>> {
        self.incidents
            .iter()
            .filter(|incident| incident.is_listed())
    }

    /// Returns the incident with this ID, also if it is not listed.
    pub fn incident(&self, id: AlertId) -> Option<&Arc<Incident>> {
        self.incidents.get(id)
    }

    /// Returns the number of listed incidents with each status.
    pub fn incidents_by_status(&self) -> [(IncidentStatus, usize); 4] {
        let mut counts = IncidentStatus::ALL.map(|status| (status, 0));
        for incident in self.incidents() {
            for (status, count) in &mut counts {
                *count += usize::from(*status == incident.status);
            }
        }
        counts
    }

    /// Returns the senders that had used up their share of the incidents within the last hour.
    pub fn overflowing_senders(&self, now: UnixMillis) -> impl Iterator<Item = &Sender> {
        self.incidents.overflowing(now)
    }

    /// Returns when an incident last expired without a decision.
    pub fn last_expiry_at(&self) -> Option<UnixMillis> {
        self.incidents.expired_at()
    }

    /// Number of the last change of a listed incident. A mere repetition of a finding does not
    /// count as a change.
    pub fn last_incident_change(&self) -> u64 {
        self.incidents.last_change()
    }

    /// Returns the incidents that changed after the change with this number, the latest first.
    /// Returns `None` if there were more changes than the state keeps.
    pub fn incidents_changed_after(&self, change: u64) -> Option<impl Iterator<Item = AlertId>> {
        self.incidents.changed_after(change)
    }

    /// The users, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = (&Text, &User)> {
        self.accounts.iter()
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.accounts.get(name)
    }

    /// Tokens with which hosts join as agents, by ID. Some may have expired.
    pub fn agent_tokens(&self) -> impl Iterator<Item = (&Text, &AgentToken)> {
        self.agent_tokens.iter()
    }

    /// Returns whether an agent token is active, or was preloaded and then revoked or replaced.
    pub fn knows_agent_token(&self, hash: &SecretHash) -> bool {
        self.agent_tokens.knows(hash)
    }

    pub fn revocations(&self) -> &Revocations {
        &self.revocations
    }

    /// Number of pairs of alert and receiver that wait in a conversation, also in a summary.
    pub fn waiting_len(&self) -> u64 {
        self.conversations
            .iter()
            .filter_map(|(_, conversation)| conversation.waiting.as_ref())
            .map(|waiting| waiting.len())
            .sum()
    }

    /// The listed agents.
    pub fn agents(&self) -> &Agents {
        &self.agents
    }

    /// The progress of the archives.
    pub fn archives(&self) -> &Archives {
        &self.archives
    }

    /// The configuration that all members share.
    pub fn config(&self) -> &ConfigVersions {
        &self.config
    }

    /// The rules that the cluster distributes to its agents.
    pub fn rule_bundles(&self) -> &RuleBundles {
        &self.rule_bundles
    }

    /// The rules of the agents.
    pub fn rule_sets(&self) -> &RuleSets {
        &self.rule_sets
    }

    /// Returns the sum of the differences between counters that must be equal. It is 0 unless there
    /// is a bug.
    pub fn imbalance(&self) -> u64 {
        let sums = self.counters();
        let pending = self.outbox_len() as u64;
        let suppressed: u64 = sums.suppressed().iter().map(|(_, count)| count).sum();
        let routed: u64 = sums
            .routed_by_outcome()
            .iter()
            .map(|(_, count)| count)
            .sum();

        [
            // Every accepted alert has one outcome.
            (sums.accepted, sums.notified + suppressed),
            // Every pair of alert and receiver is accounted for.
            (sums.routed, routed),
            // Every pair that had to wait was sent, was cancelled, or still waits.
            (
                sums.routed_grouped + sums.routed_rate_limited + sums.routed_overflowed,
                sums.routed_sent_later + sums.routed_cancelled + self.waiting_len(),
            ),
            // Every notification is pending or has a final state.
            (
                sums.notifications + sums.resent,
                sums.delivered + sums.failed_total() + sums.cancelled + pending,
            ),
            // Every silenced alert is counted by its silence.
            (sums.silenced, self.silences.alerts()),
        ]
        .into_iter()
        .map(|(left, right)| left.abs_diff(right))
        .sum()
    }

    /// Advances the time and applies everything that is due.
    pub(super) fn advance_time(&mut self, at: UnixMillis, effects: &mut Vec<Effect>) {
        let before = self.now;
        self.now = self.now.max(at);
        self.expiry_clock.advance(before, self.now);
        if self.silences.any_began(before, self.now) {
            self.cancel_silenced(effects);
        }

        self.inhibition_sources.expire(self.now);
        self.rate_limits.expire(self.now);
        self.fire_timers(effects);

        let is_urgent = false;
        self.sweep_conversations(is_urgent);
        if self.now.since_ms(self.expired_at) >= EXPIRE_INTERVAL_MS {
            self.expire_inactive(effects);
        }
    }

    /// Removes the entries that have been inactive for long. This scans whole tables, so it is
    /// rare.
    fn expire_inactive(&mut self, effects: &mut Vec<Effect>) {
        self.expired_at = self.now;

        let time = self.expiry_time(self.now);
        self.silences.expire(time);
        self.sweep_incidents(time, effects);
        self.agents.expire(time);
        self.rule_bundles.expire(&self.agents);
        self.counters.producers_expired += self.producers.expire(&self.agents, time);
    }

    fn update_agents(&mut self, agent_updates: AgentUpdates, effects: &mut Vec<Effect>) {
        self.advance_time(agent_updates.at, effects);
        for update in agent_updates.updates {
            if update.change == AgentChange::NodeRemoved {
                let author = Author::new(AuthorKind::Member, "leader");
                let note = "Kubernetes has removed the node";
                if self
                    .remove_agent(&update.agent, &author, note, effects)
                    .is_err()
                {
                    continue;
                }
            }
            if let Some(alert) = self.agents.apply(update) {
                self.take_direct(Item::Alert(alert), &agent_updates.policy, effects);
            }
        }
        // A bundle may have waited for an agent that has stopped.
        self.rule_bundles.promote_passed(&self.agents, self.now);
    }

    fn admit(&mut self, admission: Admission, effects: &mut Vec<Effect>) -> Vec<BatchReply> {
        let Admission {
            received_at,
            policy,
            batches,
        } = admission;
        self.advance_time(received_at, effects);
        batches
            .into_iter()
            .map(|batch| self.admit_batch(batch, &policy, effects))
            .collect()
    }

    /// Accepts the items of a batch that are not stored yet, or rejects the whole batch.
    fn admit_batch(
        &mut self,
        batch: Batch,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> BatchReply {
        match batch.numbering {
            Numbering::Spool {
                node,
                spool,
                generation,
                lane,
                first,
                previous_time_nanos,
            } => {
                let lane = SpoolLane {
                    spool,
                    generation,
                    lane,
                };
                let start = BatchStart {
                    first,
                    previous_time_nanos,
                };
                self.admit_spooled(&node, lane, start, batch.items, policy, effects)
                    .unwrap_or_else(|error| self.reject(error))
            }
            // These alerts come without a spool, so the state numbers them itself.
            Numbering::Direct => {
                for item in batch.items {
                    self.take_direct(item, policy, effects);
                }
                BatchReply::Accepted {
                    through: Sequence(self.direct_through),
                }
            }
            Numbering::Activity => {
                for item in batch.items {
                    self.take_activity(item, effects);
                }
                BatchReply::Accepted {
                    through: Sequence(self.counters.activity),
                }
            }
        }
    }

    /// Accepts an item without a sequence number.
    pub(super) fn take_direct(&mut self, item: Item, policy: &Policy, effects: &mut Vec<Effect>) {
        self.direct_through += item.sequences();
        let sequence = Sequence(self.direct_through);
        self.take_item(item, |alert| direct_id(alert, sequence), policy, effects);
    }

    /// Accepts the items of a lane that are not stored yet.
    fn admit_spooled(
        &mut self,
        node: &Text,
        lane: SpoolLane,
        start: BatchStart,
        items: Vec<Item>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> Result<BatchReply, BatchError> {
        let key = (lane.generation, lane.lane);
        let before = self.producers.lane(node, lane.spool, key)?;
        let after = before.after(start, items.iter().map(Item::span), self.now)?;
        self.counters.producers_expired += self.producers.advance(node, lane.spool, key, after);

        let mut next = start.first;
        for item in items {
            // An item can cover several sequences: a range of alerts that the agent has dropped.
            let sequence = next;
            let last = next.plus(item.sequences() - 1);
            next = last.plus(1);
            if last <= before.through {
                self.counters.retransmitted += u64::from(matches!(item, Item::Alert(_)));
                continue;
            }

            // The start of such a range may be stored already, and must not be counted again.
            let item = part_above(item, sequence, before.through);
            self.take_item(item, |_| lane.id(sequence), policy, effects);
        }

        let through = after.through;
        Ok(match after.last_time {
            Some(time_nanos) if next <= through => BatchReply::Unverified {
                through,
                time_nanos,
            },
            Some(_) | None => BatchReply::Accepted { through },
        })
    }

    fn take_item(
        &mut self,
        item: Item,
        id: impl FnOnce(&StoredAlert) -> AlertId,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        match item {
            Item::Alert(alert) => {
                let id = id(&alert);
                self.take_alert(id, alert, policy, effects);
            }
            Item::Skip { count, reason } => self.counters.count_skipped(&reason, count),
            Item::Invalid { .. } => self.counters.invalid += 1,
        }
    }

    fn reject(&mut self, error: BatchError) -> BatchReply {
        match error {
            BatchError::Gap { expected } => {
                self.counters.gaps += 1;
                BatchReply::Gap { expected }
            }
            BatchError::Conflict => {
                self.counters.conflicts += 1;
                BatchReply::Conflict
            }
            BatchError::Full => {
                self.counters.producers_rejected += 1;
                BatchReply::Full
            }
        }
    }
}

/// A lane of one generation of a spool.
#[derive(Debug, Clone, Copy)]
struct SpoolLane {
    spool: SpoolId,
    generation: Generation,
    lane: Lane,
}

impl SpoolLane {
    fn id(self, sequence: Sequence) -> AlertId {
        AlertId {
            spool: self.spool,
            generation: self.generation,
            lane: self.lane,
            sequence,
        }
    }
}

/// Returns the ID of an alert that came without a sequence number. `sequence` is the number that
/// the state assigns, or 0 if it has assigned none.
pub fn direct_id(alert: &StoredAlert, sequence: Sequence) -> AlertId {
    AlertId {
        spool: DIRECT_SPOOL,
        generation: Generation(0),
        lane: Lane::of(alert.priority),
        sequence,
    }
}

/// Returns the part of an item whose sequences are above `stored`. A skipped range can include
/// alerts that the cluster has stored, if their ack was lost.
fn part_above(item: Item, first: Sequence, stored: Sequence) -> Item {
    match item {
        Item::Skip { count, reason } => {
            let known = stored.plus(1).0.saturating_sub(first.0);
            Item::Skip {
                count: count - known,
                reason,
            }
        }
        Item::Alert(_) | Item::Invalid { .. } => item,
    }
}
