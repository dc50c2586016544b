//! Rule files: parses YAML, merges lists, macros, exceptions and overrides, and reports errors with their position.

mod availability;
mod build;
mod describe;
mod file;
pub(crate) mod index;
mod lint;
mod options;
mod report;
mod resolve;
pub(crate) mod rules_by_event;
mod unreachable_rules;
mod value_filters;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use options::{AddedField, Addition, LoadOptions, Matching, Selector, Switch};
pub use report::{Code, Diagnostic, FileReport, LoadReport, Location, Position, SigmaReport};
use tiercel_alert::{FieldValue, Priority, Text};
use tiercel_config::yaml;

use crate::condition::{NodeId, Plan, with_deep_stack};
use crate::correlation::Correlation;
use crate::event::KindSet;
use crate::example::Example;
use crate::field::{FieldId, Fields};
use crate::output::Format;

/// The engine version for `required_engine_version`: that of Falco 0.44.
pub const ENGINE_VERSION: &str = "0.62.0";

/// A rule file. The caller reads it from disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleFile {
    /// File name, for messages.
    pub name: String,
    /// Content of the file.
    pub text: String,
}

#[derive(Debug, Clone, Default)]
pub struct Examples {
    /// Each must cause an alert.
    pub fires: Vec<Example>,
    /// None may cause an alert.
    pub quiet: Vec<Example>,
}

/// A valid rule or correlation.
#[derive(Debug, Clone)]
pub struct Rule {
    pub name: Text,
    pub description: String,
    /// The condition in canonical form, including exceptions, lists and macros. For a correlation, its steps with theirs.
    pub condition: String,
    /// The output format, including appended parts.
    pub output: String,
    pub priority: Priority,
    pub source: Text,
    /// Tags, sorted and without duplicates.
    pub tags: Arc<[Text]>,
    /// Whether the rule is evaluated.
    pub enabled: bool,
    /// The kinds of events that can match.
    pub kinds: KindSet,
    pub examples: Examples,
    /// Position of the definition.
    pub position: Position,
    pub correlation: Option<Arc<Correlation>>,
    /// Its condition, or that of each step.
    pub(crate) conditions: Vec<CompiledCondition>,
    /// It is evaluated whatever [`Matching`] says, and hides no other rule: a correlation, or a Sigma rule.
    pub(crate) is_independent: bool,
    /// Values that each of its alerts has.
    pub(crate) constants: Vec<(Text, FieldValue)>,
    /// All fields in the condition and the output.
    fields: BTreeSet<FieldId>,
    format: Format,
    /// Additional values in `output_fields`: a text if there is a key, otherwise the fields of the format.
    added: Vec<(Option<Text>, Format)>,
    written: describe::WrittenRule,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct CompiledCondition {
    pub(crate) root: NodeId,
    pub(crate) kinds: KindSet,
    /// Whether it depends on file names.
    pub(crate) reads_name: bool,
}

impl Rule {
    /// Returns the output format.
    pub(crate) fn format(&self) -> &Format {
        &self.format
    }

    /// Returns the additional values in `output_fields`.
    pub(crate) fn added_values<F: Fields>(&self, fields: &F) -> Vec<(Text, FieldValue)> {
        let mut values = Vec::new();
        for (key, format) in &self.added {
            let Some(rendered) = format.render(fields) else {
                continue;
            };
            match key {
                Some(key) => values.push((key.clone(), FieldValue::Text(rendered.text.into()))),
                None => values.extend(rendered.fields),
            }
        }
        values
    }
}

/// An example with an unexpected result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExampleFailure {
    pub rule: Text,
    /// The list of the example: `fires` or `quiet`.
    pub list: &'static str,
    /// Position in the list, starting at 1.
    pub number: usize,
    pub position: Position,
}

impl std::fmt::Display for ExampleFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Position { file, line, .. } = &self.position;
        let outcome = if self.list == "fires" {
            "does not match"
        } else {
            "matches"
        };
        write!(
            f,
            "{file}:{line}: rule '{}' {outcome} example {} in `{}`",
            self.rule, self.number, self.list
        )
    }
}

#[derive(Debug, Clone, Default)]
pub struct RuleSet {
    rules: Vec<Rule>,
    matching: Matching,
    pub(crate) correlation_memory: usize,
    plan: Arc<Plan>,
    literal_paths: BTreeSet<Text>,
    definitions: Arc<describe::Definitions>,
    host_names: BTreeSet<Text>,
    static_fields: Arc<[(Text, Text)]>,
}

impl RuleSet {
    /// Loads files in order. An invalid item is reported and omitted; the others are loaded.
    pub fn load(files: &[RuleFile], options: &LoadOptions) -> (Self, LoadReport) {
        with_deep_stack(|| {
            let (rules, report, _) = Self::load_and_lint(files, options, false);
            (rules, report)
        })
    }

    /// Finds valid rules that are probably wrong, for example rules that never match. Reports only what can be proved.
    pub fn lint(files: &[RuleFile], options: &LoadOptions) -> Vec<Diagnostic> {
        Self::check(files, options).1
    }

    /// Returns the report of [`RuleSet::load`] and the result of [`RuleSet::lint`], but reads the files only once.
    pub fn check(files: &[RuleFile], options: &LoadOptions) -> (LoadReport, Vec<Diagnostic>) {
        with_deep_stack(|| Self::check_here(files, options))
    }

    fn check_here(files: &[RuleFile], options: &LoadOptions) -> (LoadReport, Vec<Diagnostic>) {
        let (rules, report, mut lints) = Self::load_and_lint(files, options, true);
        for lint in lint::of_all(&rules, files) {
            // If a rule never matches, only the first reason is reported.
            let rule = lint.rule();
            if !lints
                .iter()
                .any(|known| known.rule() == rule && known.code == Code::LintNeverTrue)
            {
                lints.push(lint);
            }
        }
        (report, lints)
    }

    fn load_and_lint(
        files: &[RuleFile],
        options: &LoadOptions,
        lint: bool,
    ) -> (Self, LoadReport, Vec<Diagnostic>) {
        let mut merged = file::merge::MergedItems::new(options.lacks_plugins);
        files
            .iter()
            .for_each(|file| merged.add_file(&file.name, &file.text));
        merged.resolve_sigma_correlations();
        let mut builder = build::Builder::new(merged, lint);
        let rules = builder.rules(options);
        let definitions = Arc::new(builder.definitions());
        let (merged, plan, literal_paths, host_names) = builder.finish();
        let report = LoadReport {
            files: merged.reports,
            sigma: merged.sigma.report,
            rules_loaded: rules.len(),
            rules_enabled: rules.iter().filter(|rule| rule.enabled).count(),
        };
        let (matching, static_fields) = (options.matching, options.static_fields.as_slice().into());
        let plan = Arc::new(plan);
        let correlation_memory = options.correlation_memory;
        (
            Self {
                rules,
                matching,
                correlation_memory,
                plan,
                literal_paths,
                definitions,
                host_names,
                static_fields,
            },
            report,
            merged.lints,
        )
    }

    pub(crate) fn static_fields(&self) -> Arc<[(Text, Text)]> {
        Arc::clone(&self.static_fields)
    }

    /// Returns the conditions of all rules as written.
    pub(crate) fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Returns the rules in order of definition, including disabled ones.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// Returns how many rules can match an event.
    pub fn matching(&self) -> Matching {
        self.matching
    }

    /// Returns the kinds of events that enabled rules can match.
    pub fn required_kinds(&self) -> KindSet {
        let enabled = self.rules.iter().filter(|rule| rule.enabled);
        enabled.fold(KindSet::EMPTY, |kinds, rule| kinds.union(rule.kinds))
    }

    /// Returns the host names that enabled rules compare with fields like `fd.sip.name`.
    pub fn host_names(&self) -> BTreeSet<Text> {
        self.host_names.clone()
    }

    /// Returns whether an enabled rule uses a field for which `test` returns true.
    pub fn reads(&self, test: impl Fn(FieldId) -> bool) -> bool {
        self.rules
            .iter()
            .any(|rule| rule.enabled && rule.fields.iter().any(|field| test(*field)))
    }

    /// Returns the kinds of events for which an enabled rule reads such a field, in its condition or its output.
    pub fn kinds_that_read(&self, test: impl Fn(FieldId) -> bool) -> KindSet {
        let readers = self
            .rules
            .iter()
            .filter(|rule| rule.enabled && rule.fields.iter().any(|field| test(*field)));
        readers.fold(KindSet::EMPTY, |kinds, rule| kinds.union(rule.kinds))
    }

    /// Returns the absolute paths in the conditions of enabled rules.
    pub fn literal_paths(&self) -> BTreeSet<Text> {
        self.literal_paths.clone()
    }
}

#[cfg(test)]
mod lint_tests;
#[cfg(test)]
mod source_tests;
#[cfg(test)]
mod tests;
