//! Translates `detection`: the condition, and the selections that it names.

use tiercel_config::yaml::{Node, NodeValue, offset_in};

use super::value::{self, join};
use super::{Category, SigmaError};
use crate::wildcard::matches_wildcard;

/// Limit for nested parentheses and negations.
const DEPTH_MAX: usize = 64;

/// Limit for the translated condition, which repeats a selection each time it is named.
const BYTES_MAX: usize = 4 << 20;

/// Returns a condition that is true for the events of the category that `detection` matches. `text` is the whole file.
pub(crate) fn translate(
    detection: &Node,
    category: Category,
    text: &str,
) -> Result<String, SigmaError> {
    let missing = || {
        SigmaError::invalid(
            detection,
            "'detection' has no 'condition'",
            "write 'condition: selection'",
        )
    };
    let conditions = detection.get("condition").ok_or_else(missing)?;
    let alternatives = value::items(conditions)?.iter().map(|condition| {
        let rest = condition.scalar().ok_or_else(missing)?;
        let mut parser = Parser {
            detection,
            category,
            condition,
            text,
            rest,
            bytes: 0,
        };
        let translated = parser.any(false, 0)?;
        match parser.peek() {
            "" => Ok(translated),
            "|" => Err(parser.error(
                "aggregations in conditions are obsolete",
                "write a correlation rule",
            )),
            word => Err(parser.error(
                format!("expected 'and' or 'or', found '{word}'"),
                "keywords are in lower case",
            )),
        }
    });
    Ok(format!(
        "{} and {}",
        category.condition(),
        join(alternatives.collect::<Result<_, _>>()?, "or")
    ))
}

struct Parser<'a> {
    detection: &'a Node,
    category: Category,
    condition: &'a Node,
    text: &'a str,
    /// The part of the condition that has not been read.
    rest: &'a str,
    /// The size of the selections so far.
    bytes: usize,
}

impl<'a> Parser<'a> {
    fn any(&mut self, is_negated: bool, depth: usize) -> Result<String, SigmaError> {
        self.separated("or", |parser| {
            parser.separated("and", |parser| parser.operand(is_negated, depth))
        })
    }

    fn separated(
        &mut self,
        keyword: &str,
        part: impl Fn(&mut Self) -> Result<String, SigmaError>,
    ) -> Result<String, SigmaError> {
        let mut parts = vec![part(self)?];
        while self.take(keyword) {
            parts.push(part(self)?);
        }
        Ok(join(parts, keyword))
    }

    fn operand(&mut self, is_negated: bool, depth: usize) -> Result<String, SigmaError> {
        if depth > DEPTH_MAX || self.bytes > BYTES_MAX {
            return Err(self.error("the condition is too large", "split the rule"));
        }
        if self.take("not") {
            return Ok(format!("not ({})", self.operand(!is_negated, depth + 1)?));
        }
        if self.take("(") {
            let inner = self.any(is_negated, depth + 1)?;
            return if self.take(")") {
                Ok(inner)
            } else {
                Err(self.error("expected ')'", "a parenthesis is not closed"))
            };
        }
        let start = self.rest;
        let quantifier = [("1", "or"), ("any", "or"), ("all", "and")]
            .into_iter()
            .find(|(word, _)| {
                self.rest = start;
                self.take(word) && self.take("of")
            });
        self.rest = if quantifier.is_some() {
            self.rest
        } else {
            start
        };
        self.selections(quantifier.map(|(_, keyword)| keyword), is_negated)
    }

    /// Translates the selection with the next name, or with a quantifier all that match the next pattern.
    fn selections(
        &mut self,
        keyword: Option<&str>,
        is_negated: bool,
    ) -> Result<String, SigmaError> {
        let pattern = self.peek();
        let all = self
            .detection
            .entries()
            .iter()
            .filter_map(|(name, selection)| Some((name.scalar()?, selection)));
        let all = all.filter(|(name, _)| !["condition", "timeframe"].contains(name));
        let selected = all.clone().filter(|(name, _)| match (keyword, pattern) {
            (None, _) => *name == pattern,
            (Some(_), "them") => !name.starts_with('_'),
            (Some(_), _) => matches_wildcard(pattern, name),
        });
        let parts = selected
            .map(|(_, selection)| self.selection(selection, is_negated))
            .collect::<Result<Vec<_>, _>>()?;
        if parts.is_empty() {
            let names = all.map(|(name, _)| name).collect::<Vec<_>>().join(", ");
            return Err(self.error(
                format!("expected a selection, found '{pattern}'"),
                format!("the rule has {names}"),
            ));
        }
        self.take(pattern);
        self.bytes += parts.iter().map(String::len).sum::<usize>();
        Ok(join(parts, keyword.unwrap_or("and")))
    }

    /// All fields of a map must match, and one map of a list.
    fn selection(&self, selection: &Node, is_negated: bool) -> Result<String, SigmaError> {
        let maps = value::items(selection)?.iter().map(|map| {
            if map.entries().is_empty() {
                let error = SigmaError::invalid(
                    map,
                    "expected fields with values",
                    "keywords need a text log; name a field",
                );
                return Err(SigmaError {
                    is_unsupported: matches!(map.value, NodeValue::Scalar(_)),
                    ..error
                });
            }
            let tests = map
                .entries()
                .iter()
                .map(|(key, values)| value::test(self.category, key, values, is_negated));
            Ok(join(tests.collect::<Result<_, _>>()?, "and"))
        });
        Ok(join(maps.collect::<Result<_, _>>()?, "or"))
    }

    /// Returns the next word or punctuation mark; empty at the end.
    fn peek(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        let end = self
            .rest
            .find(|it: char| it.is_whitespace() || "()|".contains(it));
        &self.rest[..end.map_or(self.rest.len(), |end| end.max(1))]
    }

    fn take(&mut self, word: &str) -> bool {
        let is_next = self.peek() == word;
        self.rest = &self.rest[if is_next { word.len() } else { 0 }..];
        is_next
    }

    fn error(&self, message: impl Into<String>, hint: impl Into<String>) -> SigmaError {
        let Node { offset, length, .. } = *self.condition;
        let (written, value) = (
            self.text.get(offset..offset + length),
            self.condition.scalar().unwrap_or_default(),
        );
        let offset = offset
            + offset_in(
                written.unwrap_or_default(),
                value,
                value.len() - self.rest.len(),
            );
        SigmaError {
            offset,
            ..SigmaError::invalid(self.condition, message, hint)
        }
    }
}
