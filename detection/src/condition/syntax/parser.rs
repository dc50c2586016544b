//! The condition parser.

use super::ast::{
    Argument, Check, Expression, FieldName, Function, Literal, Modifier, Operand, Operator, Right,
    Test, Transformer,
};
use super::scanner::{Scanner, is_whitespace};
use crate::condition::ParseError;
use crate::field::FieldId;
use crate::field::properties::{is_known, is_property};

/// Symbolic operators, longest first because the first match wins.
const SYMBOL_OPERATORS: [(&str, Operator); 7] = [
    ("<=", Operator::LessEqual),
    (">=", Operator::GreaterEqual),
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
    ("=", Operator::Equal),
];

/// Operators that must be followed by a space.
const WORD_OPERATORS: [(&str, Operator); 10] = [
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

/// Operators that take a list. The space before the list is optional.
const LIST_OPERATORS: [(&str, Operator); 3] = [
    ("intersects", Operator::Intersects),
    ("in", Operator::In),
    ("pmatch", Operator::PathMatch),
];

/// Maximum nesting depth of transformers, as in Falco. The limit is low because transformers are
/// parsed, compiled and evaluated recursively.
const TRANSFORMER_DEPTH_MAX: usize = 100;

/// Parses a condition. `depth_max` is the maximum nesting depth of parentheses.
pub fn parse(text: &str, depth_max: usize) -> Result<Expression, ParseError> {
    parse_all(text, Parser::new(text, depth_max))
}

/// Parses a search query.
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
            last_token(tiercel_alert::truncate(text, parser.scanner.offset()))
        )));
    }
    Ok(expression)
}

/// Returns the last word or symbol in `text`.
fn last_token(text: &str) -> &str {
    let is_separator = |c: char| c.is_whitespace() || "=<>!(),".contains(c);
    let text = text.trim_end();
    let word = text
        .rsplit(is_separator)
        .next()
        .filter(|word| !word.is_empty());
    word.or_else(|| text.rmatches(is_separator).next())
        .unwrap_or_default()
}

struct Parser<'a> {
    scanner: Scanner<'a>,
    group_depth: usize,
    group_depth_max: usize,
    transformer_depth: usize,
    /// Whether this is a search query, which allows alert properties and free text but not macros.
    is_search: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Connective {
    And,
    Or,
}

/// A parenthesized group that is being parsed, or the whole condition. A group is a list of
/// *alternatives* joined by `or`, and each alternative is a list of *parts* joined by `and`.
#[derive(Default)]
struct Group {
    /// Completed alternatives.
    alternatives: Vec<Expression>,
    /// Parts of the current alternative.
    parts: Vec<Expression>,
    /// Whether the whole group is negated.
    negated: bool,
    /// Whether the group follows `or` without a space, as in `or(...)`. Such a group is a complete
    /// alternative of its parent, so it can't be followed by `and`.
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

/// The start of an `and` or `or` operand.
enum OperandStart {
    /// A complete check or macro name, possibly negated.
    Part(Expression),
    /// An opening parenthesis.
    Group { negated: bool },
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, group_depth_max: usize) -> Self {
        Self {
            scanner: Scanner::new(text),
            group_depth: 0,
            group_depth_max,
            transformer_depth: 0,
            is_search: false,
        }
    }

    /// Parses an entire condition. Uses an explicit stack of enclosing groups, so nesting depth
    /// isn't limited by the thread's stack size.
    fn expression(&mut self) -> Result<Expression, ParseError> {
        let mut outer: Vec<Group> = Vec::new();
        let mut group = Group::default();
        'part: loop {
            // Read the next part. An opening parenthesis starts a new group instead.
            let mut part = match self.operand_start()? {
                OperandStart::Part(part) => part,
                OperandStart::Group { negated } => {
                    let is_alternative = false;
                    let inner = self.open_group(negated, is_alternative)?;
                    outer.push(std::mem::replace(&mut group, inner));
                    continue;
                }
            };

            // Add the part to its group. If that ends the group, add the group to its parent, and
            // so on.
            let mut is_alternative = false;
            loop {
                let and_may_follow = group.push(part, is_alternative);
                let connective = self.connective(and_may_follow);
                if connective != Some(Connective::And) {
                    group.end_alternative();
                }
                if let Some(connective) = connective {
                    // A parenthesis directly after the keyword, as in `or(`, opens a group here. If
                    // whitespace comes first, the outer loop handles the parenthesis.
                    if self.parenthesis_follows()? {
                        let negated = false;
                        let follows_or = connective == Connective::Or;
                        let inner = self.open_group(negated, follows_or)?;
                        outer.push(std::mem::replace(&mut group, inner));
                    }
                    continue 'part;
                }

                let Some(parent) = outer.pop() else {
                    return Ok(group.close());
                };
                if !self.scanner.eat(")") {
                    return Err(self.scanner.error("expected a ')' token"));
                }
                self.group_depth -= 1;
                is_alternative = group.is_alternative;
                part = std::mem::replace(&mut group, parent).close();
            }
        }
    }

    fn connective(&mut self, and_may_follow: bool) -> Option<Connective> {
        self.scanner.skip_whitespace();
        if and_may_follow && self.scanner.eat("and") {
            return Some(Connective::And);
        }
        self.scanner.eat("or").then_some(Connective::Or)
    }

    /// Reads the space or the opening parenthesis that must follow `and` and `or`, and returns
    /// whether it was a parenthesis.
    fn parenthesis_follows(&mut self) -> Result<bool, ParseError> {
        if self.scanner.skip_whitespace() {
            return Ok(false);
        }
        if self.scanner.eat("(") {
            return Ok(true);
        }
        Err(self
            .scanner
            .error("expected whitespace or '(' after 'and' or 'or'"))
    }

    /// Parses any leading `not` keywords, followed by a check, a macro name or an opening
    /// parenthesis.
    fn operand_start(&mut self) -> Result<OperandStart, ParseError> {
        let mut negated = false;
        loop {
            self.scanner.skip_whitespace();
            let start = self.scanner.offset();
            if !self.scanner.eat("not") {
                break;
            }
            if self.scanner.eat("(") {
                return Ok(OperandStart::Group { negated: !negated });
            }
            if !self.scanner.skip_whitespace() {
                // This is an identifier that starts with "not", rather than the keyword.
                self.scanner.rewind(start);
                break;
            }
            negated = !negated;
        }

        if self.scanner.eat("(") {
            return Ok(OperandStart::Group { negated });
        }
        let check = if self.is_search {
            self.search_term()?
        } else {
            self.check()?
        };
        Ok(OperandStart::Part(negate(check, negated)))
    }

    /// Opens a group whose parenthesis was just consumed.
    fn open_group(&mut self, negated: bool, is_alternative: bool) -> Result<Group, ParseError> {
        self.group_depth += 1;
        if self.group_depth > self.group_depth_max {
            let message = format!("exceeded max depth limit of {}", self.group_depth_max);
            return Err(self.scanner.error(message));
        }
        Ok(Group {
            negated,
            is_alternative,
            ..Group::default()
        })
    }

    /// Parses a check, such as `proc.name = sh`, or a macro name.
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

    /// Parses a search term: either a check such as `proc.name = sh`, or free text that the alert
    /// must contain. Quoted strings are free text. So is any word that is neither a known field nor
    /// followed by an operator.
    fn search_term(&mut self) -> Result<Expression, ParseError> {
        let offset = self.scanner.offset();
        if let Some(text) = self.scanner.quoted()? {
            return Ok(free_text_check(offset, &text));
        }

        // Try to parse a check first. An unknown field name may turn out to be free text.
        let left = match self.transformer()? {
            Some(transformer) => Some(Operand::Transformer(transformer)),
            None => self
                .field()?
                .or_else(|| self.unknown_field())
                .map(Operand::Field),
        };
        if let Some(left) = left {
            let may_be_text = matches!(&left, Operand::Field(name) if !is_known(&name.name));
            self.scanner.skip_whitespace();
            let operator_offset = self.scanner.offset();
            match self.operator_and_right_side() {
                // There is no operator, so reparse the word as free text.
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
            Some(word) => Ok(free_text_check(offset, word.as_bytes())),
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

    /// Parses the rest of a check: `exists`, or an operator and its right-hand side.
    fn operator_and_right_side(&mut self) -> Result<Test, ParseError> {
        self.scanner.skip_whitespace();
        if self.scanner.eat("exists") {
            return Ok(Test::Exists);
        }

        // A modifier such as `anyof` is only recognized if whitespace follows the operator.
        for (symbol, operator) in SYMBOL_OPERATORS {
            if self.scanner.eat(symbol) {
                let has_whitespace = self.scanner.skip_whitespace();
                return if operator.is_ordering() {
                    self.number_test(operator)
                } else {
                    self.text_test(operator, has_whitespace)
                };
            }
        }

        for (word, operator) in LIST_OPERATORS {
            if self.scanner.eat(word) {
                self.scanner.skip_whitespace();
                return self.list_test(operator);
            }
        }

        // A word such as `contains` is only an operator if whitespace follows it.
        for (word, operator) in WORD_OPERATORS {
            let start = self.scanner.offset();
            if self.scanner.eat(word) {
                let has_whitespace = self.scanner.skip_whitespace();
                if has_whitespace {
                    return self.text_test(operator, has_whitespace);
                }
                self.scanner.rewind(start);
            }
        }

        Err(self.scanner.error(
            "expected an operator: = != < <= > >= contains startswith endswith glob in exists ...",
        ))
    }

    /// Parses the right-hand side of `<`, `<=`, `>` or `>=`.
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
        // Searches can also compare priorities by name, as in `priority <= warning`.
        if number.is_none() && self.is_search {
            number = self.scanner.bare();
        }

        let number = number.ok_or_else(|| self.scanner.error("expected a number"))?;
        Ok(Literal {
            offset,
            bytes: number.as_bytes().into(),
        })
    }

    fn text_test(
        &mut self,
        operator: Operator,
        after_whitespace: bool,
    ) -> Result<Test, ParseError> {
        if after_whitespace && let Some(modifier) = self.modifier() {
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

    /// Parses a modifier such as `anyof`. If no list follows, the word is a value and isn't
    /// consumed.
    fn modifier(&mut self) -> Option<Modifier> {
        let start = self.scanner.offset();
        for modifier in Modifier::ALL {
            if self.scanner.eat(modifier.name())
                && self.scanner.skip_whitespace()
                && self.list_follows()
            {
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

    /// Parses a parenthesized list. A bare identifier is treated as a single-item list.
    fn list(&mut self) -> Result<Right, ParseError> {
        let offset = self.scanner.offset();
        if let Some(name) = self.scanner.identifier() {
            return Ok(Right::List(vec![Literal {
                offset,
                bytes: name.as_bytes().into(),
            }]));
        }
        if !self.scanner.eat("(") {
            return Err(self.scanner.error("expected a list: '(' value, ... ')'"));
        }

        self.scanner.skip_whitespace();
        let mut items = Vec::new();
        if self.scanner.eat(")") {
            return Ok(Right::List(items));
        }

        loop {
            self.scanner.skip_whitespace();
            items.push(self.literal()?);
            self.scanner.skip_whitespace();
            if self.scanner.eat(")") {
                return Ok(Right::List(items));
            }
            if !self.scanner.eat(",") {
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

    /// Parses `val(field)` or a transformer on the right-hand side.
    fn right_operand(&mut self) -> Result<Option<Right>, ParseError> {
        if !self.scanner.eat("val(") {
            return Ok(self.transformer()?.map(Right::Transformer));
        }

        self.scanner.skip_whitespace();
        let Some(field) = self.field()? else {
            return Err(self.scanner.error("expected a field in 'val'"));
        };
        self.scanner.skip_whitespace();
        if !self.scanner.eat(")") {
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

    /// Parses an alert property name.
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
        if !self.scanner.eat("[") {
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

        if !self.scanner.eat("]") {
            return Err(self.scanner.error("expected a ']' token"));
        }
        Ok(Some(argument))
    }

    /// Parses a call such as `tolower(proc.name)`. Consumes nothing if there isn't one.
    fn transformer(&mut self) -> Result<Option<Transformer>, ParseError> {
        let offset = self.scanner.offset();
        let name = self.scanner.identifier();
        let function = Function::ALL
            .into_iter()
            .find(|function| name == Some(function.name()));
        let Some(function) = function.filter(|_| self.scanner.eat("(")) else {
            self.scanner.rewind(offset);
            return Ok(None);
        };

        self.transformer_depth += 1;
        if self.transformer_depth > TRANSFORMER_DEPTH_MAX {
            return Err(self.scanner.error(format!(
                "exceeded max depth limit of {TRANSFORMER_DEPTH_MAX}"
            )));
        }
        let arguments = self.arguments()?;
        self.transformer_depth -= 1;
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
            self.scanner.skip_whitespace();
            let argument = if self.scanner.eat("(") {
                Argument::List(self.items()?)
            } else {
                self.item()?
            };
            arguments.push(argument);
            self.scanner.skip_whitespace();
            if self.scanner.eat(")") {
                return Ok(arguments);
            }
            if !self.scanner.eat(",") {
                return Err(self
                    .scanner
                    .error("expected ',' or ')' in transformer arguments"));
            }
        }
    }

    /// Parses the items of a list argument up to the closing parenthesis.
    fn items(&mut self) -> Result<Vec<Argument>, ParseError> {
        let mut items = Vec::new();
        self.scanner.skip_whitespace();
        if self.scanner.eat(")") {
            return Ok(items);
        }
        loop {
            self.scanner.skip_whitespace();
            items.push(self.item()?);
            self.scanner.skip_whitespace();
            if self.scanner.eat(")") {
                return Ok(items);
            }
            if !self.scanner.eat(",") {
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

/// Parses the field or transformer at the start of `text`, which comes from a rule's exceptions or
/// output. Also returns the number of bytes consumed.
pub fn parse_operand(text: &str) -> Option<(Operand, usize)> {
    let mut parser = Parser::new(text, TRANSFORMER_DEPTH_MAX);
    let operand = match parser.field().ok()? {
        Some(field) => Operand::Field(field),
        None => Operand::Transformer(parser.transformer().ok()??),
    };
    Some((operand, parser.scanner.offset()))
}

/// Parses an operator with an optional modifier.
pub fn parse_operator(text: &str) -> Option<(Operator, Option<Modifier>)> {
    let mut words = text.split(is_whitespace).filter(|word| !word.is_empty());
    let word = words.next()?;
    let all = SYMBOL_OPERATORS
        .iter()
        .chain(&WORD_OPERATORS)
        .chain(&LIST_OPERATORS);
    let operator = all.into_iter().find(|(symbol, _)| *symbol == word)?.1;

    let modifier = match words.next() {
        None => None,
        Some(name) => Some(
            Modifier::ALL
                .into_iter()
                .find(|modifier| modifier.name() == name)?,
        ),
    };

    let rejects_modifier = operator.takes_list() || operator.is_ordering();
    if words.next().is_some() || (modifier.is_some() && rejects_modifier) {
        return None;
    }
    Some((operator, modifier))
}

/// Builds a check that matches if the alert contains `text`.
fn free_text_check(offset: usize, text: &[u8]) -> Expression {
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
