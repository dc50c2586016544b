//! The loaded rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::{FieldValue, Priority, Text};

use super::options::Matching;
use super::report::Position;
use super::written::{Definitions, WrittenRule};
use crate::condition::{NodeId, Plan};
use crate::correlation::Correlation;
use crate::event::KindSet;
use crate::example::Examples;
use crate::field::{FieldId, Fields};
use crate::output::Format;

/// A rule file. The caller reads it from disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleFile {
    /// File name, for messages.
    pub name: String,
    /// Content of the file.
    pub text: String,
}

/// A valid rule or correlation.
#[derive(Debug, Clone)]
pub struct Rule {
    pub name: Text,
    pub description: String,
    /// The condition in canonical form, including exceptions, lists and macros. For a correlation,
    /// a description of its steps with their conditions.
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
    /// The one condition of a plain rule, or the condition of each step of a correlation.
    pub(crate) conditions: Vec<CompiledCondition>,
    /// Whether the rule is exempt from [`Matching::First`]: an earlier match does not hide it, and
    /// it hides no later rule. This is true for correlations and Sigma rules.
    pub(crate) is_independent: bool,
    /// Whether the rule is one of the built-in ones, which are harder to hide: see [`Self::hides`].
    pub(crate) is_builtin: bool,
    /// Fields that have the same value in every alert of the rule, such as `sigma.author`.
    pub(crate) constants: Vec<(Text, FieldValue)>,
    /// All fields in the condition and the output.
    pub(super) fields: BTreeSet<FieldId>,
    pub(super) format: Format,
    /// Additional values in `output_fields`: a text if there is a key, otherwise the fields of the
    /// format.
    pub(super) added: Vec<(Option<Text>, Format)>,
    pub(super) written: WrittenRule,
}

/// A condition of a rule or of a step, as a node in the [`Plan`] of the rule set.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompiledCondition {
    pub(crate) root: NodeId,
    pub(crate) kinds: KindSet,
    /// Whether the result can differ between the names of one file, such as a link and its target.
    pub(crate) reads_name: bool,
}

impl Rule {
    /// Returns whether a match of this rule hides a later rule, with [`Matching::First`]. The later
    /// rule is hidden unless it is built-in and more severe than this rule. Even then it is hidden
    /// if this rule is built-in too and the later rule is at most a warning. So "Scheduled job
    /// changed" hides "File written under /etc", but no notice hides a reverse shell.
    pub(crate) fn hides(&self, later: &Self) -> bool {
        let replaces_a_general_rule =
            self.is_builtin && !later.priority.is_at_least(Priority::Error);
        !later.is_builtin || self.priority.is_at_least(later.priority) || replaces_a_general_rule
    }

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

/// The valid rules of a list of files, as [`RuleSet::load`] returns them.
#[derive(Debug, Clone, Default)]
pub struct RuleSet {
    pub(super) rules: Vec<Rule>,
    pub(super) matching: Matching,
    pub(crate) correlation_memory: usize,
    pub(super) plan: Arc<Plan>,
    pub(super) literal_paths: BTreeSet<Text>,
    pub(super) definitions: Arc<Definitions>,
    pub(super) host_names: BTreeSet<Text>,
    pub(super) static_fields: Arc<[(Text, Text)]>,
}

impl RuleSet {
    pub(crate) fn static_fields(&self) -> Arc<[(Text, Text)]> {
        Arc::clone(&self.static_fields)
    }

    /// Returns the conditions of all rules as written.
    pub(crate) fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Returns the rules in order of evaluation, including disabled ones.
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

    /// Returns the kinds of events for which an enabled rule reads a field for which `test` returns
    /// true, in its condition or its output.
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
