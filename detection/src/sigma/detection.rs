//! Translates a Sigma rule's `detection` section: the condition and the selections it references.

use tiercel_alert::truncate;
use tiercel_config::yaml::{Node, NodeValue, offset_in_source};

use super::value::{self, join};
use super::{Category, SigmaError};
use crate::wildcard::matches_wildcard;

/// Maximum nesting depth of parentheses and negations.
const DEPTH_MAX: usize = 64;

/// Maximum size of the translated condition. It can be much larger than the original because a
/// selection is inlined at every reference.
const TRANSLATED_BYTES_MAX: usize = 4 << 20;

/// Translates a Sigma rule's `detection` into a native condition, restricted to the events in
/// `category`.
pub(crate) fn translate(
    detection: &Node,
    category: Category,
    file_text: &str,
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
            file_text,
            rest: condition
                .scalar()
                .ok_or_else(|| missing_condition(detection))?,
            translated_bytes: 0,
        };
        alternatives.push(parser.parse()?);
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
        "'detection' is missing 'condition'",
        "add a condition, such as 'condition: selection'",
    )
}

/// A recursive descent parser for one Sigma condition. Each parsing method returns the translation
/// of the input it consumed. The `is_negated` parameter is true inside an odd number of `not`s.
struct Parser<'a> {
    detection: &'a Node,
    category: Category,
    condition: &'a Node,
    /// The entire file, for error positions.
    file_text: &'a str,
    /// The unparsed input.
    rest: &'a str,
    /// The total size of the selections translated so far.
    translated_bytes: usize,
}

impl<'a> Parser<'a> {
    fn parse(mut self) -> Result<String, SigmaError> {
        let translated = self.disjunction(false, 0)?;
        match self.peek() {
            "" => Ok(translated),
            "|" => Err(self.error(
                "aggregations in conditions are obsolete",
                "use a correlation rule instead",
            )),
            word => Err(self.error(
                format!("expected 'and' or 'or', found '{word}'"),
                "keywords must be lowercase",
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

    /// Parses a negation, a parenthesized condition or a selection reference.
    fn operand(&mut self, is_negated: bool, depth: usize) -> Result<String, SigmaError> {
        if depth > DEPTH_MAX || self.translated_bytes > TRANSLATED_BYTES_MAX {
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
                Err(self.error("expected ')'", "check for an unclosed parenthesis"))
            };
        }

        let keyword = self.take_quantifier();
        self.selection_reference(keyword, is_negated)
    }

    /// Consumes an optional `1 of`, `any of` or `all of` and returns the keyword that joins the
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

    /// Parses a selection reference and translates it. `keyword` is `None` for a plain name, `or`
    /// after `1 of`, and `and` after `all of`. After a quantifier, the name is a pattern or `them`,
    /// and the matching selections are joined with `keyword`.
    fn selection_reference(
        &mut self,
        keyword: Option<&str>,
        is_negated: bool,
    ) -> Result<String, SigmaError> {
        let pattern = self.peek();

        // Every key in `detection` except `condition` and `timeframe` is a selection. In Sigma,
        // `them` means all selections whose names don't start with `_`.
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
            .map(|(_, selection)| self.translate_selection(selection, is_negated))
            .collect::<Result<Vec<_>, _>>()?;
        if parts.is_empty() {
            let names = all.map(|(name, _)| name).collect::<Vec<_>>().join(", ");
            return Err(self.error(
                format!("expected a selection, found '{pattern}'"),
                format!("available selections: {names}"),
            ));
        }

        // Consume the name only now, so that the error above points at it.
        self.take(pattern);
        self.translated_bytes += parts.iter().map(String::len).sum::<usize>();
        Ok(join(parts, keyword.unwrap_or("and")))
    }

    /// Translates a selection. A map matches if all its fields match, and a list of maps matches
    /// if any map does.
    fn translate_selection(
        &self,
        selection: &Node,
        is_negated: bool,
    ) -> Result<String, SigmaError> {
        let mut alternatives = Vec::new();
        for map in value::items(selection)? {
            if map.entries().is_empty() {
                let error = SigmaError::invalid(
                    map,
                    "expected a map of fields to values",
                    "keyword searches only apply to text logs; specify a field",
                );
                return Err(SigmaError {
                    is_unsupported: matches!(map.value, NodeValue::Scalar(_)),
                    ..error
                });
            }

            let tests = map
                .entries()
                .iter()
                .map(|(key, values)| value::translate_entry(self.category, key, values, is_negated))
                .collect::<Result<_, _>>()?;
            alternatives.push(join(tests, "and"));
        }
        Ok(join(alternatives, "or"))
    }

    /// Returns the next token, or an empty string at the end of input.
    fn peek(&mut self) -> &'a str {
        self.rest = self.rest.trim_start();
        let end = self
            .rest
            .find(|character: char| character.is_whitespace() || "()|".contains(character));
        end.map_or(self.rest, |end| truncate(self.rest, end.max(1)))
    }

    /// Consumes the next token if it equals `token`, and returns whether it did.
    fn take(&mut self, token: &str) -> bool {
        let is_next = self.peek() == token;
        if is_next && let Some(rest) = self.rest.strip_prefix(token) {
            self.rest = rest;
        }
        is_next
    }

    /// Returns an error at the parser's current position in the file.
    fn error(&self, message: impl Into<String>, hint: impl Into<String>) -> SigmaError {
        let Node { offset, length, .. } = *self.condition;
        let raw = self
            .file_text
            .get(offset..offset + length)
            .unwrap_or_default();
        let value = self.condition.scalar().unwrap_or_default();
        let bytes_read = value.len() - self.rest.len();

        SigmaError {
            offset: offset + offset_in_source(raw, value, bytes_read),
            ..SigmaError::invalid(self.condition, message, hint)
        }
    }
}
