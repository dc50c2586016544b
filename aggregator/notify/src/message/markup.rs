//! Escaping for the markup formats that services use. Alert values are attacker-controlled and must
//! never be interpreted as markup.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub(crate) enum Markup {
    #[default]
    Plain,
    Markdown,
    /// HTML. Also use this for Slack, which encloses links and mentions in angle brackets.
    Html,
}

impl Markup {
    /// Escapes `text` so that the service displays it literally.
    pub(crate) fn escape(self, text: &str) -> String {
        match self {
            Self::Plain => text.to_owned(),
            Self::Markdown => escape_markdown(text),
            Self::Html => escape_html(text),
        }
    }

    /// Recursively escapes every string in `value`.
    pub(crate) fn escape_all(self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.escape(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.escape_all(item)),
            Value::Object(entries) => entries.values_mut().for_each(|item| self.escape_all(item)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// Replaces control characters, whitespace and backticks in untrusted alert text with harmless
/// characters.
///
/// An attacker could use a line break to spoof a line of the notification, or a backtick to make
/// part of a command appear outside its code span.
pub(super) fn sanitize(text: &str) -> String {
    let changes_direction = |c| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.replace(
        |c: char| c.is_control() || c.is_whitespace() || changes_direction(c),
        " ",
    )
    .replace('`', "ˋ")
}

/// Escapes `&`, `<` and `>` for HTML. This also neutralizes Slack links and mentions.
pub fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

/// Escapes markup for CommonMark and its common extensions. Escaping is kept to a minimum because
/// message previews show the backslashes.
pub fn escape_markdown(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut has_only_digits = true;
    for (index, c) in text.char_indices() {
        let (before, rest) = tiercel_alert::split_at_boundary(text, index);
        let starts_line = before.is_empty() || before.ends_with(['\n', '\r']);
        let is_markup = match c {
            '\\' | '`' | '*' | '_' | '~' | '[' | ']' | '<' | '>' | '#' | '|' | '&' | '{' | '$' => {
                true
            }
            // At the start of a line, these characters create lists, horizontal rules and headings.
            '-' | '+' | '=' => starts_line,
            // A leading colon creates a definition list, and the colon in `https://` creates a
            // link.
            ':' => starts_line || rest.starts_with("://"),
            // `1.` or `1)` at the start of a line creates a numbered list.
            '.' | ')' if !starts_line && has_only_digits => true,
            // Some services turn `www.` addresses into links.
            '.' => before.ends_with("www"),
            _ => false,
        };
        if is_markup {
            escaped.push('\\');
        }

        // An indented line would render as code, so start it with a nonbreaking space instead.
        escaped.push(if starts_line && matches!(c, ' ' | '\t') {
            '\u{a0}'
        } else {
            c
        });

        has_only_digits &= c.is_ascii_digit();
        if matches!(c, '\n' | '\r') {
            has_only_digits = true;
        }
    }
    escaped
}
