//! The replicated state: accepted alerts, findings, pending notifications, and everything that
//! decides about them.

mod decide;
mod delivery;
pub(crate) mod delivery_log;
mod explain;
pub(crate) mod group_messages;
#[cfg(test)]
mod render;
mod restore;
mod sent_messages;
pub(crate) mod threads;
mod user_actions;

pub use delivery::{Backlog, LastError, NotificationInfo, NotificationState, OpenClaim};
pub use delivery_log::{Attempt, Deliveries, LoggedNotification};
pub use explain::Explanation;
pub use restore::NewCluster;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiercel_alert::{Fingerprint, Text};
use tiercel_proto::envelope::{AlertId, Generation, Lane, Sequence, SpoolId};
use uuid::Uuid;

use self::delivery_log::DeliveryLog;
use self::sent_messages::SentMessages;
use crate::accounts::Accounts;
use crate::audit::{AuditEntry, AuditLog, Author, Change};
use crate::cluster::membership::Membership;
use crate::collections::expiring::Expiring;
use crate::delivery::dead_letters::DeadLetters;
use crate::delivery::groups::Groups;
use crate::delivery::outbox::Outbox;
use crate::fleet::agent_tokens::AgentTokens;
use crate::fleet::agents::Agents;
use crate::fleet::producers::{BatchError, Producers};
use crate::fleet::rule_bundles::RuleBundles;
use crate::suppress::deduplication::Findings;
use crate::suppress::inhibition::InhibitionSources;
use crate::suppress::rate_limit_summaries::{OpenSummary, RateLimitSummaries};
use crate::suppress::rate_limits::RateLimits;
use crate::suppress::silences::Silences;
use crate::suppress::spreads::Spreads;
use crate::triage::exceptions::Exceptions;
use crate::triage::findings::TrackedFindings;
use crate::triage::incidents::Incidents;
use crate::triage::notes::Notes;
use crate::triage::views::Views;
use crate::{
    Admission, AgentToken, AgentUpdates, Applied, Archives, Batch, BatchReply, Command,
    ConfigVersions, Counters, Effect, Exception, FindingStatus, Incident, IncidentFinding, Item,
    LinkKey, Note, Origin, Policy, Reply, Revocations, RuleSets, Silence, SilenceState,
    StoredAlert, TrackedFinding, UnixMillis, User, View,
};

/// Spool ID of alerts without sequence numbers.
pub const DIRECT_SPOOL: SpoolId = SpoolId([0; 16]);

/// Returns the spool ID of a member, for alerts of senders without a spool. Node IDs start at 1.
pub fn member_spool(node: u64) -> SpoolId {
    SpoolId(u128::from(node).to_be_bytes())
}

/// Whether the spool ID belongs to the cluster itself. The spool IDs of agents are random.
pub fn is_reserved(spool: SpoolId) -> bool {
    spool.0.starts_with(&[0; 8])
}

/// How often inactive entries are removed.
const EXPIRE_INTERVAL_MS: u64 = 3_600_000;

/// The whole replicated state. All its collections are ordered, all its numbers are integers, and
/// it follows from the commands alone.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct State {
    pub(super) cluster_id: Option<Uuid>,
    pub(super) link_key: Option<LinkKey>,
    /// The latest time of any command. It never goes back.
    pub(super) now: UnixMillis,
    pub(super) producers: Producers,
    /// The last number assigned to an alert without a sequence.
    pub(super) direct_through: u64,
    pub(super) findings: Findings,
    pub(super) rate_limits: RateLimits,
    pub(super) rate_limit_summaries: RateLimitSummaries,
    pub(super) outbox: Outbox,
    pub(super) counters: Counters,
    /// When inactive entries were last removed.
    expired_at: UnixMillis,
    pub(super) membership: Membership,
    pub(crate) silences: Silences,
    pub(crate) tracked_findings: TrackedFindings,
    pub(super) inhibition_sources: InhibitionSources,
    pub(super) groups: Groups,
    pub(super) spreads: Spreads,
    sent_messages: SentMessages,
    pub(super) dead_letters: DeadLetters,
    delivery_log: DeliveryLog,
    pub(super) last_errors: BTreeMap<Text, LastError>,
    pub(crate) agents: Agents,
    pub(super) archives: Archives,
    pub(super) notes: Notes,
    pub(super) views: Views,
    pub(super) rule_sets: RuleSets,
    audit_log: AuditLog,
    pub(super) accounts: Accounts,
    pub(super) agent_tokens: AgentTokens,
    pub(super) config: ConfigVersions,
    rule_bundles: RuleBundles,
    group_messages: group_messages::GroupMessages,
    revocations: Revocations,
    pub(crate) incidents: Incidents,
    threads: threads::Threads,
    exceptions: Exceptions,
    /// The encoded alerts that rate-limit summaries name.
    samples: Expiring<AlertId, Bytes>,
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
                Reply::Claimed(self.claim(owner, valid_ms, &ids))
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
                self.fail_claims(&failed);
                Reply::Done
            }
            Command::Tick { at } => {
                self.advance_time(at, &mut effects);
                Reply::Done
            }
            Command::ChangeMembership { at, author, change } => {
                self.advance_time(at, &mut effects);
                Reply::MembershipChanged(self.change_membership(author, change, &mut effects))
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
                self.archives.advance(batch);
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

    /// Returns when the leader must commit a tick at the latest, so that groups, rate-limit
    /// summaries and updated alert counts are sent in time.
    pub fn next_due(&self) -> UnixMillis {
        let expire_at = self.expired_at.plus_ms(EXPIRE_INTERVAL_MS);
        // The end of a deduplication window needs a tick only if it can update a sent message.
        let counted = self
            .findings
            .next_end()
            .filter(|_| self.sent_messages.iter().next().is_some());
        [
            self.rate_limit_summaries.next_due(),
            self.groups.next_due(),
            counted,
        ]
        .into_iter()
        .flatten()
        .fold(expire_at, UnixMillis::min)
    }

    /// Number of known spools.
    pub fn spools_len(&self) -> usize {
        self.producers.len()
    }

    /// Pending, active and recently expired silences.
    pub fn silences(&self) -> impl Iterator<Item = &Silence> {
        self.silences.iter()
    }

    /// Findings by fingerprint. Clones are cheap.
    pub fn tracked_findings(&self) -> impl Iterator<Item = (Fingerprint, &Arc<TrackedFinding>)> {
        self.tracked_findings.iter()
    }

    pub fn tracked_finding(&self, fingerprint: Fingerprint) -> Option<&Arc<TrackedFinding>> {
        self.tracked_findings.get(fingerprint)
    }

    /// Returns the status of a finding at this time. A finding with a low priority has no status
    /// until a person decides about it.
    pub fn status_of(&self, finding: &TrackedFinding, now: UnixMillis) -> Option<FindingStatus> {
        finding.status(|silence| {
            self.silences
                .get(silence)
                .is_some_and(|silence| silence.state(now) == SilenceState::Active)
        })
    }

    /// Returns the number of findings with each status.
    pub fn findings_by_status(&self, now: UnixMillis) -> [(FindingStatus, usize); 4] {
        count_statuses(
            self.tracked_findings()
                .filter_map(|(_, finding)| self.status_of(finding, now)),
        )
    }

    /// The incidents, in no useful order. Clones are cheap.
    pub fn incidents(&self) -> impl Iterator<Item = &Arc<Incident>> {
        self.incidents
            .iter()
            .filter(|candidate| candidate.is_incident())
    }

    /// Returns the incident with this ID, or the running candidate that is no incident yet.
    pub fn incident(&self, id: AlertId) -> Option<&Arc<Incident>> {
        self.incidents.get(id)
    }

    /// Returns the status of an incident with these findings: the least advanced of their statuses.
    ///
    /// A finding of priority notice or lower has no status of its own. It makes the incident open
    /// only if it is new since the last decision, or if it has occurred again after the incident
    /// was resolved as an attack.
    pub fn status_of_incident(
        &self,
        findings: &[IncidentFinding],
        now: UnixMillis,
    ) -> FindingStatus {
        let tracked = || {
            findings
                .iter()
                .filter_map(|member| Some((member, self.tracked_findings.get(member.fingerprint)?)))
        };
        let decided_at = tracked()
            .filter_map(|(_, finding)| Some(finding.decision.as_ref()?.since()))
            .max();
        let was_attack = tracked().any(|(_, finding)| finding.is_resolved_as_attack());

        // `status_of` returns `None` for a finding without a status of its own.
        let statuses = tracked().filter_map(|(member, finding)| {
            let occurred_at = if was_attack {
                finding.last_at
            } else {
                member.first_at
            };
            let is_new = decided_at.is_some_and(|decided_at| decided_at < occurred_at);
            self.status_of(finding, now)
                .or(is_new.then_some(FindingStatus::Open))
        });

        // Statuses are ordered from open to resolved.
        statuses.min().unwrap_or(FindingStatus::Resolved)
    }

    /// Returns the number of incidents with each status.
    pub fn incidents_by_status(&self, now: UnixMillis) -> [(FindingStatus, usize); 4] {
        count_statuses(
            self.incidents()
                .map(|incident| self.status_of_incident(&incident.findings, now)),
        )
    }

    /// Proposed and accepted exceptions by ID.
    pub fn exceptions(&self) -> &BTreeMap<Text, Exception> {
        &self.exceptions.0
    }

    /// Number of the last change of a finding's status.
    pub fn last_finding_change(&self) -> u64 {
        self.tracked_findings.last_change()
    }

    /// Returns the findings whose status changed after the change with this number, the latest
    /// first. Returns `None` if there were more changes than the state keeps.
    pub fn findings_changed_after(&self, change: u64) -> Option<impl Iterator<Item = Fingerprint>> {
        self.tracked_findings.changed_after(change)
    }

    /// Notes, the oldest first.
    pub fn notes(&self) -> impl DoubleEndedIterator<Item = (u64, &Note)> {
        self.notes.iter()
    }

    /// Saved views.
    pub fn views(&self) -> impl Iterator<Item = &View> {
        self.views.iter()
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

    pub fn revocations(&self) -> &Revocations {
        &self.revocations
    }

    /// Number of groups.
    pub fn groups_len(&self) -> usize {
        self.groups.iter().count()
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
        let open: u64 = self
            .open_summaries()
            .map(|summary| summary.summary.alerts)
            .sum();
        let pending = self.outbox_len() as u64;
        let suppressed =
            sums.silenced + sums.acknowledged + sums.expected + sums.inhibited + sums.muted;
        let alone = sums.routed_notified + sums.routed_rate_limited + sums.routed_overflowed;

        [
            // Every accepted alert has one outcome.
            (
                sums.accepted,
                sums.duplicates + sums.no_route + sums.notified + sums.rate_limited + suppressed,
            ),
            // Every pair of alert and receiver is accounted for.
            (
                sums.routed,
                alone + sums.routed_grouped + sums.routed_known + sums.routed_without_quorum,
            ),
            // Every grouped pair was sent, was cancelled, or is still in its group.
            (
                sums.routed_grouped,
                sums.routed_gathered + sums.routed_cancelled + self.groups.gathered(),
            ),
            // Every pair above a limit is in a summary.
            (
                sums.routed_rate_limited + sums.routed_overflowed,
                sums.routed_summarised + open,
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

    pub(super) fn open_summaries(&self) -> impl Iterator<Item = &OpenSummary> {
        self.rate_limit_summaries
            .iter()
            .map(|(_, open_summary)| open_summary)
    }

    /// Advances the time and applies everything that is due.
    pub(super) fn advance_time(&mut self, at: UnixMillis, effects: &mut Vec<Effect>) {
        let before = self.now;
        self.now = self.now.max(at);
        if self.silences.any_began(before, self.now) {
            self.cancel_silenced(effects);
        }

        for fingerprint in self.findings.expire(self.now) {
            self.alerts_counted(fingerprint, effects);
        }
        self.inhibition_sources.expire(self.now);
        self.rate_limits.expire(self.now);
        self.spreads.expire(self.now);

        self.send_groups(effects);
        self.send_summaries(self.now, effects);

        if self.now.since_ms(self.expired_at) >= EXPIRE_INTERVAL_MS {
            self.expire_inactive(effects);
        }
    }

    /// Removes the entries that have been inactive for long. This scans whole tables, so it is
    /// rare.
    fn expire_inactive(&mut self, effects: &mut Vec<Effect>) {
        self.expired_at = self.now;
        self.silences.expire(self.now);
        for fingerprint in self.tracked_findings.expire(self.now) {
            self.status_changed(fingerprint, effects);
        }

        self.counters.incidents_evicted += self.incidents.expire(self.now, &self.tracked_findings);
        self.expire_threads();
        // A thread may have stayed open only for a reply that has failed since.
        self.close_threads(effects);

        self.samples.expire(self.now);
        self.agents.expire(self.now);
        self.rule_bundles.expire(&self.agents);
        self.counters.producers_expired += self.producers.expire(self.now);
    }

    fn update_agents(&mut self, agent_updates: AgentUpdates, effects: &mut Vec<Effect>) {
        self.advance_time(agent_updates.at, effects);
        for update in agent_updates.updates {
            if let Some(alert) = self.agents.apply(update) {
                // An earlier alert with this fingerprint was about an earlier outage, so the new
                // alert must not count as its duplicate.
                self.reset_notified(alert.fingerprint);
                self.take_direct(Item::Alert(alert), &agent_updates.policy, effects);
            }
        }
        // A bundle may have waited for an agent that has stopped.
        self.rule_bundles.release_passed(&self.agents, self.now);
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
        match batch.origin {
            Origin::Spool {
                node,
                spool,
                generation,
                lane,
                first,
            } => {
                // `producers` has the last stored sequence of each lane of each spool. `stored` is
                // that sequence before this batch, and `through` after it.
                let key = (generation, lane);
                let stored = match self
                    .producers
                    .check_batch(&node, spool, key, first, self.now)
                {
                    Ok(stored) => stored,
                    Err(error) => return self.reject(error),
                };

                let lane = SpoolLane {
                    spool,
                    generation,
                    lane,
                };
                let through = self.take_spooled(lane, first, stored, batch.items, policy, effects);
                self.counters.producers_expired +=
                    self.producers.advance(&node, spool, key, through, self.now);
                BatchReply::Accepted { through }
            }
            // These alerts come without a spool, so the state numbers them itself.
            Origin::Direct => {
                for item in batch.items {
                    self.take_direct(item, policy, effects);
                }
                BatchReply::Accepted {
                    through: Sequence(self.direct_through),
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

    /// Accepts the items whose sequences are above `stored`, the last stored sequence of the lane.
    /// `first` is the sequence of the first item. Returns the new last stored sequence.
    fn take_spooled(
        &mut self,
        lane: SpoolLane,
        first: Sequence,
        stored: Sequence,
        items: Vec<Item>,
        policy: &Policy,
        effects: &mut Vec<Effect>,
    ) -> Sequence {
        let mut next = first;
        let mut through = stored;
        for item in items {
            // An item can cover several sequences: a range of alerts that the agent has dropped.
            let sequence = next;
            let last = next.plus(item.sequences() - 1);
            next = last.plus(1);
            if last <= stored {
                self.counters.retransmitted += u64::from(matches!(item, Item::Alert(_)));
                continue;
            }

            through = last;

            // The start of such a range may be stored already, and must not be counted again.
            let item = part_above(item, sequence, stored);
            self.take_item(item, |_| lane.id(sequence), policy, effects);
        }
        through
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

fn count_statuses(statuses: impl Iterator<Item = FindingStatus>) -> [(FindingStatus, usize); 4] {
    let mut counts = FindingStatus::ALL.map(|status| (status, 0));
    for status in statuses {
        counts
            .iter_mut()
            .filter(|(known, _)| *known == status)
            .for_each(|(_, count)| *count += 1);
    }
    counts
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
