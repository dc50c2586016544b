//! Validated response settings.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiercel_detection::Rule;
use tiercel_proto::response::{Action, Target};

/// What this node permits, and what it does automatically.
#[derive(Debug, Clone, PartialEq)]
pub struct ResponseConfig {
    pub settings: ResponderSettings,
    pub policies: Vec<Policy>,
}

/// What the responder may do. It gets these settings once, before the agent reads any input of others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ResponderSettings {
    pub is_enforced: bool,
    pub actions: Vec<Action>,
    /// Whether processes outside of containers can be targets.
    pub permits_host: bool,
    pub manual: Vec<Action>,
    pub protect: Protect,
    pub per_hour_max: usize,
    pub active_max: usize,
    pub duration: Duration,
    /// The networks that stay reachable, each as an address and the length of its prefix.
    pub allowed_networks: Vec<(IpAddr, u8)>,
    pub directory: PathBuf,
}

/// What the operator has protected.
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
    /// The text of a valid condition.
    pub when: Option<String>,
    /// In the order in which they are taken; never empty.
    pub actions: Vec<Action>,
    pub target: Target,
    pub is_dry_run: bool,
}

/// Selects the rules to which a policy applies. There are no wildcards, so that a new rule cannot
/// trigger an action merely because its name matches a pattern.
#[derive(Debug, Clone, PartialEq)]
pub enum RuleSelector {
    Name(String),
    Tag(String),
}

impl RuleSelector {
    pub fn selects(&self, rule: &str, tags: &[tiercel_alert::Text]) -> bool {
        match self {
            Self::Name(name) => name == rule,
            Self::Tag(wanted) => tags.iter().any(|tag| **tag == **wanted),
        }
    }
}

impl ResponseConfig {
    /// Returns a warning for each policy that no alert of these rules can trigger.
    pub fn idle_policies(&self, rules: &[Rule]) -> Vec<String> {
        let active = || {
            rules
                .iter()
                .filter(|rule| rule.enabled && &*rule.source == "syscall")
        };
        let selectors = self.policies.iter().map(|policy| &policy.selector);
        selectors
            .filter(|selector| !active().any(|rule| selector.selects(&rule.name, &rule.tags)))
            .map(|selector| {
                let (RuleSelector::Name(name) | RuleSelector::Tag(name)) = selector;
                format!(
                    "the response policy for `{name}` matches no active rule about system calls"
                )
            })
            .collect()
    }
}
