//! The parser for conditions.

use super::ast::{
    Argument, Check, Expression, FieldName, Function, Literal, Modifier, Operand, Operator, Right,
    Test, Transformer,
};
use super::scanner::{Scanner, is_blank};
use crate::condition::ParseError;
use crate::field::FieldId;
use crate::field::properties::{is_known, is_property};

/// Operators made of symbols. Longer ones come first, because the first match is used.
const SYMBOLS: [(&str, Operator); 7] = [
    ("<=", Operator::LessEqual),
    (">=", Operator::GreaterEqual),
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
    ("=", Operator::Equal),
];

/// Operators that must be followed by a space.
const WORDS: [(&str, Operator); 10] = [
    ("glob", Operator::Glob),
    ("iglob", Operator::IgnoreCaseGlob),
    ("contains", Operator::Contains),
    ("icontains", Operator::IgnoreCaseContains),
    ("bcontains", Operator::BytesContain),
    ("startswith", Operator::StartsWith),
    ("bstartswith", Operator::BytesStartWith),
    ("endswith", Operator::EndsWith),
    ("regex", Operator::Regex),
    ("rcontains", Operator::RegexContains),
];

/// Operators with a list on the right side. A space after them is optional.
const LIST_WORDS: [(&str, Operator); 3] = [
    ("intersects", Operator::Intersects),
    ("in", Operator::In),
    ("pmatch", Operator::PathMatch),
];

/// Maximum nesting depth of transformers, as in Falco. The limit is low because transformers,
/// unlike groups, are parsed, compiled and evaluated recursively.
const TRANSFORMERS_MAX: usize = 100;

/// Parses a condition. `depth_max` is the maximum nesting depth of groups.
pub fn parse(text: &str, depth_max: usize) -> Result<Expression, ParseError> {
    parse_all(text, Parser::new(text, depth_max))
}

/// Parses the condition of a search.
pub(crate) fn parse_search(text: &str, depth_max: usize) -> Result<Expression, ParseError> {
    parse_all(
        text,
        Parser {
            is_search: true,
            ..Parser::new(text, depth_max)
        },
    )
}

fn parse_all(text: &str, mut parser: Parser<'_>) -> Result<Expression, ParseError> {
    let expression = parser.expression()?;
    if !parser.scanner.at_end() {
        return Err(parser.scanner.error(format!(
            "unexpected token after '{}', expecting 'or', 'and'",
            last_token(&text[..parser.scanner.offset()])
        )));
    }
    Ok(expression)
}

/// Returns the last word or symbol of a text.
fn last_token(text: &str) -> &str {
    let text = text.trim_end();
    let start = text
        .rfind(|c: char| c.is_whitespace() || "=<>!(),".contains(c))
        .map_or(0, |at| at + 1);
    if start < text.len() {
        &text[start..]
    } else {
        text.char_indices()
            .next_back()
            .map_or("", |(at, _)| &text[at..])
    }
}

struct Parser<'a> {
    scanner: Scanner<'a>,
    /// Number of open groups.
    groups: usize,
    groups_max: usize,
    /// Number of open transformers.
    transformers: usize,
    /// Whether this is a search, which may contain properties of alerts and text without a field,
    /// but no macros.
    is_search: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Connective {
    And,
    Or,
}

/// An open group, or the whole condition.
#[derive(Default)]
struct Group {
    /// Completed alternatives.
    alternatives: Vec<Expression>,
    /// Parts of the current alternative.
    parts: Vec<Expression>,
    /// Whether the whole group is negated.
    negated: bool,
    /// Whether the group follows `or` without a space, as in `or(...)`. `and` is then not allowed
    /// after the group.
    is_alternative: bool,
}

impl Group {
    /// Adds a part. Returns whether `and` is allowed after it.
    fn push(&mut self, part: Expression, is_alternative: bool) -> bool {
        if is_alternative {
            self.alternatives.push(part)
        } else {
            self.parts.push(part)
        }
        !is_alternative
    }

    /// Completes the current alternative.
    fn end_alternative(&mut self) {
        match self.parts.len() {
            0 => {}
            1 => self.alternatives.append(&mut self.parts),
            _ => self
                .alternatives
                .push(Expression::And(std::mem::take(&mut self.parts))),
        }
    }

    fn close(mut self) -> Expression {
        let only = if self.alternatives.len() == 1 {
            self.alternatives.pop()
        } else {
            None
        };
        negate(
            only.unwrap_or(Expression::Or(self.alternatives)),
            self.negated,
        )
    }
}

/// What the parser finds where an operand of `and` or `or` begins.
enum Opening {
    /// A whole test or macro name, with its negation.
    Part(Expression),
    /// An opening parenthesis, with the negation of its group.
    Group { negated: bool },
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, groups_max: usize) -> Self {
        Self {
            scanner: Scanner::new(text),
            groups: 0,
            groups_max,
            transformers: 0,
            is_search: false,
        }
    }

    /// Parses a whole condition. The groups around the current one are kept in a vector and not on
    /// the call stack, so that the stack of the thread does not limit the nesting depth.
    ///
    /// A group is a list of alternatives joined by `or`, and each alternative is a list of parts
    /// joined by `and`. `is_alternative` marks a group that follows `or` without a space, as in
    /// `a or(b)`. Such a group is a whole alternative, so `and` may not follow it.
    fn expression(&mut self) -> Result<Expression, ParseError> {
        let mut outer: Vec<Group> = Vec::new();
        let mut group = Group::default();
        'part: loop {
            // Read the next part. An opening parenthesis starts a new group instead.
            let mut part = match self.opening()? {
                Opening::Part(part) => part,
                Opening::Group { negated } => {
                    let is_alternative = false;
                    let inner = self.open(negated, is_alternative)?;
                    outer.push(std::mem::replace(&mut group, inner));
                    continue;
                }
            };

            // Add the part to its group. If the group ends there, it is in turn added as a part to
            // the group around it.
            let mut is_alternative = false;
            loop {
                let and_may_follow = group.push(part, is_alternative);
                let connective = self.connective(and_may_follow);
                if connective != Some(Connective::And) {
                    group.end_alternative();
                }
                if let Some(connective) = connective {
                    // A parenthesis directly after the keyword opens a group here. After a space,
                    // the outer loop reads it.
                    if self.parenthesis_follows()? {
                        let negated = false;
                        let follows_or = connective == Connective::Or;
                        let inner = self.open(negated, follows_or)?;
                        outer.push(std::mem::replace(&mut group, inner));
                    }
                    continue 'part;
                }

                let Some(around) = outer.pop() else {
                    return Ok(group.close());
                };
                if !self.scanner.token(")") {
                    return Err(self.scanner.error("expected a ')' token"));
                }
                self.groups -= 1;
                is_alternative = group.is_alternative;
                part = std::mem::replace(&mut group, around).close();
            }
        }
    }

    fn connective(&mut self, and_may_follow: bool) -> Option<Connective> {
        self.scanner.blank();
        if and_may_follow && self.scanner.token("and") {
            return Some(Connective::And);
        }
        self.scanner.token("or").then_some(Connective::Or)
    }

    /// Reads the space or the opening parenthesis that must follow `and` and `or`, and returns
    /// whether it was a parenthesis.
    fn parenthesis_follows(&mut self) -> Result<bool, ParseError> {
        if self.scanner.blank() {
            return Ok(false);
        }
        if self.scanner.token("(") {
            return Ok(true);
        }
        Err(self
            .scanner
            .error("expected a blank or '(' after 'and', 'or'"))
    }

    /// Parses any number of `not`, and then either one test or the parenthesis that opens a group.
    /// `scanner.blank` skips white space and `scanner.token` skips the given text; both return
    /// whether they have found it.
    fn opening(&mut self) -> Result<Opening, ParseError> {
        let mut negated = false;
        loop {
            self.scanner.blank();
            let start = self.scanner.offset();
            if !self.scanner.token("not") {
                break;
            }
            if self.scanner.token("(") {
                return Ok(Opening::Group { negated: !negated });
            }
            if !self.scanner.blank() {
                // This is not the keyword, but a name that begins with "not".
                self.scanner.rewind(start);
                break;
            }
            negated = !negated;
        }

        if self.scanner.token("(") {
            return Ok(Opening::Group { negated });
        }
        let check = if self.is_search {
            self.search_part()?
        } else {
            self.check()?
        };
        Ok(Opening::Part(negate(check, negated)))
    }

    /// Opens a group after its parenthesis.
    fn open(&mut self, negated: bool, is_alternative: bool) -> Result<Group, ParseError> {
        self.groups += 1;
        if self.groups > self.groups_max {
            let message = format!("exceeded max depth limit of {}", self.groups_max);
            return Err(self.scanner.error(message));
        }
        Ok(Group {
            negated,
            is_alternative,
            ..Group::default()
        })
    }

    /// Parses a test, or the name of a macro.
    fn check(&mut self) -> Result<Expression, ParseError> {
        let offset = self.scanner.offset();
        let left = match self.field()? {
            Some(field) => Some(Operand::Field(field)),
            None => self.transformer()?.map(Operand::Transformer),
        };
        if let Some(left) = left {
            return Ok(Expression::Check(Box::new(Check {
                offset,
                left,
                test: self.operator_and_right_side()?,
            })));
        }

        match self.scanner.identifier() {
            Some(name) => Ok(Expression::Macro(name.to_owned(), offset)),
            None => Err(self
                .scanner
                .error("expected a field, a transformer, a macro or '('")),
        }
    }

    /// Parses one part of a search for alerts: a test such as `proc.name = sh`, or free text that
    /// the alert must contain. A quoted string is free text, and so is a word that is not a known
    /// field and has no operator after it.
    fn search_part(&mut self) -> Result<Expression, ParseError> {
        let offset = self.scanner.offset();
        if let Some(text) = self.scanner.quoted()? {
            return Ok(contains(offset, &text));
        }

        // Try to read the left side of a test. A name that is not a known field may still be text.
        let left = match self.transformer()? {
            Some(transformer) => Some(Operand::Transformer(transformer)),
            None => self
                .field()?
                .or_else(|| self.unknown_field())
                .map(Operand::Field),
        };
        if let Some(left) = left {
            let may_be_text = matches!(&left, Operand::Field(name) if !is_known(&name.name));
            self.scanner.blank();
            let operator_offset = self.scanner.offset();
            match self.operator_and_right_side() {
                // No operator follows, so the word is read again below as text.
                Err(error) if may_be_text && error.offset == operator_offset => {
                    self.scanner.rewind(offset)
                }
                test => {
                    return Ok(Expression::Check(Box::new(Check {
                        offset,
                        left,
                        test: test?,
                    })));
                }
            }
        }

        match self.scanner.bare() {
            Some(word) => Ok(contains(offset, word.as_bytes())),
            None => Err(self
                .scanner
                .error("expected a field, a word, a quoted string or '('")),
        }
    }

    fn unknown_field(&mut self) -> Option<FieldName> {
        let offset = self.scanner.offset();
        Some(FieldName {
            offset,
            name: self.scanner.identifier()?.to_owned(),
            argument: None,
        })
    }

    /// Parses what follows the left side of a test: `exists`, or an operator and its right side.
    fn operator_and_right_side(&mut self) -> Result<Test, ParseError> {
        self.scanner.blank();
        if self.scanner.token("exists") {
            return Ok(Test::Exists);
        }

        // `<`, `<=`, `>` and `>=` order numbers. `text_test` needs to know about white space after
        // the operator, because only then can a modifier such as `anyof` follow.
        for (symbol, operator) in SYMBOLS {
            if self.scanner.token(symbol) {
                let blank_follows = self.scanner.blank();
                return if operator.orders() {
                    self.number_test(operator)
                } else {
                    self.text_test(operator, blank_follows)
                };
            }
        }

        for (word, operator) in LIST_WORDS {
            if self.scanner.token(word) {
                self.scanner.blank();
                return self.list_test(operator);
            }
        }

        // A word such as `contains` is an operator only if white space follows it.
        for (word, operator) in WORDS {
            let start = self.scanner.offset();
            if self.scanner.token(word) {
                let blank_follows = self.scanner.blank();
                if blank_follows {
                    return self.text_test(operator, blank_follows);
                }
                self.scanner.rewind(start);
            }
        }

        Err(self.scanner.error(
            "expected an operator: = != < <= > >= contains startswith endswith glob in exists ...",
        ))
    }

    /// Parses the right side of `<`, `<=`, `>` or `>=`.
    fn number_test(&mut self, operator: Operator) -> Result<Test, ParseError> {
        let right = match self.right_operand()? {
            Some(right) => right,
            None => Right::Literal(self.number()?),
        };
        Ok(Test::Compare {
            operator,
            modifier: None,
            right,
        })
    }

    fn number(&mut self) -> Result<Literal, ParseError> {
        let offset = self.scanner.offset();
        let mut number = self.scanner.number();
        // A search can also order priorities by their names, as in `priority <= warning`.
        if number.is_none() && self.is_search {
            number = self.scanner.bare();
        }

        let number = number.ok_or_else(|| self.scanner.error("expected a number"))?;
        Ok(Literal {
            offset,
            bytes: number.as_bytes().into(),
        })
    }

    fn text_test(&mut self, operator: Operator, blank_before: bool) -> Result<Test, ParseError> {
        if blank_before && let Some(modifier) = self.modifier() {
            let right = self.list()?;
            return Ok(Test::Compare {
                operator,
                modifier: Some(modifier),
                right,
            });
        }
        let right = match self.right_operand()? {
            Some(right) => right,
            None => Right::Literal(self.literal()?),
        };
        Ok(Test::Compare {
            operator,
            modifier: None,
            right,
        })
    }

    fn list_test(&mut self, operator: Operator) -> Result<Test, ParseError> {
        let right = match self.right_operand()? {
            Some(right) => right,
            None => self.list()?,
        };
        Ok(Test::Compare {
            operator,
            modifier: None,
            right,
        })
    }

    /// Parses a modifier such as `anyof`. If no list follows, the word is a value and is not read.
    fn modifier(&mut self) -> Option<Modifier> {
        let start = self.scanner.offset();
        for modifier in Modifier::ALL {
            if self.scanner.token(modifier.name()) && self.scanner.blank() && self.list_follows() {
                return Some(modifier);
            }
            self.scanner.rewind(start);
        }
        None
    }

    fn list_follows(&mut self) -> bool {
        let start = self.scanner.offset();
        let name = self.scanner.identifier();
        self.scanner.rewind(start);
        self.scanner.peek() == Some('(') || name.is_some_and(|name| !matches!(name, "and" | "or"))
    }

    /// Parses values in parentheses. A single identifier without parentheses is a list of one
    /// value.
    fn list(&mut self) -> Result<Right, ParseError> {
        let offset = self.scanner.offset();
        if let Some(name) = self.scanner.identifier() {
            return Ok(Right::List(vec![Literal {
                offset,
                bytes: name.as_bytes().into(),
            }]));
        }
        if !self.scanner.token("(") {
            return Err(self.scanner.error("expected a list: '(' value, ... ')'"));
        }

        self.scanner.blank();
        let mut items = Vec::new();
        if self.scanner.token(")") {
            return Ok(Right::List(items));
        }

        loop {
            self.scanner.blank();
            items.push(self.literal()?);
            self.scanner.blank();
            if self.scanner.token(")") {
                return Ok(Right::List(items));
            }
            if !self.scanner.token(",") {
                return Err(self.scanner.error("expected ',' or ')' in a list"));
            }
        }
    }

    fn literal(&mut self) -> Result<Literal, ParseError> {
        let offset = self.scanner.offset();
        if let Some(bytes) = self.scanner.quoted()? {
            return Ok(Literal {
                offset,
                bytes: bytes.into(),
            });
        }
        match self.scanner.bare() {
            Some(text) => Ok(Literal {
                offset,
                bytes: text.as_bytes().into(),
            }),
            None => Err(self
                .scanner
                .error("expected a value: a quoted string or a bare string")),
        }
    }

    /// Parses `val(field)` or a transformer on the right side.
    fn right_operand(&mut self) -> Result<Option<Right>, ParseError> {
        if !self.scanner.token("val(") {
            return Ok(self.transformer()?.map(Right::Transformer));
        }

        self.scanner.blank();
        let Some(field) = self.field()? else {
            return Err(self.scanner.error("expected a field in 'val'"));
        };
        self.scanner.blank();
        if !self.scanner.token(")") {
            return Err(self.scanner.error("expected a ')' token"));
        }
        if self.scanner.peek() == Some('[') {
            return Err(self
                .scanner
                .error("filter error: transformer 'val' does not support field arguments"));
        }
        Ok(Some(Right::Field(field)))
    }

    fn field(&mut self) -> Result<Option<FieldName>, ParseError> {
        let offset = self.scanner.offset();
        let name = self.scanner.field_name().or_else(|| self.property());
        let Some(name) = name else { return Ok(None) };
        let argument = self.bracketed()?;
        Ok(Some(FieldName {
            offset,
            name: name.to_owned(),
            argument,
        }))
    }

    /// Parses the name of a property of alerts.
    fn property(&mut self) -> Option<&'a str> {
        let offset = self.scanner.offset();
        let name = self
            .scanner
            .identifier()
            .filter(|name| self.is_search && is_property(name));
        if name.is_none() {
            self.scanner.rewind(offset);
        }
        name
    }

    /// Parses the argument in brackets, as in `proc.aname[2]`, if there is one.
    fn bracketed(&mut self) -> Result<Option<String>, ParseError> {
        if !self.scanner.token("[") {
            return Ok(None);
        }
        let argument = match self.scanner.quoted()? {
            Some(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            None => match self.scanner.bare_argument() {
                Some(text) => text.to_owned(),
                None => {
                    return Err(self.scanner.error(
                        "expected a valid field argument: a quoted string or a bare string",
                    ));
                }
            },
        };

        if !self.scanner.token("]") {
            return Err(self.scanner.error("expected a ']' token"));
        }
        Ok(Some(argument))
    }

    /// Parses a call such as `tolower(proc.name)`. Reads nothing if no such call is next.
    fn transformer(&mut self) -> Result<Option<Transformer>, ParseError> {
        let offset = self.scanner.offset();
        let name = self.scanner.identifier();
        let function = Function::ALL
            .into_iter()
            .find(|function| name == Some(function.name()));
        let Some(function) = function.filter(|_| self.scanner.token("(")) else {
            self.scanner.rewind(offset);
            return Ok(None);
        };

        // `self.transformers` is the current depth of nested calls. A selector, as in
        // `getopt(...)[c]`, can follow the arguments.
        self.transformers += 1;
        if self.transformers > TRANSFORMERS_MAX {
            return Err(self
                .scanner
                .error(format!("exceeded max depth limit of {TRANSFORMERS_MAX}")));
        }
        let arguments = self.arguments()?;
        self.transformers -= 1;
        let selector = self.selector(function)?;

        Ok(Some(Transformer {
            offset,
            function,
            arguments,
            selector,
        }))
    }

    fn selector(&mut self, function: Function) -> Result<Option<String>, ParseError> {
        if self.scanner.peek() == Some('[') && function != Function::GetOption {
            let name = function.name();
            return Err(self.scanner.error(format!(
                "filter error: transformer '{name}' does not support field arguments"
            )));
        }
        self.bracketed()
    }

    /// Parses arguments up to the closing parenthesis.
    fn arguments(&mut self) -> Result<Vec<Argument>, ParseError> {
        let mut arguments = Vec::new();
        loop {
            self.scanner.blank();
            let argument = if self.scanner.token("(") {
                Argument::List(self.items()?)
            } else {
                self.item()?
            };
            arguments.push(argument);
            self.scanner.blank();
            if self.scanner.token(")") {
                return Ok(arguments);
            }
            if !self.scanner.token(",") {
                return Err(self
                    .scanner
                    .error("expected ',' or ')' in the arguments of a transformer"));
            }
        }
    }

    /// Parses the items of a list argument up to the closing parenthesis.
    fn items(&mut self) -> Result<Vec<Argument>, ParseError> {
        let mut items = Vec::new();
        self.scanner.blank();
        if self.scanner.token(")") {
            return Ok(items);
        }
        loop {
            self.scanner.blank();
            items.push(self.item()?);
            self.scanner.blank();
            if self.scanner.token(")") {
                return Ok(items);
            }
            if !self.scanner.token(",") {
                return Err(self.scanner.error("expected ',' or ')' in a list argument"));
            }
        }
    }

    fn item(&mut self) -> Result<Argument, ParseError> {
        if let Some(field) = self.field()? {
            return Ok(Argument::Field(field));
        }
        if let Some(transformer) = self.transformer()? {
            return Ok(Argument::Transformer(transformer));
        }
        let offset = self.scanner.offset();
        if let Some(bytes) = self.scanner.quoted()? {
            return Ok(Argument::Literal(Literal {
                offset,
                bytes: bytes.into(),
            }));
        }
        match self.scanner.number_prefix() {
            Some(number) => Ok(Argument::Literal(Literal {
                offset,
                bytes: number.as_bytes().into(),
            })),
            None => Err(self
                .scanner
                .error("expected a field, a transformer, a quoted string or a number")),
        }
    }
}

fn negate(expression: Expression, negated: bool) -> Expression {
    if negated {
        Expression::Not(Box::new(expression))
    } else {
        expression
    }
}

/// Returns whether the text is a valid macro name.
pub fn is_identifier(text: &str) -> bool {
    let mut scanner = Scanner::new(text);
    scanner.identifier().is_some() && scanner.at_end()
}

/// Parses a field or a transformer, for exceptions and outputs. Returns it with its length.
pub fn parse_operand(text: &str) -> Option<(Operand, usize)> {
    let mut parser = Parser::new(text, TRANSFORMERS_MAX);
    let operand = match parser.field().ok()? {
        Some(field) => Operand::Field(field),
        None => Operand::Transformer(parser.transformer().ok()??),
    };
    Some((operand, parser.scanner.offset()))
}

/// Parses an operator with an optional modifier.
pub fn parse_operator(text: &str) -> Option<(Operator, Option<Modifier>)> {
    let mut words = text.split(is_blank).filter(|word| !word.is_empty());
    let word = words.next()?;
    let all = SYMBOLS.iter().chain(&WORDS).chain(&LIST_WORDS);
    let operator = all.into_iter().find(|(symbol, _)| *symbol == word)?.1;

    let modifier = match words.next() {
        None => None,
        Some(name) => Some(
            Modifier::ALL
                .into_iter()
                .find(|modifier| modifier.name() == name)?,
        ),
    };

    let rejects_modifier = operator.takes_list() || operator.orders();
    if words.next().is_some() || (modifier.is_some() && rejects_modifier) {
        return None;
    }
    Some((operator, modifier))
}

/// Returns a test of whether the alert contains a text.
fn contains(offset: usize, text: &[u8]) -> Expression {
    let argument = Some(String::from_utf8_lossy(text).into_owned());
    let left = Operand::Field(FieldName {
        offset,
        name: FieldId::AlertContains.field().name.to_owned(),
        argument,
    });
    Expression::Check(Box::new(Check {
        offset,
        left,
        test: Test::Exists,
    }))
}
