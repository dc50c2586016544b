//! Compares field values with constants or with each other.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::net::IpAddr;

use ipnet::IpNet;
use rustc_hash::FxHashSet;

use super::patterns::Pattern;
use super::patterns::glob::Glob;
use super::patterns::path_prefix::PrefixSet;
use super::syntax::ast::Operator;
use crate::field::Value;

/// Lists longer than this aren't copied into indexes or kernel filters, because the copies would
/// multiply their memory use.
pub(crate) const COPIED_ITEMS_MAX: usize = 10_000;

/// A relational operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Relation {
    Equal,
    NotEqual,
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
}

impl Relation {
    pub(crate) fn from_operator(operator: Operator) -> Option<Self> {
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other operators are not relational"
        )]
        match operator {
            Operator::Equal => Some(Self::Equal),
            Operator::NotEqual => Some(Self::NotEqual),
            Operator::Less => Some(Self::Less),
            Operator::LessEqual => Some(Self::LessEqual),
            Operator::Greater => Some(Self::Greater),
            Operator::GreaterEqual => Some(Self::GreaterEqual),
            _ => None,
        }
    }

    pub(crate) fn negate(self) -> Self {
        match self {
            Self::Equal => Self::NotEqual,
            Self::NotEqual => Self::Equal,
            Self::Less => Self::GreaterEqual,
            Self::LessEqual => Self::Greater,
            Self::Greater => Self::LessEqual,
            Self::GreaterEqual => Self::Less,
        }
    }

    pub(crate) fn holds(self, ordering: Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::NotEqual => ordering.is_ne(),
            Self::Less => ordering.is_lt(),
            Self::LessEqual => ordering.is_le(),
            Self::Greater => ordering.is_gt(),
            Self::GreaterEqual => ordering.is_ge(),
        }
    }
}

/// A comparison with constants. Always false if the value has a different type.
#[derive(Debug, Clone)]
pub(crate) enum Comparison {
    /// Text or bytes.
    Text(TextTest),
    /// A signed number.
    Signed(Relation, i64),
    /// One of several signed numbers.
    SignedIn(FxHashSet<i64>),
    /// An unsigned number.
    Unsigned(Relation, u64),
    /// One of several unsigned numbers.
    UnsignedIn(FxHashSet<u64>),
    /// A floating-point number.
    Float(Relation, f64),
    /// One of several floating-point numbers.
    FloatIn(Vec<f64>),
    /// A boolean.
    Bool(bool),
    /// One of several booleans.
    BoolIn(Vec<bool>),
    /// An IP address that is in the sorted list, or not in it if the flag is `false`.
    Address(Vec<IpAddr>, bool),
    /// An IP address that is in one of the networks, or in none of them if the flag is `false`. The
    /// networks are sorted and disjoint.
    Network(Vec<IpNet>, bool),
}

/// A string or byte comparison.
#[derive(Debug, Clone)]
pub(crate) enum TextTest {
    Order(Relation, Box<[u8]>),
    Contains(Box<memchr::memmem::Finder<'static>>),
    IgnoreCaseContains(Box<aho_corasick::AhoCorasick>),
    StartsWith(Box<[u8]>),
    EndsWith(Box<[u8]>),
    Glob(Glob),
    Regex(regex::bytes::Regex),
    In(TextSet),
    PathMatch(PrefixSet),
}

/// A set of strings, optimized for misses. Most lookups miss, and most misses can be ruled out by
/// length alone.
#[derive(Debug, Clone)]
pub(crate) struct TextSet {
    strings: FxHashSet<Box<[u8]>>,
    /// The union of each string's [`length_bit`].
    lengths: u64,
}

/// Returns the bit for `length` in a 64-bit mask of string lengths. Lengths of 63 or more share the
/// top bit.
pub(crate) fn length_bit(length: usize) -> u64 {
    1 << length.min(63)
}

impl TextSet {
    #[inline]
    pub(crate) fn contains(&self, text: &[u8]) -> bool {
        self.lengths & length_bit(text.len()) != 0 && self.strings.contains(text)
    }

    pub(crate) fn len(&self) -> usize {
        self.strings.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.strings.iter().map(|text| &**text)
    }
}

impl FromIterator<Box<[u8]>> for TextSet {
    fn from_iter<I: IntoIterator<Item = Box<[u8]>>>(iter: I) -> Self {
        let strings: FxHashSet<Box<[u8]>> = iter.into_iter().collect();
        let lengths = strings
            .iter()
            .fold(0, |bits, text| bits | length_bit(text.len()));
        Self { strings, lengths }
    }
}

impl Comparison {
    /// Appends the patterns that the rule index uses to skip rules: a value can pass the comparison
    /// only if it matches one of them. Returns `None` if there are no suitable patterns or more
    /// than `COPIED_ITEMS_MAX`.
    pub(crate) fn patterns<'a>(&'a self, patterns: &mut Vec<Pattern<'a>>) -> Option<()> {
        let Self::Text(test) = self else { return None };
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the other tests don't require a specific substring"
        )]
        match test {
            TextTest::Order(Relation::Equal, text) => patterns.push(Pattern::Exact(text)),
            TextTest::In(set) if set.len() <= COPIED_ITEMS_MAX => {
                patterns.extend(set.iter().map(Pattern::Exact))
            }
            TextTest::StartsWith(text) if !text.is_empty() => patterns.push(Pattern::Prefix(text)),
            // There is no suffix pattern, so fall back to a substring.
            TextTest::EndsWith(text) if !text.is_empty() => patterns.push(Pattern::Substring(text)),
            TextTest::Contains(finder) if !finder.needle().is_empty() => {
                patterns.push(Pattern::Substring(finder.needle()))
            }
            TextTest::Glob(glob) => patterns.push(glob.pattern()?),
            // Use the last component of each path. For example, every path at or under `/etc/ssh`
            // contains `ssh`.
            TextTest::PathMatch(paths) => {
                let components = paths.last_components()?;
                if components.len() > COPIED_ITEMS_MAX {
                    return None;
                }
                patterns.extend(components.into_iter().map(Pattern::Substring));
            }
            _ => return None,
        }
        Some(())
    }

    /// Returns whether `value` passes the comparison.
    #[inline]
    pub(crate) fn holds(&self, value: &Value<'_>) -> bool {
        match (self, value) {
            (Self::Text(test), value) => value.as_bytes().is_some_and(|bytes| test.holds(bytes)),
            (Self::Signed(relation, constant), Value::Signed(value)) => {
                relation.holds(value.cmp(constant))
            }
            (Self::SignedIn(set), Value::Signed(value)) => set.contains(value),
            (Self::Unsigned(relation, constant), Value::Unsigned(value)) => {
                relation.holds(value.cmp(constant))
            }
            (Self::UnsignedIn(set), Value::Unsigned(value)) => set.contains(value),
            (Self::Float(relation, constant), Value::Float(value)) => value
                .partial_cmp(constant)
                .is_some_and(|ordering| relation.holds(ordering)),
            (Self::FloatIn(set), Value::Float(value)) => set.contains(value),
            (Self::Bool(expected), Value::Bool(value)) => expected == value,
            (Self::BoolIn(set), Value::Bool(value)) => set.contains(value),
            (Self::Address(list, should_contain), Value::Address(address)) => {
                list.binary_search(address).is_ok() == *should_contain
            }
            (Self::Network(networks, should_contain), Value::Address(address)) => {
                // Only the last network that starts at or before the address can contain it.
                let end = networks.partition_point(|network| network.addr() <= *address);
                let nearest = networks[..end].last();
                nearest.is_some_and(|network| network.contains(address)) == *should_contain
            }
            _ => false,
        }
    }
}

impl TextTest {
    #[inline]
    fn holds(&self, bytes: &[u8]) -> bool {
        match self {
            Self::Order(Relation::Equal, constant) => *bytes == **constant,
            Self::Order(relation, constant) => relation.holds(bytes.cmp(constant)),
            Self::Contains(finder) => finder.find(bytes).is_some(),
            Self::IgnoreCaseContains(finder) => finder.is_match(bytes),
            Self::StartsWith(prefix) => bytes.starts_with(prefix),
            Self::EndsWith(suffix) => bytes.ends_with(suffix),
            Self::Glob(glob) => glob.is_match(bytes),
            Self::Regex(regex) => regex.is_match(bytes) || matches_lossy(regex, bytes),
            Self::In(set) => set.contains(bytes),
            Self::PathMatch(paths) => paths.is_match(bytes),
        }
    }
}

/// Retries a regular expression on invalid UTF-8, with the invalid bytes replaced by U+FFFD as in
/// Falco. Returns false for valid UTF-8, which the caller has already tried.
fn matches_lossy(regex: &regex::bytes::Regex, bytes: &[u8]) -> bool {
    match String::from_utf8_lossy(bytes) {
        Cow::Borrowed(_) => false,
        Cow::Owned(text) => regex.is_match(text.as_bytes()),
    }
}

/// Compares two values from an event. Returns false if their types aren't comparable.
pub(crate) fn compare_values(operator: Operator, left: &Value<'_>, right: &Value<'_>) -> bool {
    if let (Some(left), Some(right)) = (left.as_bytes(), right.as_bytes()) {
        return compare_bytes(operator, left, right);
    }

    // If either side is a list, treat both as lists. `in` tests for a subset, and `intersects`
    // tests for overlap.
    if matches!((left, right), (Value::List(_), _) | (_, Value::List(_))) {
        let left = items(left);
        let right = items(right);
        return if operator == Operator::In {
            left.iter().all(|item| right.contains(item))
        } else {
            left.iter().any(|item| right.contains(item))
        };
    }

    let ordering = match (left, right) {
        (Value::Signed(left), Value::Signed(right)) => Some(left.cmp(right)),
        (Value::Unsigned(left), Value::Unsigned(right)) => Some(left.cmp(right)),
        (Value::Float(left), Value::Float(right)) => left.partial_cmp(right),
        (Value::Bool(left), Value::Bool(right)) => Some(left.cmp(right)),
        (Value::Address(left), Value::Address(right)) => Some(left.cmp(right)),
        _ => None,
    };
    // For scalars, `in` and `intersects` mean equality.
    let relation =
        Relation::from_operator(operator).or(operator.takes_list().then_some(Relation::Equal));
    relation
        .zip(ordering)
        .is_some_and(|(relation, ordering)| relation.holds(ordering))
}

fn items<'v, 'a>(value: &'v Value<'a>) -> &'v [Value<'a>] {
    if let Value::List(items) = value {
        items
    } else {
        std::slice::from_ref(value)
    }
}

fn compare_bytes(operator: Operator, left: &[u8], right: &[u8]) -> bool {
    let contains = |text: &[u8], part: &[u8]| memchr::memmem::find(text, part).is_some();
    let glob = |fold_case| Glob::new(right, fold_case).is_match(left);
    match operator {
        Operator::Equal | Operator::In | Operator::Intersects => left == right,
        Operator::NotEqual => left != right,
        Operator::Less => left < right,
        Operator::LessEqual => left <= right,
        Operator::Greater => left > right,
        Operator::GreaterEqual => left >= right,
        Operator::Contains | Operator::BytesContain => contains(left, right),
        Operator::IgnoreCaseContains => {
            contains(&left.to_ascii_lowercase(), &right.to_ascii_lowercase())
        }
        Operator::StartsWith | Operator::BytesStartWith => left.starts_with(right),
        Operator::EndsWith => left.ends_with(right),
        Operator::Glob => glob(false),
        Operator::IgnoreCaseGlob => glob(true),
        // The compiler rejects these operators between fields.
        Operator::Regex | Operator::RegexDotAll | Operator::RegexContains | Operator::PathMatch => {
            false
        }
    }
}
