//! Rule file diagnostics, with Falco-compatible codes, source positions and hints.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tiercel_alert::{split_at_boundary, truncate};
use tiercel_config::pluralize;

use crate::condition::LintWarningKind;

/// Maximum length of a line in a snippet, as in Falco.
const SNIPPET_CHARACTERS_MAX: usize = 160;

/// Diagnostic codes. Most of the `LOAD_` codes come from Falco.
///
/// Order matters: [`Self::is_error`] and [`Self::is_lint`] rely on errors coming first and lints
/// last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Code {
    YamlParse,
    YamlValidate,
    CompileCondition,
    CompileOutput,
    Validate,
    UnknownSource,
    NoEventType,
    UnsafeNaComparison,
    UnknownFilter,
    UnusedMacro,
    UnusedList,
    UnknownItem,
    DeprecatedItem,
    AppendNoValues,
    ExceptionNameNotUnique,
    InvalidMacroName,
    InvalidListName,
    ConditionWarning,
    UnknownKey,
    UnknownPlugin,
    FieldNotSet,
    EventNotCaptured,
    NoKubernetesApi,
    ReplacesBuiltin,
    LintAppendOr,
    LintNeverTrue,
    LintAlwaysTrue,
    LintDeadException,
    LintShadowed,
    LintEventType,
    LintUnfiltered,
}

impl Code {
    pub fn name(self) -> &'static str {
        self.name_and_description().0
    }

    pub(crate) fn from_lint_warning(kind: LintWarningKind) -> Self {
        match kind {
            LintWarningKind::DeprecatedField => Self::DeprecatedItem,
            LintWarningKind::UnsafeNaComparison => Self::UnsafeNaComparison,
            LintWarningKind::Other => Self::ConditionWarning,
        }
    }

    pub fn description(self) -> &'static str {
        self.name_and_description().1
    }

    /// Returns whether the code is an error, which prevents the item from loading.
    pub fn is_error(self) -> bool {
        self <= Self::Validate
    }

    /// Returns whether the code is a lint, which only `rules check` reports.
    ///
    /// Not every code whose name starts with `LINT_` is a lint in this sense. The codes for
    /// unavailable fields, uncaptured event types and replaced built-in items are ordinary
    /// warnings, which are reported on every load.
    pub fn is_lint(self) -> bool {
        self >= Self::LintAppendOr
    }

    fn name_and_description(self) -> (&'static str, &'static str) {
        match self {
            Self::YamlParse => ("LOAD_ERR_YAML_PARSE", "YAML parse error"),
            Self::YamlValidate => (
                "LOAD_ERR_YAML_VALIDATE",
                "Error validating internal structure of YAML file",
            ),
            Self::CompileCondition => ("LOAD_ERR_COMPILE_CONDITION", "Error compiling condition"),
            Self::CompileOutput => ("LOAD_ERR_COMPILE_OUTPUT", "Error compiling output"),
            Self::Validate => (
                "LOAD_ERR_VALIDATE",
                "Error validating rule/macro/list/exception objects",
            ),
            Self::UnknownPlugin => ("LOAD_UNKNOWN_PLUGIN", "Required plugin is not supported"),
            Self::UnknownSource => ("LOAD_UNKNOWN_SOURCE", "Unknown event source"),
            Self::NoEventType => ("LOAD_NO_EVTTYPE", "Condition has no event-type restriction"),
            Self::UnsafeNaComparison => (
                "LOAD_UNSAFE_NA_CHECK",
                "Unsafe <NA> comparison in condition",
            ),
            Self::UnknownFilter => (
                "LOAD_UNKNOWN_FILTER",
                "Unknown field or event-type in condition or output",
            ),
            Self::UnusedMacro => ("LOAD_UNUSED_MACRO", "Unused macro"),
            Self::UnusedList => ("LOAD_UNUSED_LIST", "Unused list"),
            Self::UnknownItem => ("LOAD_UNKNOWN_ITEM", "Unknown rules file item"),
            Self::DeprecatedItem => ("LOAD_DEPRECATED_ITEM", "Used deprecated item"),
            Self::AppendNoValues => (
                "LOAD_APPEND_NO_VALUES",
                "Overriding/appending with no values",
            ),
            Self::ExceptionNameNotUnique => (
                "LOAD_EXCEPTION_NAME_NOT_UNIQUE",
                "Multiple exceptions defined with the same name",
            ),
            Self::InvalidMacroName => ("LOAD_INVALID_MACRO_NAME", "Invalid macro name"),
            Self::InvalidListName => ("LOAD_INVALID_LIST_NAME", "Invalid list name"),
            Self::ConditionWarning => ("LOAD_COMPILE_CONDITION", "Warning in rule condition"),
            Self::UnknownKey => ("LOAD_UNKNOWN_KEY", "Unknown key in item definition"),
            Self::FieldNotSet => (
                "LINT_FIELD_NOT_SET",
                "Field is not available for this event source",
            ),
            Self::EventNotCaptured => ("LINT_EVENT_NOT_CAPTURED", "Event type is not captured"),
            Self::NoKubernetesApi => (
                "LINT_NO_KUBERNETES_API",
                "Field requires the Kubernetes API",
            ),
            Self::LintAppendOr => ("LINT_APPEND_OR", "Appended condition starts with 'or'"),
            Self::LintNeverTrue => ("LINT_NEVER_TRUE", "Condition never matches"),
            Self::LintAlwaysTrue => ("LINT_ALWAYS_TRUE", "Condition matches every event"),
            Self::LintDeadException => ("LINT_DEAD_EXCEPTION", "Exception never matches"),
            Self::ReplacesBuiltin => ("LINT_REPLACES_BUILTIN", "Replaces a built-in item"),
            Self::LintShadowed => ("LINT_SHADOWED", "Rule is shadowed by an earlier rule"),
            Self::LintEventType => ("LINT_EVENT_TYPE", "Comparison matches no event type"),
            Self::LintUnfiltered => (
                "LINT_UNFILTERED",
                "Condition prevents kernel filtering of file reads",
            ),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Position {
    pub file: String,
    /// Line, starting at 1.
    pub line: usize,
    /// Column in characters, starting at 1.
    pub column: usize,
    /// Byte offset, starting at 0.
    pub offset: usize,
}

/// An element that encloses a diagnostic, such as the file, the rule or its condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// `rules content`, `rule`, `macro`, `list`, `exception`, `condition expression`, ...
    pub item_type: &'static str,
    /// Name of the item, or empty if it's unnamed.
    pub item_name: String,
    /// Position of the item.
    pub position: Position,
}

/// An error or a warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    pub code: Code,
    /// Description of the problem.
    pub message: String,
    /// The enclosing elements, outermost first.
    pub locations: Vec<Location>,
    /// The source line with a caret below the position.
    pub snippet: String,
    /// A suggested fix.
    pub hint: Option<String>,
    pub deprecated_field: Option<&'static str>,
}

impl Diagnostic {
    /// Returns the name of the enclosing rule, if any.
    pub(crate) fn rule(&self) -> Option<&str> {
        self.locations
            .iter()
            .find(|location| location.item_type == "rule")
            .map(|location| location.item_name.as_str())
    }

    /// Returns the diagnostic in Falco's JSON format, plus a `hint` key that Falco doesn't have.
    pub fn to_json(&self) -> Value {
        let locations: Vec<Value> = self
            .locations
            .iter()
            .map(|location| {
                let Position {
                    file,
                    line,
                    column,
                    offset,
                } = &location.position;
                json!({
                    "item_type": location.item_type,
                    "item_name": location.item_name,
                    "position": {"name": file, "line": line, "column": column, "offset": offset},
                })
            })
            .collect();

        let mut value = json!({
            "context": {"locations": locations, "snippet": self.snippet},
            "code": self.code.name(),
            "codedesc": self.code.description(),
            "message": self.message,
        });
        if let Some(hint) = &self.hint {
            value["hint"] = json!(hint);
        }
        if let Some(field) = self.deprecated_field {
            value["deprecated_field"] = json!(field);
        }
        value
    }
}

impl std::fmt::Display for Diagnostic {
    /// Writes the nested locations, the source snippet, the message and the hint.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (depth, location) in self.locations.iter().enumerate() {
            let Position {
                file, line, column, ..
            } = &location.position;
            let indent = "  ".repeat(depth);
            let name = if location.item_name.is_empty() {
                String::new()
            } else {
                format!(" '{}'", location.item_name)
            };
            writeln!(
                f,
                "{indent}In {}{name}: ({file}:{line}:{column})",
                location.item_type
            )?;
        }

        writeln!(f, "------\n{}\n------", self.snippet)?;
        write!(
            f,
            "{} ({}): {}",
            self.code.name(),
            self.code.description(),
            self.message
        )?;
        match &self.hint {
            Some(hint) => write!(f, "\nhint: {hint}"),
            None => Ok(()),
        }
    }
}

/// The result of loading a file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FileReport {
    pub name: String,
    /// Whether this is a Sigma file. Sigma usually has one file per rule, so the report omits Sigma
    /// files that load cleanly.
    pub is_sigma: bool,
    /// Errors. The affected items are not loaded.
    pub errors: Vec<Diagnostic>,
    /// Warnings, which don't make the file invalid.
    pub warnings: Vec<Diagnostic>,
}

impl FileReport {
    fn schema_violations(&self) -> impl Iterator<Item = &str> {
        let schema_codes = [
            Code::YamlParse,
            Code::YamlValidate,
            Code::UnknownItem,
            Code::UnknownKey,
        ];
        let all = self.errors.iter().chain(&self.warnings);
        all.filter(move |diagnostic| schema_codes.contains(&diagnostic.code))
            .map(|diagnostic| diagnostic.message.as_str())
    }

    fn to_json(&self) -> Value {
        let errors: Vec<_> = self.errors.iter().map(Diagnostic::to_json).collect();
        let warnings: Vec<_> = self.warnings.iter().map(Diagnostic::to_json).collect();
        let violations: Vec<&str> = self.schema_violations().collect();
        json!({
            "name": self.name,
            "successful": self.errors.is_empty(),
            "schema_valid": violations.is_empty(),
            "schema_warnings": violations,
            "errors": errors,
            "warnings": warnings,
        })
    }

    fn status(&self) -> &'static str {
        match (self.errors.is_empty(), self.warnings.is_empty()) {
            (false, _) => "Invalid",
            (true, false) => "Ok, with warnings",
            (true, true) => "Ok",
        }
    }
}

/// The result of loading a list of files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LoadReport {
    /// One report per file, in load order.
    pub files: Vec<FileReport>,
    /// Number of enabled rules.
    pub rules_enabled: usize,
    /// Number of loaded rules, including disabled ones.
    pub rules_loaded: usize,
    pub sigma: SigmaReport,
}

/// Load statistics for Sigma rules and correlations.
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize)]
pub struct SigmaReport {
    pub loaded: usize,
    /// The number of rules skipped for being below the minimum level or priority.
    pub below_level: usize,
    /// The number of rules skipped for each unsupported log source.
    pub other_sources: BTreeMap<String, usize>,
    /// The number of rules rejected with an error or warning.
    pub rejected: usize,
}

impl std::fmt::Display for SigmaReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Sigma: {} loaded, {} rejected",
            self.loaded, self.rejected
        )?;
        if self.below_level > 0 {
            write!(f, ", {} below the minimum level", self.below_level)?;
        }
        if self.other_sources.is_empty() {
            return Ok(());
        }

        let sources: Vec<_> = self
            .other_sources
            .iter()
            .map(|(source, count)| format!("{source} {count}"))
            .collect();
        let skipped: usize = self.other_sources.values().sum();
        write!(
            f,
            ", {skipped} skipped due to unsupported log sources ({})",
            sources.join(", ")
        )
    }
}

impl LoadReport {
    /// Returns whether there are no errors.
    pub fn is_ok(&self) -> bool {
        self.files.iter().all(|file| file.errors.is_empty())
    }

    /// Returns all errors in file order.
    pub fn errors(&self) -> impl Iterator<Item = &Diagnostic> {
        self.files.iter().flat_map(|file| &file.errors)
    }

    /// Returns all warnings in file order.
    pub fn warnings(&self) -> impl Iterator<Item = &Diagnostic> {
        self.files.iter().flat_map(|file| &file.warnings)
    }

    /// Returns the report in Falco's JSON format. See [`Diagnostic::to_json`].
    pub fn to_json(&self) -> Value {
        let results: Vec<Value> = self.files.iter().map(FileReport::to_json).collect();
        json!({"falco_load_results": results})
    }
}

impl std::fmt::Display for LoadReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for file in &self.files {
            if file.is_sigma && file.status() == "Ok" {
                continue;
            }
            writeln!(f, "{}: {}", file.name, file.status())?;
            for (title, items) in [("Errors", &file.errors), ("Warnings", &file.warnings)] {
                if !items.is_empty() {
                    writeln!(f, "{} {title}:", items.len())?;
                }
                for item in items {
                    writeln!(f, "{item}")?;
                }
            }
        }

        if self.sigma != SigmaReport::default() {
            writeln!(f, "{}", self.sigma)?;
        }
        write!(
            f,
            "{} loaded, {} enabled",
            pluralize(self.rules_loaded, "rule"),
            self.rules_enabled
        )
    }
}

/// Returns the line at `offset` with a caret below the position.
pub(crate) fn snippet(text: &str, offset: usize) -> String {
    let before = truncate(text, offset);
    let start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let (_, rest) = split_at_boundary(text, start);
    let line = rest.lines().next().unwrap_or_default();
    let column = before.chars().rev().take_while(|c| *c != '\n').count();
    // Truncate long lines, keeping the position centered.
    let skipped = column.saturating_sub(SNIPPET_CHARACTERS_MAX / 2);
    let excerpt: String = line
        .chars()
        .skip(skipped)
        .take(SNIPPET_CHARACTERS_MAX)
        .collect();
    format!("{excerpt}\n{}^", " ".repeat(column - skipped))
}
