//! An index that finds the few silences that could match an alert, so the rest can be skipped.
//!
//! Every member checks every alert against the silences. Most silences require a field to have a
//! specific value or prefix, so they are indexed by that string.

use std::cmp::Reverse;

use rustc_hash::FxHashMap;
use tiercel_detection::search::matcher::Matcher;
use tiercel_proto::view::{ValueView, visit_fields};
use uuid::Uuid;

use crate::alert::StoredAlert;

/// Matcher keys that can't be indexed, because they are neither output fields nor string fields of
/// [`StoredAlert`].
const UNINDEXED_KEYS: [&str; 3] = ["priority", "source", "tags"];

#[derive(Debug, Default)]
pub(super) struct SilenceIndex {
    by_rule: ValueIndex,
    by_hostname: ValueIndex,
    /// Keyed by output field name.
    by_field: FxHashMap<Box<[u8]>, ValueIndex>,
    /// The silences without a [`Requirement`], which can match any alert.
    unindexed: Vec<Uuid>,
    all: Vec<Uuid>,
}

/// The index for one matcher key. Maps required values and prefixes to silence IDs.
#[derive(Debug, Default)]
struct ValueIndex {
    by_value: FxHashMap<String, Vec<Uuid>>,
    by_prefix: FxHashMap<String, Vec<Uuid>>,
    /// The distinct prefix lengths, in bytes.
    prefix_lengths: Vec<usize>,
}

/// A nonempty value or prefix that a matcher requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Requirement<'a> {
    key: &'a str,
    text: &'a str,
    /// Whether `text` is a prefix instead of an exact value.
    is_prefix: bool,
}

impl SilenceIndex {
    /// Indexes silences, given each one's ID and matchers.
    pub(super) fn new<'a>(silences: impl Iterator<Item = (Uuid, &'a [Matcher])> + Clone) -> Self {
        let requirements =
            |matchers: &'a [Matcher]| matchers.iter().filter_map(Requirement::from_matcher);

        let mut use_counts: FxHashMap<Requirement<'_>, usize> = FxHashMap::default();
        for requirement in silences
            .clone()
            .flat_map(|(_, matchers)| requirements(matchers))
        {
            *use_counts.entry(requirement).or_default() += 1;
        }

        let mut index = Self::default();
        for (id, matchers) in silences {
            index.all.push(id);

            // Pick the most selective requirement. Selectivity is unknown, so as a heuristic,
            // prefer a long string that few other silences require.
            let rarest = requirements(matchers)
                .min_by_key(|req| (use_counts[req], req.key == "rule", Reverse(req.text.len())));
            let Some(requirement) = rarest else {
                index.unindexed.push(id);
                continue;
            };

            let value_index = match requirement.key {
                "rule" => &mut index.by_rule,
                "hostname" => &mut index.by_hostname,
                field => index.by_field.entry(field.as_bytes().into()).or_default(),
            };
            value_index.add(requirement, id);
        }
        index
    }

    /// Returns the sorted IDs of all silences that could match the alert.
    pub(super) fn candidates(&self, alert: &StoredAlert) -> Vec<Uuid> {
        // A list field can repeat a value many times, which adds the same candidates over and over.
        // Once there are more candidates than silences, stop searching and return every silence.
        let mut candidates = self.unindexed.clone();
        let mut find = |index: &ValueIndex, value: &str| {
            if candidates.len() <= self.all.len() {
                index.find(value, &mut candidates);
            }
        };

        find(&self.by_rule, &alert.rule);
        find(&self.by_hostname, &alert.hostname);
        if !self.by_field.is_empty() {
            let look_up = |name: &[u8]| self.by_field.get(name);
            visit_fields(&alert.body, look_up, |index, value| match value {
                ValueView::Text(text) => find(index, text),
                ValueView::Other(value) => {
                    for text in value.to_strings() {
                        find(index, &text);
                    }
                }
            });
        }

        if candidates.len() > self.all.len() {
            candidates.clone_from(&self.all);
        }
        candidates.sort_unstable();
        candidates
    }
}

impl ValueIndex {
    fn add(
        &mut self,
        Requirement {
            text, is_prefix, ..
        }: Requirement<'_>,
        id: Uuid,
    ) {
        if is_prefix && !self.prefix_lengths.contains(&text.len()) {
            self.prefix_lengths.push(text.len());
        }
        let silences = if is_prefix {
            &mut self.by_prefix
        } else {
            &mut self.by_value
        };
        silences.entry(text.to_owned()).or_default().push(id);
    }

    /// Appends the silences whose requirement this value meets.
    fn find(&self, value: &str, candidates: &mut Vec<Uuid>) {
        let with_prefix = self
            .prefix_lengths
            .iter()
            .filter_map(|length| self.by_prefix.get(value.get(..*length)?));
        candidates.extend(with_prefix.chain(self.by_value.get(value)).flatten());
    }
}

impl<'a> Requirement<'a> {
    fn from_matcher(matcher: &'a Matcher) -> Option<Self> {
        let (key, operator, value) = matcher.parts();
        let (text, is_prefix) = match operator {
            "=" => (value, false),
            "=~" => (literal_prefix(value), true),
            _ => return None,
        };

        // An empty string can't be indexed, because it also matches alerts without the field.
        let is_usable = !text.is_empty() && !UNINDEXED_KEYS.contains(&key);
        is_usable.then_some(Self {
            key,
            text,
            is_prefix,
        })
    }
}

/// Returns a possibly empty prefix shared by all matches of a regular expression.
fn literal_prefix(pattern: &str) -> &str {
    if pattern.contains('|') {
        return "";
    }

    let is_literal =
        |character: char| character.is_ascii_alphanumeric() || "/-_:".contains(character);
    let rest = pattern.trim_start_matches(is_literal);
    let length = pattern.len() - rest.len();

    // A quantifier can make the last character optional.
    let is_last_optional = rest.starts_with(['*', '?', '{', '+']);
    tiercel_alert::truncate(pattern, length.saturating_sub(is_last_optional.into()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;
    use serde_json::{Value, json};
    use tiercel_alert::{Alert, Text};
    use tiercel_proto::v1;

    use super::*;
    use crate::{Matchers, Sender, Silence, UnixMillis};

    fn silence(number: usize, matchers: Vec<String>) -> Silence {
        Silence {
            id: Uuid::from_u128(number as u128),
            matchers: Matchers::try_from(matchers).unwrap(),
            starts_at: UnixMillis(0),
            ends_at: UnixMillis(1),
            author: Text::default(),
            comment: Text::default(),
            updated_at: UnixMillis(0),
            alerts: 0,
            recurrence: None,
        }
    }

    fn alert(fields: &Value) -> StoredAlert {
        let alert = Alert::from_falco_value(&json!({
            "rule": "a", "priority": "Warning", "hostname": "b", "source": "a", "tags": ["b"],
            "output": "", "time": "2026-11-23T10:33:53Z", "output_fields": fields,
        }));
        let alert = alert.unwrap();
        let body = v1::Alert::from(&alert).encode_to_vec();
        StoredAlert::new(&alert, Sender::cluster(), body.into())
    }

    #[test]
    fn silence_is_indexed_by_its_rarest_value() {
        let job = |number| {
            let matchers = [
                "origin.kind = job".to_owned(),
                format!("origin.name = {number}"),
            ];
            silence(number, matchers.into())
        };
        let silences: Vec<Silence> = (0..100).map(job).collect();

        let alert = alert(&json!({"origin.kind": "job", "origin.name": "7"}));

        let candidates =
            SilenceIndex::new(silences.iter().map(Silence::index_entry)).candidates(&alert);
        assert_eq!(candidates, [silences[7].id]);
    }

    #[test]
    fn regex_is_indexed_by_its_literal_prefix() {
        let backup = |number| {
            let matchers = [
                "proc.name = tar".to_owned(),
                format!("fd.name =~ /srv/{number}/.*"),
            ];
            silence(number, matchers.into())
        };
        let silences: Vec<Silence> = (0..100).map(backup).collect();

        let alert = alert(&json!({"proc.name": "tar", "fd.name": "/srv/17/a"}));

        let candidates =
            SilenceIndex::new(silences.iter().map(Silence::index_entry)).candidates(&alert);
        assert_eq!(candidates, [silences[17].id]);
    }

    #[test]
    fn repeated_value_yields_each_candidate_once() {
        let silences = [
            silence(1, vec!["x = a".into()]),
            silence(2, vec!["y = b".into()]),
        ];

        let alert = alert(&json!({"x": vec!["a"; 1_000], "y": "b"}));

        let candidates =
            SilenceIndex::new(silences.iter().map(Silence::index_entry)).candidates(&alert);
        assert_eq!(candidates, silences.map(|silence| silence.id));
    }

    fn value() -> impl Strategy<Value = Value> {
        let values = json!([
            null,
            "",
            "a",
            "1",
            1,
            -1,
            1.5,
            true,
            [],
            ["b", 1],
            [["a"], null]
        ]);
        prop::sample::select(values.as_array().unwrap().clone())
    }

    proptest! {
        #[test]
        fn every_matching_silence_is_a_candidate(
            x in value(),
            rule in value(),
            silences in prop::collection::vec(
                prop::collection::vec(
                    r#"(x|y|rule|hostname|source|tags) (=|=|=~|=~|!=|!~) "(|a|b|1|-1|1\.5|true|t\.\*|ab\?|ab\{0\}|ab\+\*|c\|a)""#,
                    1..3,
                ),
                1..40,
            ),
        ) {
            // An output field named `rule` doesn't shadow the rule name.
            let alert = alert(&json!({"x": x, "rule": rule}));
            let silences: Vec<Silence> = silences
                .into_iter()
                .enumerate()
                .map(|(number, matchers)| silence(number, matchers))
                .collect();

            let candidates = SilenceIndex::new(silences.iter().map(Silence::index_entry)).candidates(&alert);

            for silence in silences.iter().filter(|silence| silence.matchers.all_match(&alert)) {
                prop_assert!(candidates.contains(&silence.id), "{}", silence.matchers);
            }
        }
    }
}
