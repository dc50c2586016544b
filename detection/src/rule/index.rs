//! Finds the rules that can match an event by the values of its fields, so that rules about other
//! values cost nothing.

use std::rc::Rc;

use aho_corasick::automaton::OverlappingState;
use aho_corasick::{AhoCorasick, Anchored, Input, StartKind};
use rustc_hash::FxHashMap;

use crate::condition::{NecessaryTests, Pattern, Program, Source, length_bit};
use crate::field::Fields;

/// Minimum number of rules for a substring search: it reads the whole text, and for fewer rules
/// that costs more than evaluating them. Exact and prefix lookups are faster even for a single
/// rule. Measured with the official rules.
const RULES_WITHIN_MIN: usize = 3;

/// Index of a rule in its group.
pub(crate) type Place = u32;

/// The rules of a group by field values.
#[derive(Debug, Default)]
pub(crate) struct Index {
    /// Rules without a usable lookup, which are always evaluated.
    always: Vec<Place>,
    lookups: Vec<Lookup>,
}

/// The lookup for one field.
#[derive(Debug)]
struct Lookup {
    field: Source,
    exact: FxHashMap<Box<[u8]>, Vec<Place>>,
    /// The [`length_bit`] of each text in `exact`.
    lengths: u64,
    /// For prefixes and for substrings, if there are any.
    searches: Vec<Search>,
}

/// A search for many patterns at once.
#[derive(Debug)]
struct Search {
    automaton: AhoCorasick,
    anchored: Anchored,
    /// The rules for each pattern of the automaton, by the ID of the pattern.
    places: Vec<Vec<Place>>,
}

/// How a pattern is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Mode {
    Exact,
    Prefix,
    Within,
}

impl Mode {
    fn of(pattern: Pattern<'_>) -> (Self, &[u8]) {
        match pattern {
            Pattern::Exact(text) => (Self::Exact, text),
            Pattern::Prefix(text) => (Self::Prefix, text),
            Pattern::Within(text) => (Self::Within, text),
        }
    }

    fn rules_min(self) -> usize {
        if self == Self::Within {
            RULES_WITHIN_MIN
        } else {
            1
        }
    }
}

/// Patterns with their rules.
type Postings<'a> = FxHashMap<&'a [u8], Vec<Place>>;

impl Index {
    /// Builds the index. `necessary` has one item per rule, in order of definition. An item lists
    /// tests, and the rule can match only if at least one of them is true. A rule with `None`
    /// cannot be indexed, and is evaluated for every event.
    pub(crate) fn new(program: &Program, necessary: Vec<Option<Rc<NecessaryTests>>>) -> Self {
        // A lookup pays off only if enough rules use it. A rule that needs a rarely used lookup
        // becomes `None` too, and so is evaluated for every event.
        let indexed = worthwhile(program, necessary);
        let mut always = Vec::new();
        let mut builders: Vec<LookupBuilder<'_>> = Vec::new();

        // `place` is the index of a rule. There is one builder for each field, which maps each text
        // to the places of the rules that look for it. These maps are the postings, one for each
        // `mode`: the text is the whole value, a prefix, or a part of it.
        for (place, necessary) in (0..).zip(&indexed) {
            let Some(necessary) = necessary else {
                always.push(place);
                continue;
            };

            for (field, mode, text) in patterns(program, necessary) {
                let builder = match builders.iter().position(|builder| builder.field == field) {
                    Some(known) => known,
                    None => {
                        builders.push(LookupBuilder::new(field));
                        builders.len() - 1
                    }
                };
                let places = builders[builder].postings(mode).entry(text).or_default();
                if places.last() != Some(&place) {
                    places.push(place);
                }
            }
        }

        Self {
            always,
            lookups: builders.into_iter().map(Lookup::new).collect(),
        }
    }

    /// Finds the rules that can match, in order of definition.
    pub(crate) fn candidates<F: Fields>(&self, fields: &F, found: &mut Vec<Place>) {
        found.clear();
        found.extend_from_slice(&self.always);
        for lookup in &self.lookups {
            lookup.find(fields, found);
        }

        if found.len() > self.always.len() {
            found.sort_unstable();
            found.dedup();
        }
    }
}

/// A lookup under construction.
struct LookupBuilder<'a> {
    field: &'a Source,
    exact: Postings<'a>,
    prefix: Postings<'a>,
    within: Postings<'a>,
}

impl<'a> LookupBuilder<'a> {
    fn new(field: &'a Source) -> Self {
        Self {
            field,
            exact: Postings::default(),
            prefix: Postings::default(),
            within: Postings::default(),
        }
    }

    fn postings(&mut self, mode: Mode) -> &mut Postings<'a> {
        match mode {
            Mode::Exact => &mut self.exact,
            Mode::Prefix => &mut self.prefix,
            Mode::Within => &mut self.within,
        }
    }
}

impl Lookup {
    /// Builds the lookup for one field: a table of exact texts, and searches for prefixes and
    /// parts.
    fn new(builder: LookupBuilder<'_>) -> Self {
        // `lengths` has one bit for each length among the exact texts. Most values have another
        // length, and so are rejected without a hash lookup.
        let lengths = builder
            .exact
            .keys()
            .fold(0, |bits, text| bits | length_bit(text.len()));
        let exact = builder
            .exact
            .into_iter()
            .map(|(text, places)| (text.into(), places))
            .collect();

        let mut searches = Vec::new();
        if !builder.prefix.is_empty() {
            searches.push(Search::new(builder.prefix, Anchored::Yes));
        }
        if !builder.within.is_empty() {
            searches.push(Search::new(builder.within, Anchored::No));
        }

        Self {
            field: builder.field.clone(),
            exact,
            lengths,
            searches,
        }
    }

    /// Appends the rules whose patterns match any value that the event has for this field.
    fn find<F: Fields>(&self, fields: &F, found: &mut Vec<Place>) {
        self.field.any_value(fields, |value| {
            if let Some(text) = value.as_bytes() {
                if self.lengths & length_bit(text.len()) != 0
                    && let Some(places) = self.exact.get(text)
                {
                    found.extend_from_slice(places);
                }
                for search in &self.searches {
                    search.find(text, found);
                }
            }
            // Continue with the next value of the field.
            false
        });
    }
}

impl Search {
    fn new(postings: Postings<'_>, anchored: Anchored) -> Self {
        let (patterns, places): (Vec<&[u8]>, Vec<Vec<Place>>) = postings.into_iter().unzip();
        let start = if anchored == Anchored::Yes {
            StartKind::Anchored
        } else {
            StartKind::Unanchored
        };
        // Field values are so short that a prefilter costs more than it saves.
        let automaton = AhoCorasick::builder()
            .start_kind(start)
            .prefilter(false)
            .build(patterns);
        let automaton = automaton.expect("the patterns of rule files are smaller than 4 GB");
        Self {
            automaton,
            anchored,
            places,
        }
    }

    fn find(&self, text: &[u8], found: &mut Vec<Place>) {
        let mut state = OverlappingState::start();
        let input = || Input::new(text).anchored(self.anchored);
        loop {
            self.automaton.find_overlapping(input(), &mut state);
            let Some(hit) = state.get_match() else { return };
            found.extend_from_slice(&self.places[hit.pattern().as_usize()]);
        }
    }
}

/// Returns each pattern of the tests, with the field that it is compared with and how.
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
                let (mode, text) = Mode::of(pattern);
                (field, mode, text)
            }))
        })
        .flatten()
}

/// Takes rules out of the index whose lookup is not worth its cost. `necessary` has the indexed
/// tests of each rule, and `None` for a rule that is evaluated for every event. A lookup searches
/// one field in one mode (exact, prefix or part), and is worthwhile only if enough rules use it.
/// Taking a rule out can leave another lookup with too few rules, so this repeats until nothing
/// changes.
fn worthwhile(
    program: &Program,
    mut necessary: Vec<Option<Rc<NecessaryTests>>>,
) -> Vec<Option<Rc<NecessaryTests>>> {
    loop {
        let lookups_by_rule: Vec<Vec<(&Source, Mode)>> = necessary
            .iter()
            .map(|necessary| lookups_of(program, necessary.as_deref()))
            .collect();

        // Count the rules that use each lookup, and then find the lookups with too few rules.
        let mut rule_counts: Vec<((&Source, Mode), usize)> = Vec::new();
        for key in lookups_by_rule.iter().flatten() {
            match rule_counts.iter_mut().find(|(known, _)| known == key) {
                Some((_, rules)) => *rules += 1,
                None => rule_counts.push((*key, 1)),
            }
        }
        let mut underused = rule_counts;
        underused.retain(|((_, mode), rules)| *rules < mode.rules_min());

        let mut dropped = false;
        for (necessary, lookups) in necessary.iter_mut().zip(&lookups_by_rule) {
            if underused.iter().any(|(key, _)| lookups.contains(key)) {
                *necessary = None;
                dropped = true;
            }
        }
        if !dropped {
            return necessary;
        }
    }
}

/// Returns the fields and modes of the tests without duplicates.
fn lookups_of<'a>(
    program: &'a Program,
    necessary: Option<&NecessaryTests>,
) -> Vec<(&'a Source, Mode)> {
    let mut keys = Vec::new();
    for test in necessary.into_iter().flat_map(|necessary| &necessary.tests) {
        let Some((field, patterns)) = program.patterns(*test) else {
            continue;
        };
        for pattern in patterns {
            let key = (field, Mode::of(pattern).0);
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    keys
}
