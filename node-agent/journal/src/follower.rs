//! Decides which entries are sent to the cluster. This module does no IO and reads no clock.
//!
//! An origin is *followed* from its first warning until it has had no alert for an hour, or until the
//! cluster says that it has no running incident. Entries wait in memory, so they are sent even if root
//! deletes the files or the disk is full.

use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher as _;

use bytes::Bytes;
use prost::Message as _;
use rustc_hash::{FxBuildHasher, FxHashSet};
use serde::{Deserialize, Serialize};
use tiercel_alert::{Text, Timestamp, TokenBucket};
use tiercel_proto::journal::{ACTIVITY_BYTES_MAX, ACTIVITY_ENTRIES_MAX};
use tiercel_proto::v1::activity_ack::Outcome;
use tiercel_proto::v1::journal_entry::Kind;
use tiercel_proto::v1::{Activity, JournalEntry, OriginFields};

use super::backlog::Wanted;
use super::entry::{encode_origin, gap, micros};
use super::lost_entries;
use super::recorder::Trigger;

const SECOND_MICROS: u64 = 1_000_000;

/// An origin is followed for this long after its last alert, which is when its incident ends.
const QUIET_MICROS: u64 = 3_600 * SECOND_MICROS;

/// Limit for the followed origins. Beyond it, the one with the oldest alert is given up.
const ORIGINS_MAX: usize = 100;

/// Limit for the encoded size of all entries that wait to be sent. An origin may queue another
/// entry only while its own waiting entries take fewer bytes than are still free.
const WAITING_BYTES_MAX: usize = 1 << 20;

/// Limit for the process trees and for the rules that are remembered for an origin.
const REMEMBERED_MAX: usize = 32;

/// The rate and the burst of each of the three budgets of an origin. The first budget is for any
/// entry. When it is used up, the second admits entries that repeat no earlier entry. The third
/// admits such new entries only from the process trees that have alerted. So a loop hides no
/// command, and a busy service hides no intruder.
const ENTRIES_PER_SECOND: f64 = 0.5;
const ENTRIES_BURST: f64 = 1_000.0;

/// Limit for the different entries of an origin that are remembered, to recognise repetitions.
const KNOWN_MAX: usize = 1_024;

/// The time between two messages about the same origin, unless more entries wait than fit into one.
const SEND_PAUSE_MICROS: u64 = SECOND_MICROS / 2;
/// The time after which deferred entries are sent again.
const RETRY_PAUSE_MICROS: u64 = 2 * SECOND_MICROS;
/// Entries that were left out are reported at most this often.
const GAP_PAUSE_MICROS: u64 = 10 * SECOND_MICROS;

/// After the cluster has refused the activity of an origin, the next attempt waits this long,
/// unless a rule that is new for the origin raises a warning. The pause doubles with each further
/// refusal. Refusals keep coming if the rule is silenced, for example.
const REFUSAL_PAUSE_MICROS_MIN: u64 = 2 * SECOND_MICROS;
const REFUSAL_PAUSE_MICROS_MAX: u64 = 300 * SECOND_MICROS;

/// Entries are not quite in the order of their times, because events wait for metadata. After a
/// restart, the entries of this period are sent again.
const DISORDER_MICROS: u64 = 15 * SECOND_MICROS;

/// What is kept of a followed origin when the agent restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    fields: BTreeMap<String, String>,
    tree_pids: Vec<u32>,
    began_micros: u64,
    last_alert_micros: u64,
    /// The time of the latest entry that the cluster has stored.
    stored_micros: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The backlog must be read before anything is sent.
    Starting,
    Sending,
    /// The cluster has refused the origin's activity. If another warning has come since
    /// (`has_warning`), there is a new attempt at `until_micros`.
    Refused {
        until_micros: u64,
        has_warning: bool,
    },
}

/// One followed origin.
#[derive(Debug)]
struct Followed {
    progress: Progress,
    phase: Phase,
    rules: Vec<Text>,
    refusal_pause_micros: u64,
    /// Whether a warning has come since the last message was made. It may have begun a new incident.
    has_new_warning: bool,

    /// The entries that the cluster has not stored yet, and their encoded size.
    waiting: VecDeque<JournalEntry>,
    waiting_bytes: usize,
    send_at_micros: u64,

    /// The three budgets of [`ENTRIES_PER_SECOND`].
    budgets: [TokenBucket; 3],
    known: FxHashSet<u64>,
    /// Entries that were left out since the last gap, and the time of that gap.
    skipped: u64,
    gap_at_micros: u64,
}

/// The followed origins, by their encoded fields.
#[derive(Debug, Default)]
pub(super) struct Follower {
    origins: BTreeMap<Bytes, Followed>,
    /// The origin whose message awaits its answer, and the number of entries in that message.
    in_flight: Option<(Bytes, usize)>,
}

impl Follower {
    /// Continues with the origins of an earlier run.
    pub(super) fn resume(saved: Vec<Progress>) -> Self {
        let origins = saved.into_iter().take(ORIGINS_MAX).map(|progress| {
            let fields = progress.fields.clone();
            (
                encode_origin(&OriginFields { fields }),
                Followed::new(progress),
            )
        });
        Self {
            origins: origins.collect(),
            in_flight: None,
        }
    }

    /// Returns what [`Self::resume`] needs.
    pub(super) fn progress(&self) -> Vec<Progress> {
        let active = self.origins.values().filter(|it| !it.is_refused());
        active.map(|it| it.progress.clone()).collect()
    }

    /// Begins to follow the origin of a warning, or prolongs that for any alert.
    pub(super) fn note_alert(&mut self, trigger: Trigger, now_micros: u64) {
        let origin = encode_origin(&trigger.origin);
        if trigger.is_warning && !self.origins.contains_key(&origin) {
            self.make_room(now_micros);
            let progress = Progress {
                began_micros: micros(trigger.tree_started_at),
                ..Progress::default()
            };
            self.origins.insert(origin.clone(), Followed::new(progress));
        }

        if let Some(followed) = self.origins.get_mut(&origin) {
            followed.note_alert(trigger, now_micros);
        }
    }

    /// Gives up an origin if too many are followed. Its entries that wait are still sent, and then a gap.
    fn make_room(&mut self, now_micros: u64) {
        let running = self
            .origins
            .values_mut()
            .filter(|it| it.is_running(now_micros));
        let running = Vec::from_iter(running);
        if running.len() >= ORIGINS_MAX
            && let Some(idlest) = running.into_iter().min_by_key(|it| it.importance())
        {
            idlest.progress.last_alert_micros = 0;
            if idlest.phase == Phase::Sending {
                let reason = "the node has too many incidents, and sends no later activity either";
                idlest.push(gap(now_micros, reason));
            }
        }

        // During an outage of the cluster, the origins that were given up cannot send their gaps.
        let idlest = self.origins.iter().min_by_key(|(_, it)| it.importance());
        if let Some((origin, followed)) = idlest.filter(|_| self.origins.len() >= 2 * ORIGINS_MAX) {
            lost_entries("too_many_incidents").increment(followed.waiting.len() as u64);
            let origin = origin.clone();
            self.origins.remove(&origin);
            self.in_flight.take_if(|(sent, _)| *sent == origin);
        }
    }

    /// Removes the origins that are no longer followed, and returns an origin whose backlog is
    /// needed. The caller passes that backlog to [`Self::start`] before it offers further entries.
    pub(super) fn advance(&mut self, now_micros: u64) -> Option<Wanted> {
        // An origin stays beyond its quiet hour while it has entries to send. After an outage, the
        // cluster receives the alerts late, and still needs these entries.
        self.origins.retain(|_, followed| {
            let has_work = followed.phase == Phase::Starting || !followed.waiting.is_empty();
            has_work || followed.is_running(now_micros)
        });
        for followed in self.origins.values_mut() {
            followed.advance(now_micros);
        }

        let mut origins = self.origins.iter();
        let (origin, followed) = origins.find(|(_, it)| it.phase == Phase::Starting)?;
        Some(Wanted {
            origin: origin.clone(),
            tree_pids: followed.progress.tree_pids.clone(),
            began_micros: followed.progress.began_micros,
            after_micros: followed
                .progress
                .stored_micros
                .saturating_sub(DISORDER_MICROS),
        })
    }

    /// Begins to send an origin with its backlog.
    pub(super) fn start(&mut self, origin: &Bytes, backlog: Vec<JournalEntry>) {
        let mut free_bytes = self.free_bytes();
        let Some(followed) = self.origins.get_mut(origin) else {
            return;
        };

        // If not all entries have room, the newest ones get it.
        followed.phase = Phase::Sending;
        for entry in backlog.into_iter().rev() {
            followed.enqueue(entry, &mut free_bytes);
        }
        followed.waiting.make_contiguous().reverse();
    }

    /// Queues the new entries of the followed origins. A gap concerns all of them.
    pub(super) fn offer(&mut self, entries: &[JournalEntry]) {
        let mut free_bytes = self.free_bytes();
        for entry in entries {
            if entry.kind() == Kind::Gap {
                for followed in self.origins.values_mut() {
                    followed.offer(entry, &mut free_bytes);
                }
            } else if let Some(followed) = self.origins.get_mut(&entry.origin) {
                followed.offer(entry, &mut free_bytes);
            }
        }
    }

    fn free_bytes(&self) -> usize {
        let used = self.origins.values().map(|it| it.waiting_bytes).sum();
        WAITING_BYTES_MAX.saturating_sub(used)
    }

    /// Returns the next message, from the origin that has waited longest. The caller reports its
    /// outcome to [`Self::complete`] before it asks for another one.
    pub(super) fn next_activity(&mut self, hostname: &str, now_micros: u64) -> Option<Activity> {
        // The second test is true after the clock was set back.
        let is_due = |at: u64| at <= now_micros || at > now_micros + RETRY_PAUSE_MICROS;
        let (origin, followed) = self
            .origins
            .iter_mut()
            .filter(|(_, it)| !it.waiting.is_empty() && is_due(it.send_at_micros))
            .min_by_key(|(_, it)| it.send_at_micros)?;

        let mut bytes = 0;
        let fitting = followed
            .waiting
            .iter()
            .take(ACTIVITY_ENTRIES_MAX)
            .take_while(|entry| {
                bytes += entry.encoded_len();
                bytes <= ACTIVITY_BYTES_MAX
            });
        let entries: Vec<JournalEntry> = fitting.cloned().collect();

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

    /// Applies the answer to the last message. Returns the number of entries that the cluster has stored.
    pub(super) fn complete(&mut self, outcome: Outcome, now_micros: u64) -> usize {
        let Some((origin, count)) = self.in_flight.take() else {
            return 0;
        };
        let Some(followed) = self.origins.get_mut(&origin) else {
            return 0;
        };

        match outcome {
            Outcome::Stored => {
                followed.note_stored(count, now_micros);
                return count;
            }
            Outcome::NoIncident if !followed.has_new_warning => followed.refuse(now_micros),
            Outcome::NoIncident | Outcome::Deferred => {
                followed.send_at_micros = now_micros + RETRY_PAUSE_MICROS;
            }
        }
        0
    }
}

impl Followed {
    fn new(progress: Progress) -> Self {
        Self {
            progress,
            phase: Phase::Starting,
            rules: Vec::new(),
            refusal_pause_micros: REFUSAL_PAUSE_MICROS_MIN,
            has_new_warning: false,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            send_at_micros: 0,
            budgets: [(); 3].map(|()| TokenBucket::new(ENTRIES_PER_SECOND, ENTRIES_BURST)),
            known: FxHashSet::default(),
            skipped: 0,
            gap_at_micros: 0,
        }
    }

    fn is_refused(&self) -> bool {
        matches!(self.phase, Phase::Refused { .. })
    }

    /// Sorts origins by how much it matters to go on following them.
    fn importance(&self) -> (bool, u64) {
        (!self.is_refused(), self.progress.last_alert_micros)
    }

    fn is_running(&self, time_micros: u64) -> bool {
        time_micros < self.progress.last_alert_micros + QUIET_MICROS
    }

    fn note_alert(&mut self, trigger: Trigger, now_micros: u64) {
        self.progress.last_alert_micros = now_micros;
        if !trigger.is_warning {
            return;
        }

        // Below tmux, the latest warning decides which incident gets the activity.
        self.progress.fields = trigger.origin.fields;
        remember(&mut self.progress.tree_pids, trigger.tree_pid);
        let is_new_rule = remember(&mut self.rules, trigger.rule);
        match &mut self.phase {
            Phase::Refused { .. } if is_new_rule => self.phase = Phase::Starting,
            Phase::Refused { has_warning, .. } => *has_warning = true,
            // If `has_new_warning` is set, a refusal of the message in flight causes a retry,
            // because this warning may have begun an incident. A rule that has warned before sets
            // the flag only if the cluster has stored entries since its last refusal.
            Phase::Starting | Phase::Sending => {
                self.has_new_warning |= is_new_rule || self.progress.stored_micros > 0;
            }
        }
    }

    fn advance(&mut self, now_micros: u64) {
        if let Phase::Refused {
            until_micros,
            has_warning: true,
        } = self.phase
            && until_micros <= now_micros
        {
            self.phase = Phase::Starting;
        }

        // The gap follows the entries that wait, so that gaps cannot fill the queue during an outage.
        let is_gap_due = now_micros.abs_diff(self.gap_at_micros) >= GAP_PAUSE_MICROS;
        if self.skipped > 0 && is_gap_due && self.waiting.is_empty() {
            let skipped = std::mem::take(&mut self.skipped);
            lost_entries("too_much_activity").increment(skipped);
            self.gap_at_micros = now_micros;

            let reason = format!("the origin did too much, so {skipped} entries were not sent");
            self.push(gap(now_micros, reason));
        }
    }

    fn offer(&mut self, entry: &JournalEntry, free_bytes: &mut usize) {
        if self.phase != Phase::Sending || !self.is_running(entry.time_unix_micros) {
            return;
        }

        if self.known.len() >= KNOWN_MAX {
            self.known.clear();
        }
        let content = (entry.kind, &entry.command_line, &entry.target);
        let is_new = self.known.insert(FxBuildHasher.hash_one(content));
        let is_relative = self.progress.tree_pids.contains(&entry.tree_pid);

        let time = Timestamp(entry.time_unix_micros.saturating_mul(1_000));
        let [for_any, for_new, for_relatives] = &mut self.budgets;
        let is_within_budget = for_any.take(time)
            || (is_new && for_new.take(time))
            || (is_new && is_relative && for_relatives.take(time));
        if is_within_budget {
            self.enqueue(entry.clone(), free_bytes);
        } else {
            self.skipped += 1;
        }
    }

    fn enqueue(&mut self, entry: JournalEntry, free_bytes: &mut usize) {
        let before = self.waiting_bytes;
        if before < *free_bytes {
            self.push(entry);
            *free_bytes = free_bytes.saturating_sub(self.waiting_bytes - before);
        } else {
            self.skipped += 1;
        }
    }

    fn push(&mut self, mut entry: JournalEntry) {
        // The `Activity` message has the origin, so its entries need not repeat it.
        entry.origin = Bytes::new();
        self.waiting_bytes += entry.encoded_len();
        self.waiting.push_back(entry);
    }

    fn note_stored(&mut self, count: usize, now_micros: u64) {
        for entry in self.waiting.drain(..count) {
            self.waiting_bytes -= entry.encoded_len();
            self.progress.stored_micros = self.progress.stored_micros.max(entry.time_unix_micros);
        }
        self.refusal_pause_micros = REFUSAL_PAUSE_MICROS_MIN;

        let is_behind = self.waiting_bytes >= ACTIVITY_BYTES_MAX || count >= ACTIVITY_ENTRIES_MAX;
        self.send_at_micros = now_micros + if is_behind { 0 } else { SEND_PAUSE_MICROS };
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
    }

    fn refuse(&mut self, now_micros: u64) {
        let pause = self.refusal_pause_micros;
        *self = Self {
            phase: Phase::Refused {
                until_micros: now_micros + pause,
                has_warning: false,
            },
            rules: std::mem::take(&mut self.rules),
            refusal_pause_micros: REFUSAL_PAUSE_MICROS_MAX.min(2 * pause),
            // A later incident gets a backlog of its own.
            ..Self::new(Progress {
                stored_micros: 0,
                ..self.progress.clone()
            })
        };
    }
}

/// Adds an item to a short list, in place of the oldest if necessary. Returns whether the item is new.
fn remember<T: PartialEq>(list: &mut Vec<T>, item: T) -> bool {
    if list.contains(&item) {
        return false;
    }
    if list.len() >= REMEMBERED_MAX {
        list.remove(0);
    }
    list.push(item);
    true
}
