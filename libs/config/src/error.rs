//! Configuration errors and warnings, rendered with their source locations.

use std::fmt;

use annotate_snippets::{AnnotationKind, Level, Origin, Renderer, Snippet};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConfigError {
    pub(crate) location: Location,
    pub(crate) message: String,
    pub(crate) help: Option<String>,
}

/// The location of an error. Locations sort in file order, followed by environment variables.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Location {
    /// A byte range in the file. `0..0` means the entire file.
    File { start: usize, end: usize },
    /// An environment variable name. The variable's value isn't rendered as a source snippet,
    /// because it may be a secret.
    Variable(String),
}

impl ConfigError {
    /// Renders the error with an annotated source snippet.
    fn render(&self, level: Level<'_>, file: &str, text: &str) -> String {
        let title = level.primary_title(&self.message);
        let report = match &self.location {
            Location::Variable(name) => {
                title.element(Origin::path(format!("environment variable {name}")))
            }
            Location::File { end: 0, .. } => title.element(Origin::path(file)),
            Location::File { start, end } => {
                let annotation = AnnotationKind::Primary.span(*start..*end);
                title.element(Snippet::source(text).path(file).annotation(annotation))
            }
        };
        let help = self.help.iter().map(|help| Level::HELP.message(help));
        Renderer::plain().render(&[report.elements(help)])
    }

    /// Renders the error on one line, prefixed with its location.
    fn render_line(&self, file: &str, text: &str) -> String {
        let location = match &self.location {
            Location::Variable(name) => format!("environment variable {name}"),
            Location::File { end: 0, .. } => file.to_owned(),
            Location::File { start, .. } => {
                let before = text.get(..*start).unwrap_or_default();
                let line = before.matches('\n').count() + 1;
                let line_prefix = before.rsplit('\n').next().unwrap_or_default();
                let column = line_prefix.chars().count() + 1;
                format!("{file}:{line}:{column}")
            }
        };

        let help = self
            .help
            .as_ref()
            .map(|help| format!("; {help}"))
            .unwrap_or_default();
        format!("{location}: {}{help}", self.message)
    }
}

/// A warning about a value that is valid but probably unintended. `Display` includes a source
/// snippet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigWarning {
    /// The location, message and help text on one line, for logging.
    pub line: String,
    report: String,
}

impl ConfigWarning {
    pub(crate) fn new(warning: &ConfigError, file: &str, text: &str) -> Self {
        Self {
            line: warning.render_line(file, text),
            report: warning.render(Level::WARNING, file, text),
        }
    }
}

impl fmt::Display for ConfigWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

/// All errors in a configuration. `Display` includes a source snippet for each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigErrors {
    pub(crate) file: String,
    pub(crate) text: String,
    pub(crate) errors: Vec<ConfigError>,
}

impl ConfigErrors {
    /// Returns one line per error, prefixed with its location, for logging.
    pub fn lines(&self) -> Vec<String> {
        self.errors
            .iter()
            .map(|error| error.render_line(&self.file, &self.text))
            .collect()
    }
}

impl std::error::Error for ConfigErrors {}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let errors = crate::pluralize(self.errors.len(), "error");
        write!(f, "{errors} in the configuration")?;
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
