//! Translates `detection`: the condition, and the selections that it names.

use tiercel_config::yaml::{Node, NodeValue, offset_in};

use super::value::{self, join};
use super::{Category, SigmaError};
use crate::wildcard::matches_wildcard;

/// Limit for nested parentheses and negations.
const DEPTH_MAX: usize = 64;

/// Limit for the translated condition, which repeats a selection each time it is named.
const BYTES_MAX: usize = 4 << 20;

/// Translates the `detection` of a Sigma rule into the text of a condition in our language. The
/// condition also requires the events of the category, such as `process_creation`. `text` is the
/// whole file.
pub(crate) fn translate(
    detection: &Node,
    category: Category,
    text: &str,
) -> Result<String, SigmaError> {
    let conditions = detection
        .get("condition")
        .ok_or_else(|| missing_condition(detection))?;

    // A list of conditions matches if any of them does.
    let mut alternatives = Vec::new();
    for condition in value::items(conditions)? {
        let parser = Parser {
            detection,
            category,
            condition,
            text,
            // `rest` is the text that is still to be read, and `bytes` is the size translated so
            // far.
            rest: condition
                .scalar()
                .ok_or_else(|| missing_condition(detection))?,
            bytes: 0,
        };
        alternatives.push(parser.whole_condition()?);
    }

    Ok(format!(
        "{} and {}",
        category.condition(),
        join(alternatives, "or")
    ))
}

fn missing_condition(detection: &Node) -> SigmaError {
    SigmaError::invalid(
        detection,
        "'detection' has no 'condition'",
        "write 'condition: selection'",
    )
}

/// Reads one Sigma condition by recursive descent. Each method returns the translation of the part
/// that it has read. `is_negated` says whether that part is below an odd number of `not`.
struct Parser<'a> {
    detection: &'a Node,
    category: Category,
    condition: &'a Node,
    /// The whole file, for the positions of errors.
    text: &'a str,
    /// The part of the condition that has not been read.
    rest: &'a str,
    /// The total size of the selections that have been translated so far.
    bytes: usize,
}

impl<'a> Parser<'a> {
    fn whole_condition(mut self) -> Result<String, SigmaError> {
        let translated = self.disjunction(false, 0)?;
        match self.peek() {
            "" => Ok(translated),
            "|" => Err(self.error(
                "aggregations in conditions are obsolete",
                "write a correlation rule",
            )),
            word => Err(self.error(
                format!("expected 'and' or 'or', found '{word}'"),
                "keywords are in lower case",
            )),
        }
    }

    fn disjunction(&mut self, is_negated: bool, depth: usize) -> Result<String, SigmaError> {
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

    /// Reads a negation, a condition in parentheses, or a reference to selections.
    fn operand(&mut self, is_negated: bool, depth: usize) -> Result<String, SigmaError> {
        if depth > DEPTH_MAX || self.bytes > BYTES_MAX {
            return Err(self.error("the condition is too large", "split the rule"));
        }

        if self.take("not") {
            return Ok(format!("not ({})", self.operand(!is_negated, depth + 1)?));
        }
        if self.take("(") {
            let inner = self.disjunction(is_negated, depth + 1)?;
            return if self.take(")") {
                Ok(inner)
            } else {
                Err(self.error("expected ')'", "a parenthesis is not closed"))
            };
        }

        let keyword = self.take_quantifier();
        self.selections(keyword, is_negated)
    }

    /// Reads `1 of`, `any of` or `all of` if it is next, and returns the keyword that joins the
    /// selections.
    fn take_quantifier(&mut self) -> Option<&'static str> {
        let start = self.rest;
        for (quantifier, keyword) in [("1", "or"), ("any", "or"), ("all", "and")] {
            if self.take(quantifier) && self.take("of") {
                return Some(keyword);
            }
            self.rest = start;
        }
        None
    }

    /// Reads the name of a selection and translates that selection. `keyword` is `None` for a plain
    /// name, `or` after `1 of`, and `and` after `all of`. After such a quantifier, the name is a
    /// pattern or `them`, and all matching selections are joined with `keyword`. `is_negated` says
    /// whether they are below `not`.
    fn selections(
        &mut self,
        keyword: Option<&str>,
        is_negated: bool,
    ) -> Result<String, SigmaError> {
        let pattern = self.peek();

        // Every key of `detection` except `condition` and `timeframe` is a selection. In Sigma,
        // `them` means all selections whose names do not begin with `_`.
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

        // The name has only been peeked so far. `bytes` lets the parser limit the translated size.
        self.take(pattern);
        self.bytes += parts.iter().map(String::len).sum::<usize>();
        Ok(join(parts, keyword.unwrap_or("and")))
    }

    /// Translates a selection. A map matches if all its fields match, and a list of maps matches
    /// if any map does.
    fn selection(&self, selection: &Node, is_negated: bool) -> Result<String, SigmaError> {
        let mut alternatives = Vec::new();
        for map in value::items(selection)? {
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
                .map(|(key, values)| value::test(self.category, key, values, is_negated))
                .collect::<Result<_, _>>()?;
            alternatives.push(join(tests, "and"));
        }
        Ok(join(alternatives, "or"))
    }

    /// Returns the next word or punctuation mark; empty at the end.
    fn peek(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        let end = self
            .rest
            .find(|character: char| character.is_whitespace() || "()|".contains(character));
        &self.rest[..end.map_or(self.rest.len(), |end| end.max(1))]
    }

    /// Reads `word` if it is next, and returns whether it was.
    fn take(&mut self, word: &str) -> bool {
        let is_next = self.peek() == word;
        if is_next {
            self.rest = &self.rest[word.len()..];
        }
        is_next
    }

    /// Returns an error at the position in the file where the parser has stopped.
    fn error(&self, message: impl Into<String>, hint: impl Into<String>) -> SigmaError {
        let Node { offset, length, .. } = *self.condition;
        let written = self.text.get(offset..offset + length).unwrap_or_default();
        let value = self.condition.scalar().unwrap_or_default();
        let bytes_read = value.len() - self.rest.len();

        SigmaError {
            offset: offset + offset_in(written, value, bytes_read),
            ..SigmaError::invalid(self.condition, message, hint)
        }
    }
}
