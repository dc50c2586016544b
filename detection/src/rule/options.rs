//! Options for loading rules, such as rule selection and extra output.

use tiercel_alert::{Priority, Text};

use crate::correlation;
use crate::event::{EventSource, KindSet};
use crate::wildcard::matches_wildcard;

/// Whether an event raises an alert for the first matching rule or for all matching rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Matching {
    /// Only the first matching rule, in definition order, raises an alert.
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
    /// The memory limit for all correlation state, in bytes.
    pub correlation_memory: usize,
    /// Whether an event raises an alert for the first matching rule or for all matching rules.
    pub matching: Matching,
    /// Whether to add container and Kubernetes fields to every rule's output, as Falco does by
    /// default.
    pub append_output: bool,
    /// Extra output to append, in order.
    pub output_additions: Vec<OutputAddition>,
    /// Overrides that enable or disable rules, applied in order after all files are read.
    pub overrides: Vec<RuleOverride>,
    /// Supported event sources. Rules for other sources are skipped with a warning.
    pub sources: Vec<EventSource>,
    /// The event types that a live source captures. A rule gets a warning if it uses any other
    /// event type, or a field that live events don't have. `None` for capture files, which may
    /// contain any event.
    pub captured_kinds: Option<KindSet>,
    /// The names and values of the `static.*` fields.
    pub static_fields: Vec<(Text, Text)>,
    /// Whether the configuration lists a plugin that isn't built in. If so, rules with unknown
    /// fields are skipped with a warning.
    pub plugins_missing: bool,
    /// Whether the agent runs without the Kubernetes API. If so, a rule gets a warning if it uses a
    /// field that requires the API.
    pub kubernetes_api_disabled: bool,
}

impl Default for LoadOptions {
    fn default() -> Self {
        Self {
            minimum_priority: Priority::Debug,
            minimum_sigma_level: Priority::Informational,
            correlation_memory: correlation::MEMORY_BYTES,
            matching: Matching::First,
            append_output: true,
            output_additions: Vec::new(),
            overrides: Vec::new(),
            sources: EventSource::ALL.to_vec(),
            captured_kinds: None,
            static_fields: Vec::new(),
            plugins_missing: false,
            kubernetes_api_disabled: false,
        }
    }
}

/// Enables or disables rules, like an entry in Falco's `rules` setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleOverride {
    pub selector: Selector,
    /// Whether the selected rules are enabled or disabled.
    pub enabled: bool,
}

/// Selects the rules that an override applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selector {
    /// By name, with `*` as a wildcard.
    Name(String),
    /// By tag.
    Tag(String),
}

impl Selector {
    /// Returns whether a rule with this name and these tags is selected.
    pub fn selects(&self, name: &str, tags: &[impl AsRef<str>]) -> bool {
        match self {
            Self::Name(pattern) => matches_wildcard(pattern, name),
            Self::Tag(tag) => tags.iter().any(|rule_tag| rule_tag.as_ref() == tag),
        }
    }
}

/// Returns whether a rule is enabled. The last matching override wins.
pub(crate) fn is_enabled(
    overrides: &[RuleOverride],
    name: &str,
    tags: &[String],
    enabled_by_default: bool,
) -> bool {
    let last = overrides
        .iter()
        .rev()
        .find(|rule_override| rule_override.selector.selects(name, tags));
    last.map_or(enabled_by_default, |rule_override| rule_override.enabled)
}

/// Extra output for selected rules, like an entry in Falco's `append_output` setting.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OutputAddition {
    /// If set, selects only the rule with this name.
    pub rule: Option<String>,
    /// If set, selects only rules for this source.
    pub source: Option<String>,
    /// Selects only rules with all of these tags.
    pub tags: Vec<String>,
    /// A format string to append to the output. May be empty.
    pub text: String,
    /// Additional fields in `output_fields`.
    pub fields: Vec<AdditionalField>,
}

impl OutputAddition {
    pub(crate) fn applies_to(&self, rule: &str, source: &str, tags: &[String]) -> bool {
        self.rule.as_ref().is_none_or(|name| name == rule)
            && self.source.as_ref().is_none_or(|name| name == source)
            && self.tags.iter().all(|tag| tags.contains(tag))
    }
}

/// An additional field in `output_fields`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdditionalField {
    Field(String),
    /// A format string, rendered under a custom key.
    Formatted {
        key: Text,
        format: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_any_substring() {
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
    fn last_matching_override_wins() {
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
