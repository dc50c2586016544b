//! Prints command output as a table, JSON or YAML.

use std::io::{self, Write};

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;
use tiercel_cli::escape_controls;

use crate::table::Table;

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable table.
    Table,
    /// Table with all columns.
    Wide,
    /// Machine-readable JSON.
    Json,
    /// YAML.
    Yaml,
}

/// Standard output in the selected format.
#[derive(Debug)]
pub(crate) struct Output {
    format: Format,
}

impl Output {
    pub(crate) fn new(format: Format) -> Self {
        Self { format }
    }

    /// Returns whether the output is JSON or YAML.
    pub(crate) fn is_structured(&self) -> bool {
        matches!(self.format, Format::Json | Format::Yaml)
    }

    /// Returns whether tables show all columns.
    pub(crate) fn is_wide(&self) -> bool {
        self.format == Format::Wide
    }

    /// Prints a line with control characters escaped. Flushes, so that `alerts tail` shows alerts
    /// immediately.
    pub(crate) fn line(&mut self, text: &str) -> io::Result<()> {
        let mut stdout = io::stdout().lock();
        writeln!(stdout, "{}", escape_controls(text))?;
        stdout.flush()
    }

    /// Prints several lines with control characters escaped.
    pub(crate) fn lines(&mut self, lines: &[String]) -> io::Result<()> {
        lines.iter().try_for_each(|line| self.line(line))
    }

    /// Prints `document` as YAML if that format is selected, or as a single line of JSON otherwise.
    pub(crate) fn data(&mut self, document: &impl Serialize) -> io::Result<()> {
        if self.format == Format::Yaml {
            self.line("---")?;
            return yaml(document)?.lines().try_for_each(|line| self.line(line));
        }
        self.line(&serde_json::to_string(document)?)
    }

    /// Prints a document as JSON or YAML, or as plain text using `render`.
    pub(crate) fn document<T: Serialize>(
        &mut self,
        document: &T,
        render: impl FnOnce(&T) -> Vec<String>,
    ) -> anyhow::Result<()> {
        if self.is_structured() {
            return Ok(self.data(document)?);
        }
        Ok(self.lines(&render(document))?)
    }

    /// Prints items as individual JSON or YAML documents, or as a table. Prints `empty_message`
    /// instead of an empty table.
    pub(crate) fn list<T: Serialize>(
        &mut self,
        items: &[T],
        table: fn(&[T]) -> Table,
        empty_message: &str,
    ) -> anyhow::Result<()> {
        if self.is_structured() {
            return Ok(items.iter().try_for_each(|item| self.data(item))?);
        }
        if items.is_empty() {
            return Ok(self.line(empty_message)?);
        }

        let table = table(items);
        let lines = if self.is_wide() {
            table.lines()
        } else {
            table.without_wide_columns().lines()
        };
        Ok(self.lines(&lines)?)
    }
}

/// Formats a YAML document. Avoids block scalars, because [`Output::line`] would mangle any tabs in
/// them.
pub(crate) fn yaml(document: &impl Serialize) -> io::Result<String> {
    let options =
        serde_saphyr::ser_options! { compact_list_indent: false, prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(document, options).map_err(io::Error::other)
}

/// Asks a question on the terminal, and fails unless the answer is yes.
pub(crate) fn confirm(question: &str) -> anyhow::Result<()> {
    message(&format!("{question} [y/N]"));
    let mut answer = String::new();
    io::stdin()
        .read_line(&mut answer)
        .context("failed to read the answer")?;
    ensure!(
        matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"),
        "canceled; nothing was changed"
    );
    Ok(())
}

/// Prints a message to standard error, with control characters escaped.
pub(crate) fn message(text: &str) {
    let text = text
        .lines()
        .map(escape_controls)
        .collect::<Vec<_>>()
        .join("\n");
    // If stderr is closed, there is nowhere to report the failure.
    drop(writeln!(io::stderr(), "{text}"));
}

/// Returns whether `error` was caused by a broken pipe, as when piping to `head`.
pub(crate) fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause
            .downcast_ref::<io::Error>()
            .is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    })
}

/// Prints warnings to standard error. Newlines are escaped because warnings can quote alert text.
pub(crate) fn warn(warnings: &[String]) {
    for warning in warnings {
        message(&format!("warning: {}", escape_controls(warning)));
    }
}

/// Splits `text` into lines for [`Output::document`].
pub(crate) fn lines(text: &str) -> Vec<String> {
    text.lines().map(str::to_owned).collect()
}

/// Formats a value, or `-` if it is missing.
pub(crate) fn optional(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a JSON value, leaving strings unquoted.
pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "-".to_owned(),
        other @ (Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_)) => {
            other.to_string()
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_round_trips() {
        // Most of these strings would be misparsed without proper quoting.
        let strings = [
            "20:00",
            "no",
            "0x10",
            "1e3",
            "null",
            "",
            " a",
            "a: b",
            "# a",
            "a\n\tb\n",
            "\u{1b}[2J",
            "\u{9b}",
            "é",
        ];
        let document = json!({"texts": strings, "a: b": [{"empty": {}, "none": null, "list": [], "number": 1}]});

        // Escape control characters the same way as for terminal output.
        let printed: Vec<_> = yaml(&document)
            .unwrap()
            .lines()
            .map(|line| escape_controls(line).to_string())
            .collect();
        assert_eq!(
            tiercel_config::yaml::parse(&printed.join("\n")).unwrap()[0].to_json(),
            document
        );
    }
}
