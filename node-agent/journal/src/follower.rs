//! Decides which journal entries to send to the cluster. This module doesn't do I/O or read the
//! clock.
//!
//! An origin is *followed* from its first *warning* (an alert with priority Warning or higher).
//! Following stops after an hour without an alert, or when the cluster reports that the origin has
//! no active incident. The origin's earlier entries (its *backlog*) are sent first, then new ones
//! as they arrive. A *gap* entry marks where entries are missing.
//!
//! The activity consists of the origin's entries and those of its lineage. When an alert adds a root
//! to the lineage, the follower *catches up*: it sends that root's earlier entries again.
//!
//! Entries are buffered in memory, so they're sent even if root deletes the journal files or the
//! disk is full.

use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher as _;

use bytes::Bytes;
use prost::Message as _;
use rustc_hash::{FxBuildHasher, FxHashSet};
use serde::{Deserialize, Serialize};
use tiercel_alert::{InternalRule, Text, Timestamp, TokenBucket};
use tiercel_proto::journal::{ACTIVITY_BYTES_MAX, ACTIVITY_ENTRIES_MAX};
use tiercel_proto::v1::activity_ack::Outcome;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::lineage_facts::Event;
use tiercel_proto::v1::{Activity, AlertedProcess, JournalEntry, LineageRoots, OriginFields};

use super::backlog::{Backlog, BacklogQuery};
use super::entry::{encode_origin, gap, micros};
use super::facts::facts;
use super::lineage::Tracer;
use super::lost_entries;
use super::recorder::{REORDER_WINDOW_MICROS, Trigger};

const SECOND_MICROS: u64 = 1_000_000;

/// How long to follow an origin after its last alert. This matches the idle timeout for incidents.
const IDLE_TIMEOUT_MICROS: u64 = 3_600 * SECOND_MICROS;

/// The maximum number of followed origins. Beyond this, the origin that alerted least recently is
/// evicted.
const ORIGINS_MAX: usize = 100;

/// The maximum encoded size of all pending entries. An origin can queue an entry only if its own
/// pending entries are smaller in total than the remaining free space.
const PENDING_BYTES_MAX: usize = 1 << 20;

/// The maximum number of alerting processes, and of rules, tracked per origin.
const TRACKED_MAX: usize = 32;

/// The rate and burst for each of an origin's three token buckets, which are tried in order. The
/// first admits any entry. The second admits only new entries (not duplicates), so a command in a
/// loop can't drown out other commands. The third admits only new entries from the lineage,
/// so a busy service can't drown out an attacker.
const ENTRIES_PER_SECOND: f64 = 0.5;
const ENTRIES_BURST: f64 = 1_000.0;

/// The maximum number of entry hashes kept per origin for duplicate detection.
const SEEN_MAX: usize = 1_024;

/// The interval between `Activity` messages for one origin. There is no delay while entries are
/// backing up.
const SEND_INTERVAL_MICROS: u64 = SECOND_MICROS / 2;
/// The delay before resending entries that the cluster deferred.
const RETRY_DELAY_MICROS: u64 = 2 * SECOND_MICROS;
/// The minimum interval between the gaps that report skipped entries.
const GAP_INTERVAL_MICROS: u64 = 10 * SECOND_MICROS;

/// The backoff after the cluster rejects an origin's activity for lack of an incident. It doubles
/// with each rejection, since an incident may never be opened, for example if the rule is silenced.
/// A warning from a rule that hasn't fired for the origin before bypasses the backoff.
const BACKOFF_MICROS_MIN: u64 = 2 * SECOND_MICROS;
const BACKOFF_MICROS_MAX: u64 = 300 * SECOND_MICROS;

/// The limit on the total size of all tracers, which is about 15 MB.
const TRACED_MAX: usize = 100_000;

/// The per-origin state that persists across agent restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    fields: BTreeMap<String, String>,
    /// The PID and start time, in milliseconds, of the first process to match each rule.
    alerted: Vec<(u32, u64)>,
    first_alert_micros: u64,
    last_alert_micros: u64,
    /// The timestamp of the latest entry that the cluster has stored.
    stored_micros: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The backlog must be read before anything is sent.
    Starting,
    Sending,
    /// The cluster rejected the origin's activity. We retry at `retry_at_micros` if another warning
    /// has arrived since the rejection.
    Rejected {
        retry_at_micros: u64,
        has_warning: bool,
    },
}

#[derive(Debug)]
struct FollowedOrigin {
    progress: Progress,
    phase: Phase,
    tracer: Tracer,
    /// The time from which entries must be observed again.
    catch_up_from: Option<u64>,
    rules: Vec<Text>,
    backoff_micros: u64,
    /// Whether a warning that may have opened a new incident arrived after the last message was
    /// built.
    has_new_warning: bool,

    /// The entries that the cluster has not stored yet, and their encoded size.
    pending: VecDeque<JournalEntry>,
    pending_bytes: usize,
    send_at_micros: u64,

    /// See [`ENTRIES_PER_SECOND`].
    buckets: [TokenBucket; 3],
    seen: FxHashSet<u64>,
    /// The number of entries skipped since the last gap.
    skipped: u64,
    last_gap_micros: u64,
}

/// The followed origins, keyed by their encoded fields.
#[derive(Debug, Default)]
pub(super) struct Follower {
    origins: BTreeMap<Bytes, FollowedOrigin>,
    /// The origin and entry count of the message in flight.
    in_flight: Option<(Bytes, usize)>,
}

impl Follower {
    /// Resumes following the origins from a previous run.
    pub(super) fn resume(saved: Vec<Progress>) -> Self {
        let origins = saved.into_iter().take(ORIGINS_MAX).map(|progress| {
            let fields = progress.fields.clone();
            (
                encode_origin(&OriginFields { fields }),
                FollowedOrigin::new(progress),
            )
        });
        Self {
            origins: origins.collect(),
            in_flight: None,
        }
    }

    /// Returns the state to save for [`Self::resume`].
    pub(super) fn progress(&self) -> Vec<Progress> {
        let active = self.origins.values().filter(|state| !state.is_rejected());
        active.map(|state| state.progress.clone()).collect()
    }

    /// Returns whether any origin has a backlog to read or entries to send.
    pub(super) fn has_work(&self) -> bool {
        self.origins.values().any(FollowedOrigin::has_work)
    }

    /// Starts following an origin on a warning. Any alert resets a followed origin's idle timeout.
    pub(super) fn handle_alert(&mut self, trigger: Trigger, now_micros: u64) {
        let origin = encode_origin(&trigger.origin);
        if trigger.is_warning_or_higher && !self.origins.contains_key(&origin) {
            self.make_room(now_micros);
            let progress = Progress {
                first_alert_micros: micros(trigger.time),
                ..Progress::default()
            };
            self.origins
                .insert(origin.clone(), FollowedOrigin::new(progress));
        }

        if let Some(followed) = self.origins.get_mut(&origin) {
            followed.handle_alert(trigger, now_micros);
        }
    }

    /// Evicts an origin if too many are being followed. Its pending entries are still sent,
    /// followed by a gap.
    fn make_room(&mut self, now_micros: u64) {
        let active = self
            .origins
            .values_mut()
            .filter(|state| state.is_active(now_micros));
        let active = Vec::from_iter(active);
        if active.len() >= ORIGINS_MAX
            && let Some(victim) = active.into_iter().min_by_key(|state| state.importance())
        {
            victim.progress.last_alert_micros = 0;
            if victim.phase == Phase::Sending {
                let reason =
                    "the node has too many incidents and stopped sending activity for this one";
                victim.push(gap(now_micros, reason));
            }
        }

        // During a cluster outage, evicted origins can't send their gaps and would pile up.
        let victim = self
            .origins
            .iter()
            .min_by_key(|(_, state)| state.importance());
        if let Some((origin, followed)) = victim.filter(|_| self.origins.len() >= 2 * ORIGINS_MAX) {
            lost_entries("too_many_incidents").increment(followed.pending.len() as u64);
            let origin = origin.clone();
            self.origins.remove(&origin);
            self.in_flight
                .take_if(|(in_flight_origin, _)| *in_flight_origin == origin);
        }
    }

    /// Removes expired origins and returns a query if an origin needs its backlog. The caller must
    /// pass the backlog to [`Self::start`] before offering more entries.
    pub(super) fn advance(&mut self, now_micros: u64) -> Option<BacklogQuery> {
        // Keep idle origins that still have entries to send. After an outage, the cluster receives
        // the alerts late and still needs these entries.
        self.origins
            .retain(|_, followed| followed.has_work() || followed.is_active(now_micros));
        for followed in self.origins.values_mut() {
            followed.advance(now_micros);
        }

        self.limit_tracers(now_micros);

        let mut origins = self.origins.iter();
        let (origin, followed) = origins.find(|(_, state)| state.phase == Phase::Starting)?;
        Some(BacklogQuery {
            origin: origin.clone(),
            roots: followed.progress.roots(),
            after_micros: followed
                .progress
                .stored_micros
                .saturating_sub(REORDER_WINDOW_MICROS),
        })
    }

    fn limit_tracers(&mut self, now_micros: u64) {
        let total: usize = self.origins.values().map(|state| state.tracer.size()).sum();
        let largest = self
            .origins
            .values_mut()
            .max_by_key(|state| state.tracer.size());
        if let Some(largest) = largest.filter(|_| total > TRACED_MAX) {
            largest.tracer = Tracer::new(&largest.progress.roots(), None);
            largest.push(gap(now_micros, "the node's lineages are too large, so it stopped following this one's earlier processes"));
        }
    }

    /// Starts sending an origin's activity, beginning with its backlog.
    pub(super) fn start(&mut self, origin: &Bytes, backlog: Backlog) {
        let mut free_bytes = self.free_bytes();
        let Some(followed) = self.origins.get_mut(origin) else {
            return;
        };

        // If the backlog doesn't fit, keep the newest entries.
        followed.phase = Phase::Sending;
        followed.tracer = backlog.tracer;
        let queued = followed.pending.len();
        for entry in backlog.entries.into_iter().rev() {
            followed.enqueue(entry, &mut free_bytes);
        }
        followed.pending.make_contiguous()[queued..].reverse();
    }

    /// Queues new entries for the followed origins. A gap applies to all of them.
    pub(super) fn offer(&mut self, entries: &[JournalEntry]) {
        let mut free_bytes = self.free_bytes();
        for entry in entries {
            for (origin, followed) in &mut self.origins {
                followed.offer(origin, entry, &mut free_bytes);
            }
        }
    }

    /// Catches up if necessary. `replay` must visit the journal's entries since the given time.
    pub(super) fn catch_up(&mut self, replay: impl FnOnce(u64, &mut dyn FnMut(&JournalEntry))) {
        let mut free_bytes = self.free_bytes();
        let mut behind =
            Vec::from_iter(self.origins.iter_mut().filter_map(|(origin, followed)| {
                Some((followed.catch_up_from.take()?, origin, followed))
            }));
        let Some(start) = behind.iter().map(|(start, ..)| *start).min() else {
            return;
        };

        replay(start, &mut |entry| {
            for (start, origin, followed) in &mut behind {
                if entry.time_unix_micros < *start {
                    continue;
                }
                let attribution = followed.tracer.observe(entry);
                if (attribution.is_member() || entry.kind() == Kind::Gap)
                    && let Some(entry) = attribution.activity(entry, origin)
                {
                    followed.admit(entry, attribution.is_member(), &mut free_bytes);
                }
            }
        });
    }

    fn free_bytes(&self) -> usize {
        let used = self.origins.values().map(|state| state.pending_bytes).sum();
        PENDING_BYTES_MAX.saturating_sub(used)
    }

    /// Returns the next message, from the origin that has waited longest. The caller must report
    /// the outcome to [`Self::complete`] before calling this again.
    pub(super) fn next_activity(&mut self, hostname: &str, now_micros: u64) -> Option<Activity> {
        // A send time that is too far in the future means that the clock was set back.
        let is_due = |at: u64| at <= now_micros || at > now_micros + RETRY_DELAY_MICROS;
        let (origin, followed) = self
            .origins
            .iter_mut()
            .filter(|(_, state)| !state.pending.is_empty() && is_due(state.send_at_micros))
            .min_by_key(|(_, state)| state.send_at_micros)?;

        let mut bytes = 0;
        let batch = followed
            .pending
            .iter()
            .take(ACTIVITY_ENTRIES_MAX)
            .take_while(|entry| {
                bytes += entry.encoded_len();
                bytes <= ACTIVITY_BYTES_MAX
            });
        let entries: Vec<JournalEntry> = batch.cloned().collect();

        followed.has_new_warning = false;
        self.in_flight = Some((origin.clone(), entries.len()));
        Some(Activity {
            origin: Some(OriginFields {
                fields: followed.progress.fields.clone(),
            }),
            entries,
            hostname: hostname.to_owned(),
        })
    }

    /// Handles the response to the last message. Returns the number of entries that the cluster
    /// stored.
    pub(super) fn complete(&mut self, outcome: Outcome, now_micros: u64) -> usize {
        let Some((origin, count)) = self.in_flight.take() else {
            return 0;
        };
        let Some(followed) = self.origins.get_mut(&origin) else {
            return 0;
        };

        match outcome {
            Outcome::Stored => {
                followed.handle_stored(count, now_micros);
                return count;
            }
            Outcome::NoIncident if !followed.has_new_warning => {
                followed.handle_rejection(now_micros)
            }
            Outcome::NoIncident | Outcome::Deferred => {
                followed.send_at_micros = now_micros + RETRY_DELAY_MICROS;
            }
        }
        0
    }
}

impl Progress {
    fn roots(&self) -> LineageRoots {
        let alerted = self.alerted.iter().copied();
        LineageRoots {
            origins: vec![OriginFields {
                fields: self.fields.clone(),
            }],
            alerted: alerted
                .map(|(pid, started_unix_millis)| AlertedProcess {
                    pid,
                    started_unix_millis,
                })
                .collect(),
            since_unix_micros: self.first_alert_micros,
            logins: Vec::new(),
        }
    }
}

impl FollowedOrigin {
    fn new(progress: Progress) -> Self {
        Self {
            progress,
            phase: Phase::Starting,
            tracer: Tracer::default(),
            catch_up_from: None,
            rules: Vec::new(),
            backoff_micros: BACKOFF_MICROS_MIN,
            has_new_warning: false,
            pending: VecDeque::new(),
            pending_bytes: 0,
            send_at_micros: 0,
            buckets: [(); 3].map(|()| TokenBucket::new(ENTRIES_PER_SECOND, ENTRIES_BURST)),
            seen: FxHashSet::default(),
            skipped: 0,
            last_gap_micros: 0,
        }
    }

    fn has_work(&self) -> bool {
        self.phase == Phase::Starting || !self.pending.is_empty() || self.catch_up_from.is_some()
    }

    fn is_rejected(&self) -> bool {
        matches!(self.phase, Phase::Rejected { .. })
    }

    /// The eviction sort key. The least important origin is evicted first.
    fn importance(&self) -> (bool, u64) {
        (!self.is_rejected(), self.progress.last_alert_micros)
    }

    fn is_active(&self, time_micros: u64) -> bool {
        time_micros < self.progress.last_alert_micros + IDLE_TIMEOUT_MICROS
    }

    fn handle_alert(&mut self, trigger: Trigger, now_micros: u64) {
        self.progress.last_alert_micros = now_micros;
        if !trigger.is_warning_or_higher {
            return;
        }

        // In a shared session such as tmux, `origin.address` changes over time, so the latest
        // warning determines which incident gets the activity.
        self.progress.fields = trigger.origin.fields;
        let is_flag = &*trigger.rule == InternalRule::ActivityFlagged.name();
        let is_new_rule = insert_bounded(&mut self.rules, trigger.rule);
        let progress = &mut self.progress;
        if is_new_rule || is_flag || progress.alerted.is_empty() {
            insert_bounded(
                &mut progress.alerted,
                (trigger.pid, trigger.started_at.0 / 1_000_000),
            );
        }
        progress.first_alert_micros = progress.first_alert_micros.min(micros(trigger.time));

        // A user can flag activity from long before the backlog.
        if is_flag {
            progress.stored_micros = 0;
            self.phase = Phase::Starting;
        }
        match &mut self.phase {
            Phase::Rejected { .. } if is_new_rule => self.phase = Phase::Starting,
            Phase::Rejected { has_warning, .. } => *has_warning = true,
            // This warning may have opened an incident, so retry if the message in flight is
            // rejected. For a rule that has fired before, retry only if the cluster has stored
            // entries since its last rejection.
            Phase::Starting | Phase::Sending => {
                self.has_new_warning |= is_new_rule || self.progress.stored_micros > 0;
            }
        }
    }

    fn advance(&mut self, now_micros: u64) {
        if let Phase::Rejected {
            retry_at_micros,
            has_warning: true,
        } = self.phase
            && retry_at_micros <= now_micros
        {
            self.phase = Phase::Starting;
        }

        // Add the gap only once the queue has drained, so that gaps can't fill it during an outage.
        let is_gap_due = now_micros.abs_diff(self.last_gap_micros) >= GAP_INTERVAL_MICROS;
        if self.skipped > 0 && is_gap_due && self.pending.is_empty() {
            let skipped = std::mem::take(&mut self.skipped);
            lost_entries("too_much_activity").increment(skipped);
            self.last_gap_micros = now_micros;

            let reason = format!("too much activity; {skipped} entries were not sent");
            self.push(gap(now_micros, reason));
        }
    }

    fn offer(&mut self, origin: &Bytes, entry: &JournalEntry, free_bytes: &mut usize) {
        if self.phase != Phase::Sending || !self.is_active(entry.time_unix_micros) {
            return;
        }

        if facts(entry).event() == Event::Alert
            && entry.origin == *origin
            && let Some(start) = self.tracer.add_root(entry)
        {
            self.catch_up_from = Some(self.catch_up_from.unwrap_or(start).min(start));
        }
        let attribution = self.tracer.observe(entry);
        if let Some(entry) = attribution.activity(entry, origin) {
            self.admit(entry, attribution.is_member(), free_bytes);
        }
    }

    fn admit(&mut self, entry: JournalEntry, is_member: bool, free_bytes: &mut usize) {
        if self.seen.len() >= SEEN_MAX {
            self.seen.clear();
        }
        let content = (
            entry.kind,
            entry.relation,
            &entry.command_line,
            &entry.target,
        );
        let is_new = self.seen.insert(FxBuildHasher.hash_one(content));

        let time = Timestamp(entry.time_unix_micros.saturating_mul(1_000));
        let [any_bucket, new_bucket, lineage_bucket] = &mut self.buckets;
        let is_admitted = any_bucket.take(time)
            || (is_new && new_bucket.take(time))
            || (is_new && is_member && lineage_bucket.take(time));
        if is_admitted {
            self.enqueue(entry, free_bytes);
        } else {
            self.skipped += 1;
        }
    }

    fn enqueue(&mut self, entry: JournalEntry, free_bytes: &mut usize) {
        let before = self.pending_bytes;
        if before < *free_bytes {
            self.push(entry);
            *free_bytes = free_bytes.saturating_sub(self.pending_bytes - before);
        } else {
            self.skipped += 1;
        }
    }

    fn push(&mut self, mut entry: JournalEntry) {
        // The `Activity` message already carries the origin.
        entry.origin = Bytes::new();
        self.pending_bytes += entry.encoded_len();
        self.pending.push_back(entry);
    }

    fn handle_stored(&mut self, count: usize, now_micros: u64) {
        for entry in self.pending.drain(..count) {
            self.pending_bytes -= entry.encoded_len();
            self.progress.stored_micros = self.progress.stored_micros.max(entry.time_unix_micros);
        }
        self.backoff_micros = BACKOFF_MICROS_MIN;

        let is_behind = self.pending_bytes >= ACTIVITY_BYTES_MAX || count >= ACTIVITY_ENTRIES_MAX;
        self.send_at_micros = now_micros + if is_behind { 0 } else { SEND_INTERVAL_MICROS };
        if self.pending.is_empty() {
            self.pending = VecDeque::new();
        }
    }

    fn handle_rejection(&mut self, now_micros: u64) {
        let backoff = self.backoff_micros;
        *self = Self {
            phase: Phase::Rejected {
                retry_at_micros: now_micros + backoff,
                has_warning: false,
            },
            rules: std::mem::take(&mut self.rules),
            backoff_micros: BACKOFF_MICROS_MAX.min(2 * backoff),
            // A later incident gets its own backlog.
            ..Self::new(Progress {
                stored_micros: 0,
                alerted: Vec::new(),
                first_alert_micros: u64::MAX,
                ..self.progress.clone()
            })
        };
    }
}

/// Adds an item to a bounded list, evicting the oldest if necessary. Returns whether the item is
/// new.
fn insert_bounded<T: PartialEq>(list: &mut Vec<T>, item: T) -> bool {
    if list.contains(&item) {
        return false;
    }
    if list.len() >= TRACKED_MAX {
        list.remove(0);
    }
    list.push(item);
    true
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use tiercel_golden::Output;

    use super::*;

    #[test]
    fn reads_golden_followed_origins() {
        let progress = vec![Progress {
            fields: [("origin.user".to_owned(), "ada".to_owned())].into(),
            alerted: vec![(42, 1)],
            first_alert_micros: 2,
            last_alert_micros: 3,
            stored_micros: 4,
        }];
        let write = |directory: &Path| {
            let json = serde_json::to_vec(&progress).unwrap();
            fs::write(directory.join("followed.json"), json).unwrap();
        };

        tiercel_golden::check(
            "followed-origins",
            Output::Deterministic,
            write,
            |directory| {
                let json = fs::read(directory.join("followed.json")).unwrap();
                let follower = Follower::resume(serde_json::from_slice(&json).unwrap());
                assert_eq!(follower.progress(), progress);
            },
        );
    }
}
