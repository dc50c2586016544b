//! Translates regular expressions from the POSIX syntax of RE2 to the syntax of the `regex` crate.
//!
//! Both match the same texts, but the syntax differs: in this mode RE2 rejects Perl extensions, and
//! some sequences that are special in the `regex` crate are literals (`&&` in brackets, `\<`, a
//! brace without numbers). Grammar: <https://github.com/google/re2/wiki/Syntax>

use std::iter::Peekable;
use std::str::Chars;

/// Maximum repetition count in RE2.
const REPETITIONS_MAX: u32 = 1000;

/// RE2 rejects the pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PatternError {
    pub(crate) message: String,
    /// What to write instead.
    pub(crate) hint: Option<&'static str>,
}

impl PatternError {
    fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: None,
        }
    }

    fn hint(self, hint: &'static str) -> Self {
        Self {
            hint: Some(hint),
            ..self
        }
    }
}

/// Translates a pattern. Errors that both engines detect are left to the `regex` crate.
pub(crate) fn translate(pattern: &str) -> Result<String, PatternError> {
    let mut translation = Translation {
        rest: pattern.chars().peekable(),
        written: String::new(),
    };
    let mut repeats = false;
    while let Some(next) = translation.rest.next() {
        repeats = translation.token(next, repeats)?;
    }
    Ok(translation.written)
}

struct Translation<'a> {
    rest: Peekable<Chars<'a>>,
    written: String,
}

impl Translation<'_> {
    /// Translates the token that starts with this character. Returns whether it is a repetition.
    fn token(&mut self, next: char, after_repetition: bool) -> Result<bool, PatternError> {
        match next {
            '\\' => {
                let escaped = self.escape()?;
                self.literal(escaped);
            }
            '[' => self.class()?,
            '(' if self.rest.peek() == Some(&'?') => {
                let hint = "POSIX has only plain groups '(...)'; to ignore case, write '[aA]'";
                return Err(PatternError::new("'(?' is not POSIX syntax").hint(hint));
            }
            // After another repetition, `?` means "optional" in POSIX, but "lazy" in the crate.
            '?' if after_repetition => {
                self.written.push_str("{0,1}");
                return Ok(true);
            }
            '*' | '+' | '?' => {
                self.written.push(next);
                return Ok(true);
            }
            '{' => return self.braces(),
            other => self.written.push(other),
        }
        Ok(false)
    }

    fn literal(&mut self, character: char) {
        let escaped = if character.is_control() {
            format!("\\x{{{:x}}}", u32::from(character))
        } else {
            regex::escape(character.encode_utf8(&mut [0; 4]))
        };
        self.written.push_str(&escaped);
    }

    /// Translates what follows an opening brace: a repetition with numbers, or else a literal
    /// brace. Returns whether it was a repetition.
    fn braces(&mut self) -> Result<bool, PatternError> {
        let inner: String = self
            .rest
            .clone()
            .take_while(|c| c.is_ascii_digit() || *c == ',')
            .collect();
        let closed = self.rest.clone().nth(inner.len()) == Some('}');
        let (low, high) = inner.split_once(',').unwrap_or((&inner, ""));
        if !closed || low.is_empty() || high.contains(',') {
            self.literal('{');
            return Ok(false);
        }

        for number in [low, high].into_iter().filter(|number| !number.is_empty()) {
            if !matches!(number.parse::<u32>(), Ok(0..=REPETITIONS_MAX)) {
                let message = format!("more than {REPETITIONS_MAX} repetitions");
                return Err(PatternError::new(message));
            }
        }

        self.written.push_str(&format!("{{{inner}}}"));
        self.rest.nth(inner.len());
        Ok(true)
    }

    /// Parses an escape and returns its character.
    fn escape(&mut self) -> Result<char, PatternError> {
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
            'x' => self.hexadecimal()?,
            '0'..='7' => self.octal(next)?,
            _ if next.is_ascii() && !next.is_ascii_alphanumeric() && next != '_' => next,
            _ => {
                let error = PatternError::new(format!("'\\{next}' is not POSIX syntax"));
                return Err(match alternative_to(next) {
                    Some(hint) => error.hint(hint),
                    None => error,
                });
            }
        })
    }

    /// Parses what follows `\x`: two digits, or any number of digits in braces.
    fn hexadecimal(&mut self) -> Result<char, PatternError> {
        let (digits, enough): (String, usize) = match self.rest.next_if_eq(&'{') {
            Some(_) => (self.rest.by_ref().take_while(|c| *c != '}').collect(), 1),
            None => (self.rest.by_ref().take(2).collect(), 2),
        };

        let is_number =
            digits.len() >= enough && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = u32::from_str_radix(&digits, 16).ok().filter(|_| is_number);
        number
            .and_then(char::from_u32)
            .ok_or_else(|| PatternError::new(format!("'\\x{digits}' is not a character")))
    }

    /// Parses up to three octal digits. A single digit other than zero would be a backreference.
    fn octal(&mut self, first: char) -> Result<char, PatternError> {
        let digit = |c: &char| ('0'..='7').contains(c);
        let mut value = first.to_digit(8).unwrap_or_default();
        if first != '0' && !self.rest.peek().is_some_and(digit) {
            return Err(PatternError::new(format!(
                "'\\{first}' is a backreference, which is not supported"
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

    /// Translates a bracket expression after its opening bracket.
    fn class(&mut self) -> Result<(), PatternError> {
        let open = || PatternError::new("unclosed '['");
        self.written.push('[');
        if self.rest.next_if_eq(&'^').is_some() {
            self.written.push('^');
        }

        let mut is_first = true;
        loop {
            let next = self.rest.next().ok_or_else(open)?;
            match next {
                ']' if !is_first => break,
                '-' if !is_first && self.rest.peek() != Some(&']') => {
                    let hint = "write a literal '-' first or last";
                    return Err(PatternError::new("invalid range in brackets").hint(hint));
                }
                '[' if self.named_class() => {}
                _ => self.member(next)?,
            }
            is_first = false;
        }

        self.written.push(']');
        Ok(())
    }

    /// Translates a class like `[:alpha:]` after its first bracket.
    fn named_class(&mut self) -> bool {
        let rest: String = self.rest.clone().collect();
        let Some(length) = rest.strip_prefix(':').and_then(|rest| rest.find(":]")) else {
            return false;
        };
        let name: String = rest.chars().take(length + 3).collect();
        self.written.push('[');
        self.written.push_str(&name);
        self.rest.nth(name.chars().count() - 1);
        true
    }

    /// Translates a character in brackets, or a range that starts with it.
    fn member(&mut self, next: char) -> Result<(), PatternError> {
        let low = if next == '\\' { self.escape()? } else { next };
        self.literal(low);

        let mut ahead = self.rest.clone();
        if ahead.next() != Some('-') || ahead.next().is_none_or(|high| high == ']') {
            return Ok(());
        }

        self.rest.next();
        let high = self.rest.next().unwrap_or_default();
        let high = if high == '\\' { self.escape()? } else { high };
        self.written.push('-');
        self.literal(high);
        Ok(())
    }
}

/// Returns the POSIX equivalent of a Perl escape.
fn alternative_to(escape: char) -> Option<&'static str> {
    Some(match escape {
        'd' => "write '[0-9]'",
        'D' => "write '[^0-9]'",
        'w' => "write '[0-9A-Za-z_]'",
        'W' => "write '[^0-9A-Za-z_]'",
        's' => "write '[[:space:]]'",
        'S' => "write '[^[:space:]]'",
        'b' | 'B' | 'A' | 'z' | 'Z' => {
            "the whole text must match; write the surrounding characters"
        }
        'p' | 'P' => "write a POSIX class like '[[:alpha:]]' or a character range",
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
        assert_eq!(hint("\\d+"), Some("write '[0-9]'"));
        assert_eq!(hint("[\\w]"), Some("write '[0-9A-Za-z_]'"));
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
    fn special_sequences_of_the_regex_crate_are_escaped() {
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
