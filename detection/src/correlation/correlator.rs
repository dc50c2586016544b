//! Turns the hits of steps into matches.

use std::collections::VecDeque;
use std::sync::Arc;

use smallvec::SmallVec;
use tiercel_alert::{FieldValue, Text};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::memory::{Content, Entry, Memory, Slot, StepEvent, victims};
use super::{Correlation, Hit, Step};
use crate::event::EventSource;
use crate::field::{FieldId, FieldRef, Fields, Value};

/// Limit for a text that is stored for an alert.
const STORED_BYTES_MAX: usize = 512;

/// Shortest time between two reports of evictions from one correlation.
const EVICTION_REPORT_NS: u64 = 60_000_000_000;

/// Shortest time between two searches for expired entries.
const EXPIRY_NS_MIN: u64 = 1_000_000_000;

/// The statistics of one correlation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CorrelationCounters {
    /// Events that have matched a step, once for each step.
    pub hits: u64,
    pub alerts: u64,
    /// Entries that were older than `within`.
    pub expired: u64,
    /// Entries that were removed before they expired, because the memory was full.
    pub evicted: u64,
    /// Hits that were ignored, because the event lacks a field of `by` or `distinct`.
    pub missing_key: u64,
    /// The current size of the correlation's entries.
    pub bytes: usize,
}

/// All steps of a correlation have happened.
#[derive(Debug)]
pub(crate) struct Match {
    /// The hit that has completed the match.
    pub(crate) hit: Hit,
    /// The event of each step, in the order of the definition. For a step with `count`, this is
    /// its latest event.
    pub(crate) steps: Vec<StepEvent>,
    /// The total number of events that the steps require. A step with `distinct` counts its
    /// different values instead.
    pub(crate) count: usize,
    pub(crate) duration_ns: u64,
}

/// Entries of a correlation were removed before they expired, because the memory was full.
#[derive(Debug)]
pub(crate) struct Eviction {
    pub(crate) correlation: Text,
    pub(crate) owner: Box<str>,
}

/// Keeps the partial matches of all correlations. The correlator reads no clock: time advances
/// only with the times of events.
#[derive(Debug)]
pub(crate) struct Correlator {
    /// The state of each correlation, sorted by its index in the rule set.
    states: Vec<State>,
    bytes_max: usize,
    /// The latest time of each source, in nanoseconds.
    clocks: [u64; EventSource::ALL.len()],
}

/// The partial matches and counters of one correlation.
#[derive(Debug)]
struct State {
    /// The index of the correlation in the rule set.
    rule: usize,
    correlation: Arc<Correlation>,
    within_ns: u64,
    memory: Memory,
    counters: CorrelationCounters,
    /// The time of the next search for expired entries.
    expire_at: u64,
    eviction_reported_at: Option<u64>,
}

impl Correlator {
    /// Creates a correlator without partial matches. Each correlation comes with its index in the
    /// rule set, and the indexes must ascend.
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

    /// Takes over the state of the correlations that have not changed.
    pub(crate) fn continue_from(&mut self, previous: &mut Self) {
        self.clocks = previous.clocks;
        for state in &mut self.states {
            if let Some(same) = previous
                .states
                .iter_mut()
                .find(|old| old.correlation == state.correlation)
            {
                state.memory = std::mem::take(&mut same.memory);
                state.eviction_reported_at = same.eviction_reported_at;
            }
        }
    }

    /// Returns the counters since the last call. Expired entries are removed first.
    pub(crate) fn take_counters(&mut self) -> impl Iterator<Item = (&Text, CorrelationCounters)> {
        self.states.iter_mut().map(|state| {
            state.expire_if_due(self.clocks[state.correlation.source as usize]);
            let mut counters = std::mem::take(&mut state.counters);
            counters.bytes = state.memory.bytes();
            (&state.correlation.name, counters)
        })
    }

    /// Advances the clock of a source. The clock never goes back: an earlier time is ignored.
    pub(crate) fn advance(&mut self, source: EventSource, time_ns: u64) {
        let clock = &mut self.clocks[source as usize];
        *clock = time_ns.max(*clock);
    }

    /// Processes the hits of one event, and returns the completed matches and the evictions to
    /// report. A hit says that the event matches one step of a correlation; the hits must be sorted
    /// by rule and step. A file can have several names, such as a link and its target. `names` has
    /// one view of the event per name, and [`Hit::name`] is the index of the view that matched.
    pub(crate) fn correlate<F: Fields>(
        &mut self,
        hits: &[Hit],
        names: &[F],
    ) -> (Vec<Match>, Vec<Eviction>) {
        let mut matches = Vec::new();
        for hits in hits.chunk_by(|left, right| left.rule == right.rule) {
            let Ok(index) = self
                .states
                .binary_search_by_key(&hits[0].rule, |state| state.rule)
            else {
                continue;
            };

            let state = &mut self.states[index];
            let now = self.clocks[state.correlation.source as usize];
            state.expire_if_due(now);
            state.counters.hits += hits.len() as u64;

            if state.correlation.is_ordered {
                // The last step is processed first. Otherwise one event could start a partial match
                // and then continue that same match.
                matches.extend(
                    hits.iter()
                        .rev()
                        .filter_map(|hit| state.add_ordered_hit(*hit, &names[hit.name], now)),
                );
            } else {
                matches.extend(state.add_unordered_hits(hits, names, now));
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
        self.states.iter().map(|state| state.memory.bytes()).sum()
    }

    /// Evicts entries until an eighth of the memory is free, and returns the evictions to report.
    /// Freeing that much at once keeps evictions rare: each one has to scan all entries.
    fn make_room(&mut self) -> Vec<Eviction> {
        for state in &mut self.states {
            state.expire(self.clocks[state.correlation.source as usize]);
        }
        let excess = self.bytes().saturating_sub(self.bytes_max / 8 * 7);

        let mut evictions = Vec::new();

        // `victims` picks entries of `excess` bytes in total, each as the index of its correlation
        // and its place in the memory of that correlation. The evictions of one correlation are
        // reported at most once in `EVICTION_REPORT_NS`.
        for (index, slot) in victims(self.states.iter().map(|state| &state.memory), excess) {
            let state = &mut self.states[index];
            let now = self.clocks[state.correlation.source as usize];
            state.counters.evicted += 1;

            let is_report_due = state
                .eviction_reported_at
                .is_none_or(|at| now - at >= EVICTION_REPORT_NS);
            if let Some(Entry { owner, .. }) = state.memory.take(slot)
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
    fn new(rule: usize, correlation: Arc<Correlation>) -> Self {
        Self {
            rule,
            within_ns: u64::try_from(correlation.within.as_nanos()).unwrap_or(u64::MAX),
            correlation,
            memory: Memory::default(),
            counters: CorrelationCounters::default(),
            expire_at: 0,
            eviction_reported_at: None,
        }
    }

    /// Processes a hit of an ordered correlation, and returns the match if the hit completes one. A
    /// partial match is stored in the slot of the step that it waits for. A slot is an address in
    /// the memory, made of the step and of the key, which is a hash of the `by` fields that related
    /// events share.
    fn add_ordered_hit<F: Fields>(&mut self, hit: Hit, fields: &F, now: u64) -> Option<Match> {
        // The first step starts a partial match. A later step continues the one that waits for it.
        let is_first = hit.step == 0;

        // With `proc.akey`, the event has one key for each ancestor. The closure selects the
        // nearest ancestor for which a partial match is waiting.
        let key = self.key(hit.step, fields, |state, key| {
            is_first || state.time_of(slot(key, hit.step), now).is_some()
        })?;

        // `count_first_step` returns `None` as long as a first step with `count` has too few
        // events.
        let (started_at, mut steps) = if is_first {
            (self.count_first_step(key, fields, now)?, Vec::new())
        } else {
            let waiting = self.take(slot(key, hit.step), now)?;
            let Content::Steps(steps) = waiting.content else {
                return None;
            };
            (waiting.at, steps)
        };

        steps.reserve_exact(1);
        steps.push(step_event(&self.correlation, hit.step, fields));
        if steps.len() == self.correlation.steps.len() {
            return Some(self.complete(hit, steps, now - started_at));
        }

        let entry = Entry {
            at: started_at,
            owner: owner(fields),
            content: Content::Steps(steps),
        };
        self.memory.put(slot(key, hit.step + 1), entry);
        None
    }

    /// Counts an event of the first step. If the step now has enough events, returns the time of
    /// the oldest of them. A step without `count` needs only this event.
    fn count_first_step<F: Fields>(&mut self, key: u128, fields: &F, now: u64) -> Option<u64> {
        let Step {
            count, distinct, ..
        } = &self.correlation.steps[0];
        let Some(count) = *count else {
            return Some(now);
        };

        // `distinct` lists fields whose values must differ between the counted events, and `value`
        // is the hash of these values. `ancestor` is only for `proc.akey`, which a first step
        // cannot use.
        let is_distinct = !distinct.is_empty();
        let ancestor = None;
        let Some(value) = hash(distinct, fields, ancestor) else {
            self.counters.missing_key += 1;
            return None;
        };

        // Take the entry with the earlier events of this key out of the memory, or start one. It is
        // put back at the end. An entry that is `Quiet` counts no events.
        let mut entry = self.take(slot(key, 0), now).unwrap_or_else(|| Entry {
            at: now,
            owner: owner(fields),
            content: Content::Window(VecDeque::new()),
        });

        // The window keeps the recent events. With `distinct`, it keeps only the latest event of
        // each value.
        let mut started_at = None;
        if let Content::Window(events) = &mut entry.content {
            events.retain(|(at, earlier_value)| {
                let is_repeated = is_distinct && *earlier_value == value;
                now - at <= self.within_ns && !is_repeated
            });
            events.push_back((now, value));
            entry.at = now;
            if events.len() >= count {
                started_at = events.pop_front().map(|(at, _)| at);
            }
        }

        // A threshold is a correlation with only this step. After its alert it goes quiet, so that
        // further events with the same key raise no more alerts until the entry expires.
        if started_at.is_some() && self.correlation.steps.len() == 1 {
            entry.content = Content::Quiet;
        }
        self.memory.put(slot(key, 0), entry);
        started_at
    }

    /// Processes the hits of one event for a correlation without an order, and returns the match
    /// if all steps now have an event. The slot of each step keeps the latest event of that step.
    fn add_unordered_hits<F: Fields>(
        &mut self,
        hits: &[Hit],
        names: &[F],
        now: u64,
    ) -> Option<Match> {
        // A key is a hash of the `by` fields that related events share, and a slot is the address
        // in the memory for a key and a step. The closure chooses among ancestors, which only
        // ordered correlations use.
        let mut keyed_hits: SmallVec<[_; 2]> = SmallVec::new();
        for hit in hits {
            if let Some(key) = self.key(hit.step, &names[hit.name], |_, _| true) {
                keyed_hits.push((*hit, key));
            }
        }

        // An event that matches several steps counts for only one: a step that has no event yet,
        // or else the step with the oldest event.
        let (hit, key) = keyed_hits
            .into_iter()
            .min_by_key(|(hit, key)| self.time_of(slot(*key, hit.step), now))?;
        let fields = &names[hit.name];
        let content = Content::Steps(vec![step_event(&self.correlation, hit.step, fields)]);
        let entry = Entry {
            at: now,
            owner: owner(fields),
            content,
        };
        self.memory.put(slot(key, hit.step), entry);

        // The match is complete only if every step has an event. A step without an event has the
        // time `None`, which is less than any other time.
        let slots = (0..self.correlation.steps.len()).map(|step| slot(key, step));
        let oldest = slots.clone().map(|slot| self.time_of(slot, now)).min()?;
        let started_at = oldest?;

        let steps = slots
            .filter_map(|slot| self.memory.take(slot))
            .flat_map(|entry| match entry.content {
                Content::Steps(steps) => steps,
                Content::Window(_) | Content::Quiet => Vec::new(),
            })
            .collect();
        Some(self.complete(hit, steps, now - started_at))
    }

    fn complete(&mut self, hit: Hit, steps: Vec<StepEvent>, duration_ns: u64) -> Match {
        self.counters.alerts += 1;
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

    /// Returns the key of an event for a step: the hash of the values of the step's `by` fields.
    ///
    /// With `proc.akey`, the event has one key for each ancestor. The result is then the key of the
    /// nearest ancestor that `is_usable` accepts, or the last key that was tried.
    fn key<F: Fields>(
        &mut self,
        step: usize,
        fields: &F,
        is_usable: impl Fn(&Self, u128) -> bool,
    ) -> Option<u128> {
        let by = &self.correlation.steps[step].by;
        let mut key = None;
        match by.iter().find(|field| field.id == FieldId::ProcAkey) {
            None => key = hash(by, fields, None),
            Some(ancestors) => {
                // Returning true from the closure ends the search. It also ends at once if the
                // correlation has no entries, because no ancestor can be usable then.
                fields.any_value(ancestors, |ancestor| {
                    key = hash(by, fields, Some(ancestor));
                    key.is_none_or(|key| self.memory.bytes() == 0 || is_usable(self, key))
                });
            }
        }

        if key.is_none() {
            self.counters.missing_key += 1;
        }
        key
    }

    /// Returns the time of an entry that has not expired.
    fn time_of(&self, slot: Slot, now: u64) -> Option<u64> {
        self.memory
            .get(slot)
            .map(|entry| entry.at)
            .filter(|at| now - at <= self.within_ns)
    }

    /// Removes an entry, and returns it if it has not expired.
    fn take(&mut self, slot: Slot, now: u64) -> Option<Entry> {
        let entry = self.memory.take(slot)?;
        if now - entry.at > self.within_ns {
            self.counters.expired += 1;
            return None;
        }
        Some(entry)
    }

    fn expire_if_due(&mut self, now: u64) {
        if now >= self.expire_at {
            self.expire(now);
        }
    }

    fn expire(&mut self, now: u64) {
        self.counters.expired += self.memory.expire(now.saturating_sub(self.within_ns));
        self.expire_at = now.saturating_add((self.within_ns / 4).max(EXPIRY_NS_MIN));
    }
}

fn slot(key: u128, step: usize) -> Slot {
    key.wrapping_add(step as u128)
}

/// Hashes the values that an event has for `key_fields`, with `ancestor` as the value of
/// `proc.akey`. Values are hashed as text, so that fields of different types can be equal. Returns
/// `None` if the event lacks a value.
fn hash<F: Fields>(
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
        let value_hash = match value.as_bytes() {
            Some(bytes) => xxh3_128_with_seed(bytes, position),
            None => xxh3_128_with_seed(text(&value).as_bytes(), position),
        };
        sum = sum.wrapping_add(value_hash);
    }
    Some(sum)
}

fn text(value: &Value<'_>) -> String {
    if let Value::Address(address) = value {
        address.to_string()
    } else {
        value.to_field_value().to_string()
    }
}

/// Returns the owner to which the memory of an event's entry is charged: the event's container,
/// or else its user.
fn owner<F: Fields>(fields: &F) -> Box<str> {
    let value = |id| fields.value(&FieldRef::plain(id));

    let container = value(FieldId::ContainerId).filter(|id| id.as_bytes() != Some(b"host"));
    if let Some(container) = container {
        return format!("container {}", text(&container)).into();
    }

    match value(FieldId::UserUid).or_else(|| value(FieldId::KaUserName)) {
        Some(user) => format!("user {}", cut(&text(&user))).into(),
        None => "the node".into(),
    }
}

/// Copies the data that the alert of the correlation needs from the event of a step.
fn step_event<F: Fields>(correlation: &Correlation, step: usize, fields: &F) -> StepEvent {
    let values = correlation.steps[step]
        .stored
        .iter()
        .map(|(name, field)| (name.clone(), stored_value(fields, field)))
        .collect();
    StepEvent {
        time: fields.time(),
        summary: summary(correlation.source, fields),
        values,
    }
}

/// Returns the value of a field for storing. To limit its size, a list or a long text is converted
/// to a truncated text.
fn stored_value<F: Fields>(fields: &F, field: &FieldRef) -> FieldValue {
    let value = fields
        .value(field)
        .map_or(FieldValue::Missing, |value| value.to_field_value());

    let is_long = matches!(&value, FieldValue::Text(text) if text.len() > STORED_BYTES_MAX);
    if is_long || matches!(value, FieldValue::List(_)) {
        FieldValue::Text(cut(&value.to_string()).into())
    } else {
        value
    }
}

/// Describes an event in one line, such as `openat /tmp/x by curl -o /tmp/x https://example.com`
/// or `get secrets db by ann`.
fn summary<F: Fields>(source: EventSource, fields: &F) -> Box<str> {
    use FieldId::{
        EvtType, FdName, FsPathRemoved, FsPathWritten, KaTargetName, KaTargetResource, KaUserName,
        KaVerb,
    };

    let value = |id| fields.value(&FieldRef::plain(id));
    // The four parts are the action, up to two words for its object, and the actor.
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
    for (part, separator) in parts.iter().zip(["", " ", " ", " by "]) {
        if let Some(Value::Text(text)) = part {
            summary.push_str(separator);

            // Each part is cut, because the summary is stored with the partial match.
            summary.push_str(&text[..text.floor_char_boundary(STORED_BYTES_MAX / 2)]);
        }
    }
    summary.trim_start().into()
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(STORED_BYTES_MAX)]
}
