//! The replicated state, including incidents, pending notifications, agents and users, and the
//! logic that updates it.

mod activity;
mod cancel;
mod changes;
mod content;
mod decide;
mod delivery;
pub(crate) mod delivery_log;
mod exec_users;
mod explain;
mod join_tokens;
mod lasting;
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
use crate::accounts::{Accounts, User};
use crate::alert::{Sender, StoredAlert};
use crate::audit::{AuditEntry, AuditLog, Author, AuthorKind, Change};
use crate::cluster::config::ConfigVersions;
use crate::cluster::expiry_clock::{ExpiryClock, TimeJump};
use crate::cluster::membership::Membership;
use crate::cluster::secrets::Secrets;
use crate::command::{Admission, ApplyResult, Batch, BatchReply, Command, Item, Numbering, Reply};
use crate::counters::Counters;
use crate::delivery::archives::Archives;
use crate::delivery::conversations::{Conversations, Sweep};
use crate::delivery::dead_letters::DeadLetters;
use crate::delivery::outbox::Outbox;
use crate::effect::Effect;
use crate::fleet::agent_tokens::AgentTokens;
use crate::fleet::agents::{AgentChange, AgentUpdates, Agents, Coverage};
use crate::fleet::producers::{BatchError, BatchStart, Producers};
use crate::fleet::revocations::Revocations;
use crate::fleet::rule_bundles::RuleBundles;
use crate::fleet::rule_sets::RuleSets;
use crate::fleet::watches::Watches;
use crate::notification::LinkKey;
use crate::policy::Policy;
use crate::spools::DIRECT_SPOOL;
use crate::suppress::inhibition::InhibitionSources;
use crate::suppress::rate_limits::RateLimits;
use crate::suppress::silences::{Silence, Silences};
use crate::time::UnixMillis;
use crate::triage::containments::Containments;
use crate::triage::decision::IncidentStatus;
use crate::triage::incident::Incident;
use crate::triage::incidents::Incidents;
use crate::triage::recent_execs::RecentExecs;
use crate::triage::repeats::Repeats;

/// How often to remove old silences, incidents, agents and producers from the state.
const EXPIRE_INTERVAL_MS: u64 = 3_600_000;

/// The entire replicated state. To stay deterministic, it uses only ordered collections and
/// integers, and depends only on the applied commands.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct State {
    pub(super) cluster_id: Option<Uuid>,
    pub(super) link_key: Option<LinkKey>,
    /// The latest command timestamp. Monotonic except during a restore or recovery.
    pub(super) now: UnixMillis,
    pub(crate) expiry_clock: ExpiryClock,
    /// When `expire_inactive` last ran.
    last_expiry_at: UnixMillis,
    pub(super) counters: Counters,

    // Alert storage.
    pub(super) producers: Producers,
    /// The last sequence number assigned to an alert that arrived without one.
    pub(super) last_direct_sequence: u64,
    pub(super) archives: Archives,

    // Triage.
    pub(crate) incidents: Incidents,
    containments: Containments,
    recent_execs: RecentExecs,
    repeats: Repeats,

    // Suppression.
    pub(crate) silences: Silences,
    pub(super) inhibition_sources: InhibitionSources,
    pub(super) rate_limits: RateLimits,

    // Delivery.
    /// The receiver names that the leader last recorded.
    receivers: BTreeSet<Text>,
    pub(super) conversations: Conversations,
    /// How many times a silence has canceled findings that a pending notification included only as
    /// a count. Those findings can't be identified, so incrementing this counter makes every
    /// finding that was included only as a count eligible to be sent again.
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
    watches: Watches,

    // The cluster and its users.
    pub(super) membership: Membership,
    is_on_hold: bool,
    pub(super) config: ConfigVersions,
    secrets: Secrets,
    pub(super) accounts: Accounts,
    audit_log: AuditLog,
}

impl State {
    /// Applies a committed command.
    pub fn apply(&mut self, command: Command) -> ApplyResult {
        tiercel_panic::plant("state", &command);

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
                timeout_ms,
                ids,
            } => {
                self.advance_time(at, &mut effects);
                Reply::Claimed(self.claim(owner, timeout_ms, &ids, &mut effects))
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
                to_retry,
                to_fail,
            } => {
                self.advance_time(at, &mut effects);
                self.expire_claims(&to_retry, &mut effects);
                self.fail_claims(&to_fail, &mut effects);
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
                self.send_directly(&alert, &mut effects);
                Reply::Done
            }
            Command::UpdateReceivers {
                names,
                alerts,
                last_messages,
            } => {
                if self.receivers != names {
                    self.receivers = names;
                    self.admit(alerts, &mut effects);
                    for message in &last_messages {
                        self.send_directly(message, &mut effects);
                    }
                }
                Reply::Done
            }
            Command::AdvanceArchive { at, batch } => {
                self.advance_time(at, &mut effects);
                self.counters.dead_letters_evicted += self.archives.advance(batch);
                Reply::Done
            }
        };
        ApplyResult { reply, effects }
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

    /// The latest command timestamp.
    pub fn now(&self) -> UnixMillis {
        self.now
    }

    /// Returns the unconfirmed clock jump, if any, as of cluster time `now`. Retention ignores
    /// unconfirmed jumps.
    pub fn time_jump(&self, now: UnixMillis) -> Option<TimeJump> {
        self.expiry_clock.jump(self.now, now)
    }

    /// Returns the time to use for retention and expiration: cluster time `now` minus any
    /// unconfirmed jumps.
    pub fn expiry_time(&self, now: UnixMillis) -> UnixMillis {
        let jump_ms = self.time_jump(now).map_or(0, |jump| jump.length_ms);
        UnixMillis(now.0.saturating_sub(jump_ms))
    }

    /// Returns whether all nodes must treat response actions as dry runs.
    pub fn is_response_suspended(&self) -> bool {
        self.is_response_suspended
    }

    pub fn watches(&self) -> &Watches {
        &self.watches
    }

    /// Returns the audit log entries, newest first.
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

    /// The cluster members and join tokens.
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

    /// Returns when the leader should propose the next [`Command::Tick`], which sends waiting
    /// findings and updated alert counts, and removes inactive entries.
    pub fn next_due(&self) -> UnixMillis {
        let expire_at = self.last_expiry_at.plus_ms(EXPIRE_INTERVAL_MS);
        let timer = self.conversations.next_due();
        timer.map_or(expire_at, |due| due.min(expire_at))
    }

    /// Returns the names from the last [`Command::UpdateReceivers`].
    pub fn receivers(&self) -> &BTreeSet<Text> {
        &self.receivers
    }

    /// Number of known spools.
    pub fn spool_count(&self) -> usize {
        self.producers.len()
    }

    /// Pending, active and recently expired silences.
    pub fn silences(&self) -> impl Iterator<Item = &Silence> {
        self.silences.iter()
    }

    /// The [listed](Incident::is_listed) incidents, in no particular order. They're cheap to clone.
    pub fn incidents(&self) -> impl Iterator<Item = &Arc<Incident>> {
        self.incidents
            .iter()
            .filter(|incident| incident.is_listed())
    }

    /// Returns the incident with this ID, even if it isn't listed.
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

    /// Returns the senders whose alerts went to an overflow incident in the last hour, because they
    /// exceeded their quota or the per-rule finding limit.
    pub fn overflowing_senders(&self, now: UnixMillis) -> impl Iterator<Item = &Sender> {
        self.incidents.overflowing_senders(now)
    }

    /// Returns when an incident last expired without being triaged.
    pub fn last_incident_expired_at(&self) -> Option<UnixMillis> {
        self.incidents.last_expired_at()
    }

    /// The sequence number of the latest change to a listed incident. A repeat of an existing
    /// finding doesn't count as a change.
    pub fn last_incident_change(&self) -> u64 {
        self.incidents.last_change()
    }

    /// Returns the incidents that changed after `change`, newest first, or `None` if the change log
    /// doesn't go back that far.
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

    pub fn agent_tokens(&self) -> &AgentTokens {
        &self.agent_tokens
    }

    pub fn revocations(&self) -> &Revocations {
        &self.revocations
    }

    /// The number of alerts waiting to be included in a later notification or rate-limit summary,
    /// counted once per receiver.
    pub fn waiting_len(&self) -> u64 {
        self.conversations
            .iter()
            .filter_map(|(_, conversation)| conversation.waiting.as_ref())
            .map(|waiting| waiting.len())
            .sum()
    }

    /// The known agents.
    pub fn agents(&self) -> &Agents {
        &self.agents
    }

    /// Counts the protected and expected hosts. A cluster on hold refuses agents, whatever their
    /// state was in the backup.
    pub fn coverage(&self) -> Coverage {
        let mut coverage = Coverage::default();
        for (_, agent) in self.agents.iter().filter(|(_, agent)| agent.is_expected) {
            coverage.expected += 1;
            if self.is_on_hold || agent.is_awaited() {
                coverage.awaited += 1;
            } else if agent.is_protecting() {
                coverage.protected += 1;
            }
        }
        coverage
    }

    /// Each archive's progress.
    pub fn archives(&self) -> &Archives {
        &self.archives
    }

    /// The configuration that all members share.
    pub fn config(&self) -> &ConfigVersions {
        &self.config
    }

    /// The secrets that were uploaded for the shared configuration.
    pub fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// The rules that the cluster distributes to its agents.
    pub fn rule_bundles(&self) -> &RuleBundles {
        &self.rule_bundles
    }

    /// The rule sets that agents have reported.
    pub fn rule_sets(&self) -> &RuleSets {
        &self.rule_sets
    }

    /// Returns the sum of the differences between counters that must be equal. It is 0 unless there
    /// is a bug.
    pub fn imbalance(&self) -> u64 {
        let counters = self.counters();
        let pending = self.outbox_len() as u64;
        let suppressed: u64 = counters.suppressed().iter().map(|(_, count)| count).sum();
        let routed: u64 = counters
            .routed_by_outcome()
            .iter()
            .map(|(_, count)| count)
            .sum();

        [
            // Every accepted alert has one outcome.
            (counters.accepted, counters.notified + suppressed),
            // Every alert-receiver pair is accounted for.
            (counters.routed, routed),
            // Every deferred pair was sent, was canceled or is still waiting.
            (
                counters.routed_grouped + counters.routed_rate_limited + counters.routed_overflowed,
                counters.routed_sent_later + counters.routed_canceled + self.waiting_len(),
            ),
            // Every notification is pending or has a final state.
            (
                counters.notifications + counters.resent,
                counters.delivered + counters.failed_total() + counters.canceled + pending,
            ),
            // Every silenced alert is counted by the silence that matched it.
            (counters.silenced, self.silences.suppressed_alerts()),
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
        if self.silences.any_started(before, self.now) {
            self.cancel_silenced(effects);
        }

        self.inhibition_sources.expire(self.now);
        self.rate_limits.expire(self.now);
        self.fire_due_timers(effects);

        self.sweep_conversations(Sweep::Routine);
        if self.now.since_ms(self.last_expiry_at) >= EXPIRE_INTERVAL_MS {
            self.expire_inactive(effects);
        }
    }

    /// Removes long-inactive entries. Runs infrequently because it scans entire tables.
    fn expire_inactive(&mut self, effects: &mut Vec<Effect>) {
        self.last_expiry_at = self.now;

        let time = self.expiry_time(self.now);
        self.silences.prune_expired(time);
        self.sweep_incidents(time, effects);
        self.secrets.expire(&self.config, time);
        self.recent_execs.expire(time);
        self.agents.expire(time);
        self.rule_bundles.expire(&self.agents);
        self.counters.producers_expired += self.producers.expire(&self.agents, time);
    }

    fn update_agents(&mut self, agent_updates: AgentUpdates, effects: &mut Vec<Effect>) {
        self.advance_time(agent_updates.at, effects);
        let leader = Author::new(AuthorKind::Member, "leader");
        for update in agent_updates.updates {
            let name = update.agent.clone();
            if update.change == AgentChange::NodeRemoved {
                let note = "the Kubernetes node no longer needs an agent";
                if self.remove_agent(&name, &leader, note, effects).is_err() {
                    continue;
                }
            }

            let is_expected = |state: &Self| state.agents.get(&name).map(|agent| agent.is_expected);
            let was_expected = is_expected(self);
            if let Some(alert) = self.agents.apply(update) {
                self.accept_direct(Item::Alert(alert), &agent_updates.policy, effects);
            }
            if (was_expected, is_expected(self)) == (Some(true), Some(false)) {
                self.resolve_outages(&name, &leader, "the ephemeral host has gone", effects);
            }
        }
        // A rollout may have been waiting on an agent that just stopped.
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

    /// Accepts a batch's new items, or rejects the whole batch.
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
            // These alerts have no spool, so the state assigns their sequence numbers.
            Numbering::Direct => {
                for item in batch.items {
                    self.accept_direct(item, policy, effects);
                }
                BatchReply::Accepted {
                    through: Sequence(self.last_direct_sequence),
                }
            }
            Numbering::Activity => {
                for item in batch.items {
                    self.accept_activity(item, effects);
                }
                BatchReply::Accepted {
                    through: Sequence(self.counters.activity),
                }
            }
        }
    }

    /// Accepts an item that arrived without a sequence number, and assigns it one.
    pub(super) fn accept_direct(&mut self, item: Item, policy: &Policy, effects: &mut Vec<Effect>) {
        self.last_direct_sequence += item.sequence_count();
        let sequence = Sequence(self.last_direct_sequence);
        self.accept_item(item, |alert| direct_id(alert, sequence), policy, effects);
    }

    /// Accepts a lane's items, skipping any that are already stored.
    fn admit_spooled(
        &mut self,
        agent: &Text,
        lane: SpoolLane,
        start: BatchStart,
        items: Vec<Item>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> Result<BatchReply, BatchError> {
        let key = (lane.generation, lane.lane);
        let before = self.producers.lane(agent, lane.spool, key)?;
        let after = before.after_batch(start, items.iter().map(Item::span), self.now)?;
        self.counters.producers_expired += self.producers.advance(agent, lane.spool, key, after);

        let mut next = start.first;
        for item in items {
            // A range of dropped alerts is one item but covers several sequence numbers.
            let sequence = next;
            let last = next.plus(item.sequence_count() - 1);
            next = last.plus(1);
            if last <= before.through {
                self.counters.retransmitted += u64::from(matches!(item, Item::Alert(_)));
                continue;
            }

            // The start of the range may already be stored, so don't count it twice.
            let item = trim_stored(item, sequence, before.through);
            self.accept_item(item, |_| lane.id(sequence), policy, effects);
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

    fn accept_item(
        &mut self,
        item: Item,
        id: impl FnOnce(&StoredAlert) -> AlertId,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) {
        match item {
            Item::Alert(alert) => {
                let id = id(&alert);
                self.accept_alert(id, alert, policy, effects);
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

/// One lane in a spool generation.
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

/// Returns the ID for an alert that arrived without a sequence number. `sequence` is the number
/// that the state assigned, or 0 if there isn't one.
pub fn direct_id(alert: &StoredAlert, sequence: Sequence) -> AlertId {
    AlertId {
        spool: DIRECT_SPOOL,
        generation: Generation(0),
        lane: Lane::for_priority(alert.priority),
        sequence,
    }
}

/// Trims sequence numbers up to and including `stored_through` from an item. A skipped range can
/// overlap stored alerts if their ack was lost.
fn trim_stored(item: Item, first: Sequence, stored_through: Sequence) -> Item {
    match item {
        Item::Skip { count, reason } => {
            let overlap = stored_through.plus(1).0.saturating_sub(first.0);
            Item::Skip {
                count: count - overlap,
                reason,
            }
        }
        Item::Alert(_) | Item::Invalid { .. } => item,
    }
}
