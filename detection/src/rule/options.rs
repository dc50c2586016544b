//! Options for loading rules: selection of rules, and additions to their outputs.

use tiercel_alert::{Priority, Text};

use crate::correlation;
use crate::event::{EventSource, KindSet};
use crate::wildcard::matches_wildcard;

/// How many rules can match an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Matching {
    /// Only the first matching rule, in order of definition, raises an alert.
    #[default]
    First,
    All,
}

/// Options for loading rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadOptions {
    /// Rules with a lower priority are not loaded.
    pub minimum_priority: Priority,
    /// Sigma rules with a lower level are not loaded, unless an override raises their priority.
    pub minimum_sigma_level: Priority,
    /// Limit for the state of all correlations, in bytes.
    pub correlation_memory: usize,
    /// How many rules can match an event.
    pub matching: Matching,
    /// Add container and Kubernetes fields to the output of every rule, as Falco does by default.
    pub append_output: bool,
    /// Further additions to outputs, in this order.
    pub additions: Vec<Addition>,
    /// Enables and disables rules after all files have been read, in this order.
    pub overrides: Vec<RuleOverride>,
    /// Supported event sources. Rules of other sources are omitted with a warning.
    pub sources: Vec<EventSource>,
    /// The captured event types of a live source. Rules that use other event types, or fields that
    /// live events do not have, cause a warning. `None` for capture files, which may contain any
    /// event.
    pub recorded: Option<KindSet>,
    /// Names and values of `static.*`.
    pub static_fields: Vec<(Text, Text)>,
    /// Whether plugins are configured that are not built in. Rules with unknown fields are then
    /// omitted with a warning.
    pub lacks_plugins: bool,
    /// Whether the agent does not use the Kubernetes API. Rules with fields that need the API then
    /// cause a warning.
    pub lacks_kubernetes_api: bool,
}

impl Default for LoadOptions {
    fn default() -> Self {
        Self {
            minimum_priority: Priority::Debug,
            minimum_sigma_level: Priority::Informational,
            correlation_memory: correlation::MEMORY_BYTES,
            matching: Matching::First,
            append_output: true,
            additions: Vec::new(),
            overrides: Vec::new(),
            sources: EventSource::ALL.to_vec(),
            recorded: None,
            static_fields: Vec::new(),
            lacks_plugins: false,
            lacks_kubernetes_api: false,
        }
    }
}

/// Enables or disables rules (Falco's `rules`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleOverride {
    pub selector: Selector,
    /// Whether the selected rules are enabled or disabled.
    pub enabled: bool,
}

/// Selects rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selector {
    /// By name. `*` matches any text.
    Name(String),
    /// By tag.
    Tag(String),
}

impl Selector {
    /// Returns whether the selector selects a rule with this name and these tags.
    pub fn selects(&self, name: &str, tags: &[impl AsRef<str>]) -> bool {
        match self {
            Self::Name(pattern) => matches_wildcard(pattern, name),
            Self::Tag(tag) => tags.iter().any(|known| known.as_ref() == tag),
        }
    }
}

/// Returns whether a rule is enabled. The last matching override applies.
pub(crate) fn is_enabled(
    overrides: &[RuleOverride],
    name: &str,
    tags: &[String],
    written: bool,
) -> bool {
    let last = overrides
        .iter()
        .rev()
        .find(|rule_override| rule_override.selector.selects(name, tags));
    last.map_or(written, |rule_override| rule_override.enabled)
}

/// An addition to the outputs of some rules (Falco's `append_output`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Addition {
    /// If set, the addition applies only to the rule with this name.
    pub rule: Option<String>,
    /// If set, the addition applies only to rules of this source.
    pub source: Option<String>,
    /// The addition applies only to rules with all of these tags.
    pub tags: Vec<String>,
    /// A format that is appended to the output; empty for none.
    pub text: String,
    /// Additional fields in `output_fields`.
    pub fields: Vec<AddedField>,
}

impl Addition {
    pub(crate) fn applies_to(&self, rule: &str, source: &str, tags: &[String]) -> bool {
        self.rule.as_ref().is_none_or(|name| name == rule)
            && self.source.as_ref().is_none_or(|name| name == source)
            && self.tags.iter().all(|tag| tags.contains(tag))
    }
}

/// An additional field in `output_fields`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddedField {
    Field(String),
    /// A formatted text with its own key.
    Formatted {
        key: Text,
        format: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn star_matches_any_text() {
        let cases = [
            ("open", "open", true),
            ("open", "open_1", false),
            ("*", "", true),
            ("*", "anything at all", true),
            ("open*", "open_1", true),
            ("*_1", "open_1", true),
            ("o*n*1", "open_1", true),
            ("o*n*n*1", "open_1", false),
            ("ab*ba", "aba", false),
        ];
        for (pattern, text, expected) in cases {
            assert_eq!(
                matches_wildcard(pattern, text),
                expected,
                "{pattern} {text}"
            );
        }
    }

    #[test]
    fn last_matching_switch_applies() {
        let rule_override = |selector, enabled| RuleOverride { selector, enabled };
        let overrides = [
            rule_override(Selector::Name("*".into()), false),
            rule_override(Selector::Tag("a".into()), true),
            rule_override(Selector::Name("third".into()), false),
        ];
        let tags = ["a".to_owned()];
        assert!(!is_enabled(&overrides, "first", &[], true));
        assert!(is_enabled(&overrides, "second", &tags, false));
        assert!(!is_enabled(&overrides, "third", &tags, true));
        assert!(is_enabled(&[], "fourth", &[], true));
    }
}
