//! Escapes attacker-controlled strings for logs and terminals.

use std::fmt::Write as _;

/// Escapes line breaks, terminal control characters and bidirectional formatting characters. Uses
/// JSON escape sequences, so a line of JSON or YAML still parses to the same value.
pub fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' | '\r' | '\t' => escaped.extend(character.escape_default()),
            _ if character.is_control() || changes_layout(character) => {
                write!(escaped, "\\u{:04x}", u32::from(character))
                    .expect("writing to a string can't fail");
            }
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Returns whether a character is a line or paragraph separator, or a bidirectional formatting
/// character (Unicode Standard Annex #9).
fn changes_layout(character: char) -> bool {
    matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_only_control_and_layout_characters() {
        for (text, expected) in [
            ("a\nb\r\tc", "a|nb|r|tc"),
            ("\x1b[2J\x1b]0;title\x07", "|u001b[2J|u001b]0;title|u0007"),
            ("\0\x08\x0b\x0c\x7f", "|u0000|u0008|u000b|u000c|u007f"),
            ("\u{85}\u{9b}2J", "|u0085|u009b2J"),
            (
                "\u{2028}\u{2029}\u{202e}\u{2066}",
                "|u2028|u2029|u202e|u2066",
            ),
            ("sh -c \"é 漢\" a\\ b", "sh -c \"é 漢\" a| b"),
        ] {
            assert_eq!(escape_controls(text), expected.replace('|', "\\"));
        }
    }
}
