//! The condition scanner. Tokens are context-sensitive, so the parser requests the token it
//! expects.

use tiercel_alert::split_at_boundary;

use super::ast::Offset;
use crate::condition::ParseError;

/// A cursor over a condition's source text.
#[derive(Debug, Clone)]
pub(crate) struct Scanner<'a> {
    text: &'a str,
    offset: Offset,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, offset: 0 }
    }

    pub(crate) fn offset(&self) -> Offset {
        self.offset
    }

    pub(crate) fn rewind(&mut self, to: Offset) {
        self.offset = to;
    }

    pub(crate) fn at_end(&self) -> bool {
        self.offset == self.text.len()
    }

    pub(crate) fn error(&self, message: impl Into<String>) -> ParseError {
        ParseError {
            offset: self.offset,
            message: message.into(),
        }
    }

    fn rest(&self) -> &'a str {
        split_at_boundary(self.text, self.offset).1
    }

    /// Returns whether any whitespace was skipped.
    pub(crate) fn skip_whitespace(&mut self) -> bool {
        self.take_while(is_whitespace).is_some()
    }

    /// Consumes `token` if it is next in the input.
    pub(crate) fn eat(&mut self, token: &str) -> bool {
        let found = self.rest().starts_with(token);
        if found {
            self.offset += token.len();
        }
        found
    }

    /// Returns the next character without consuming it.
    pub(crate) fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    /// Consumes an identifier, such as a macro name.
    pub(crate) fn identifier(&mut self) -> Option<&'a str> {
        let length = identifier_length(self.rest())?;
        Some(self.advance(length))
    }

    /// Consumes a field name: at least two parts separated by dots.
    pub(crate) fn field_name(&mut self) -> Option<&'a str> {
        let rest = self.rest();
        let mut length = identifier_length(rest)?;
        let mut dots = 0;
        // After the first dot, parts may start with a digit or an underscore.
        while let Some(part) = rest
            .get(length..)?
            .strip_prefix('.')
            .map(part_length)
            .filter(|part| *part > 0)
        {
            length += 1 + part;
            dots += 1;
        }
        (dots > 0).then(|| self.advance(length))
    }

    /// Consumes a number followed by whitespace, a closing parenthesis or the end of input.
    pub(crate) fn number(&mut self) -> Option<&'a str> {
        let length = number_length(self.rest())?;
        let next = self.rest().get(length..)?.chars().next();
        next.is_none_or(|next| is_whitespace(next) || next == ')')
            .then(|| self.advance(length))
    }

    /// Consumes a number regardless of what follows it.
    pub(crate) fn number_prefix(&mut self) -> Option<&'a str> {
        let length = number_length(self.rest())?;
        Some(self.advance(length))
    }

    /// Consumes a quoted string and returns its unescaped value. Returns `None` if the next
    /// character isn't a quote.
    pub(crate) fn quoted(&mut self) -> Result<Option<Vec<u8>>, ParseError> {
        let mut characters = self.rest().chars();
        let Some(quote) = characters
            .next()
            .filter(|quote| matches!(quote, '"' | '\''))
        else {
            return Ok(None);
        };

        // As in Falco, a quote after a backslash never ends the string, even after `\\`.
        let rest = characters.as_str();
        let inner = rest
            .match_indices(quote)
            .filter_map(|(at, _)| rest.get(..at))
            .find(|inner| !inner.ends_with('\\'));
        let Some(inner) = inner else {
            return Err(self.error(format!("expected a closing {quote}")));
        };

        let bytes = unescape(inner, quote).map_err(|message| self.error(message))?;
        self.advance(inner.len() + 2);
        Ok(Some(bytes))
    }

    /// Consumes an unquoted string.
    pub(crate) fn bare(&mut self) -> Option<&'a str> {
        self.take_while(|c| !is_whitespace(c) && !matches!(c, '(' | ')' | ',' | '=' | '"' | '\''))
    }

    /// Consumes an unquoted field argument.
    pub(crate) fn bare_argument(&mut self) -> Option<&'a str> {
        self.take_while(|c| !is_whitespace(c) && !matches!(c, '[' | ']' | '"' | '\''))
    }

    fn take_while(&mut self, predicate: impl Fn(char) -> bool) -> Option<&'a str> {
        let rest = self.rest();
        let length = rest.find(|c| !predicate(c)).unwrap_or(rest.len());
        (length > 0).then(|| self.advance(length))
    }

    fn advance(&mut self, length: usize) -> &'a str {
        let taken = tiercel_alert::truncate(self.rest(), length);
        self.offset += taken.len();
        taken
    }
}

pub(crate) fn is_whitespace(c: char) -> bool {
    matches!(c, ' ' | '\u{8}' | '\t' | '\n' | '\r')
}

fn identifier_length(text: &str) -> Option<usize> {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        .then(|| part_length(text))
}

fn part_length(text: &str) -> usize {
    text.find(|c: char| !(c.is_ascii_alphanumeric() || c == '_'))
        .unwrap_or(text.len())
}

/// Returns the length of the number at the start of `text`: hexadecimal, or decimal with an
/// optional sign, fraction and exponent.
fn number_length(text: &str) -> Option<usize> {
    if let Some(digits) = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        let length = digits
            .find(|c: char| !c.is_ascii_alphanumeric())
            .unwrap_or(digits.len());
        return (length > 0).then_some(length + 2);
    }

    let mut rest = strip_digits(text.strip_prefix(['+', '-']).unwrap_or(text))?;
    if let Some(fraction) = rest.strip_prefix('.') {
        rest = strip_digits(fraction).unwrap_or(fraction);
    }

    // An exponent starts with two characters: the `e` and a mandatory sign.
    let after_exponent = rest
        .strip_prefix(['e', 'E'])
        .and_then(|exponent| strip_digits(exponent.strip_prefix(['+', '-'])?));
    Some(text.len() - after_exponent.unwrap_or(rest).len())
}

/// Strips the leading digits. Returns `None` if there aren't any.
fn strip_digits(text: &str) -> Option<&str> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    (rest.len() < text.len()).then_some(rest)
}

/// Decodes the escape sequences in a quoted string.
fn unescape(text: &str, quote: char) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(next) = characters.next() {
        if next != '\\' {
            bytes.extend_from_slice(next.encode_utf8(&mut [0; 4]).as_bytes());
            continue;
        }
        bytes.push(match characters.next() {
            Some('b') => 0x8,
            Some('f') => 0xc,
            Some('n') => b'\n',
            Some('r') => b'\r',
            Some('t') => b'\t',
            Some('\\') | Some(' ') => b'\\',
            Some('/') => b'/',
            Some(escaped) if escaped == quote => u8::try_from(escaped).unwrap_or(b'?'),
            Some('x') => parse_hex_byte(&mut characters)?,
            Some(other) => return Err(format!("invalid escape sequence '\\{other}' in string")),
            None => return Err("invalid escape sequence at the end of a string".to_owned()),
        });
    }
    Ok(bytes)
}

fn parse_hex_byte(characters: &mut std::str::Chars<'_>) -> Result<u8, String> {
    let mut digit = || characters.next().and_then(|c| c.to_digit(16));
    match (digit(), digit()) {
        (Some(high), Some(low)) => {
            Ok(u8::try_from(high * 16 + low).expect("two hex digits should fit in a byte"))
        }
        _ => Err("invalid escape sequence: '\\x' must be followed by two hex digits".to_owned()),
    }
}
