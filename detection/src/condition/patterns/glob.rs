//! Shell patterns with the semantics of `fnmatch` without flags: `*` and `?` also match slashes and
//! leading dots.

use super::Pattern;

/// A compiled pattern.
#[derive(Debug, Clone)]
pub(crate) struct Glob {
    shape: Shape,
    fold_case: bool,
}

/// The form of a pattern. Most patterns are constants with stars, which can be matched faster than
/// general patterns.
#[derive(Debug, Clone)]
enum Shape {
    Exact(Vec<u8>),
    /// Constants separated by stars. `first` and `last` may be empty.
    Pieces {
        first: Vec<u8>,
        middle: Vec<memchr::memmem::Finder<'static>>,
        last: Vec<u8>,
    },
    General(Vec<Token>),
}

/// A character, or a byte that is not part of valid UTF-8. Such a byte has a value above all
/// characters.
type Unit = u32;

/// The unit for an invalid byte is this value plus the byte.
const BYTES: Unit = 0x11_0000;

#[derive(Debug, Clone)]
enum Token {
    Unit(Unit),
    /// `?`
    One,
    /// `*`
    Many,
    Class {
        negated: bool,
        members: Vec<Member>,
    },
}

/// An element of a bracket expression.
#[derive(Debug, Clone)]
enum Member {
    Range(Unit, Unit),
    Named(fn(&char) -> bool),
}

impl Glob {
    pub(crate) fn new(pattern: impl AsRef<[u8]>, fold_case: bool) -> Self {
        let pattern = pattern.as_ref();
        let pattern = if fold_case {
            pattern.to_ascii_lowercase()
        } else {
            pattern.to_owned()
        };
        Self {
            shape: shape(tokens(&pattern), fold_case),
            fold_case,
        }
    }

    /// Returns whether the pattern contains wildcards.
    pub(crate) fn has_wildcards(pattern: &str) -> bool {
        pattern.contains(['*', '?', '['])
    }

    /// Returns the constants between the wildcards, all of which every matching text contains. The
    /// result is empty if case is ignored.
    pub(crate) fn literals(&self) -> Vec<Vec<u8>> {
        match &self.shape {
            Shape::Exact(text) => vec![text.clone()],
            Shape::Pieces {
                first,
                middle,
                last,
            } => {
                let middle = middle.iter().map(|text| text.needle().to_vec());
                std::iter::once(first.clone())
                    .chain(middle)
                    .chain([last.clone()])
                    .collect()
            }
            Shape::General(_) if self.fold_case => Vec::new(),
            Shape::General(tokens) => tokens
                .split(|token| !matches!(token, Token::Unit(_)))
                .filter_map(literal)
                .collect(),
        }
    }

    /// Returns a literal that every matching text contains. It is the prefix of the glob if that is
    /// more than a slash, and otherwise the longest literal part.
    pub(crate) fn pattern(&self) -> Option<Pattern<'_>> {
        match &self.shape {
            Shape::Exact(text) => Some(Pattern::Exact(text)),
            Shape::Pieces { first, .. } if first.len() > 1 => Some(Pattern::Prefix(first)),
            Shape::Pieces { middle, last, .. } => {
                let longest = middle
                    .iter()
                    .map(|text| text.needle())
                    .chain([&last[..]])
                    .max_by_key(|text| text.len());
                longest.filter(|text| !text.is_empty()).map(Pattern::Within)
            }
            Shape::General(_) => None,
        }
    }

    pub(crate) fn is_match(&self, text: &[u8]) -> bool {
        match &self.shape {
            Shape::Exact(bytes) => text == bytes,
            Shape::Pieces {
                first,
                middle,
                last,
            } => {
                // Empty constants are not compared: with AVX-512, `memcmp` is many times slower for
                // the dangling pointer of an empty vector.
                let rest = if first.is_empty() {
                    Some(text)
                } else {
                    text.strip_prefix(&**first)
                };
                let inner = if last.is_empty() {
                    rest
                } else {
                    rest.and_then(|rest| rest.strip_suffix(&**last))
                };
                inner.is_some_and(|inner| in_order(middle, inner))
            }
            Shape::General(tokens) => matches_with_backtracking(tokens, text, self.fold_case),
        }
    }
}

/// Returns whether the texts occur in this order. Taking the first occurrence of each is enough,
/// because it leaves the most room for the following texts.
fn in_order(texts: &[memchr::memmem::Finder<'static>], mut rest: &[u8]) -> bool {
    texts.iter().all(|text| {
        let found = text.find(rest);
        rest = found.map_or(&[], |at| &rest[at + text.needle().len()..]);
        found.is_some()
    })
}

/// Returns the text of tokens without wildcards.
fn literal(tokens: &[Token]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    for token in tokens {
        let Token::Unit(unit) = token else {
            return None;
        };
        match char::from_u32(*unit) {
            Some(character) => {
                text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes())
            }
            None => text.push(u8::try_from(unit - BYTES).ok()?),
        }
    }
    Some(text)
}

/// Chooses the fastest form in which the tokens can be matched.
fn shape(tokens: Vec<Token>, fold_case: bool) -> Shape {
    let pieces: Option<Vec<Vec<u8>>> = tokens
        .split(|token| matches!(token, Token::Many))
        .map(literal)
        .collect();
    match pieces.as_deref() {
        Some([only]) if !fold_case => Shape::Exact(only.clone()),
        Some([first, middle @ .., last]) if !fold_case => {
            let finder = |text: &Vec<u8>| memchr::memmem::Finder::new(text).into_owned();
            Shape::Pieces {
                first: first.clone(),
                middle: middle.iter().map(finder).collect(),
                last: last.clone(),
            }
        }
        Some(_) | None => Shape::General(tokens),
    }
}

/// Returns the first unit of a text and its length.
fn unit(text: &[u8]) -> Option<(Unit, usize)> {
    let first = *text.first()?;
    let length = match first {
        0..0x80 => return Some((first.into(), 1)),
        0xc2..0xe0 => 2,
        0xe0..0xf0 => 3,
        _ => 4,
    };

    let character = text
        .get(..length)
        .and_then(|bytes| std::str::from_utf8(bytes).ok())
        .and_then(|valid| valid.chars().next());
    Some(match character {
        Some(character) => (character.into(), length),
        None => (BYTES + Unit::from(first), 1),
    })
}

fn units(mut text: &[u8]) -> Vec<Unit> {
    let mut units = Vec::new();
    while let Some((unit, length)) = unit(text) {
        units.push(unit);
        text = &text[length..];
    }
    units
}

/// Splits a pattern into characters, wildcards and bracket expressions. A unit is one character, or
/// one byte that is not valid UTF-8.
fn tokens(pattern: &[u8]) -> Vec<Token> {
    let units = units(pattern);
    let mut tokens = Vec::new();
    let mut at = 0;
    while at < units.len() {
        let (token, length) = match char::from_u32(units[at]) {
            Some('*') => (Token::Many, 1),
            Some('?') => (Token::One, 1),
            // A bracket that is never closed is an ordinary character.
            Some('[') => class(&units[at..]).unwrap_or((Token::Unit(units[at]), 1)),
            Some('\\') => match units.get(at + 1) {
                Some(escaped) => (Token::Unit(*escaped), 2),
                // A pattern with a trailing backslash matches nothing.
                None => {
                    let empty_class = Token::Class {
                        negated: false,
                        members: Vec::new(),
                    };
                    (empty_class, 1)
                }
            },
            Some(_) | None => (Token::Unit(units[at]), 1),
        };

        // Consecutive stars are equivalent to one.
        if !matches!((&token, tokens.last()), (Token::Many, Some(Token::Many))) {
            tokens.push(token);
        }
        at += length;
    }
    tokens
}

/// Parses a bracket expression such as `[!a-z]` at the start of `units`, and returns it with its
/// length. Returns `None` if the bracket is not closed and therefore a literal.
fn class(units: &[Unit]) -> Option<(Token, usize)> {
    let is = |at: usize, wanted: char| units.get(at) == Some(&Unit::from(wanted));
    let negated = is(1, '!') || is(1, '^');
    let first = 1 + usize::from(negated);

    let mut members = Vec::new();
    let mut at = first;
    // A closing bracket at the first position is a member.
    while at == first || !is(at, ']') {
        if let Some((member, length)) = named_class(&units[at..]) {
            members.push(member);
            at += length;
            continue;
        }

        let (low, after_low) = unescaped(units, at)?;
        let is_range =
            is(after_low, '-') && units.get(after_low + 1).is_some() && !is(after_low + 1, ']');
        let (high, after) = if is_range {
            unescaped(units, after_low + 1)?
        } else {
            (low, after_low)
        };
        members.push(Member::Range(low, high));
        at = after;
    }

    Some((Token::Class { negated, members }, at + 1))
}

/// Returns the unit at `at`, or the one after it if that is a backslash, and the next position.
fn unescaped(units: &[Unit], at: usize) -> Option<(Unit, usize)> {
    let is_escape = units.get(at) == Some(&Unit::from('\\'));
    let at = at + usize::from(is_escape);
    Some((*units.get(at)?, at + 1))
}

/// Parses a class like `[:alpha:]` inside a bracket expression and returns its length.
fn named_class(units: &[Unit]) -> Option<(Member, usize)> {
    /// Length of the longest class, including brackets and colons.
    const LENGTH_MAX: usize = 10;
    let text: String = units
        .iter()
        .take(LENGTH_MAX)
        .map_while(|unit| char::from_u32(*unit))
        .collect();
    let name = text.strip_prefix("[:")?.split_once(":]")?.0;

    let test: fn(&char) -> bool = match name {
        "alpha" => char::is_ascii_alphabetic,
        "digit" => char::is_ascii_digit,
        "alnum" => char::is_ascii_alphanumeric,
        "upper" => char::is_ascii_uppercase,
        "lower" => char::is_ascii_lowercase,
        "punct" => char::is_ascii_punctuation,
        "graph" => char::is_ascii_graphic,
        "cntrl" => char::is_ascii_control,
        "xdigit" => char::is_ascii_hexdigit,
        "space" => |c| c.is_ascii_whitespace() || *c == '\u{b}',
        "blank" => |c| matches!(c, ' ' | '\t'),
        "print" => |c| c.is_ascii_graphic() || *c == ' ',
        _ => return None,
    };
    Some((Member::Named(test), name.len() + "[::]".len()))
}

/// Returns whether the text matches the tokens. After a mismatch, the most recent star consumes one
/// more character and matching resumes. Earlier stars never need to be retried. `Token::Many` is a
/// star, and every other token matches one unit: a character, or a byte that is not valid UTF-8.
fn matches_with_backtracking(tokens: &[Token], text: &[u8], fold_case: bool) -> bool {
    // `next` returns the unit at a position of the text, and its length in bytes.
    let next = |at: usize| unit(&text[at..]);
    let fold = |unit: Unit| match char::from_u32(unit) {
        Some(character) if fold_case => character.to_ascii_lowercase().into(),
        Some(_) | None => unit,
    };

    let mut token = 0;
    let mut at = 0;
    // The index of the token after the last star, and the position in the text where it was tried.
    let mut retry = None;
    loop {
        match (tokens.get(token), next(at)) {
            (None, None) => return true,
            (Some(Token::Many), _) => {
                retry = Some((token + 1, at));
                token += 1;
            }
            (Some(single), Some((unit, length))) if matches_one(single, fold(unit)) => {
                token += 1;
                at += length;
            }
            _ => {
                let Some((after_star, tried_at)) = retry else {
                    return false;
                };
                let Some((_, length)) = next(tried_at) else {
                    return false;
                };
                token = after_star;
                at = tried_at + length;
                retry = Some((token, at));
            }
        }
    }
}

fn matches_one(token: &Token, unit: Unit) -> bool {
    match token {
        Token::Unit(expected) => *expected == unit,
        Token::One => true,
        Token::Many => false,
        Token::Class { negated, members } => {
            let is_member = members.iter().any(|member| match member {
                Member::Range(low, high) => (*low..=*high).contains(&unit),
                Member::Named(test) => char::from_u32(unit).as_ref().is_some_and(test),
            });
            is_member != *negated
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_fnmatch() {
        let fold_case = false;

        // The expected results are those of `fnmatch` without flags, so `*` also matches `/`. An
        // unclosed `[` is an ordinary character, a `]` directly after `[` is a member of the class,
        // and a pattern that ends in a backslash matches nothing.
        for (pattern, text, expected) in [
            ("/etc/*", "/etc/a/b", true),
            ("*.log", ".log", true),
            ("*/bin/*", "/usr/bin/x", true),
            ("/p?/q?", "/p\u{fffd}/q1", true),
            ("a[bc]d", "acd", true),
            ("a[!bc]d", "acd", false),
            ("a[b-d]e", "ace", true),
            ("a[]]b", "a]b", true),
            ("a[b", "a[b", true),
            ("a\\*b", "a*b", true),
            ("a\\*b", "axb", false),
            ("a*b*c", "a1b2b3c", true),
            ("a*b*c", "a1b2b3", false),
            ("", "", true),
            ("*", "", true),
            ("?", "", false),
            ("/proc/*/environ", "/proc/self/environ", true),
            ("/proc/*/environ", "/proc/environ", false),
            ("*a*a", "a", false),
            ("a*b*b*c", "abxbc", true),
            ("[[:digit:]x-]*", "7a", true),
            ("[[:digit:]x-]*", "-a", true),
            ("[![:digit:]]*", "7a", false),
            ("[a\\]b]", "]", true),
            ("a\\", "a\\", false),
            ("ä*?ü", "äxü", true),
            ("ä*?ü", "äü", false),
        ] {
            assert_eq!(
                Glob::new(pattern, fold_case).is_match(text.as_bytes()),
                expected,
                "{pattern} {text}"
            );
        }

        // A byte that is not valid UTF-8 is one character, and differs from the replacement
        // character.
        assert!(Glob::new(b"/p\xff*q?", fold_case).is_match(b"/p\xff/q\xfe"));
        assert!(!Glob::new(b"/p\xff*", fold_case).is_match("/p\u{fffd}".as_bytes()));

        // With `fold_case`, the case of letters is ignored.
        let fold_case = true;
        assert!(Glob::new("MY*", fold_case).is_match(b"myexe"));
        assert!(Glob::new("my*[x]E", fold_case).is_match(b"MYEXE"));
    }
}
