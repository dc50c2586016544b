//! Tracks which rules are active and why the rest aren't, and diffs rule sets.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_agent_host::internal_alert::{number, text};
use tiercel_alert::{FieldValue, Priority, Text};
use tiercel_detection::Matching;
use tiercel_detection::event::{EventSource, KindSet};
use tiercel_detection::rule::{Code, Diagnostic, Rule};

use super::files::{LoadedRules, sha256};

/// Maximum number of rule names per alert field. The matching `n_...` field holds the full count.
const NAMES_MAX: usize = 30;

/// Why a rule can never match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum InactiveReason {
    /// The rule has `enabled: false`.
    Disabled,
    Invalid,
    /// The rule has `skip-if-unknown-filter` and uses an unknown field.
    UnknownField,
    /// The rule's source is unknown or not configured.
    NoSource,
    /// The agent doesn't capture any of the rule's event types.
    NotCaptured,
}

impl InactiveReason {
    /// Every reason and its metric label.
    pub(super) const ALL: [(Self, &str); 5] = [
        (Self::Disabled, "disabled"),
        (Self::Invalid, "invalid"),
        (Self::UnknownField, "unknown_field"),
        (Self::NoSource, "no_source"),
        (Self::NotCaptured, "not_captured"),
    ];
}

/// The agent's rules, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Inventory {
    /// The digest reported to the cluster.
    pub(super) sha256: String,
    /// Rules that can match, in evaluation order, each with a digest of its behavior.
    pub(super) active: Vec<(Text, String)>,
    /// Rules that can't match, and why.
    pub(super) inactive: BTreeMap<Text, InactiveReason>,
}

impl Inventory {
    /// Builds the inventory for an agent that captures `captured_kinds`, plus Kubernetes audit
    /// events if `with_audit` is set.
    pub(super) fn new(
        loaded: &LoadedRules,
        captured_kinds: Option<KindSet>,
        with_audit: bool,
    ) -> Self {
        let diagnostics = loaded.report.errors().chain(loaded.report.warnings());
        let mut inactive: BTreeMap<_, _> = diagnostics.filter_map(skipped_rule).collect();
        let mut active = Vec::new();
        for rule in loaded.rules.rules() {
            if let Some(reason) = inactive_reason(rule, captured_kinds, with_audit) {
                inactive.insert(rule.name.clone(), reason);
            } else {
                // An invalid override does not disable the original rule.
                inactive.remove(&rule.name);
                active.push((rule.name.clone(), digest(rule, loaded.rules.matching())));
            }
        }
        Self {
            sha256: loaded.sha256.clone(),
            active,
            inactive,
        }
    }

    /// Diffs against an earlier inventory. Returns `None` if the two are equivalent.
    pub(super) fn changes_since(&self, old: &Self) -> Option<RuleChanges> {
        let before: BTreeMap<_, _> = old.active.iter().cloned().collect();
        let after: BTreeMap<_, _> = self.active.iter().cloned().collect();
        let (kept, added): (Vec<_>, _) = self
            .active_names()
            .partition(|name| before.contains_key(name));
        let (kept_before, removed): (Vec<_>, _) = old
            .active_names()
            .partition(|name| after.contains_key(name));

        // A rule counts as changed if its digest or relative position differs. Position matters
        // because it determines which rule matches first.
        let changed = kept
            .into_iter()
            .zip(kept_before)
            .filter(|(name, old_name)| name != old_name || before[name] != after[name]);

        // Find newly inactive rules, other than those that were explicitly disabled.
        let inactive = self.inactive.iter().filter(|(name, reason)| {
            **reason != InactiveReason::Disabled && old.inactive.get(*name) != Some(reason)
        });

        let changes = RuleChanges {
            added,
            removed,
            changed: changed.map(|(name, _)| name).collect(),
            inactive: inactive.map(|(name, _)| name.clone()).collect(),
            old_sha256: old.sha256.clone(),
            new_sha256: self.sha256.clone(),
        };
        let is_empty = changes.lists().next().is_none();
        (!is_empty).then_some(changes)
    }

    fn active_names(&self) -> impl Iterator<Item = Text> {
        self.active.iter().map(|(name, _)| name.clone())
    }
}

/// The difference between two sets of rules.
#[derive(Debug)]
pub(super) struct RuleChanges {
    added: Vec<Text>,
    removed: Vec<Text>,
    changed: Vec<Text>,
    /// Enabled rules that can't match, excluding those already inactive for the same reason.
    inactive: Vec<Text>,
    old_sha256: String,
    new_sha256: String,
}

impl RuleChanges {
    /// Returns the alert priority for these changes. Even additions warrant a warning, because a
    /// new rule can shadow later ones.
    pub(super) fn priority(&self) -> Priority {
        if self.removed.is_empty() {
            Priority::Warning
        } else {
            Priority::Critical
        }
    }

    /// Discards the removals. Returns `None` if no changes remain.
    pub(super) fn without_removals(mut self) -> Option<Self> {
        self.removed.clear();
        let has_changes = self.lists().next().is_some();
        has_changes.then_some(self)
    }

    /// Returns the counts, such as `1 added, 25 removed`.
    pub(super) fn summary(&self) -> String {
        self.lists()
            .map(|(kind, names)| format!("{} {kind}", names.len()))
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// Returns the alert fields.
    pub(super) fn fields(&self) -> Vec<(Text, FieldValue)> {
        let mut fields = vec![
            text("old_sha256", &self.old_sha256),
            text("new_sha256", &self.new_sha256),
        ];
        for (kind, names) in self.lists() {
            fields.push(text(kind, &names[..names.len().min(NAMES_MAX)].join(", ")));
            fields.push(number(&format!("n_{kind}"), names.len() as u64));
        }
        fields
    }

    /// Returns the affected rules by change kind, skipping empty lists.
    pub(super) fn lists(&self) -> impl Iterator<Item = (&'static str, &Vec<Text>)> {
        let lists = [&self.added, &self.removed, &self.changed, &self.inactive];
        CHANGE_KINDS
            .into_iter()
            .zip(lists)
            .filter(|(_, names)| !names.is_empty())
    }
}

/// Change kinds, as named in alerts.
const CHANGE_KINDS: [&str; 4] = ["added", "removed", "changed", "inactive"];

/// Returns the rule that was skipped because of `diagnostic`, if any.
fn skipped_rule(diagnostic: &Diagnostic) -> Option<(Text, InactiveReason)> {
    let reason = if diagnostic.code == Code::UnknownSource {
        InactiveReason::NoSource
    } else if diagnostic.code == Code::UnknownFilter {
        InactiveReason::UnknownField
    } else {
        diagnostic
            .code
            .is_error()
            .then_some(InactiveReason::Invalid)?
    };
    let rule = diagnostic
        .locations
        .iter()
        .find(|location| location.item_type == "rule")?;
    Some((rule.item_name.as_str().into(), reason))
}

fn inactive_reason(
    rule: &Rule,
    captured_kinds: Option<KindSet>,
    with_audit: bool,
) -> Option<InactiveReason> {
    if !rule.enabled {
        Some(InactiveReason::Disabled)
    } else if *rule.source == *EventSource::KubernetesAudit.name() {
        (!with_audit).then_some(InactiveReason::NoSource)
    } else if rule.matches_alerts() {
        None
    } else {
        captured_kinds?
            .intersection(rule.kinds)
            .is_empty()
            .then_some(InactiveReason::NotCaptured)
    }
}

/// Hashes everything that affects what a rule detects or where its alerts go. Lists, macros and
/// exceptions are already expanded in the condition. Tags are included because routes can match on
/// them.
fn digest(rule: &Rule, matching: Matching) -> String {
    let Rule {
        condition,
        output,
        priority,
        source,
        tags,
        ..
    } = rule;
    let matching = if matching == Matching::All {
        "all"
    } else {
        "first"
    };
    let condition = sha256(condition.as_bytes());
    let tags = tags.join(" ");

    let parts = [&condition, output, priority.name(), source, &tags, matching];
    sha256(parts.join("\n").as_bytes())
}
