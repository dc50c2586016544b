//! Turns the hits of steps into matches.

use std::collections::VecDeque;
use std::fmt::Write as _;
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

/// What has happened to a correlation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CorrelationCounters {
    /// Events that have matched a step, once for each step.
    pub hits: u64,
    pub alerts: u64,
    /// Entries that were older than `within`.
    pub expired: u64,
    /// Entries that were removed earlier, because the memory was full.
    pub evicted: u64,
    /// Hits that were ignored, because the event lacks a field of `by` or `distinct`.
    pub missing_key: u64,
    /// The size of its entries now.
    pub bytes: usize,
}

/// All steps of a correlation have happened.
#[derive(Debug)]
pub(crate) struct Match {
    /// The hit that has completed it.
    pub(crate) hit: Hit,
    /// In the order of the definition. A step with `count` has its latest event.
    pub(crate) steps: Vec<StepEvent>,
    /// The events or values that the steps have needed.
    pub(crate) count: usize,
    pub(crate) duration_ns: u64,
}

/// Entries of a correlation were removed before their time.
#[derive(Debug)]
pub(crate) struct Eviction {
    pub(crate) correlation: Text,
    pub(crate) owner: Box<str>,
}

/// The partial matches of all correlations. Its only clock is the time of events.
#[derive(Debug)]
pub(crate) struct Correlator {
    /// Sorted by rule.
    states: Vec<State>,
    bytes_max: usize,
    /// The latest time of each source, in nanoseconds.
    clocks: [u64; EventSource::ALL.len()],
}

#[derive(Debug)]
struct State {
    rule: usize,
    correlation: Arc<Correlation>,
    within_ns: u64,
    memory: Memory,
    counters: CorrelationCounters,
    expire_at: u64,
    eviction_reported_at: Option<u64>,
}

impl Correlator {
    /// Takes the correlations with their indexes in the rule set, in ascending order.
    pub(crate) fn new(
        correlations: impl Iterator<Item = (usize, Arc<Correlation>)>,
        bytes_max: usize,
    ) -> Self {
        let state = |(rule, correlation): (_, Arc<Correlation>)| State {
            rule,
            within_ns: u64::try_from(correlation.within.as_nanos()).unwrap_or(u64::MAX),
            correlation,
            memory: Memory::default(),
            counters: CorrelationCounters::default(),
            expire_at: 0,
            eviction_reported_at: None,
        };
        Self {
            states: correlations.map(state).collect(),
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
                .find(|it| it.correlation == state.correlation)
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
            let counters = std::mem::take(&mut state.counters);
            (
                &state.correlation.name,
                CorrelationCounters {
                    bytes: state.memory.bytes(),
                    ..counters
                },
            )
        })
    }

    /// Advances the clock of a source. An earlier time counts as the latest one.
    pub(crate) fn advance(&mut self, source: EventSource, time_ns: u64) {
        let clock = &mut self.clocks[source as usize];
        *clock = time_ns.max(*clock);
    }

    /// Processes the hits of one event, which are sorted by rule and step. `names` is the event with each name of its file.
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
                // From the last step to the first, so that an event never counts twice in one match.
                matches.extend(
                    hits.iter()
                        .rev()
                        .filter_map(|hit| state.advance(*hit, &names[hit.name], now)),
                );
            } else {
                matches.extend(state.fill(hits, names, now));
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

    /// Frees an eighth of the memory at once, because it has to look at all entries.
    fn make_room(&mut self) -> Vec<Eviction> {
        self.states
            .iter_mut()
            .for_each(|state| state.expire(self.clocks[state.correlation.source as usize]));
        let excess = self.bytes().saturating_sub(self.bytes_max / 8 * 7);
        let mut evictions = Vec::new();
        for (index, slot) in victims(self.states.iter().map(|state| &state.memory), excess) {
            let state = &mut self.states[index];
            let now = self.clocks[state.correlation.source as usize];
            state.counters.evicted += 1;
            if let Some(Entry { owner, .. }) = state.memory.take(slot)
                && state
                    .eviction_reported_at
                    .is_none_or(|at| now - at >= EVICTION_REPORT_NS)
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
    /// Processes a hit of an ordered correlation. The slot of a step has the partial match that waits for it.
    fn advance<F: Fields>(&mut self, hit: Hit, fields: &F, now: u64) -> Option<Match> {
        let (key, started_at, mut steps) = if hit.step == 0 {
            let key = self.key(hit.step, fields, |_, _| true)?;
            (key, self.count(key, fields, now)?, Vec::new())
        } else {
            let key = self.key(hit.step, fields, |state, key| {
                state.time_of(slot(key, hit.step), now).is_some()
            })?;
            let Entry {
                at,
                content: Content::Steps(steps),
                ..
            } = self.take(slot(key, hit.step), now)?
            else {
                return None;
            };
            (key, at, steps)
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

    /// Counts an event of the first step. Returns the time of the oldest one if there are enough.
    fn count<F: Fields>(&mut self, key: u128, fields: &F, now: u64) -> Option<u64> {
        let Step {
            count, distinct, ..
        } = &self.correlation.steps[0];
        let (Some(count), is_distinct) = (*count, !distinct.is_empty()) else {
            return Some(now);
        };
        let Some(value) = hash(distinct, fields, None) else {
            self.counters.missing_key += 1;
            return None;
        };
        let empty = || Entry {
            at: now,
            owner: owner(fields),
            content: Content::Window(VecDeque::new()),
        };
        let mut entry = self.take(slot(key, 0), now).unwrap_or_else(empty);
        let mut started_at = None;
        if let Content::Window(events) = &mut entry.content {
            events.retain(|(at, earlier)| {
                now - at <= self.within_ns && !(is_distinct && *earlier == value)
            });
            events.push_back((now, value));
            entry.at = now;
            if events.len() >= count {
                started_at = events.pop_front().map(|(at, _)| at);
            }
        }
        if started_at.is_some() && self.correlation.steps.len() == 1 {
            entry.content = Content::Quiet;
        }
        self.memory.put(slot(key, 0), entry);
        started_at
    }

    /// Processes the hits of a correlation without an order. The slot of a step has its latest event.
    fn fill<F: Fields>(&mut self, hits: &[Hit], names: &[F], now: u64) -> Option<Match> {
        let with_key = |hit: &Hit| Some((*hit, self.key(hit.step, &names[hit.name], |_, _| true)?));
        let keyed: SmallVec<[_; 2]> = hits.iter().filter_map(with_key).collect();
        // An empty step comes before the oldest one.
        let (hit, key) = keyed
            .into_iter()
            .min_by_key(|(hit, key)| self.time_of(slot(*key, hit.step), now))?;
        let fields = &names[hit.name];
        let content = Content::Steps(vec![step_event(&self.correlation, hit.step, fields)]);
        self.memory.put(
            slot(key, hit.step),
            Entry {
                at: now,
                owner: owner(fields),
                content,
            },
        );
        let slots = (0..self.correlation.steps.len()).map(|step| slot(key, step));
        let started_at = slots.clone().map(|slot| self.time_of(slot, now)).min()??;
        let steps = slots
            .filter_map(|slot| self.memory.take(slot))
            .flat_map(|entry| match entry.content {
                Content::Steps(steps) => steps,
                Content::Window(_) | Content::Quiet => Vec::new(),
            });
        let steps = steps.collect();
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

    /// Returns the key of an event for a step. With `proc.akey` it has several, of which the nearest usable one is returned.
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
            Some(ancestors) => drop(fields.any_value(ancestors, |ancestor| {
                key = hash(by, fields, Some(ancestor));
                key.is_none_or(|key| self.memory.bytes() == 0 || is_usable(self, key))
            })),
        }
        self.counters.missing_key += u64::from(key.is_none());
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
        let entry = Some(self.memory.take(slot)?).filter(|entry| now - entry.at <= self.within_ns);
        self.counters.expired += u64::from(entry.is_none());
        entry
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

/// Hashes the texts of the values, with `ancestor` for `proc.akey`. Returns `None` if one is absent.
fn hash<F: Fields>(of: &[FieldRef], fields: &F, ancestor: Option<&Value<'_>>) -> Option<u128> {
    of.iter()
        .zip(0..)
        .try_fold(0_u128, |sum, (field, position)| {
            let value = if field.id == FieldId::ProcAkey {
                ancestor.cloned()
            } else {
                fields.value(field)
            }?;
            let of_value = match value.as_bytes() {
                Some(bytes) => xxh3_128_with_seed(bytes, position),
                None => xxh3_128_with_seed(text(&value).as_bytes(), position),
            };
            Some(sum.wrapping_add(of_value))
        })
}

fn text(value: &Value<'_>) -> String {
    if let Value::Address(address) = value {
        address.to_string()
    } else {
        value.to_field_value().to_string()
    }
}

/// Returns who shares the memory of an entry: a container, or else a user.
fn owner<F: Fields>(fields: &F) -> Box<str> {
    let value = |id| fields.value(&FieldRef::plain(id));
    let user = || value(FieldId::UserUid).or_else(|| value(FieldId::KaUserName));
    match value(FieldId::ContainerId).filter(|id| id.as_bytes() != Some(b"host")) {
        Some(container) => format!("container {}", text(&container)).into(),
        None => user().map_or("the node".into(), |user| {
            format!("user {}", cut(&text(&user))).into()
        }),
    }
}

fn step_event<F: Fields>(correlation: &Correlation, step: usize, fields: &F) -> StepEvent {
    let stored = |(name, field): &(Text, FieldRef)| {
        let value = fields
            .value(field)
            .map_or(FieldValue::Missing, |value| value.to_field_value());
        let is_long = matches!(&value, FieldValue::Text(text) if text.len() > STORED_BYTES_MAX);
        let must_be_cut = is_long || matches!(value, FieldValue::List(_));
        (
            name.clone(),
            if must_be_cut {
                FieldValue::Text(cut(&value.to_string()).into())
            } else {
                value
            },
        )
    };
    let values = correlation.steps[step].stored.iter().map(stored).collect();
    StepEvent {
        time: fields.time(),
        summary: summary(correlation.source, fields),
        values,
    }
}

/// Returns `openat /tmp/x by curl -o /tmp/x https://example.com`, or `get secrets db by ann`.
fn summary<F: Fields>(source: EventSource, fields: &F) -> Box<str> {
    use FieldId::{
        EvtType, FdName, FsPathRemoved, FsPathWritten, KaTargetName, KaTargetResource, KaUserName,
        KaVerb,
    };
    let value = |id| fields.value(&FieldRef::plain(id));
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
    for (part, before) in parts.iter().zip(["", " ", " ", " by "]) {
        if let Some(Value::Text(text)) = part {
            write!(
                summary,
                "{before}{}",
                &text[..text.floor_char_boundary(STORED_BYTES_MAX / 2)]
            )
            .expect("writing to a string does not fail");
        }
    }
    summary.trim_start().into()
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(STORED_BYTES_MAX)]
}
