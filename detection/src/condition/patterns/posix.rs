//! Translates regexes from RE2's POSIX syntax, which Falco uses, to the `regex` crate's syntax.
//!
//! The two engines have the same matching semantics, but their syntax differs. In POSIX mode, RE2
//! rejects Perl extensions and treats some of the `regex` crate's special sequences as literals
//! (`&&` in brackets, `\<`, braces without numbers). Grammar:
//! <https://github.com/google/re2/wiki/Syntax>

use std::iter::Peekable;
use std::str::Chars;

/// Maximum repetition count in RE2.
const REPETITIONS_MAX: u32 = 1000;

/// A pattern that RE2 would reject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PatternError {
    pub(crate) message: String,
    /// A suggested fix.
    pub(crate) hint: Option<&'static str>,
}

impl PatternError {
    fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: None,
        }
    }

    fn with_hint(self, hint: &'static str) -> Self {
        Self {
            hint: Some(hint),
            ..self
        }
    }
}

/// Translates a pattern. Errors that both engines detect are left to the `regex` crate.
pub(crate) fn translate(pattern: &str) -> Result<String, PatternError> {
    let mut translator = Translator {
        rest: pattern.chars().peekable(),
        output: String::new(),
    };
    let mut after_repetition = false;
    while let Some(next) = translator.rest.next() {
        after_repetition = translator.token(next, after_repetition)?;
    }
    Ok(translator.output)
}

struct Translator<'a> {
    rest: Peekable<Chars<'a>>,
    output: String,
}

impl Translator<'_> {
    /// Translates the token that starts with `next`. Returns whether it is a repetition.
    fn token(&mut self, next: char, after_repetition: bool) -> Result<bool, PatternError> {
        match next {
            '\\' => {
                let escaped = self.parse_escape()?;
                self.push_literal(escaped);
            }
            '[' => self.class()?,
            '(' if self.rest.peek() == Some(&'?') => {
                let hint = "POSIX only supports plain groups '(...)'; to ignore case, use '[aA]'";
                return Err(PatternError::new("'(?' is not POSIX syntax").with_hint(hint));
            }
            // After another repetition, `?` means "optional" in POSIX but "lazy" in the `regex`
            // crate.
            '?' if after_repetition => {
                self.output.push_str("{0,1}");
                return Ok(true);
            }
            '*' | '+' | '?' => {
                self.output.push(next);
                return Ok(true);
            }
            '{' => return self.braces(),
            other => self.output.push(other),
        }
        Ok(false)
    }

    fn push_literal(&mut self, character: char) {
        let escaped = if character.is_control() {
            format!("\\x{{{:x}}}", u32::from(character))
        } else {
            regex::escape(character.encode_utf8(&mut [0; 4]))
        };
        self.output.push_str(&escaped);
    }

    /// Translates a `{` as either a counted repetition or a literal. Returns whether it was a
    /// repetition.
    fn braces(&mut self) -> Result<bool, PatternError> {
        let inner: String = self
            .rest
            .clone()
            .take_while(|c| c.is_ascii_digit() || *c == ',')
            .collect();
        let closed = self.rest.clone().nth(inner.len()) == Some('}');
        let (low, high) = inner.split_once(',').unwrap_or((&inner, ""));
        if !closed || low.is_empty() || high.contains(',') {
            self.push_literal('{');
            return Ok(false);
        }

        for number in [low, high].into_iter().filter(|number| !number.is_empty()) {
            if !matches!(number.parse::<u32>(), Ok(0..=REPETITIONS_MAX)) {
                let message = format!("repetition count exceeds {REPETITIONS_MAX}");
                return Err(PatternError::new(message));
            }
        }

        self.output.push_str(&format!("{{{inner}}}"));
        self.rest.nth(inner.len());
        Ok(true)
    }

    /// Parses an escape and returns its character.
    fn parse_escape(&mut self) -> Result<char, PatternError> {
        let Some(next) = self.rest.next() else {
            return Err(PatternError::new("trailing '\\'"));
        };
        Ok(match next {
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'a' => '\u{7}',
            'f' => '\u{c}',
            'v' => '\u{b}',
            'x' => self.parse_hex_escape()?,
            '0'..='7' => self.parse_octal_escape(next)?,
            _ if next.is_ascii() && !next.is_ascii_alphanumeric() && next != '_' => next,
            _ => {
                let error = PatternError::new(format!("'\\{next}' is not POSIX syntax"));
                return Err(match posix_alternative(next) {
                    Some(hint) => error.with_hint(hint),
                    None => error,
                });
            }
        })
    }

    /// Parses the rest of a `\x` escape: two digits, or any number of digits in braces.
    fn parse_hex_escape(&mut self) -> Result<char, PatternError> {
        let (digits, digits_min): (String, usize) = match self.rest.next_if_eq(&'{') {
            Some(_) => (self.rest.by_ref().take_while(|c| *c != '}').collect(), 1),
            None => (self.rest.by_ref().take(2).collect(), 2),
        };

        let is_number =
            digits.len() >= digits_min && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = u32::from_str_radix(&digits, 16).ok().filter(|_| is_number);
        number
            .and_then(char::from_u32)
            .ok_or_else(|| PatternError::new(format!("invalid hex escape '\\x{digits}'")))
    }

    /// Parses up to three octal digits. A single digit other than zero would be a backreference.
    fn parse_octal_escape(&mut self, first: char) -> Result<char, PatternError> {
        let digit = |c: &char| ('0'..='7').contains(c);
        let mut value = first.to_digit(8).unwrap_or_default();
        if first != '0' && !self.rest.peek().is_some_and(digit) {
            return Err(PatternError::new(format!(
                "backreference '\\{first}' is not supported"
            )));
        }

        for _ in 0..2 {
            let Some(next) = self.rest.next_if(digit) else {
                break;
            };
            value = value * 8 + next.to_digit(8).unwrap_or_default();
        }
        char::from_u32(value).ok_or_else(|| PatternError::new("invalid octal escape"))
    }

    /// Translates a bracket expression whose opening `[` has already been consumed.
    fn class(&mut self) -> Result<(), PatternError> {
        let unclosed = || PatternError::new("unclosed '['");
        self.output.push('[');
        if self.rest.next_if_eq(&'^').is_some() {
            self.output.push('^');
        }

        let mut is_first = true;
        loop {
            let next = self.rest.next().ok_or_else(unclosed)?;
            match next {
                ']' if !is_first => break,
                '-' if !is_first && self.rest.peek() != Some(&']') => {
                    let hint = "put a literal '-' first or last in the brackets";
                    return Err(PatternError::new("invalid range in brackets").with_hint(hint));
                }
                '[' if self.named_class() => {}
                _ => self.member(next)?,
            }
            is_first = false;
        }

        self.output.push(']');
        Ok(())
    }

    /// Translates a class like `[:alpha:]` whose opening `[` has already been consumed. Returns
    /// false, without consuming more input, if the bracket doesn't start a named class.
    fn named_class(&mut self) -> bool {
        let rest: String = self.rest.clone().collect();
        let Some(length) = rest.strip_prefix(':').and_then(|rest| rest.find(":]")) else {
            return false;
        };
        let name: String = rest.chars().take(length + 3).collect();
        self.output.push('[');
        self.output.push_str(&name);
        self.rest.nth(name.chars().count() - 1);
        true
    }

    /// Translates a character in brackets, or a range that starts with it.
    fn member(&mut self, next: char) -> Result<(), PatternError> {
        let low = if next == '\\' {
            self.parse_escape()?
        } else {
            next
        };
        self.push_literal(low);

        let mut ahead = self.rest.clone();
        if ahead.next() != Some('-') || ahead.next().is_none_or(|high| high == ']') {
            return Ok(());
        }

        self.rest.next();
        let high = self.rest.next().unwrap_or_default();
        let high = if high == '\\' {
            self.parse_escape()?
        } else {
            high
        };
        self.output.push('-');
        self.push_literal(high);
        Ok(())
    }
}

/// Returns a hint on how to replace a Perl escape with POSIX syntax.
fn posix_alternative(escape: char) -> Option<&'static str> {
    Some(match escape {
        'd' => "use '[0-9]'",
        'D' => "use '[^0-9]'",
        'w' => "use '[0-9A-Za-z_]'",
        'W' => "use '[^0-9A-Za-z_]'",
        's' => "use '[[:space:]]'",
        'S' => "use '[^[:space:]]'",
        'b' | 'B' | 'A' | 'z' | 'Z' => {
            "patterns always match the entire string; match the surrounding characters explicitly"
        }
        'p' | 'P' => "use a POSIX class like '[[:alpha:]]' or a character range",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(pattern: &str, expected: &str) {
        assert_eq!(translate(pattern).as_deref(), Ok(expected), "{pattern}");
    }

    #[test]
    fn common_syntax_is_unchanged() {
        for pattern in [
            "/home/.*/dev",
            "^a+b{2,3}$",
            "(a|b)*c?",
            "[[:alpha:]_][^0-9]",
            "a{2}",
            "a{2,}",
            "ä.*",
        ] {
            check(pattern, pattern);
        }
    }

    #[test]
    fn perl_extensions_are_rejected() {
        let hint = |pattern: &str| translate(pattern).unwrap_err().hint;
        assert_eq!(hint("\\d+"), Some("use '[0-9]'"));
        assert_eq!(hint("[\\w]"), Some("use '[0-9A-Za-z_]'"));
        for pattern in [
            "(?i)a",
            "(?:a)",
            "\\bx",
            "\\p{Greek}",
            "\\_",
            "\\1",
            "\\",
            "[a",
            "a{1001}",
            "[a-b-c]",
            "\\xzz",
            "\\x4",
            "\\x+4",
        ] {
            assert!(translate(pattern).is_err(), "{pattern}");
        }
    }

    #[test]
    fn escapes_regex_crate_extensions() {
        check("a{,2}", "a\\{,2}");
        check("a{x", "a\\{x");
        check("\\<b\\>", "<b>");
        check("[a&&b]", "[a\\&\\&b]");
        check("[[]", "[\\[]");
        check("[]a-]", "[\\]a\\-]");
        check("a+?", "a+{0,1}");
        check("\\x41\\x{e4}\\012\\.", "Aä\\x{a}\\.");
    }
}
