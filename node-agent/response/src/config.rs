//! Validated response settings.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiercel_detection::Rule;
use tiercel_proto::response::{Action, Target};

/// The node's allowed actions and automatic response policies.
#[derive(Debug, Clone, PartialEq)]
pub struct ResponseConfig {
    pub settings: ResponderSettings,
    pub policies: Vec<Policy>,
}

/// Limits on what the responder can do. The agent sends them to the responder once, before reading
/// any untrusted input.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ResponderSettings {
    pub is_enforced: bool,
    pub actions: Vec<Action>,
    /// Whether processes outside containers can be targeted.
    pub allows_host: bool,
    pub manual_actions: Vec<Action>,
    pub protect: Protect,
    pub per_hour_max: usize,
    pub active_max: usize,
    pub duration: Duration,
    /// Networks that remain reachable during isolation, as `(address, prefix_length)`.
    pub allowed_networks: Vec<(IpAddr, u8)>,
    pub directory: PathBuf,
}

/// Targets that the operator has exempted from response actions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Protect {
    pub namespaces: Vec<String>,
    pub executables: Vec<String>,
    pub images: Vec<String>,
}

/// An automatic response to alerts.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    pub selector: RuleSelector,
    /// An additional condition, as source text that has already been validated.
    pub when: Option<String>,
    /// In execution order. Never empty.
    pub actions: Vec<Action>,
    pub target: Target,
    pub is_dry_run: bool,
}

/// Selects the rules that a policy applies to. Wildcards aren't supported, so a new rule can't
/// trigger an action just because its name matches a pattern.
#[derive(Debug, Clone, PartialEq)]
pub enum RuleSelector {
    Name(String),
    Tag(String),
}

impl RuleSelector {
    pub fn matches(&self, rule: &str, tags: &[tiercel_alert::Text]) -> bool {
        match self {
            Self::Name(name) => name == rule,
            Self::Tag(tag_name) => tags.iter().any(|tag| **tag == **tag_name),
        }
    }
}

impl ResponseConfig {
    pub fn enforces_policies(&self) -> bool {
        self.settings.is_enforced && self.policies.iter().any(|policy| !policy.is_dry_run)
    }

    /// Returns a warning for each policy that no rule in `rules` can trigger.
    pub fn unused_policy_warnings(&self, rules: &[Rule]) -> Vec<String> {
        let enabled_rules = || {
            rules
                .iter()
                .filter(|rule| rule.enabled && &*rule.source == "syscall")
        };
        let selectors = self.policies.iter().map(|policy| &policy.selector);
        selectors
            .filter(|selector| {
                !enabled_rules().any(|rule| selector.matches(&rule.name, &rule.tags))
            })
            .map(|selector| {
                let (RuleSelector::Name(name) | RuleSelector::Tag(name)) = selector;
                format!("the response policy for `{name}` does not match any enabled syscall rule")
            })
            .collect()
    }
}
