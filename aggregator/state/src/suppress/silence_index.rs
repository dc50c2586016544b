//! Finds the few silences that can match an alert, so that all others cost nothing.
//!
//! Each member tests each alert against the silences. Most silences require that a field has a
//! certain value, or that it begins with a certain text, so they are listed under that text.

use std::cmp::Reverse;

use rustc_hash::FxHashMap;
use tiercel_detection::search::matcher::Matcher;
use tiercel_proto::view::{ValueView, visit_fields};
use uuid::Uuid;

use crate::{Silence, StoredAlert};

/// The keys of matchers that are neither output fields nor texts of a [`StoredAlert`].
const UNINDEXED_KEYS: [&str; 3] = ["priority", "source", "tags"];

#[derive(Debug, Default)]
pub(super) struct SilenceIndex {
    by_rule: ByText,
    by_hostname: ByText,
    /// By the name of the output field.
    by_field: FxHashMap<Box<[u8]>, ByText>,
    /// The silences without a [`Requirement`], which can match any alert.
    others: Vec<Uuid>,
    all: Vec<Uuid>,
}

/// The IDs of silences, by the text that they require of one key.
#[derive(Debug, Default)]
struct ByText {
    by_value: FxHashMap<String, Vec<Uuid>>,
    by_prefix: FxHashMap<String, Vec<Uuid>>,
    /// The different lengths of the prefixes, in bytes.
    prefix_lengths: Vec<usize>,
}

/// A text without which a matcher does not match. It is never empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Requirement<'a> {
    key: &'a str,
    text: &'a str,
    /// Whether the value of the key only has to begin with the text.
    is_prefix: bool,
}

impl SilenceIndex {
    pub(super) fn new<'a>(silences: impl Iterator<Item = &'a Silence> + Clone) -> Self {
        let requirements =
            |silence: &'a Silence| silence.matchers.iter().filter_map(Requirement::of);

        let mut uses: FxHashMap<Requirement<'_>, usize> = FxHashMap::default();
        for requirement in silences.clone().flat_map(requirements) {
            *uses.entry(requirement).or_default() += 1;
        }

        let mut index = Self::default();
        for silence in silences {
            index.all.push(silence.id);

            // The best requirement is one that few alerts meet. That is unknown, but it is likely
            // for a long text that few other silences require.
            let rarest = requirements(silence)
                .min_by_key(|it| (uses[it], it.key == "rule", Reverse(it.text.len())));
            let Some(requirement) = rarest else {
                index.others.push(silence.id);
                continue;
            };

            let by_text = match requirement.key {
                "rule" => &mut index.by_rule,
                "hostname" => &mut index.by_hostname,
                field => index.by_field.entry(field.as_bytes().into()).or_default(),
            };
            by_text.add(requirement, silence.id);
        }
        index
    }

    /// Returns the sorted IDs of the silences that can match the alert. All other silences do not.
    pub(super) fn candidates(&self, alert: &StoredAlert) -> Vec<Uuid> {
        // An alert can repeat a value many times. Once that has made more candidates than there are
        // silences, the search ends and all silences are tested.
        let mut candidates = self.others.clone();
        let mut find = |by_text: &ByText, value: &str| {
            if candidates.len() <= self.all.len() {
                by_text.find(value, &mut candidates);
            }
        };

        find(&self.by_rule, &alert.rule);
        find(&self.by_hostname, &alert.hostname);
        if !self.by_field.is_empty() {
            let look_up = |name: &[u8]| self.by_field.get(name);
            visit_fields(&alert.body, look_up, |by_text, value| match value {
                ValueView::Text(text) => find(by_text, text),
                ValueView::Other(value) => {
                    for text in value.texts() {
                        find(by_text, &text);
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

impl ByText {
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
    fn of(matcher: &'a Matcher) -> Option<Self> {
        let (key, operator, value) = matcher.parts();
        let (text, is_prefix) = match operator {
            "=" => (value, false),
            "=~" => (literal_prefix(value), true),
            _ => return None,
        };

        // An empty text is no requirement, because an alert without the field meets it.
        let is_usable = !text.is_empty() && !UNINDEXED_KEYS.contains(&key);
        is_usable.then_some(Self {
            key,
            text,
            is_prefix,
        })
    }
}

/// Returns a text with which all matches of a regular expression begin. It may be empty.
fn literal_prefix(pattern: &str) -> &str {
    if pattern.contains('|') {
        return "";
    }

    let is_literal =
        |character: char| character.is_ascii_alphanumeric() || "/-_:".contains(character);
    let rest = pattern.trim_start_matches(is_literal);
    let length = pattern.len() - rest.len();

    // A repetition can make the last character optional.
    let is_last_optional = rest.starts_with(['*', '?', '{', '+']);
    &pattern[..length.saturating_sub(is_last_optional.into())]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;
    use serde_json::{Value, json};
    use tiercel_alert::{Alert, Text};
    use tiercel_proto::v1;

    use super::*;
    use crate::{Matchers, Sender, UnixMillis};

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
    fn silence_is_listed_under_its_rarest_value() {
        let job = |number| {
            let matchers = [
                "origin.kind = job".to_owned(),
                format!("origin.name = {number}"),
            ];
            silence(number, matchers.into())
        };
        let silences: Vec<Silence> = (0..100).map(job).collect();

        let alert = alert(&json!({"origin.kind": "job", "origin.name": "7"}));

        let candidates = SilenceIndex::new(silences.iter()).candidates(&alert);
        assert_eq!(candidates, [silences[7].id]);
    }

    #[test]
    fn pattern_is_listed_under_its_beginning() {
        let backup = |number| {
            let matchers = [
                "proc.name = tar".to_owned(),
                format!("fd.name =~ /srv/{number}/.*"),
            ];
            silence(number, matchers.into())
        };
        let silences: Vec<Silence> = (0..100).map(backup).collect();

        let alert = alert(&json!({"proc.name": "tar", "fd.name": "/srv/17/a"}));

        let candidates = SilenceIndex::new(silences.iter()).candidates(&alert);
        assert_eq!(candidates, [silences[17].id]);
    }

    #[test]
    fn repeated_value_hides_no_silence_and_multiplies_none() {
        let silences = [
            silence(1, vec!["x = a".into()]),
            silence(2, vec!["y = b".into()]),
        ];

        let alert = alert(&json!({"x": vec!["a"; 1_000], "y": "b"}));

        let candidates = SilenceIndex::new(silences.iter()).candidates(&alert);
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
        fn each_silence_that_matches_is_a_candidate(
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
            // An output field with the name `rule` does not replace the rule.
            let alert = alert(&json!({"x": x, "rule": rule}));
            let silences: Vec<Silence> = silences
                .into_iter()
                .enumerate()
                .map(|(number, matchers)| silence(number, matchers))
                .collect();

            let candidates = SilenceIndex::new(silences.iter()).candidates(&alert);

            for silence in silences.iter().filter(|silence| silence.matchers.hold(&alert)) {
                prop_assert!(candidates.contains(&silence.id), "{}", silence.matchers);
            }
        }
    }
}
