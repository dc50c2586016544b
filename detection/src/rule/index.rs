//! Indexes rules by field value, so that evaluation can skip rules that can't match an event.
//!
//! Rules are grouped by event type, and each group has its own [`Index`].

use std::rc::Rc;

use aho_corasick::automaton::OverlappingState;
use aho_corasick::{AhoCorasick, Anchored, Input, StartKind};
use rustc_hash::FxHashMap;

use crate::condition::{NecessaryTests, Pattern, Program, Source, length_bit};
use crate::field::Fields;

/// The minimum number of rules that justifies a substring search. The search scans the whole value,
/// so with fewer rules it's cheaper to just evaluate them. Exact and prefix lookups pay off even
/// for a single rule. These thresholds were measured with Falco's official rules.
const SUBSTRING_RULES_MIN: usize = 3;

/// A rule's position in its group.
pub(crate) type Slot = u32;

/// A group's rules, indexed by field value.
#[derive(Debug, Default)]
pub(crate) struct Index {
    /// Rules without a usable lookup, which are always evaluated.
    unindexed: Vec<Slot>,
    lookups: Vec<Lookup>,
}

/// Maps the values of one field to the rules that might match.
#[derive(Debug)]
struct Lookup {
    field: Source,
    exact: FxHashMap<Box<[u8]>, Vec<Slot>>,
    /// The union of the [`length_bit`]s of the keys in `exact`.
    length_mask: u64,
    /// The prefix and substring searches, if any.
    searches: Vec<Search>,
}

/// A multi-pattern search.
#[derive(Debug)]
struct Search {
    automaton: AhoCorasick,
    anchored: Anchored,
    /// The rules for each pattern, indexed by pattern ID.
    slots: Vec<Vec<Slot>>,
}

/// The automata built so far, keyed by their patterns and whether they're anchored. Related event
/// types have the same patterns, and an automaton's clones share its memory.
#[derive(Debug, Default)]
pub(crate) struct AutomatonCache(FxHashMap<(Vec<Vec<u8>>, bool), AhoCorasick>);

/// How a pattern is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Mode {
    Exact,
    Prefix,
    Substring,
}

impl Mode {
    fn from_pattern(pattern: Pattern<'_>) -> (Self, &[u8]) {
        match pattern {
            Pattern::Exact(text) => (Self::Exact, text),
            Pattern::Prefix(text) => (Self::Prefix, text),
            Pattern::Substring(text) => (Self::Substring, text),
        }
    }

    fn rules_min(self) -> usize {
        if self == Self::Substring {
            SUBSTRING_RULES_MIN
        } else {
            1
        }
    }
}

/// Maps each pattern to the rules that use it.
type Postings<'a> = FxHashMap<&'a [u8], Vec<Slot>>;

impl Index {
    /// Builds the index. `necessary_tests` has one entry per rule, in definition order. Each entry
    /// is a set of field tests, at least one of which must pass for the rule to match. A rule with
    /// `None` can't be indexed and is always evaluated.
    pub(crate) fn new(
        program: &Program,
        necessary_tests: Vec<Option<Rc<NecessaryTests>>>,
        automata: &mut AutomatonCache,
    ) -> Self {
        // A lookup only pays off if enough rules use it.
        let indexed = prune_underused_lookups(program, necessary_tests);
        let mut unindexed = Vec::new();
        let mut builders: Vec<LookupBuilder<'_>> = Vec::new();

        for (slot, necessary) in (0..).zip(&indexed) {
            let Some(necessary) = necessary else {
                unindexed.push(slot);
                continue;
            };

            for (field, mode, text) in patterns(program, necessary) {
                let builder_index = match builders.iter().position(|builder| builder.field == field)
                {
                    Some(existing) => existing,
                    None => {
                        builders.push(LookupBuilder::new(field));
                        builders.len() - 1
                    }
                };
                let slots = builders[builder_index]
                    .postings(mode)
                    .entry(text)
                    .or_default();
                if slots.last() != Some(&slot) {
                    slots.push(slot);
                }
            }
        }

        Self {
            unindexed,
            lookups: builders
                .into_iter()
                .map(|builder| Lookup::new(builder, automata))
                .collect(),
        }
    }

    /// Finds the rules that might match, in definition order.
    pub(crate) fn candidates<F: Fields>(&self, fields: &F, candidates: &mut Vec<Slot>) {
        candidates.clear();
        candidates.extend_from_slice(&self.unindexed);
        for lookup in &self.lookups {
            lookup.find(fields, candidates);
        }

        if candidates.len() > self.unindexed.len() {
            candidates.sort_unstable();
            candidates.dedup();
        }
    }
}

/// A lookup under construction.
struct LookupBuilder<'a> {
    field: &'a Source,
    exact: Postings<'a>,
    prefix: Postings<'a>,
    substring: Postings<'a>,
}

impl<'a> LookupBuilder<'a> {
    fn new(field: &'a Source) -> Self {
        Self {
            field,
            exact: Postings::default(),
            prefix: Postings::default(),
            substring: Postings::default(),
        }
    }

    fn postings(&mut self, mode: Mode) -> &mut Postings<'a> {
        match mode {
            Mode::Exact => &mut self.exact,
            Mode::Prefix => &mut self.prefix,
            Mode::Substring => &mut self.substring,
        }
    }
}

impl Lookup {
    /// Builds a hash table for exact matches, and automata for prefixes and substrings.
    fn new(builder: LookupBuilder<'_>, automata: &mut AutomatonCache) -> Self {
        // Most values differ in length from every key, so this bitmask rejects them without a hash
        // lookup.
        let length_mask = builder
            .exact
            .keys()
            .fold(0, |bits, text| bits | length_bit(text.len()));
        let exact = builder
            .exact
            .into_iter()
            .map(|(text, slots)| (text.into(), slots))
            .collect();

        let mut searches = Vec::new();
        if !builder.prefix.is_empty() {
            searches.push(Search::new(builder.prefix, Anchored::Yes, automata));
        }
        if !builder.substring.is_empty() {
            searches.push(Search::new(builder.substring, Anchored::No, automata));
        }

        Self {
            field: builder.field.clone(),
            exact,
            length_mask,
            searches,
        }
    }

    /// Appends the rules whose patterns match any of the event's values for this field.
    fn find<F: Fields>(&self, fields: &F, candidates: &mut Vec<Slot>) {
        self.field.any_value(fields, |value| {
            if let Some(text) = value.as_bytes() {
                if self.length_mask & length_bit(text.len()) != 0
                    && let Some(slots) = self.exact.get(text)
                {
                    candidates.extend_from_slice(slots);
                }
                for search in &self.searches {
                    search.find(text, candidates);
                }
            }
            // Keep going: the field may have more values.
            false
        });
    }
}

impl Search {
    fn new(postings: Postings<'_>, anchored: Anchored, automata: &mut AutomatonCache) -> Self {
        let mut postings = Vec::from_iter(postings);
        postings.sort_unstable();
        let (patterns, slots): (Vec<&[u8]>, Vec<Vec<Slot>>) = postings.into_iter().unzip();
        let start = if anchored == Anchored::Yes {
            StartKind::Anchored
        } else {
            StartKind::Unanchored
        };

        let owned = Vec::from_iter(patterns.iter().map(|pattern| pattern.to_vec()));
        let key = (owned, anchored == Anchored::Yes);
        let automaton = automata.0.entry(key).or_insert_with(|| {
            // Field values are so short that a prefilter costs more than it saves.
            AhoCorasick::builder()
                .start_kind(start)
                .prefilter(false)
                .build(patterns)
                .expect("rule patterns total less than 4 GB")
        });
        Self {
            automaton: automaton.clone(),
            anchored,
            slots,
        }
    }

    fn find(&self, text: &[u8], candidates: &mut Vec<Slot>) {
        let mut state = OverlappingState::start();
        let input = || Input::new(text).anchored(self.anchored);
        loop {
            self.automaton.find_overlapping(input(), &mut state);
            let Some(hit) = state.get_match() else { return };
            candidates.extend_from_slice(&self.slots[hit.pattern().as_usize()]);
        }
    }
}

/// Returns each pattern in the tests, along with its field and match mode.
fn patterns<'a>(
    program: &'a Program,
    necessary: &'a NecessaryTests,
) -> impl Iterator<Item = (&'a Source, Mode, &'a [u8])> {
    necessary
        .tests
        .iter()
        .flat_map(|test| {
            let (field, patterns) = program.patterns(*test).into_iter().next()?;
            Some(patterns.into_iter().map(move |pattern| {
                let (mode, text) = Mode::from_pattern(pattern);
                (field, mode, text)
            }))
        })
        .flatten()
}

/// Sets a rule's entry to `None` if the rule depends on a lookup that too few rules use. Dropping a
/// rule can push another lookup below its threshold, so this iterates to a fixed point.
fn prune_underused_lookups(
    program: &Program,
    mut necessary_tests: Vec<Option<Rc<NecessaryTests>>>,
) -> Vec<Option<Rc<NecessaryTests>>> {
    loop {
        let lookups_by_rule: Vec<Vec<(&Source, Mode)>> = necessary_tests
            .iter()
            .map(|necessary| required_lookups(program, necessary.as_deref()))
            .collect();

        let mut rule_counts: Vec<((&Source, Mode), usize)> = Vec::new();
        for key in lookups_by_rule.iter().flatten() {
            match rule_counts.iter_mut().find(|(existing, _)| existing == key) {
                Some((_, rules)) => *rules += 1,
                None => rule_counts.push((*key, 1)),
            }
        }
        let mut underused = rule_counts;
        underused.retain(|((_, mode), rules)| *rules < mode.rules_min());

        let mut dropped = false;
        for (necessary, lookups) in necessary_tests.iter_mut().zip(&lookups_by_rule) {
            if underused.iter().any(|(key, _)| lookups.contains(key)) {
                *necessary = None;
                dropped = true;
            }
        }
        if !dropped {
            return necessary_tests;
        }
    }
}

/// Returns the distinct (field, mode) pairs that the tests use.
fn required_lookups<'a>(
    program: &'a Program,
    necessary: Option<&NecessaryTests>,
) -> Vec<(&'a Source, Mode)> {
    let mut keys = Vec::new();
    for test in necessary.into_iter().flat_map(|necessary| &necessary.tests) {
        let Some((field, patterns)) = program.patterns(*test) else {
            continue;
        };
        for pattern in patterns {
            let key = (field, Mode::from_pattern(pattern).0);
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    keys
}
