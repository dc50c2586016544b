//! Errors of a configuration, shown together, each with its place.

use std::fmt;

use annotate_snippets::{AnnotationKind, Level, Origin, Renderer, Snippet};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConfigError {
    pub(crate) place: Place,
    pub(crate) message: String,
    pub(crate) help: Option<String>,
}

/// Where an error is. Places sort in the order of the file, and variables come last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    /// Byte offsets in the file. The range from 0 to 0 stands for the whole file.
    File { start: usize, end: usize },
    /// Name of an environment variable. Its value is not shown: it may be a secret.
    Variable(String),
}

impl ConfigError {
    /// Renders the error with an excerpt of the file that marks its place.
    fn render(&self, level: Level<'_>, file: &str, text: &str) -> String {
        let title = level.primary_title(&self.message);
        let report = match &self.place {
            Place::Variable(name) => {
                title.element(Origin::path(format!("environment variable {name}")))
            }
            Place::File { end: 0, .. } => title.element(Origin::path(file)),
            Place::File { start, end } => {
                let annotation = AnnotationKind::Primary.span(*start..*end);
                title.element(Snippet::source(text).path(file).annotation(annotation))
            }
        };
        let help = self.help.iter().map(|help| Level::HELP.message(help));
        Renderer::plain().render(&[report.elements(help)])
    }

    /// Renders the error as one line that starts with its place.
    fn line(&self, file: &str, text: &str) -> String {
        let place = match &self.place {
            Place::Variable(name) => format!("environment variable {name}"),
            Place::File { end: 0, .. } => file.to_owned(),
            Place::File { start, .. } => {
                let before = text.get(..*start).unwrap_or_default();
                let line = before.matches('\n').count() + 1;
                let line_start = before.rsplit('\n').next().unwrap_or_default();
                let column = line_start.chars().count() + 1;
                format!("{file}:{line}:{column}")
            }
        };

        let help = self
            .help
            .as_ref()
            .map(|help| format!("; {help}"))
            .unwrap_or_default();
        format!("{place}: {}{help}", self.message)
    }
}

/// A value that is valid, but probably a mistake. `Display` shows its place in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigWarning {
    /// Place, warning and hint in one line, for logs.
    pub line: String,
    report: String,
}

impl ConfigWarning {
    pub(crate) fn new(warning: &ConfigError, file: &str, text: &str) -> Self {
        Self {
            line: warning.line(file, text),
            report: warning.render(Level::WARNING, file, text),
        }
    }
}

impl fmt::Display for ConfigWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

/// All errors of a configuration. `Display` shows each with its place in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigErrors {
    pub(crate) file: String,
    pub(crate) text: String,
    pub(crate) errors: Vec<ConfigError>,
}

impl ConfigErrors {
    /// Returns one line with its place for each error, for logs.
    pub fn lines(&self) -> Vec<String> {
        self.errors
            .iter()
            .map(|error| error.line(&self.file, &self.text))
            .collect()
    }
}

impl std::error::Error for ConfigErrors {}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.errors.len();
        write!(
            f,
            "{count} {} in the configuration",
            if count == 1 { "error" } else { "errors" }
        )?;
        for error in &self.errors {
            write!(
                f,
                "\n\n{}",
                error.render(Level::ERROR, &self.file, &self.text)
            )?;
        }
        Ok(())
    }
}
