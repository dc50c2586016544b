//! Shell patterns with the semantics of `fnmatch` without flags: `*` and `?` also match slashes and
//! leading dots.

use super::Pattern;

/// A compiled pattern.
#[derive(Debug, Clone)]
pub(crate) struct Glob {
    strategy: Strategy,
    fold_case: bool,
}

/// How a pattern is matched. Most patterns consist only of literals and stars, and have a fast
/// path.
#[derive(Debug, Clone)]
enum Strategy {
    Exact(Vec<u8>),
    /// Literals separated by stars. `first` and `last` may be empty.
    Literals {
        first: Vec<u8>,
        middle: Vec<memchr::memmem::Finder<'static>>,
        last: Vec<u8>,
    },
    General(Vec<Token>),
}

/// A code point or an invalid UTF-8 byte. Invalid bytes are mapped above the Unicode range.
type Unit = u32;

/// Added to an invalid byte to get its [`Unit`].
const INVALID_BYTE_BASE: Unit = 0x11_0000;

#[derive(Debug, Clone)]
enum Token {
    Unit(Unit),
    /// `?`
    AnyChar,
    /// `*`
    Star,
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
            strategy: choose_strategy(tokenize(&pattern), fold_case),
            fold_case,
        }
    }

    /// Returns whether the pattern contains wildcards.
    pub(crate) fn has_wildcards(pattern: &str) -> bool {
        pattern.contains(['*', '?', '['])
    }

    /// Returns the literals between wildcards. Every matching string contains all of them. Empty
    /// for case-insensitive globs.
    pub(crate) fn literals(&self) -> Vec<Vec<u8>> {
        match &self.strategy {
            Strategy::Exact(text) => vec![text.clone()],
            Strategy::Literals {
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
            Strategy::General(_) if self.fold_case => Vec::new(),
            Strategy::General(tokens) => tokens
                .split(|token| !matches!(token, Token::Unit(_)))
                .filter_map(literal)
                .collect(),
        }
    }

    /// Returns a literal that every matching string contains: the prefix if it is longer than one
    /// byte, or else the longest of the other literals. Returns `None` if there is no such literal
    /// or the glob uses [`Strategy::General`].
    pub(crate) fn pattern(&self) -> Option<Pattern<'_>> {
        match &self.strategy {
            Strategy::Exact(text) => Some(Pattern::Exact(text)),
            Strategy::Literals { first, .. } if first.len() > 1 => Some(Pattern::Prefix(first)),
            Strategy::Literals { middle, last, .. } => {
                let longest = middle
                    .iter()
                    .map(|text| text.needle())
                    .chain([&last[..]])
                    .max_by_key(|text| text.len());
                longest
                    .filter(|text| !text.is_empty())
                    .map(Pattern::Substring)
            }
            Strategy::General(_) => None,
        }
    }

    pub(crate) fn is_match(&self, text: &[u8]) -> bool {
        match &self.strategy {
            Strategy::Exact(bytes) => text == bytes,
            Strategy::Literals {
                first,
                middle,
                last,
            } => {
                // Skip empty literals: with AVX-512, `memcmp` is many times slower on an empty
                // vector's dangling pointer.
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
                inner.is_some_and(|inner| contains_in_order(middle, inner))
            }
            Strategy::General(tokens) => matches_with_backtracking(tokens, text, self.fold_case),
        }
    }
}

/// Returns whether the needles occur in order. Taking the first occurrence of each is enough,
/// because it leaves the most room for the rest.
fn contains_in_order(finders: &[memchr::memmem::Finder<'static>], mut rest: &[u8]) -> bool {
    finders.iter().all(|finder| {
        let found = finder.find(rest);
        rest = found.map_or(&[], |at| &rest[at + finder.needle().len()..]);
        found.is_some()
    })
}

/// Returns the bytes that `tokens` match, or `None` if there are wildcards.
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
            None => text.push(u8::try_from(unit - INVALID_BYTE_BASE).ok()?),
        }
    }
    Some(text)
}

/// Chooses the fastest way to match `tokens`.
fn choose_strategy(tokens: Vec<Token>, fold_case: bool) -> Strategy {
    let literals: Option<Vec<Vec<u8>>> = tokens
        .split(|token| matches!(token, Token::Star))
        .map(literal)
        .collect();
    match literals.as_deref() {
        Some([only]) if !fold_case => Strategy::Exact(only.clone()),
        Some([first, middle @ .., last]) if !fold_case => {
            let finder = |text: &Vec<u8>| memchr::memmem::Finder::new(text).into_owned();
            Strategy::Literals {
                first: first.clone(),
                middle: middle.iter().map(finder).collect(),
                last: last.clone(),
            }
        }
        Some(_) | None => Strategy::General(tokens),
    }
}

/// Decodes the first unit in `text` and returns it with its length in bytes.
fn decode_unit(text: &[u8]) -> Option<(Unit, usize)> {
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
        None => (INVALID_BYTE_BASE + Unit::from(first), 1),
    })
}

fn units(mut text: &[u8]) -> Vec<Unit> {
    let mut units = Vec::new();
    while let Some((unit, length)) = decode_unit(text) {
        units.push(unit);
        text = &text[length..];
    }
    units
}

/// Splits a pattern into characters, wildcards and bracket expressions.
fn tokenize(pattern: &[u8]) -> Vec<Token> {
    let units = units(pattern);
    let mut visited = vec![false; units.len()];
    let mut tokens = Vec::new();
    let mut at = 0;
    while at < units.len() {
        let (token, length) = match char::from_u32(units[at]) {
            Some('*') => (Token::Star, 1),
            Some('?') => (Token::AnyChar, 1),
            // An unclosed bracket is a literal.
            Some('[') => {
                parse_class(&units[at..], &mut visited[at..]).unwrap_or((Token::Unit(units[at]), 1))
            }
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
        if !matches!((&token, tokens.last()), (Token::Star, Some(Token::Star))) {
            tokens.push(token);
        }
        at += length;
    }
    tokens
}

/// Parses a bracket expression such as `[!a-z]` at the start of `units`, and returns it with its
/// length. Returns `None` if the bracket is not closed and therefore a literal.
///
/// `visited` marks where earlier calls parsed a member. Reaching such a position means following an
/// unclosed bracket again, which would take quadratic time on `[[[[`.
fn parse_class(units: &[Unit], visited: &mut [bool]) -> Option<(Token, usize)> {
    let is_char_at = |at: usize, expected: char| units.get(at) == Some(&Unit::from(expected));
    let negated = is_char_at(1, '!') || is_char_at(1, '^');
    let first = 1 + usize::from(negated);

    let mut members = Vec::new();
    let mut at = first;
    // A leading `]` is a literal.
    while at == first || !is_char_at(at, ']') {
        if std::mem::replace(visited.get_mut(at)?, true) {
            return None;
        }
        if let Some((member, length)) = parse_named_class(&units[at..]) {
            members.push(member);
            at += length;
            continue;
        }

        let (low, after_low) = unescaped(units, at)?;
        let is_range = is_char_at(after_low, '-')
            && units.get(after_low + 1).is_some()
            && !is_char_at(after_low + 1, ']');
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

/// Returns the unit at `at`, skipping an escaping backslash, along with the next position.
fn unescaped(units: &[Unit], at: usize) -> Option<(Unit, usize)> {
    let is_escape = units.get(at) == Some(&Unit::from('\\'));
    let at = at + usize::from(is_escape);
    Some((*units.get(at)?, at + 1))
}

/// Parses a class like `[:alpha:]` inside a bracket expression, and returns it with its length.
fn parse_named_class(units: &[Unit]) -> Option<(Member, usize)> {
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

/// Returns whether `text` matches `tokens`. After a mismatch, the most recent star consumes one
/// more character and matching resumes. Earlier stars never need to be retried.
fn matches_with_backtracking(tokens: &[Token], text: &[u8], fold_case: bool) -> bool {
    let unit_at = |at: usize| decode_unit(&text[at..]);
    let fold = |unit: Unit| match char::from_u32(unit) {
        Some(character) if fold_case => character.to_ascii_lowercase().into(),
        Some(_) | None => unit,
    };

    let mut token_index = 0;
    let mut at = 0;
    // The index of the token after the most recent star, and the text position where that token was
    // last tried.
    let mut retry = None;
    loop {
        match (tokens.get(token_index), unit_at(at)) {
            (None, None) => return true,
            (Some(Token::Star), _) => {
                retry = Some((token_index + 1, at));
                token_index += 1;
            }
            (Some(single), Some((unit, length))) if matches_one(single, fold(unit)) => {
                token_index += 1;
                at += length;
            }
            _ => {
                let Some((after_star, tried_at)) = retry else {
                    return false;
                };
                let Some((_, length)) = unit_at(tried_at) else {
                    return false;
                };
                token_index = after_star;
                at = tried_at + length;
                retry = Some((token_index, at));
            }
        }
    }
}

fn matches_one(token: &Token, unit: Unit) -> bool {
    match token {
        Token::Unit(expected) => *expected == unit,
        Token::AnyChar => true,
        Token::Star => false,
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
    fn matches_like_fnmatch() {
        let fold_case = false;

        // Expected results follow `fnmatch` without flags.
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
            ("[[:digit:]", "[d", true),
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

        // An invalid UTF-8 byte counts as one character and is distinct from U+FFFD.
        assert!(Glob::new(b"/p\xff*q?", fold_case).is_match(b"/p\xff/q\xfe"));
        assert!(!Glob::new(b"/p\xff*", fold_case).is_match("/p\u{fffd}".as_bytes()));

        let fold_case = true;
        assert!(Glob::new("MY*", fold_case).is_match(b"myexe"));
        assert!(Glob::new("my*[x]E", fold_case).is_match(b"MYEXE"));
    }

    #[test]
    fn many_unclosed_brackets_do_not_hang() {
        let text = "[".repeat(1_000_000);
        assert!(Glob::new(&text, false).is_match(text.as_bytes()));
    }
}
