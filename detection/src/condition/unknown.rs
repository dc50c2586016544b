//! Three-valued evaluation, for the rare events in which some data is unknown.
//!
//! Normal evaluation takes a truncated value at face value and treats a test on a missing value as
//! false. Here, a test is unknown if the missing data could change its result.

use super::ast::{Modifier, Operator};
use super::compare::{Comparison, Relation, TextTest, compare_values};
use super::patterns::Pattern;
use super::plan::{Node, NodeId, Plan};
use super::predicate::{Check, Predicate, QuantifiedComparison};
use super::transform::Source;
use crate::event::path;
use crate::field::{Fields, Gap, Value};

/// Stands in for missing text. It contains NULs and the delimiters that patterns commonly exclude,
/// so a pattern that accepts it is assumed to accept anything in its place.
const FILLER: &str = "\0 /;|&{\"'\0";

/// Ordered so that `and` is the minimum and `or` is the maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Truth {
    False,
    Unknown,
    True,
}

impl Truth {
    fn known(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }

    fn negate(self) -> Self {
        match self {
            Self::False => Self::True,
            Self::Unknown => Self::Unknown,
            Self::True => Self::False,
        }
    }

    fn all(parts: impl Iterator<Item = Self>) -> Self {
        let mut result = Self::True;
        for part in parts {
            result = result.min(part);
            if result == Self::False {
                break;
            }
        }
        result
    }

    fn any(parts: impl Iterator<Item = Self>) -> Self {
        Self::all(parts.map(Self::negate)).negate()
    }
}

impl Plan {
    /// Returns whether the condition has an exemption on a field that can be unknown.
    pub(super) fn has_fallible_exemption(&self, id: NodeId) -> bool {
        match self.node(id) {
            Node::And(parts) | Node::Or(parts) => {
                parts.iter().any(|part| self.has_fallible_exemption(*part))
            }
            Node::Test(test) if !is_inequality(self.test(*test)) => false,
            Node::Not(_) | Node::Test(_) => {
                let mut can_be_unknown = false;
                self.visit_fields(id, &mut |field| can_be_unknown |= field.id.can_be_unknown());
                can_be_unknown
            }
        }
    }

    /// Returns whether the condition matches if an exemption (`not` or `!=`) applies only when it
    /// is known to be true.
    pub(crate) fn holds_without_unknown_exemptions<F: Fields>(
        &self,
        id: NodeId,
        fields: &F,
    ) -> bool {
        let holds = |part: &NodeId| self.holds_without_unknown_exemptions(*part, fields);
        match self.node(id) {
            Node::And(parts) => parts.iter().all(holds),
            Node::Or(parts) => parts.iter().any(holds),
            Node::Test(test) if !is_inequality(self.test(*test)) => self.test(*test).holds(fields),
            Node::Not(_) | Node::Test(_) => self.truth(id, fields, &[]) != Truth::False,
        }
    }

    /// Returns whether unknown data could overturn a match.
    ///
    /// Any user can nest processes or name a cgroup after a container. Almost every rule has an
    /// exemption that those gaps affect, so counting them would let the user turn off all response
    /// policies. Policies have their own check for the metadata of real containers.
    pub(crate) fn rests_on_unknown_data<F: Fields>(&self, id: NodeId, fields: &F) -> bool {
        let ignored = [Gap::DistantAncestors, Gap::ContainerMetadata];
        self.truth(id, fields, &ignored) == Truth::Unknown
    }

    fn truth<F: Fields>(&self, id: NodeId, fields: &F, ignored: &[Gap]) -> Truth {
        let truth = |part: &NodeId| self.truth(*part, fields, ignored);
        match self.node(id) {
            Node::And(parts) => Truth::all(parts.iter().map(truth)),
            Node::Or(parts) => Truth::any(parts.iter().map(truth)),
            Node::Not(part) => truth(part).negate(),
            Node::Test(test) => predicate_truth(self.test(*test), fields, ignored),
        }
    }
}

fn is_inequality(predicate: &Predicate) -> bool {
    let is_negative = |quantified: &QuantifiedComparison| {
        matches!(
            quantified.comparison,
            Comparison::Text(TextTest::Order(Relation::NotEqual, _))
        )
    };
    match &predicate.check {
        Check::Exists => false,
        Check::Single(quantified) => is_negative(quantified),
        Check::Each(_, list) => list.iter().any(is_negative),
        Check::Values(operator, _) => *operator == Operator::NotEqual,
    }
}

fn predicate_truth<F: Fields>(predicate: &Predicate, fields: &F, ignored: &[Gap]) -> Truth {
    if let Check::Values(_, right) = &predicate.check
        && damage(right, fields, ignored).is_some()
    {
        return Truth::Unknown;
    }

    let holds = predicate.holds(fields);
    let truncation = match damage(&predicate.source, fields, ignored) {
        None => return Truth::known(holds),
        // One matching ancestor is enough, even if others are unknown.
        Some(Damage::Missing) if holds && !is_inequality(predicate) => return Truth::True,
        Some(Damage::Missing) => return Truth::Unknown,
        Some(Damage::Truncated(truncation)) => truncation,
    };

    let mut result = Truth::False;
    predicate.source.any_value(fields, |value| {
        let partial = PartialText::new(value, truncation);
        let compare = |quantified: &QuantifiedComparison| match &partial {
            Some(partial) => partial.compare(value, &quantified.comparison),
            None => Truth::known(quantified.comparison.holds(value)),
        };
        result = result.max(match &predicate.check {
            Check::Exists => Truth::True,
            Check::Single(quantified) => compare(quantified),
            Check::Each(Modifier::AnyOf, list) => Truth::any(list.iter().map(compare)),
            Check::Each(Modifier::AllOf, list) => Truth::all(list.iter().map(compare)),
            Check::Each(Modifier::OneOf, _) => Truth::Unknown,
            Check::Values(operator, right) => match (&partial, right.value(fields)) {
                (Some(left), Some(right))
                    if holds && compare_values(*operator, &left.filled(), &right) =>
                {
                    Truth::True
                }
                _ => Truth::Unknown,
            },
        });
        result == Truth::True
    });
    result
}

/// How one side of a test is affected by unknown data.
enum Damage {
    Missing,
    Truncated(Truncation),
}

#[derive(Clone, Copy)]
enum Truncation {
    AtEnd,
    AtPathGap,
}

fn damage<F: Fields>(source: &Source, fields: &F, ignored: &[Gap]) -> Option<Damage> {
    let mut gap = None;
    let mut is_path = false;
    source.visit_fields(&mut |field| {
        gap = gap.or(fields.gap(field).filter(|gap| !ignored.contains(gap)));
        is_path |= field.id.is_resolved_path();
    });

    match gap {
        Some(Gap::TruncatedArguments) => Some(Damage::Truncated(Truncation::AtEnd)),
        Some(
            Gap::TruncatedEnvironment
            | Gap::UnknownProcess
            | Gap::DistantAncestors
            | Gap::ContainerMetadata,
        ) => Some(Damage::Missing),
        None => {
            let has_gap =
                |value: &Value<'_>| PartialText::new(value, Truncation::AtPathGap).is_some();
            (is_path && source.any_value(fields, has_gap))
                .then_some(Damage::Truncated(Truncation::AtPathGap))
        }
    }
}

/// The known ends of a truncated string.
struct PartialText<'a> {
    start: &'a str,
    end: &'a str,
}

impl<'a> PartialText<'a> {
    fn new(value: &'a Value<'_>, truncation: Truncation) -> Option<Self> {
        let Value::Text(text) = value else {
            return None;
        };
        let text: &str = text;
        Some(match truncation {
            Truncation::AtEnd => Self {
                start: text,
                end: "",
            },
            Truncation::AtPathGap => {
                let slash = text.find(path::GAP)?;
                Self {
                    start: text.get(..=slash)?,
                    end: text.get(slash + path::GAP.len()..)?,
                }
            }
        })
    }

    fn filled(&self) -> Value<'static> {
        Value::owned([self.start, FILLER, self.end].concat())
    }

    fn compare(&self, captured: &Value<'_>, comparison: &Comparison) -> Truth {
        let Comparison::Text(test) = comparison else {
            return Truth::Unknown;
        };
        match (comparison.holds(captured), comparison.holds(&self.filled())) {
            (true, true) => Truth::True,
            (false, false) if !self.could_match(test) => Truth::False,
            _ => Truth::Unknown,
        }
    }

    /// Returns whether the missing text could make a failed test pass.
    fn could_match(&self, test: &TextTest) -> bool {
        let start = self.start.as_bytes();
        let end = self.end.as_bytes();
        let could_equal = |text: &[u8]| text.starts_with(start) && text.ends_with(end);
        let could_start_with = |text: &[u8]| text.starts_with(start) || start.starts_with(text);

        match test {
            TextTest::Order(Relation::Equal, text) => could_equal(text),
            TextTest::In(set) => set.iter().any(could_equal),
            TextTest::StartsWith(text) => could_start_with(text),
            TextTest::EndsWith(text) => text.ends_with(end),
            TextTest::PathMatch(paths) => paths
                .literal_prefixes()
                .iter()
                .any(|text| could_start_with(text)),
            TextTest::Glob(glob) => match glob.pattern() {
                Some(Pattern::Exact(text) | Pattern::Prefix(text)) => could_start_with(text),
                Some(Pattern::Substring(_)) | None => true,
            },
            // An anchored pattern without a wildcard describes one particular command or path, and
            // is assumed not to match thousands of bytes.
            TextTest::Regex(regex) => {
                let pattern = regex.as_str();
                !pattern.starts_with("\\A") || pattern.contains(".*") || pattern.contains(".+")
            }
            TextTest::Order(..) | TextTest::Contains(_) | TextTest::IgnoreCaseContains(_) => true,
        }
    }
}
