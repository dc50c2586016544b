//! Combines hits (matches of individual steps) into complete correlation matches.
//!
//! Between events, each correlation keeps its partial matches as entries in a [`SlotStore`], with
//! one slot per key and step.

use std::collections::VecDeque;
use std::sync::Arc;

use smallvec::SmallVec;
use tiercel_alert::{FieldValue, Text, truncate};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::memory::{Content, Slot, SlotEntry, SlotStore, StepEvent, Summary, select_victims};
use super::{Correlation, Hit, Step};
use crate::event::{EventSource, path};
use crate::field::{FieldId, FieldRef, Fields, Value, incomplete_field};

/// Maximum length of a string stored for an alert.
const STORED_BYTES_MAX: usize = 512;

/// Minimum interval between eviction reports for one correlation.
const EVICTION_REPORT_INTERVAL_NS: u64 = 60_000_000_000;

/// Minimum interval between scans for expired entries.
const EXPIRY_INTERVAL_NS_MIN: u64 = 1_000_000_000;

/// Per-correlation statistics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CorrelationCounters {
    /// Step matches. An event counts once for each step it matches.
    pub hits: u64,
    /// Entries that were removed because they were older than `within`.
    pub expired: u64,
    /// Unexpired entries that were removed to stay within the memory limit.
    pub evicted: u64,
    /// Hits that were ignored because a `by` or `distinct` field was missing.
    pub missing_key: u64,
    /// The current size of the correlation's entries.
    pub bytes: usize,
}

/// A completed correlation.
#[derive(Debug)]
pub(crate) struct Match {
    /// The hit that completed the match.
    pub(crate) hit: Hit,
    /// Each step's event, in definition order. For a step with `count`, this is the latest event.
    pub(crate) steps: Vec<StepEvent>,
    /// The total number of events the steps require. Steps with `distinct` count unique values
    /// instead.
    pub(crate) count: usize,
    pub(crate) duration_ns: u64,
}

impl Match {
    /// Returns whether any step rests on unknown data.
    pub(crate) fn is_uncertain(&self) -> bool {
        any_uncertain(&self.steps)
    }
}

/// A report that unexpired entries were removed to stay within the memory limit.
#[derive(Debug)]
pub(crate) struct Eviction {
    pub(crate) correlation: Text,
    pub(crate) owner: Box<str>,
}

/// Tracks partial matches for all correlations. Time is driven by event timestamps, never the
/// system clock.
#[derive(Debug)]
pub(crate) struct Correlator {
    /// The state of each correlation, sorted by its index in the rule set.
    states: Vec<State>,
    bytes_max: usize,
    /// The latest timestamp seen from each source, in nanoseconds.
    clocks: [u64; EventSource::ALL.len()],
}

/// The partial matches and counters of one correlation.
#[derive(Debug)]
struct State {
    /// The index of the correlation in the rule set.
    rule_index: usize,
    correlation: Arc<Correlation>,
    within_ns: u64,
    store: SlotStore,
    counters: CorrelationCounters,
    /// When to next scan for expired entries.
    next_scan_at: u64,
    eviction_reported_at: Option<u64>,
}

impl Correlator {
    /// Creates an empty correlator. `correlations` must be sorted by rule index.
    pub(crate) fn new(
        correlations: impl Iterator<Item = (usize, Arc<Correlation>)>,
        bytes_max: usize,
    ) -> Self {
        Self {
            states: correlations
                .map(|(rule, correlation)| State::new(rule, correlation))
                .collect(),
            bytes_max,
            clocks: Default::default(),
        }
    }

    /// Carries over the state of unchanged correlations.
    pub(crate) fn continue_from(&mut self, previous: &mut Self) {
        self.clocks = previous.clocks;
        for state in &mut self.states {
            if let Some(unchanged) = previous
                .states
                .iter_mut()
                .find(|old| old.correlation == state.correlation)
            {
                state.store = std::mem::take(&mut unchanged.store);
                state.eviction_reported_at = unchanged.eviction_reported_at;
            }
        }
    }

    /// Removes expired entries if a scan is due, then returns and resets each correlation's
    /// counters.
    pub(crate) fn take_counters(&mut self) -> impl Iterator<Item = (&Text, CorrelationCounters)> {
        self.states.iter_mut().map(|state| {
            state.expire_if_due(self.clocks[state.correlation.source as usize]);
            let mut counters = std::mem::take(&mut state.counters);
            counters.bytes = state.store.bytes();
            (&state.correlation.name, counters)
        })
    }

    /// Advances a source's clock. The clock is monotonic, so earlier times are ignored.
    pub(crate) fn advance(&mut self, source: EventSource, time_ns: u64) {
        let clock = &mut self.clocks[source as usize];
        *clock = time_ns.max(*clock);
    }

    /// Processes one event's hits, which must be sorted by rule and step. Returns the completed
    /// matches and any evictions to report. `views` has one view of the event per file path,
    /// indexed by [`Hit::path_index`].
    pub(crate) fn correlate<F: Fields>(
        &mut self,
        hits: &[Hit],
        views: &[F],
    ) -> (Vec<Match>, Vec<Eviction>) {
        let mut matches = Vec::new();
        for hits in hits.chunk_by(|left, right| left.rule_index == right.rule_index) {
            let Ok(index) = self
                .states
                .binary_search_by_key(&hits[0].rule_index, |state| state.rule_index)
            else {
                continue;
            };

            let state = &mut self.states[index];
            let now = self.clocks[state.correlation.source as usize];
            state.expire_if_due(now);
            state.counters.hits += hits.len() as u64;

            if state.correlation.is_ordered {
                // Process the steps in reverse, so that one event can't both start and continue a
                // partial match.
                matches.extend(
                    hits.iter()
                        .rev()
                        .filter_map(|hit| state.add_ordered_hit(*hit, &views[hit.path_index], now)),
                );
            } else {
                matches.extend(state.add_unordered_hits(hits, views, now));
            }
        }

        let evictions = if self.bytes() > self.bytes_max {
            self.make_room()
        } else {
            Vec::new()
        };
        (matches, evictions)
    }

    fn bytes(&self) -> usize {
        self.states.iter().map(|state| state.store.bytes()).sum()
    }

    /// Evicts entries until usage is down to 7/8 of the memory limit, and returns the evictions to
    /// report. Evicting in bulk amortizes the cost of scanning all entries.
    fn make_room(&mut self) -> Vec<Eviction> {
        for state in &mut self.states {
            state.expire(self.clocks[state.correlation.source as usize]);
        }
        let excess = self.bytes().saturating_sub(self.bytes_max / 8 * 7);

        let mut evictions = Vec::new();

        for (index, slot) in select_victims(self.states.iter().map(|state| &state.store), excess) {
            let state = &mut self.states[index];
            let now = self.clocks[state.correlation.source as usize];
            state.counters.evicted += 1;

            let is_report_due = state
                .eviction_reported_at
                .is_none_or(|at| now - at >= EVICTION_REPORT_INTERVAL_NS);
            if let Some(SlotEntry { owner, .. }) = state.store.take(slot)
                && is_report_due
            {
                state.eviction_reported_at = Some(now);
                evictions.push(Eviction {
                    correlation: state.correlation.name.clone(),
                    owner,
                });
            }
        }
        evictions
    }
}

impl State {
    fn new(rule_index: usize, correlation: Arc<Correlation>) -> Self {
        Self {
            rule_index,
            within_ns: u64::try_from(correlation.within.as_nanos()).unwrap_or(u64::MAX),
            correlation,
            store: SlotStore::default(),
            counters: CorrelationCounters::default(),
            next_scan_at: 0,
            eviction_reported_at: None,
        }
    }

    /// Processes a hit for an ordered correlation, and returns the match if it is now complete. A
    /// partial match is stored in the slot of the step it is waiting for.
    fn add_ordered_hit<F: Fields>(&mut self, hit: Hit, fields: &F, now: u64) -> Option<Match> {
        let is_first = hit.step == 0;

        // A step that is keyed by `proc.akey` has one key per ancestor process. Pick the nearest
        // ancestor that has a pending partial match.
        let key = self.key(hit.step, fields, |state, key| {
            is_first || state.entry_time(slot(key, hit.step), now).is_some()
        })?;

        // The first step starts a partial match, and later steps continue one.
        let (started_at, mut steps) = if is_first {
            (self.count_first_step(key, fields, now)?, Vec::new())
        } else {
            let pending = self.take(slot(key, hit.step), now)?;
            let Content::Steps(steps) = pending.content else {
                return None;
            };
            (pending.time_ns, steps)
        };

        steps.reserve_exact(1);
        steps.push(step_event(&self.correlation, hit, fields));
        if steps.len() == self.correlation.steps.len() {
            return Some(self.complete(hit, steps, now - started_at));
        }

        let entry = SlotEntry {
            time_ns: started_at,
            owner: owner(fields),
            content: Content::Steps(steps),
        };
        self.store.put(slot(key, hit.step + 1), entry);
        None
    }

    /// Counts an event toward the first step. Once there are enough events, returns the time of the
    /// oldest. A step without `count` needs only one.
    fn count_first_step<F: Fields>(&mut self, key: u128, fields: &F, now: u64) -> Option<u64> {
        let Step {
            count, distinct, ..
        } = &self.correlation.steps[0];
        let Some(count) = *count else {
            return Some(now);
        };

        // The first step can't use `proc.akey`, so there is no ancestor.
        let is_distinct = !distinct.is_empty();
        let ancestor = None;
        let Some(value) = hash_fields(distinct, fields, ancestor) else {
            self.counters.missing_key += 1;
            return None;
        };

        let mut entry = self.take(slot(key, 0), now).unwrap_or_else(|| SlotEntry {
            time_ns: now,
            owner: owner(fields),
            content: Content::Window(VecDeque::new()),
        });

        // Slide the window. With `distinct`, keep only the latest event for each value.
        let mut started_at = None;
        if let Content::Window(events) = &mut entry.content {
            events.retain(|(at, earlier_value)| {
                let is_repeated = is_distinct && *earlier_value == value;
                now - at <= self.within_ns && !is_repeated
            });
            events.push_back((now, value));
            entry.time_ns = now;
            if events.len() >= count {
                started_at = events.pop_front().map(|(at, _)| at);
            }
        }

        // Once a threshold (a single-step correlation) fires, suppress alerts for this key until
        // the entry expires.
        if started_at.is_some() && self.correlation.steps.len() == 1 {
            entry.content = Content::Suppressed;
        }
        self.store.put(slot(key, 0), entry);
        started_at
    }

    /// Processes one event's hits for an unordered correlation, and returns the match if every step
    /// now has an event. Each step's slot holds its latest event.
    fn add_unordered_hits<F: Fields>(
        &mut self,
        hits: &[Hit],
        views: &[F],
        now: u64,
    ) -> Option<Match> {
        // Unordered correlations can't use `proc.akey`, so accept any key.
        let mut keyed_hits: SmallVec<[_; 2]> = SmallVec::new();
        for hit in hits {
            let fields = &views[hit.path_index];
            if let Some(key) = self.key(hit.step, fields, |_, _| true)
                && self
                    .step_filled_by_same_rule(key, fields, now)
                    .is_none_or(|step| step == hit.step)
            {
                keyed_hits.push((*hit, key));
            }
        }

        // An event counts toward only one step. Prefer an unmatched step, then the step with the
        // oldest event.
        let (hit, key) = keyed_hits
            .into_iter()
            .min_by_key(|(hit, key)| self.entry_time(slot(*key, hit.step), now))?;
        let fields = &views[hit.path_index];
        let content = Content::Steps(vec![step_event(&self.correlation, hit, fields)]);
        let entry = SlotEntry {
            time_ns: now,
            owner: owner(fields),
            content,
        };
        self.store.put(slot(key, hit.step), entry);

        // `None` sorts first, so this returns early unless every step has an event.
        let slots = (0..self.correlation.steps.len()).map(|step| slot(key, step));
        let oldest = slots.clone().map(|slot| self.entry_time(slot, now)).min()?;
        let started_at = oldest?;

        let steps: Vec<_> = slots
            .filter_map(|slot| self.store.take(slot))
            .flat_map(|entry| match entry.content {
                Content::Steps(steps) => steps,
                Content::Window(_) | Content::Suppressed => Vec::new(),
            })
            .collect();

        if self.correlation.alert_steps > 0 {
            let suppression = suppression_slot(key, &steps, fields);
            if self.entry_time(suppression, now).is_some() {
                return None;
            }
            let entry = SlotEntry {
                time_ns: now,
                owner: owner(fields),
                content: Content::Suppressed,
            };
            self.store.put(suppression, entry);
        }
        Some(self.complete(hit, steps, now - started_at))
    }

    /// Finds an earlier alert from this alert's rule. A repeat isn't independent evidence, so it
    /// must not fill a second step.
    fn step_filled_by_same_rule<F: Fields>(&self, key: u128, alert: &F, now: u64) -> Option<usize> {
        if self.correlation.alert_steps == 0 {
            return None;
        }

        let rule = stored_value(alert, &FieldRef::plain(FieldId::AlertRule));
        (0..self.correlation.steps.len()).find(|step| {
            self.store.get(slot(key, *step)).is_some_and(|entry| {
                now - entry.time_ns <= self.within_ns
                    && matches!(&entry.content, Content::Steps(steps) if steps[0].values[0].1 == rule)
            })
        })
    }

    fn complete(&mut self, hit: Hit, steps: Vec<StepEvent>, duration_ns: u64) -> Match {
        let count = self
            .correlation
            .steps
            .iter()
            .map(|step| step.count.unwrap_or(1))
            .sum();
        Match {
            hit,
            steps,
            count,
            duration_ns,
        }
    }

    /// Returns the event's key for `step`, which is a hash of the step's `by` fields.
    ///
    /// With `proc.akey`, there is one key per ancestor. Returns the key of the nearest ancestor for
    /// which `is_usable` is true, or else the last key tried.
    fn key<F: Fields>(
        &mut self,
        step: usize,
        fields: &F,
        is_usable: impl Fn(&Self, u128) -> bool,
    ) -> Option<u128> {
        let by = &self.correlation.steps[step].by;
        let mut key = None;
        match by.iter().find(|field| field.id == FieldId::ProcAkey) {
            None => key = hash_fields(by, fields, None),
            Some(ancestors) => {
                // Stop immediately if there are no entries, since no ancestor can be usable.
                fields.any_value(ancestors, |ancestor| {
                    key = hash_fields(by, fields, Some(ancestor));
                    key.is_none_or(|key| self.store.bytes() == 0 || is_usable(self, key))
                });
            }
        }

        if key.is_none() {
            self.counters.missing_key += 1;
        }
        key
    }

    /// Returns the timestamp of the entry in `slot`, unless it has expired.
    fn entry_time(&self, slot: Slot, now: u64) -> Option<u64> {
        self.store
            .get(slot)
            .map(|entry| entry.time_ns)
            .filter(|at| now - at <= self.within_ns)
    }

    /// Removes an entry, and returns it if it has not expired.
    fn take(&mut self, slot: Slot, now: u64) -> Option<SlotEntry> {
        let entry = self.store.take(slot)?;
        if now - entry.time_ns > self.within_ns {
            self.counters.expired += 1;
            return None;
        }
        Some(entry)
    }

    fn expire_if_due(&mut self, now: u64) {
        if now >= self.next_scan_at {
            self.expire(now);
        }
    }

    fn expire(&mut self, now: u64) {
        self.counters.expired += self.store.expire(now.saturating_sub(self.within_ns));
        self.next_scan_at = now.saturating_add((self.within_ns / 4).max(EXPIRY_INTERVAL_NS_MIN));
    }
}

fn slot(key: u128, step: usize) -> Slot {
    key.wrapping_add(step as u128)
}

/// Returns the slot that keeps a correlation of alerts from repeating itself.
///
/// Each login session and job run has its own, so that an attacker who returns after the incident
/// is resolved is reported again. So do uncertain matches, which must not hide a certain one.
fn suppression_slot<F: Fields>(key: u128, steps: &[StepEvent], fields: &F) -> Slot {
    let has_sessions = fields
        .value(&FieldRef::plain(FieldId::OriginKind))
        .is_some_and(|kind| matches!(kind.as_bytes(), Some(b"login" | b"job")));
    let session = hash_fields(&[FieldRef::plain(FieldId::ProcTree)], fields, None)
        .filter(|_| has_sessions)
        .unwrap_or_default();

    let unused_step = steps.len() + usize::from(any_uncertain(steps));
    slot(key.wrapping_add(session), unused_step)
}

fn any_uncertain(steps: &[StepEvent]) -> bool {
    let incomplete = incomplete_field();
    steps.iter().any(|step| step.values.contains(&incomplete))
}

/// Hashes the event's `key_fields`, using `ancestor` for `proc.akey`. Values are hashed as strings
/// so that fields of different types can match. Returns `None` if a field is missing.
fn hash_fields<F: Fields>(
    key_fields: &[FieldRef],
    fields: &F,
    ancestor: Option<&Value<'_>>,
) -> Option<u128> {
    let mut sum = 0_u128;
    for (field, position) in key_fields.iter().zip(0..) {
        let value = if field.id == FieldId::ProcAkey {
            ancestor.cloned()?
        } else {
            fields.value(field)?
        };
        let value_hash = match key_bytes(field.id, &value) {
            Some(bytes) => xxh3_128_with_seed(bytes, position),
            None => xxh3_128_with_seed(value_to_string(&value).as_bytes(), position),
        };
        sum = sum.wrapping_add(value_hash);
    }
    Some(sum)
}

/// Reduces an overlong path to its filename. Which other components survive truncation depends on
/// how the process referred to the file, so they can differ between steps.
fn key_bytes<'a>(id: FieldId, value: &'a Value<'_>) -> Option<&'a [u8]> {
    if let Value::Text(text) = value
        && (text.len() > path::BYTES_MAX || path::is_truncated(text))
        && id.is_resolved_path()
    {
        return text.split_terminator('/').next_back().map(str::as_bytes);
    }
    value.as_bytes()
}

fn value_to_string(value: &Value<'_>) -> String {
    if let Value::Address(address) = value {
        address.to_string()
    } else {
        value.to_field_value().to_string()
    }
}

/// Returns the owner to charge for an entry's memory: the event's container, or else its user. If
/// the event has neither, the node is charged.
fn owner<F: Fields>(fields: &F) -> Box<str> {
    let value = |id| fields.value(&FieldRef::plain(id));

    let container = value(FieldId::ContainerId).filter(|id| id.as_bytes() != Some(b"host"));
    if let Some(container) = container {
        return format!("container {}", value_to_string(&container)).into();
    }

    match value(FieldId::UserUid).or_else(|| value(FieldId::KaUserName)) {
        Some(user) => format!(
            "user {}",
            truncate(&value_to_string(&user), STORED_BYTES_MAX)
        )
        .into(),
        None => "the node".into(),
    }
}

/// Copies the event data needed for the correlation's alert.
fn step_event<F: Fields>(correlation: &Correlation, hit: Hit, fields: &F) -> StepEvent {
    let values = correlation.steps[hit.step]
        .stored_fields
        .iter()
        .map(|(name, field)| (name.clone(), stored_value(fields, field)))
        .chain(hit.is_uncertain.then(incomplete_field))
        .collect();
    StepEvent {
        time: fields.time(),
        summary: summary(correlation.source, fields),
        values,
    }
}

/// Returns the value to store for `field`. Lists and long strings are stored as truncated strings
/// to bound their size.
fn stored_value<F: Fields>(fields: &F, field: &FieldRef) -> FieldValue {
    let value = fields
        .value(field)
        .map_or(FieldValue::Missing, |value| value.to_field_value());

    let is_long = matches!(&value, FieldValue::Text(text) if text.len() > STORED_BYTES_MAX);
    if is_long || matches!(value, FieldValue::List(_)) {
        FieldValue::Text(truncate(&value.to_string(), STORED_BYTES_MAX).into())
    } else {
        value
    }
}

/// Describes an event in one line, such as `openat /tmp/x by curl -o /tmp/x https://example.com`
/// or `get secrets db by ann`.
fn summary<F: Fields>(source: EventSource, fields: &F) -> Summary {
    use FieldId::{
        EvtType, FdName, FsPathRemoved, FsPathWritten, KaTargetName, KaTargetResource, KaUserName,
        KaVerb,
    };

    let value = |id| fields.value(&FieldRef::plain(id));
    // The four parts are the action, the object (one or two words) and the actor.
    let parts = match source {
        EventSource::Syscall => {
            let object = [FsPathWritten, FsPathRemoved, FdName]
                .into_iter()
                .find_map(value);
            [value(EvtType), object, None, value(FieldId::ProcCmdline)]
        }
        EventSource::KubernetesAudit => {
            [KaVerb, KaTargetResource, KaTargetName, KaUserName].map(value)
        }
    };

    let mut summary = String::with_capacity(STORED_BYTES_MAX);
    let mut positions = [0..0, 0..0, 0..0, 0..0];
    for ((part, separator), position) in
        parts.iter().zip(["", " ", " ", " by "]).zip(&mut positions)
    {
        if let Some(Value::Text(text)) = part {
            summary.push_str(if summary.is_empty() {
                separator.trim_start()
            } else {
                separator
            });

            // Truncate each part, since the summary is stored with the partial match.
            position.start = summary.len().try_into().unwrap_or_default();
            summary.push_str(truncate(text, STORED_BYTES_MAX / 2));
            position.end = summary.len().try_into().unwrap_or_default();
        }
    }
    Summary {
        text: summary.into(),
        parts: positions,
    }
}
