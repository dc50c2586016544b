//! The formats in which services read texts. Whoever triggers an alert chooses its values, which
//! must never become markup.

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
    /// Also for Slack, whose links and mentions are in angle brackets.
    Html,
}

impl Markup {
    /// Returns a text that the service shows as `text`.
    pub(crate) fn escape(self, text: &str) -> String {
        match self {
            Self::Plain => text.to_owned(),
            Self::Markdown => escape_markdown(text),
            Self::Html => escape_html(text),
        }
    }

    /// Escapes all texts in a value.
    pub(crate) fn escape_all(self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.escape(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.escape_all(item)),
            Value::Object(entries) => entries.values_mut().for_each(|item| self.escape_all(item)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// Escapes the characters that begin markup in HTML, and links and mentions in Slack.
pub fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

/// Escapes only what CommonMark and its common extensions can take for markup, because previews
/// show the backslashes.
pub fn escape_markdown(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut line_start = 0;
    let mut has_only_digits = true;
    for (index, letter) in text.char_indices() {
        let line_so_far = &text[line_start..index];
        let is_markup = match letter {
            '\\' | '`' | '*' | '_' | '~' | '[' | ']' | '<' | '>' | '#' | '|' | '&' | '{' | '$' => {
                true
            }
            // At the start of a line, these characters make lists, horizontal rules and headings.
            '-' | '+' | '=' => line_so_far.is_empty(),
            // A colon starts a definition at the start of a line, and a link in `https://`.
            ':' => line_so_far.is_empty() || text[index..].starts_with("://"),
            // `1.` or `1)` at the start of a line makes a numbered list.
            '.' | ')' if !line_so_far.is_empty() && has_only_digits => true,
            // Some services turn `www.` addresses into links.
            '.' => line_so_far.ends_with("www"),
            _ => false,
        };
        if is_markup {
            escaped.push('\\');
        }

        // An indented line would be shown as code, so its first space becomes a no-break space.
        escaped.push(if line_so_far.is_empty() && matches!(letter, ' ' | '\t') {
            '\u{a0}'
        } else {
            letter
        });

        has_only_digits &= letter.is_ascii_digit();
        if matches!(letter, '\n' | '\r') {
            line_start = index + 1;
            has_only_digits = true;
        }
    }
    escaped
}
