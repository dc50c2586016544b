//! Translates `Field|modifier: values`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use tiercel_config::yaml::{Node, NodeValue};

use super::field::Type;
use super::{Category, SigmaError};
use crate::condition::{DEPTH_MAX, Plan, compile, parse};

/// The modifiers that choose the comparison. A field can have at most one of them.
const COMPARISONS: [&str; 10] = [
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
const OPTIONS: [&str; 7] = ["all", "cased", "neq", "fieldref", "i", "m", "s"];
/// The other modifiers of Sigma's specification.
const UNSUPPORTED: &str =
    "base64 base64offset day expand hour minute month utf16 utf16be utf16le week wide windash year";

/// The kernel cuts the name of a process to this length.
const NAME_BYTES_MAX: usize = 15;

/// A field with its modifiers.
struct Field<'a> {
    category: Category,
    name: &'static str,
    kind: Type,
    /// One of [`COMPARISONS`]; empty for equality.
    comparison: &'a str,
    modifiers: Vec<&'a str>,
    /// Whether a match of the values counts against the rule, because of `not` or `neq`.
    is_negated: bool,
}

/// A part of a value with wildcards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Glob {
    Character(char),
    /// `?`, any one character.
    One,
    /// `*`, any number of characters.
    Any,
}

/// One comparison in our language of conditions, as text.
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

/// Returns the condition for one entry of a selection, such as `Image|endswith: [/sh, /bash]`.
/// `is_negated` says whether the selection is below `not`.
pub(super) fn test(
    category: Category,
    key: &Node,
    values: &Node,
    is_negated: bool,
) -> Result<String, SigmaError> {
    let field = Field::parse(category, key, is_negated)?;

    let mut per_value = Vec::new();
    for value in items(values)? {
        if field.kind == Type::Hash && is_of_other_algorithm(value) {
            continue;
        }
        let alternatives = field.alternatives(value)?;
        field.check_compiles(&alternatives, key, value)?;
        per_value.push(alternatives);
    }

    if per_value.is_empty() {
        return Err(SigmaError {
            is_unsupported: true,
            ..SigmaError::invalid(
                values,
                "no hash is a SHA-256",
                "the agent computes no other hashes",
            )
        });
    }

    // One matching value is enough, unless the modifier `all` requires each of them. The modifier
    // `neq` negates the result, but never matches a missing field.
    let test = if field.has("all") {
        join(per_value.into_iter().map(any_of).collect(), "and")
    } else {
        any_of(per_value.concat())
    };
    Ok(if field.has("neq") {
        format!("({} exists and not ({test}))", field.name)
    } else {
        test
    })
}

/// Returns whether a value of `Hashes` is not a SHA-256, such as `MD5=...`.
fn is_of_other_algorithm(value: &Node) -> bool {
    let named = value.scalar().and_then(|value| value.split_once('='));
    named.is_some_and(|(algorithm, _)| !algorithm.eq_ignore_ascii_case("sha256"))
}

/// Returns the items of a list, or else the node itself.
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

/// Joins comparisons with `or`. Comparisons with the same left side and operator become one test
/// with a list, where the operator allows that.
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
    for ((left, operator), rights) in groups {
        // A constant is quoted. Any other right side refers to a field, or is empty.
        let are_several_constants =
            rights.len() > 1 && rights.iter().all(|right| right.starts_with('"'));
        match operator {
            "=" if are_several_constants => {
                tests.push(format!("{left} in ({})", rights.join(", ")))
            }
            "contains" | "startswith" | "endswith" if are_several_constants => {
                tests.push(format!("{left} {operator} anyof ({})", rights.join(", ")));
            }
            _ => {
                for right in rights {
                    // The right side of `exists` is empty.
                    tests.push(format!("{left} {operator} {right}").trim_end().to_owned());
                }
            }
        }
    }
    join(tests, "or")
}

impl<'a> Field<'a> {
    /// Parses `Name|modifier|modifier`, and checks that the modifiers fit together.
    fn parse(category: Category, key: &'a Node, is_negated: bool) -> Result<Self, SigmaError> {
        let mut words = key.scalar().unwrap_or_default().split('|');
        let (name, kind) = category.field(words.next().unwrap_or_default(), key)?;
        let modifiers: Vec<_> = words.collect();

        // A modifier is a comparison such as `contains`, or an option such as `all`. `UNSUPPORTED`
        // has the other modifiers of Sigma, which get another message than a misspelled one.
        let supported = [&COMPARISONS[..], &OPTIONS].concat();
        if let Some(word) = modifiers.iter().find(|word| !supported.contains(word)) {
            return Err(SigmaError::unknown(
                key,
                "modifier",
                word,
                &supported,
                &Vec::from_iter(UNSUPPORTED.split(' ')),
            ));
        }

        let mut comparisons = modifiers
            .iter()
            .copied()
            .filter(|word| COMPARISONS.contains(word));
        let comparison = comparisons.next().unwrap_or_default();

        // `i`, `m` and `s` are flags of a regular expression. `fieldref` makes the value the name
        // of another field.
        let incompatible_modifiers: &[&str] = match comparison {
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
            let hint = "a field has one comparison, and i, m and s belong to re";
            return Err(SigmaError::invalid(
                key,
                format!("modifier '{word}' does not fit the others"),
                hint,
            ));
        }

        // `neq` is a negation too, and two negations cancel each other.
        let is_negated = is_negated != modifiers.contains(&"neq");
        Ok(Self {
            category,
            name,
            kind,
            comparison,
            modifiers,
            is_negated,
        })
    }

    fn has(&self, modifier: &str) -> bool {
        self.modifiers.contains(&modifier)
    }

    /// Compiles the comparisons of one value only to check them, so that an error points at that
    /// value. If the error appeared later, in the whole condition, it would point at the title of
    /// the rule.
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
        let hint = format!("{} is {} here", key.scalar().unwrap_or_default(), self.name);
        Err(SigmaError {
            // The regex crate ends its errors about look-around and backreferences like this.
            is_unsupported: error.message.ends_with("not supported"),
            ..SigmaError::invalid(value, message, hint)
        })
    }

    /// Translates one value of this Sigma field. The value matches if any of the returned
    /// comparisons is true. `self.comparison` is the modifier that selects the comparison, and is
    /// empty for equality. With the modifier `fieldref`, the value names another field.
    fn alternatives(&self, node: &Node) -> Result<Vec<Comparison>, SigmaError> {
        let value = match &node.value {
            NodeValue::Scalar(value) => value,
            // In Sigma, `Field: null` means that the field does not exist.
            NodeValue::Null if self.comparison.is_empty() && !self.has("fieldref") => {
                return Ok(vec![self.exists(false)]);
            }
            NodeValue::Null | NodeValue::Sequence(_) | NodeValue::Mapping(_) => {
                return Err(wrong_value(node, "a text or a number"));
            }
        };
        let is_plain = !value.contains(['*', '?']) && !self.has("fieldref");

        let comparison = match (self.comparison, self.kind) {
            // A field of `Type::True`, such as `Initiated`, is true for all our events. It is
            // mapped to a field that always exists.
            ("exists", _) | (_, Type::True) => {
                let wanted = value.to_ascii_lowercase().parse();
                self.exists(wanted.map_err(|_| wrong_value(node, "true or false"))?)
            }

            // The only field with an address is the destination, whose network is `fd.snet`.
            ("cidr", Type::Address) => Comparison::new("fd.snet", "=", quote(value)),
            ("cidr", _) => return Err(wrong_value(node, "a field with an address for cidr")),
            ("lt", _) => self.number_comparison("<", value, node)?,
            ("lte", _) => self.number_comparison("<=", value, node)?,
            ("gt", _) => self.number_comparison(">", value, node)?,
            ("gte", _) => self.number_comparison(">=", value, node)?,
            // An empty comparison means equality.
            ("", Type::Number | Type::Address) if is_plain => {
                Comparison::new(self.name, "=", quote(value))
            }
            ("re", _) => self.regex_comparison(value),
            (_, Type::Hash) if is_plain => {
                let digits = value.rsplit('=').next().unwrap_or_default();
                return Ok(self.text_alternatives(digits));
            }
            _ if self.has("fieldref") => self.field_comparison(value, node)?,
            _ => return Ok(self.text_alternatives(value)),
        };
        Ok(vec![comparison])
    }

    /// Returns the test that the field exists or, if not `wanted`, that it is missing.
    fn exists(&self, wanted: bool) -> Comparison {
        let negation = if wanted { "" } else { "not " };
        Comparison::new(format!("{negation}{}", self.name), "exists", String::new())
    }

    /// Translates `lt`, `lte`, `gt` and `gte`.
    fn number_comparison(
        &self,
        operator: &'static str,
        value: &str,
        node: &Node,
    ) -> Result<Comparison, SigmaError> {
        if self.kind != Type::Number {
            return Err(wrong_value(
                node,
                "a field with a number for this comparison",
            ));
        }

        let right = if self.has("fieldref") {
            let (other, _) = self.category.field(value, node)?;
            format!("val({other})")
        } else {
            let number: i64 = value
                .parse()
                .map_err(|_| wrong_value(node, "a whole number"))?;
            number.to_string()
        };
        Ok(Comparison::new(self.name, operator, right))
    }

    /// Translates `re`, with the modifiers `i`, `m` and `s` as flags of the regular expression.
    fn regex_comparison(&self, pattern: &str) -> Comparison {
        let flags: String = ["i", "m", "s"]
            .into_iter()
            .filter(|flag| self.has(flag))
            .collect();
        let regex = if flags.is_empty() {
            pattern.to_owned()
        } else {
            format!("(?{flags}){pattern}")
        };
        Comparison::new(as_text(self.name, self.kind), "rcontains", quote(&regex))
    }

    /// Translates `fieldref`, which compares the text of this field with the text of another one.
    fn field_comparison(&self, other: &str, node: &Node) -> Result<Comparison, SigmaError> {
        let operator = COMPARISONS
            .into_iter()
            .find(|modifier| *modifier == self.comparison)
            .unwrap_or("=");

        // On the right side, a field needs `val()` unless it is inside a transformer.
        let (other, other_kind) = self.category.field(other, node)?;
        let mut right = self.lowercase_unless_cased(as_text(other, other_kind));
        if !right.ends_with(')') {
            right = format!("val({right})");
        }

        Ok(Comparison::new(
            self.lowercase_unless_cased(as_text(self.name, self.kind)),
            operator,
            right,
        ))
    }

    /// Translates a text value of this Sigma field, which may contain wildcards, into comparisons
    /// of which one must be true. Both sides are put in lower case unless the modifier `cased` is
    /// set.
    fn text_alternatives(&self, value: &str) -> Vec<Comparison> {
        let left = self.lowercase_unless_cased(as_text(self.name, self.kind));
        let glob = if self.has("cased") {
            wildcards(value)
        } else {
            wildcards(&value.to_ascii_lowercase())
        };

        // A `*` at the start or the end means the same as `endswith`, `startswith` or `contains`.
        let is_open_start =
            ["contains", "endswith"].contains(&self.comparison) || glob.first() == Some(&Glob::Any);
        let is_open_end = ["contains", "startswith"].contains(&self.comparison)
            || glob.last() == Some(&Glob::Any);
        let glob = without_outer_stars(&glob);

        // Wildcards in the middle of the value need a regular expression.
        let Some(text) = plain_text(glob) else {
            let start = if is_open_start { "" } else { "^" };
            let end = if is_open_end { "" } else { "$" };
            let regex = format!("(?s){start}{}{end}", to_regex(glob));
            return vec![Comparison::new(left, "rcontains", quote(&regex))];
        };

        let operator = match (is_open_start, is_open_end) {
            (true, true) => "contains",
            (true, false) => "endswith",
            (false, true) => "startswith",
            (false, false) => "=",
        };
        let mut alternatives = vec![Comparison::new(left, operator, quote(&text))];

        // `Image|endswith: /sh` also matches a process with the name `sh`, because the path of the
        // executable has its links resolved.
        if operator == "endswith" {
            alternatives.extend(self.process_name_comparison(&text));
        }
        alternatives
    }

    /// Returns an additional comparison of the process name for `Image|endswith: /name`. The path
    /// of the executable has its links resolved, so a rule for `/sh` would otherwise miss
    /// `/usr/bin/dash`. Negated tests get no such comparison: a process can choose its name, and
    /// could thereby exempt itself from the rule.
    fn process_name_comparison(&self, suffix: &str) -> Option<Comparison> {
        let Type::Image(name_field) = self.kind else {
            return None;
        };
        let name = suffix.strip_prefix('/')?;
        if self.is_negated || name.is_empty() || name.contains('/') {
            return None;
        }

        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        Some(Comparison::new(
            self.lowercase_unless_cased(name_field.to_owned()),
            "=",
            quote(name),
        ))
    }

    /// Wraps an operand in `tolower()`, unless the field has the modifier `cased`.
    fn lowercase_unless_cased(&self, operand: String) -> String {
        if self.has("cased") || self.kind == Type::HostName {
            operand
        } else {
            format!("tolower({operand})")
        }
    }
}

fn wrong_value(node: &Node, expected: &str) -> SigmaError {
    SigmaError::invalid(
        node,
        format!("expected {expected}"),
        "check the modifiers and the type of the field",
    )
}

/// Returns an operand with the text of a field. `join` converts a number or an address to text.
fn as_text(field: &str, kind: Type) -> String {
    if matches!(kind, Type::Number | Type::Address) {
        format!("join(\"\", ({field}))")
    } else {
        field.to_owned()
    }
}

/// Splits a value into characters and wildcards. A backslash escapes `*`, `?` and itself, and is
/// an ordinary character otherwise.
fn wildcards(value: &str) -> Vec<Glob> {
    let mut glob = Vec::new();
    let mut characters = value.chars().peekable();
    while let Some(character) = characters.next() {
        glob.push(match character {
            '*' => Glob::Any,
            '?' => Glob::One,
            '\\' => {
                let escaped = characters.next_if(|next| "*?\\".contains(*next));
                Glob::Character(escaped.unwrap_or('\\'))
            }
            other => Glob::Character(other),
        });
    }
    glob
}

fn without_outer_stars(mut glob: &[Glob]) -> &[Glob] {
    while let [Glob::Any, rest @ ..] | [rest @ .., Glob::Any] = glob {
        glob = rest;
    }
    glob
}

/// Returns the characters of a value, or `None` if it contains a wildcard.
fn plain_text(glob: &[Glob]) -> Option<String> {
    glob.iter()
        .map(|part| match part {
            Glob::Character(character) => Some(*character),
            Glob::One | Glob::Any => None,
        })
        .collect()
}

fn to_regex(glob: &[Glob]) -> String {
    glob.iter()
        .map(|part| match part {
            Glob::Character(character) => regex::escape(character.encode_utf8(&mut [0; 4])),
            Glob::One => ".".to_owned(),
            Glob::Any => ".*".to_owned(),
        })
        .collect()
}

/// Quotes a text as a constant of a condition. As in Falco, a quote after a backslash never ends a
/// constant, so a final backslash is written as `\x5c`. Quotes and control characters are written
/// in hexadecimal too.
fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for (at, character) in text.char_indices() {
        match character {
            '\\' if at + 1 < text.len() => quoted.push_str("\\\\"),
            '\\' | '"' | '\0'..' ' => {
                write!(quoted, "\\x{:02x}", u32::from(character))
                    .expect("writing to a string does not fail");
            }
            other => quoted.push(other),
        }
    }
    quoted + "\""
}
