//! Translates `Field|modifier: values`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use tiercel_config::yaml::{Node, NodeValue};

use super::field::Type;
use super::{Category, SigmaError};
use crate::condition::{DEPTH_MAX, Plan, compile, parse};

/// Modifiers of which a field can have one.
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
const OPTIONS: [&str; 7] = ["all", "cased", "neq", "fieldref", "i", "m", "s"];
const UNSUPPORTED: &str =
    "base64 base64offset day expand hour minute month utf16 utf16be utf16le week wide windash year";

/// The kernel cuts the name of a process.
const NAME_BYTES_MAX: usize = 15;

/// A field with its modifiers.
struct Field<'a> {
    category: Category,
    name: &'static str,
    kind: Type,
    /// One of [`COMPARISONS`]; empty for equality.
    comparison: &'a str,
    modifiers: Vec<&'a str>,
    is_negated: bool,
}

/// A part of a value with wildcards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Glob {
    Character(char),
    One,
    Any,
}

/// A comparison with a constant: the left side, the operator and the right side.
type Comparison = (String, &'static str, String);

/// Returns the condition for one entry of a selection. `is_negated` is whether that is below `not`.
pub(super) fn test(
    category: Category,
    key: &Node,
    values: &Node,
    is_negated: bool,
) -> Result<String, SigmaError> {
    let field = Field::parse(category, key, is_negated)?;
    let mut each = Vec::new();
    for value in items(values)? {
        let alternatives = field.alternatives(value)?;
        // Here the error has the position of the value.
        let parsed = parse(&any_of(alternatives.clone()), DEPTH_MAX).map_err(Into::into);
        if let Err(error) = parsed.and_then(|parsed| compile(&parsed, &mut Plan::default())) {
            let hint = format!(
                "{} is {} here",
                key.scalar().unwrap_or_default(),
                field.name
            );
            let invalid = SigmaError::invalid(
                value,
                error.message.trim_start_matches("filter error: "),
                hint,
            );
            // The regex crate says so for look-around and backreferences.
            return Err(SigmaError {
                is_unsupported: error.message.ends_with("not supported"),
                ..invalid
            });
        }
        each.push(alternatives);
    }
    let test = if field.has("all") {
        join(each.into_iter().map(any_of).collect(), "and")
    } else {
        any_of(each.concat())
    };
    Ok(if field.has("neq") {
        format!("({} exists and not ({test}))", field.name)
    } else {
        test
    })
}

/// Returns the items of a list, or else the node itself.
pub(super) fn items(node: &Node) -> Result<&[Node], SigmaError> {
    let items = Some(node.sequence().unwrap_or(std::slice::from_ref(node)))
        .filter(|items| !items.is_empty());
    items.ok_or_else(|| SigmaError::invalid(node, "the list is empty", "remove it, or add a value"))
}

pub(super) fn join(mut parts: Vec<String>, keyword: &str) -> String {
    if parts.len() == 1 {
        parts.remove(0)
    } else {
        format!("({})", parts.join(&format!(" {keyword} ")))
    }
}

/// Joins alternatives, those with the same operand and operator in one test.
fn any_of(comparisons: Vec<Comparison>) -> String {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    comparisons.into_iter().for_each(|(left, operator, right)| {
        groups.entry((left, operator)).or_default().push(right)
    });
    let tests = groups.into_iter().flat_map(|((left, operator), rights)| {
        let are_constants = rights.iter().all(|right| right.starts_with('"'));
        match operator {
            "=" if rights.len() > 1 && are_constants => {
                vec![format!("{left} in ({})", rights.join(", "))]
            }
            "contains" | "startswith" | "endswith" if rights.len() > 1 && are_constants => {
                vec![format!("{left} {operator} anyof ({})", rights.join(", "))]
            }
            _ => rights
                .iter()
                .map(|right| format!("{left} {operator} {right}").trim_end().to_owned())
                .collect(),
        }
    });
    join(tests.collect(), "or")
}

impl<'a> Field<'a> {
    fn parse(category: Category, key: &'a Node, is_negated: bool) -> Result<Self, SigmaError> {
        let mut words = key.scalar().unwrap_or_default().split('|');
        let (name, kind) = category.field(words.next().unwrap_or_default(), key)?;
        let modifiers: Vec<_> = words.collect();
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
        let misfits: &[&str] = match comparison {
            "re" => &["fieldref"],
            "cidr" | "exists" => &["fieldref", "i", "m", "s"],
            _ => &["i", "m", "s"],
        };
        if let Some(word) = comparisons.next().or(modifiers
            .iter()
            .copied()
            .find(|word| misfits.contains(word)))
        {
            let hint = "a field has one comparison, and i, m and s belong to re";
            return Err(SigmaError::invalid(
                key,
                format!("modifier '{word}' does not fit the others"),
                hint,
            ));
        }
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

    /// Returns the comparisons of which one must be true for a value.
    fn alternatives(&self, node: &Node) -> Result<Vec<Comparison>, SigmaError> {
        let wrong = |expected: &str| {
            SigmaError::invalid(
                node,
                format!("expected {expected}"),
                "check the modifiers and the type of the field",
            )
        };
        let exists = |wanted| {
            (
                format!("{}{}", if wanted { "" } else { "not " }, self.name),
                "exists",
                String::new(),
            )
        };
        let value = match &node.value {
            NodeValue::Scalar(value) => value,
            NodeValue::Null if self.comparison.is_empty() && !self.has("fieldref") => {
                return Ok(vec![exists(false)]);
            }
            NodeValue::Null | NodeValue::Sequence(_) | NodeValue::Mapping(_) => {
                return Err(wrong("a text or a number"));
            }
        };
        let truth = || {
            value
                .to_ascii_lowercase()
                .parse::<bool>()
                .map_err(|_| wrong("true or false"))
        };
        let is_plain = !value.contains(['*', '?']) && !self.has("fieldref");
        let order = [("lt", "<"), ("lte", "<="), ("gt", ">"), ("gte", ">=")]
            .into_iter()
            .find(|it| it.0 == self.comparison);
        let other = || self.category.field(value, node);
        Ok(vec![match (self.comparison, self.kind, order) {
            ("exists", ..) => exists(truth()?),
            (_, Type::True, _) => exists(truth()?),
            ("cidr", Type::Address, _) => ("fd.snet".to_owned(), "=", quote(value)),
            ("cidr", ..) => return Err(wrong("a field with an address for cidr")),
            (_, Type::Number, Some((_, operator))) if self.has("fieldref") => (
                self.name.to_owned(),
                operator,
                format!("val({})", other()?.0),
            ),
            (_, Type::Number, Some((_, operator))) => (
                self.name.to_owned(),
                operator,
                value
                    .parse::<i64>()
                    .map_err(|_| wrong("a whole number"))?
                    .to_string(),
            ),
            (.., Some(_)) => return Err(wrong("a field with a number for this comparison")),
            ("", Type::Number | Type::Address, _) if is_plain => {
                (self.name.to_owned(), "=", quote(value))
            }
            ("re", ..) => {
                let flags: String = ["i", "m", "s"]
                    .into_iter()
                    .filter(|flag| self.has(flag))
                    .collect();
                let flags = if flags.is_empty() {
                    flags
                } else {
                    format!("(?{flags})")
                };
                (
                    as_text(self.name, self.kind),
                    "rcontains",
                    quote(&format!("{flags}{value}")),
                )
            }
            _ if self.has("fieldref") => {
                let operator = COMPARISONS
                    .into_iter()
                    .find(|it| *it == self.comparison)
                    .unwrap_or("=");
                let other = other().map(|(name, kind)| self.folded(as_text(name, kind)))?;
                let other = if other.ends_with(')') {
                    other
                } else {
                    format!("val({other})")
                };
                (self.folded(as_text(self.name, self.kind)), operator, other)
            }
            _ => return Ok(self.text_alternatives(value)),
        }])
    }

    fn text_alternatives(&self, value: &str) -> Vec<Comparison> {
        let mut glob = wildcards(&if self.has("cased") {
            value.to_owned()
        } else {
            value.to_ascii_lowercase()
        });
        let is_open_start =
            ["contains", "endswith"].contains(&self.comparison) || glob.first() == Some(&Glob::Any);
        let is_open_end = ["contains", "startswith"].contains(&self.comparison)
            || glob.last() == Some(&Glob::Any);
        glob.drain(..glob.iter().take_while(|part| **part == Glob::Any).count());
        glob.truncate(
            glob.len()
                - glob
                    .iter()
                    .rev()
                    .take_while(|part| **part == Glob::Any)
                    .count(),
        );
        let left = self.folded(as_text(self.name, self.kind));
        let plain = glob.iter().map(|part| {
            if let Glob::Character(it) = part {
                Some(*it)
            } else {
                None
            }
        });
        let Some(text) = plain.collect::<Option<String>>() else {
            let parts = glob.iter().map(|part| match part {
                Glob::Character(character) => regex::escape(character.encode_utf8(&mut [0; 4])),
                Glob::One => ".".to_owned(),
                Glob::Any => ".*".to_owned(),
            });
            let (start, end) = (
                if is_open_start { "" } else { "^" },
                if is_open_end { "" } else { "$" },
            );
            return vec![(
                left,
                "rcontains",
                quote(&format!("(?s){start}{}{end}", parts.collect::<String>())),
            )];
        };
        let operator = match (is_open_start, is_open_end) {
            (true, true) => "contains",
            (true, false) => "endswith",
            (false, true) => "startswith",
            (false, false) => "=",
        };
        let mut alternatives = vec![(left, operator, quote(&text))];
        // The path is resolved: `/sh` is `/usr/bin/dash`. But a process chooses its name, so that exempts it from nothing.
        if let Type::Image(name_field) = self.kind
            && let Some(name) = text
                .strip_prefix('/')
                .filter(|name| !name.contains('/') && !name.is_empty())
            && operator == "endswith"
            && !self.is_negated
        {
            let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
            alternatives.push((self.folded(name_field.to_owned()), "=", quote(name)));
        }
        alternatives
    }

    fn folded(&self, operand: String) -> String {
        if self.has("cased") {
            operand
        } else {
            format!("tolower({operand})")
        }
    }
}

fn as_text(field: &str, kind: Type) -> String {
    if matches!(kind, Type::Number | Type::Address) {
        format!("join(\"\", ({field}))")
    } else {
        field.to_owned()
    }
}

/// A backslash escapes `*`, `?` and itself, and is an ordinary character otherwise.
fn wildcards(value: &str) -> Vec<Glob> {
    let mut characters = value.chars().peekable();
    let next = || {
        Some(match characters.next()? {
            '*' => Glob::Any,
            '?' => Glob::One,
            '\\' => Glob::Character(
                characters
                    .next_if(|next| "*?\\".contains(*next))
                    .unwrap_or('\\'),
            ),
            other => Glob::Character(other),
        })
    };
    std::iter::from_fn(next).collect()
}

/// Writes a constant. As in Falco, a quote after a backslash never ends it, so neither is escaped by a backslash alone.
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
