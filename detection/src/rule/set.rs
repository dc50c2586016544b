//! The loaded rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiercel_alert::{FieldValue, Priority, Text};

use super::definitions::{Definitions, RuleDefinition};
use super::options::Matching;
use super::report::Position;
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
    /// File contents.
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
    /// The event kinds that can match.
    pub kinds: KindSet,
    pub examples: Examples,
    /// Position of the definition.
    pub position: Position,
    pub correlation: Option<Arc<Correlation>>,
    /// A single condition for a plain rule, or one per step for a correlation.
    pub(crate) conditions: Vec<CompiledCondition>,
    /// Whether the rule is exempt from [`Matching::First`], so that it neither hides nor is hidden
    /// by other rules. True for correlations and Sigma rules.
    pub(crate) is_independent: bool,
    /// Whether the rule is built in. A built-in rule can fire even if an earlier rule matched; see
    /// [`Self::hides`].
    pub(crate) is_builtin: bool,
    /// Fields with the same value in all of the rule's alerts, such as `sigma.author`.
    pub(crate) constants: Vec<(Text, FieldValue)>,
    /// All fields in the conditions, the output and the correlation keys.
    pub(super) fields: BTreeSet<FieldId>,
    pub(super) format: Format,
    /// Extra `output_fields` entries. If an entry has a key, its format is rendered as one string
    /// under that key. Otherwise, each field in the format is added separately.
    pub(super) extra_fields: Vec<(Option<Text>, Format)>,
    pub(super) definition: RuleDefinition,
}

/// A rule or step condition, stored as a node in the rule set's [`Plan`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompiledCondition {
    pub(crate) root: NodeId,
    /// The condition without the clause that defers to overlapping Falco rules.
    pub(crate) as_written: NodeId,
    pub(crate) kinds: KindSet,
    /// Whether the result can depend on which of a file's names is used, such as a symlink or its
    /// target.
    pub(crate) reads_file_name: bool,
}

impl Rule {
    /// Returns whether a match on this rule hides `later` (keeps it from firing) under
    /// [`Matching::First`].
    ///
    /// `later` is hidden unless it's a built-in rule with a higher priority than this rule, so a
    /// notice never hides a reverse shell.
    pub(crate) fn hides(&self, later: &Self) -> bool {
        !later.is_builtin || self.priority.is_at_least(later.priority)
    }

    /// Returns whether this is a correlation whose steps all match alerts instead of events.
    pub fn matches_alerts(&self) -> bool {
        self.alert_steps().len() == self.conditions.len()
    }

    pub(crate) fn alert_steps(&self) -> &[CompiledCondition] {
        let count = self
            .correlation
            .as_ref()
            .map_or(0, |correlation| correlation.alert_steps);
        &self.conditions[..count]
    }

    /// Returns the output format.
    pub(crate) fn format(&self) -> &Format {
        &self.format
    }

    /// Renders the extra `output_fields` entries.
    pub(crate) fn render_extra_fields<F: Fields>(&self, fields: &F) -> Vec<(Text, FieldValue)> {
        let mut values = Vec::new();
        for (key, format) in &self.extra_fields {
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
    /// The list that contains the example: `fires` or `quiet`.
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

/// The valid rules from a list of files. Created by [`RuleSet::load`].
#[derive(Debug, Clone, Default)]
pub struct RuleSet {
    pub(super) rules: Vec<Rule>,
    /// The indexes of the enabled correlations that match alerts.
    pub(crate) alert_correlations: Vec<usize>,
    pub(super) matching: Matching,
    pub(crate) correlation_memory: usize,
    pub(super) plan: Arc<Plan>,
    pub(super) literal_paths: BTreeSet<Text>,
    pub(super) definitions: Arc<Definitions>,
    pub(super) hostnames: BTreeSet<Text>,
    pub(super) static_fields: Arc<[(Text, Text)]>,
}

impl RuleSet {
    pub(crate) fn static_fields(&self) -> Arc<[(Text, Text)]> {
        Arc::clone(&self.static_fields)
    }

    /// Returns the conditions of all rules, before they're specialized by event kind.
    pub(crate) fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Returns the rules in evaluation order, including disabled ones.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// Returns whether an event raises an alert for the first matching rule or for all matching
    /// rules.
    pub fn matching(&self) -> Matching {
        self.matching
    }

    /// Returns the event kinds that enabled rules can match.
    pub fn required_kinds(&self) -> KindSet {
        let enabled = self.rules.iter().filter(|rule| rule.enabled);
        enabled.fold(KindSet::EMPTY, |kinds, rule| kinds.union(rule.kinds))
    }

    /// Returns the hostnames that enabled rules compare against fields like `fd.sip.name`.
    pub fn hostnames(&self) -> BTreeSet<Text> {
        self.hostnames.clone()
    }

    /// Returns whether any enabled rule uses a field that satisfies `predicate`.
    pub fn uses_field(&self, predicate: impl Fn(FieldId) -> bool) -> bool {
        self.rules
            .iter()
            .any(|rule| rule.enabled && rule.fields.iter().any(|field| predicate(*field)))
    }

    /// Returns the event kinds of the enabled rules that use a field that satisfies `predicate`.
    pub fn kinds_using_field(&self, predicate: impl Fn(FieldId) -> bool) -> KindSet {
        let rules = self
            .rules
            .iter()
            .filter(|rule| rule.enabled && rule.fields.iter().any(|field| predicate(*field)));
        rules.fold(KindSet::EMPTY, |kinds, rule| kinds.union(rule.kinds))
    }

    /// Returns the absolute paths in the conditions of enabled syscall rules. Paths from Sigma
    /// rules and from very large lists are omitted.
    pub fn literal_paths(&self) -> BTreeSet<Text> {
        self.literal_paths.clone()
    }
}
