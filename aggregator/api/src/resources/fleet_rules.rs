//! The rules currently running across the fleet, as reported by the agents.

use std::collections::BTreeMap;

use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_rest as rest;
use tiercel_state::{AgentState, RuleSet};

use super::rule_sets;
use crate::Api;

/// A rule set as reported by an agent.
#[derive(Debug, Default, Deserialize)]
struct RuleSetDescription {
    rules: Vec<RuleDescription>,
    macros: Vec<MacroDescription>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct RuleDescription {
    pub(crate) info: RuleInfo,
    pub(crate) details: RuleDetails,
    pub(crate) position: Position,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct RuleInfo {
    pub(crate) name: String,
    pub(crate) condition: String,
    pub(crate) priority: rest::Priority,
    pub(crate) output: String,
    pub(crate) description: String,
    pub(crate) enabled: bool,
    pub(crate) source: String,
    pub(crate) tags: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct RuleDetails {
    pub(crate) macros: Vec<String>,
    pub(crate) condition_compiled: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Position {
    pub(crate) file: String,
    pub(crate) line: usize,
}

#[derive(Debug, Deserialize)]
pub(crate) struct MacroDescription {
    pub(crate) info: MacroInfo,
    pub(crate) details: MacroDetails,
}

#[derive(Debug, Deserialize)]
pub(crate) struct MacroInfo {
    pub(crate) name: String,
    pub(crate) condition: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct MacroDetails {
    pub(crate) macros: Vec<String>,
}

/// The rule sets of all agents that have not stopped.
#[derive(Debug, Default)]
pub(crate) struct FleetRules {
    /// Sorted by agent count, highest first.
    pub(crate) sets: Vec<ActiveRuleSet>,
    /// Whether every agent's rule set is known.
    pub(crate) complete: bool,
}

/// A rule set and the agents that use it.
#[derive(Debug)]
pub(crate) struct ActiveRuleSet {
    pub(crate) sha256: Text,
    pub(crate) rules: BTreeMap<String, RuleDescription>,
    pub(crate) macros: BTreeMap<String, MacroDescription>,
    pub(crate) agents: Vec<Text>,
}

impl FleetRules {
    /// Reads the rule sets of all connected and offline agents. The result is marked incomplete if
    /// a set is missing or can't be parsed.
    pub(crate) fn read(api: &Api) -> Self {
        let mut found: Vec<(RuleSet, Vec<Text>)> = Vec::new();
        let mut complete = true;
        api.view.read(&mut |state| {
            let mut agents_by_digest: BTreeMap<(&Text, &Text), Vec<Text>> = BTreeMap::new();
            for (name, agent) in state.agents().iter().filter(|(_, agent)| {
                matches!(agent.state, AgentState::Connected | AgentState::Offline)
            }) {
                let report = &agent.report;
                agents_by_digest
                    .entry((&report.rules_sha256, &report.rules_description_sha256))
                    .or_default()
                    .push(name.clone());
            }

            // The cluster keys rule sets by the digest of their description. Report the digest of
            // the rule files instead, since that is the one users see.
            for ((sha256, description_sha256), agents) in agents_by_digest {
                match state.rule_sets().get(description_sha256) {
                    Some(set) => {
                        let sha256 = sha256.clone();
                        found.push((
                            RuleSet {
                                sha256,
                                ..set.clone()
                            },
                            agents,
                        ));
                    }
                    None => complete = false,
                }
            }
        });

        let mut sets = Vec::new();
        for (set, agents) in found {
            match ActiveRuleSet::parse(&set, agents) {
                Ok(parsed) => sets.push(parsed),
                Err(error) => {
                    tracing::warn!(
                        sha256 = &*set.sha256,
                        %error,
                        "failed to parse an agent's rules"
                    );
                    complete = false;
                }
            }
        }
        sets.sort_by_key(|set| std::cmp::Reverse(set.agents.len()));
        Self { sets, complete }
    }
}

impl ActiveRuleSet {
    /// Returns the name and file of each enabled rule.
    pub(crate) fn enabled_rules(&self) -> impl Iterator<Item = (&str, &str)> {
        let enabled = self.rules.values().filter(|rule| rule.info.enabled);
        enabled.map(|rule| (&*rule.info.name, &*rule.position.file))
    }

    fn parse(set: &RuleSet, agents: Vec<Text>) -> serde_json::Result<Self> {
        let RuleSetDescription { rules, macros } = rule_sets::parse(set)?;
        Ok(Self {
            sha256: set.sha256.clone(),
            rules: rules
                .into_iter()
                .map(|rule| (rule.info.name.clone(), rule))
                .collect(),
            macros: macros
                .into_iter()
                .map(|description| (description.info.name.clone(), description))
                .collect(),
            agents,
        })
    }
}
