//! Translates one entry of a Sigma selection, `Field|modifier: values`, into a rule condition.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use tiercel_alert::truncate;
use tiercel_config::yaml::{Node, NodeValue};

use super::field::Type;
use super::{Category, SigmaError};
use crate::condition::{DEPTH_MAX, Plan, compile, parse};

/// The modifiers that choose the comparison. A field can have at most one of them.
const COMPARISON_MODIFIERS: [&str; 10] = [
    "contains",
    "startswith",
    "endswith",
    "re",
    "cidr",
    "exists",
    "lt",
    "lte",
    "gt",
    "gte",
];
/// The modifiers that can accompany a comparison.
const OPTION_MODIFIERS: [&str; 7] = ["all", "cased", "neq", "fieldref", "i", "m", "s"];
/// The remaining modifiers in the Sigma specification.
const UNSUPPORTED_MODIFIERS: &str =
    "base64 base64offset day expand hour minute month utf16 utf16be utf16le week wide windash year";

/// The kernel truncates process names to this length.
const PROCESS_NAME_BYTES_MAX: usize = 15;

/// A field with its modifiers.
struct Field<'a> {
    category: Category,
    native_name: &'static str,
    kind: Type,
    /// One of [`COMPARISON_MODIFIERS`]; empty for equality.
    comparison_modifier: &'a str,
    modifiers: Vec<&'a str>,
    /// Whether the match is inverted by `not` or `neq`.
    is_negated: bool,
}

/// One element of a wildcard pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GlobToken {
    Literal(char),
    /// The `?` wildcard.
    AnyCharacter,
    /// The `*` wildcard.
    AnyString,
}

/// A comparison in native condition syntax.
#[derive(Clone)]
struct Comparison {
    left: String,
    operator: &'static str,
    right: String,
}

impl Comparison {
    fn new(left: impl Into<String>, operator: &'static str, right: String) -> Self {
        Self {
            left: left.into(),
            operator,
            right,
        }
    }
}

/// Translates one selection entry, such as `Image|endswith: [/sh, /bash]`. `is_negated` is true if
/// the selection is inside a `not`.
pub(super) fn translate_entry(
    category: Category,
    key: &Node,
    values: &Node,
    is_negated: bool,
) -> Result<String, SigmaError> {
    let field = Field::parse(category, key, is_negated)?;

    let mut alternatives_per_value = Vec::new();
    for value in items(values)? {
        if field.kind == Type::Hash && is_unsupported_hash(value) {
            continue;
        }
        let alternatives = field.alternatives(value)?;
        field.check_compiles(&alternatives, key, value)?;
        alternatives_per_value.push(alternatives);
    }

    if alternatives_per_value.is_empty() {
        return Err(SigmaError {
            is_unsupported: true,
            ..SigmaError::invalid(
                values,
                "none of the hashes are SHA-256",
                "the agent only computes SHA-256 hashes",
            )
        });
    }

    // One matching value is enough, unless the `all` modifier is set. `neq` negates the result but
    // never matches a missing field.
    let test = if field.has_modifier("all") {
        join(
            alternatives_per_value.into_iter().map(any_of).collect(),
            "and",
        )
    } else {
        any_of(alternatives_per_value.concat())
    };
    Ok(if field.has_modifier("neq") {
        format!("({} exists and not ({test}))", field.native_name)
    } else {
        test
    })
}

/// Returns whether a `Hashes` value uses an algorithm other than SHA-256, such as `MD5=...`.
fn is_unsupported_hash(value: &Node) -> bool {
    let prefixed = value.scalar().and_then(|value| value.split_once('='));
    prefixed.is_some_and(|(algorithm, _)| !algorithm.eq_ignore_ascii_case("sha256"))
}

/// Returns a list's items, treating any other node as a one-item list.
pub(super) fn items(node: &Node) -> Result<&[Node], SigmaError> {
    let items = node.sequence().unwrap_or(std::slice::from_ref(node));
    if items.is_empty() {
        return Err(SigmaError::invalid(
            node,
            "the list is empty",
            "remove it, or add a value",
        ));
    }
    Ok(items)
}

/// Joins conditions with `and` or `or`, in parentheses if there are several.
pub(super) fn join(mut parts: Vec<String>, keyword: &str) -> String {
    if parts.len() == 1 {
        parts.remove(0)
    } else {
        format!("({})", parts.join(&format!(" {keyword} ")))
    }
}

/// Joins comparisons with `or`. Where possible, comparisons with the same left-hand side and
/// operator are merged into one comparison against a list.
fn any_of(comparisons: Vec<Comparison>) -> String {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for Comparison {
        left,
        operator,
        right,
    } in comparisons
    {
        groups.entry((left, operator)).or_default().push(right);
    }

    let mut tests = Vec::new();
    for ((left, operator), operands) in groups {
        // Constants are quoted. Any other operand is a field reference or empty.
        let can_merge = operands.len() > 1 && operands.iter().all(|right| right.starts_with('"'));
        match operator {
            "=" if can_merge => tests.push(format!("{left} in ({})", operands.join(", "))),
            "contains" | "startswith" | "endswith" if can_merge => {
                tests.push(format!("{left} {operator} anyof ({})", operands.join(", ")));
            }
            _ => {
                for right in operands {
                    // `exists` has no right-hand side.
                    tests.push(format!("{left} {operator} {right}").trim_end().to_owned());
                }
            }
        }
    }
    join(tests, "or")
}

impl<'a> Field<'a> {
    /// Parses `Name|modifier|modifier` and checks that the modifiers are compatible.
    fn parse(category: Category, key: &'a Node, is_negated: bool) -> Result<Self, SigmaError> {
        let mut words = key.scalar().unwrap_or_default().split('|');
        let (native_name, kind) = category.field(words.next().unwrap_or_default(), key)?;
        let modifiers: Vec<_> = words.collect();

        let supported = [&COMPARISON_MODIFIERS[..], &OPTION_MODIFIERS].concat();
        if let Some(word) = modifiers.iter().find(|word| !supported.contains(word)) {
            return Err(SigmaError::unknown(
                key,
                "modifier",
                word,
                &supported,
                &Vec::from_iter(UNSUPPORTED_MODIFIERS.split(' ')),
            ));
        }

        let mut comparisons = modifiers
            .iter()
            .copied()
            .filter(|word| COMPARISON_MODIFIERS.contains(word));
        let comparison_modifier = comparisons.next().unwrap_or_default();

        // `i`, `m` and `s` are regex flags. `fieldref` treats the value as a field name.
        let incompatible_modifiers: &[&str] = match comparison_modifier {
            "re" => &["fieldref"],
            "cidr" | "exists" => &["fieldref", "i", "m", "s"],
            _ => &["i", "m", "s"],
        };
        let second_comparison = comparisons.next();
        let incompatible = modifiers
            .iter()
            .copied()
            .find(|word| incompatible_modifiers.contains(word));
        if let Some(word) = second_comparison.or(incompatible) {
            let hint = "use one comparison per field; i, m and s only apply to re";
            return Err(SigmaError::invalid(
                key,
                format!("modifier '{word}' is not valid in this combination"),
                hint,
            ));
        }

        // `neq` is also a negation, and two negations cancel out.
        let is_negated = is_negated != modifiers.contains(&"neq");
        Ok(Self {
            category,
            native_name,
            kind,
            comparison_modifier,
            modifiers,
            is_negated,
        })
    }

    fn has_modifier(&self, modifier: &str) -> bool {
        self.modifiers.contains(&modifier)
    }

    /// Validates one value's comparisons by compiling them, so that an error points at the value.
    /// An error from compiling the whole condition later would only point at the rule title.
    fn check_compiles(
        &self,
        alternatives: &[Comparison],
        key: &Node,
        value: &Node,
    ) -> Result<(), SigmaError> {
        let parsed = parse(&any_of(alternatives.to_vec()), DEPTH_MAX).map_err(Into::into);
        let Err(error) = parsed.and_then(|parsed| compile(&parsed, &mut Plan::default())) else {
            return Ok(());
        };

        let message = error.message.trim_start_matches("filter error: ");
        let hint = format!(
            "{} maps to {}",
            key.scalar().unwrap_or_default(),
            self.native_name
        );
        Err(SigmaError {
            // The `regex` crate's errors for look-around and backreferences end with this text.
            is_unsupported: error.message.ends_with("not supported"),
            ..SigmaError::invalid(value, message, hint)
        })
    }

    /// Translates one value into alternative comparisons. The value matches if any of them is true.
    fn alternatives(&self, node: &Node) -> Result<Vec<Comparison>, SigmaError> {
        let value = match &node.value {
            NodeValue::Scalar(value) => value,
            // In Sigma, `Field: null` means that the field does not exist.
            NodeValue::Null
                if self.comparison_modifier.is_empty() && !self.has_modifier("fieldref") =>
            {
                return Ok(vec![self.exists(false)]);
            }
            NodeValue::Null | NodeValue::Sequence(_) | NodeValue::Mapping(_) => {
                return Err(invalid_value(node, "a string or a number"));
            }
        };
        let is_plain = !value.contains(['*', '?']) && !self.has_modifier("fieldref");

        let comparison = match (self.comparison_modifier, self.kind) {
            // An always-true field such as `Initiated` is mapped to a field that always exists.
            ("exists", _) | (_, Type::AlwaysTrue) => {
                let should_exist = value.to_ascii_lowercase().parse();
                self.exists(should_exist.map_err(|_| invalid_value(node, "true or false"))?)
            }

            // `DestinationIp` is the only address field. The native field for its network is
            // `fd.snet`.
            ("cidr", Type::Address) => Comparison::new("fd.snet", "=", quote(value)),
            ("cidr", _) => return Err(invalid_value(node, "an IP address field for cidr")),
            ("lt", _) => self.number_comparison("<", value, node)?,
            ("lte", _) => self.number_comparison("<=", value, node)?,
            ("gt", _) => self.number_comparison(">", value, node)?,
            ("gte", _) => self.number_comparison(">=", value, node)?,
            // Without a comparison modifier, test for equality.
            ("", Type::Number | Type::Address) if is_plain => {
                Comparison::new(self.native_name, "=", quote(value))
            }
            ("re", _) => self.regex_comparison(value),
            (_, Type::Hash) if is_plain => {
                let hash = value.rsplit('=').next().unwrap_or_default();
                return Ok(self.text_alternatives(hash));
            }
            _ if self.has_modifier("fieldref") => self.field_comparison(value, node)?,
            _ => return Ok(self.text_alternatives(value)),
        };
        Ok(vec![comparison])
    }

    fn exists(&self, should_exist: bool) -> Comparison {
        let negation = if should_exist { "" } else { "not " };
        Comparison::new(
            format!("{negation}{}", self.native_name),
            "exists",
            String::new(),
        )
    }

    /// Translates `lt`, `lte`, `gt` and `gte`.
    fn number_comparison(
        &self,
        operator: &'static str,
        value: &str,
        node: &Node,
    ) -> Result<Comparison, SigmaError> {
        if self.kind != Type::Number {
            return Err(invalid_value(node, "a numeric field for this comparison"));
        }

        let right = if self.has_modifier("fieldref") {
            let (other, _) = self.category.field(value, node)?;
            format!("val({other})")
        } else {
            let number: i64 = value
                .parse()
                .map_err(|_| invalid_value(node, "an integer"))?;
            number.to_string()
        };
        Ok(Comparison::new(self.native_name, operator, right))
    }

    /// Translates `re`, using the `i`, `m` and `s` modifiers as regex flags.
    fn regex_comparison(&self, pattern: &str) -> Comparison {
        let flags: String = ["i", "m", "s"]
            .into_iter()
            .filter(|flag| self.has_modifier(flag))
            .collect();
        let regex = if flags.is_empty() {
            pattern.to_owned()
        } else {
            format!("(?{flags}){pattern}")
        };
        Comparison::new(
            as_text(self.native_name, self.kind),
            "rcontains",
            quote(&regex),
        )
    }

    /// Translates `fieldref`, which compares this field with another field as strings.
    fn field_comparison(&self, other: &str, node: &Node) -> Result<Comparison, SigmaError> {
        let operator = COMPARISON_MODIFIERS
            .into_iter()
            .find(|modifier| *modifier == self.comparison_modifier)
            .unwrap_or("=");

        // A field on the right-hand side needs `val()` unless it's inside a transformer.
        let (other, other_kind) = self.category.field(other, node)?;
        let mut right = self.lowercase_unless_cased(as_text(other, other_kind));
        if !right.ends_with(')') {
            right = format!("val({right})");
        }

        Ok(Comparison::new(
            self.lowercase_unless_cased(as_text(self.native_name, self.kind)),
            operator,
            right,
        ))
    }

    /// Translates a string value, which may contain wildcards, into alternative comparisons. Both
    /// sides are lowercased unless the `cased` modifier is set.
    fn text_alternatives(&self, value: &str) -> Vec<Comparison> {
        let left = self.lowercase_unless_cased(as_text(self.native_name, self.kind));
        let glob = if self.has_modifier("cased") {
            parse_glob(value)
        } else {
            parse_glob(&value.to_ascii_lowercase())
        };

        // Leading and trailing `*` wildcards reduce to `endswith`, `startswith` or `contains`.
        let has_leading_wildcard = ["contains", "endswith"].contains(&self.comparison_modifier)
            || glob.first() == Some(&GlobToken::AnyString);
        let has_trailing_wildcard = ["contains", "startswith"].contains(&self.comparison_modifier)
            || glob.last() == Some(&GlobToken::AnyString);
        let glob = without_outer_stars(&glob);

        // Wildcards in the middle of the value need a regular expression.
        let Some(text) = to_literal(glob) else {
            let start = if has_leading_wildcard { "" } else { "^" };
            let end = if has_trailing_wildcard { "" } else { "$" };
            let regex = format!("(?s){start}{}{end}", to_regex(glob));
            return vec![Comparison::new(left, "rcontains", quote(&regex))];
        };

        let operator = match (has_leading_wildcard, has_trailing_wildcard) {
            (true, true) => "contains",
            (true, false) => "endswith",
            (false, true) => "startswith",
            (false, false) => "=",
        };
        let mut alternatives = vec![Comparison::new(left, operator, quote(&text))];

        if operator == "endswith" {
            alternatives.extend(self.process_name_comparison(&text));
        }
        alternatives
    }

    /// Returns an extra process name comparison for `Image|endswith: /name`. Symlinks are resolved
    /// in the executable path, so a rule for `/sh` would otherwise miss `/usr/bin/dash`. Returns
    /// `None` if the match is negated, because a process could then evade the rule by renaming
    /// itself.
    fn process_name_comparison(&self, suffix: &str) -> Option<Comparison> {
        let Type::Image(name_field) = self.kind else {
            return None;
        };
        let name = suffix.strip_prefix('/')?;
        if self.is_negated || name.is_empty() || name.contains('/') {
            return None;
        }

        let name = truncate(name, PROCESS_NAME_BYTES_MAX);
        Some(Comparison::new(
            self.lowercase_unless_cased(name_field.to_owned()),
            "=",
            quote(name),
        ))
    }

    /// Wraps an operand in `tolower()`, unless the field is a hostname or has the `cased` modifier.
    fn lowercase_unless_cased(&self, operand: String) -> String {
        if self.has_modifier("cased") || self.kind == Type::Hostname {
            operand
        } else {
            format!("tolower({operand})")
        }
    }
}

fn invalid_value(node: &Node, expected: &str) -> SigmaError {
    SigmaError::invalid(
        node,
        format!("expected {expected}"),
        "check the field's type and modifiers",
    )
}

/// Returns the field as a string operand, using the `join()` transformer to convert numbers and
/// addresses.
fn as_text(field: &str, kind: Type) -> String {
    if matches!(kind, Type::Number | Type::Address) {
        format!("join(\"\", ({field}))")
    } else {
        field.to_owned()
    }
}

/// Splits a value into characters and wildcards. A backslash escapes `*`, `?` and itself, and is
/// otherwise literal.
fn parse_glob(value: &str) -> Vec<GlobToken> {
    let mut glob = Vec::new();
    let mut characters = value.chars().peekable();
    while let Some(character) = characters.next() {
        glob.push(match character {
            '*' => GlobToken::AnyString,
            '?' => GlobToken::AnyCharacter,
            '\\' => {
                let escaped = characters.next_if(|next| "*?\\".contains(*next));
                GlobToken::Literal(escaped.unwrap_or('\\'))
            }
            other => GlobToken::Literal(other),
        });
    }
    glob
}

fn without_outer_stars(mut glob: &[GlobToken]) -> &[GlobToken] {
    while let [GlobToken::AnyString, rest @ ..] | [rest @ .., GlobToken::AnyString] = glob {
        glob = rest;
    }
    glob
}

/// Returns the pattern as a literal string, or `None` if it contains a wildcard.
fn to_literal(glob: &[GlobToken]) -> Option<String> {
    glob.iter()
        .map(|token| match token {
            GlobToken::Literal(character) => Some(*character),
            GlobToken::AnyCharacter | GlobToken::AnyString => None,
        })
        .collect()
}

fn to_regex(glob: &[GlobToken]) -> String {
    glob.iter()
        .map(|token| match token {
            GlobToken::Literal(character) => regex::escape(character.encode_utf8(&mut [0; 4])),
            GlobToken::AnyCharacter => ".".to_owned(),
            GlobToken::AnyString => ".*".to_owned(),
        })
        .collect()
}

/// Quotes a string for use in a condition. As in Falco, a quote that follows a backslash never ends
/// a string, so a trailing backslash is written as `\x5c`. Quotes and control characters are
/// hex-escaped too.
fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for (index, character) in text.char_indices() {
        match character {
            '\\' if index + 1 < text.len() => quoted.push_str("\\\\"),
            '\\' | '"' | '\0'..' ' => {
                write!(quoted, "\\x{:02x}", u32::from(character))
                    .expect("writing to a string cannot fail");
            }
            other => quoted.push(other),
        }
    }
    quoted + "\""
}
