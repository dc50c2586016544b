//! The agents' rule sets, replicated so that any member can display them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::RULES_BYTES_MAX;

use super::agents::Agents;
use crate::error::UserActionError;

/// Maximum number of stored rule sets. A fleet normally uses only a few, and twice that many while
/// its rules are being updated.
const RULE_SETS_MAX: usize = 16;

/// A set of rules that one or more agents have loaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSet {
    /// The SHA-256 digest of the rules' JSON description. The cluster computes the digest itself so
    /// that one agent can't spoof another's rules.
    pub sha256: Text,
    /// A gzipped JSON description of the rules, provided by an agent.
    pub description: Bytes,
}

/// The stored rule sets, oldest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RuleSets(Vec<RuleSet>);

impl RuleSets {
    /// Returns the rule set with this digest.
    pub fn get(&self, sha256: &str) -> Option<&RuleSet> {
        self.0.iter().find(|set| *set.sha256 == *sha256)
    }

    /// Stores an agent's rule set. At the limit, evicts the oldest set that no agent uses.
    pub(crate) fn store(
        &mut self,
        rule_set: RuleSet,
        agents: &Agents,
    ) -> Result<(), UserActionError> {
        if self.get(&rule_set.sha256).is_some() {
            return Ok(());
        }
        if rule_set.description.len() > RULES_BYTES_MAX {
            return Err(UserActionError::TooMany);
        }

        let sets = &mut self.0;
        if sets.len() >= RULE_SETS_MAX {
            let is_used = |set: &RuleSet| {
                agents
                    .iter()
                    .any(|(_, agent)| agent.report.rules_description_sha256 == set.sha256)
            };
            let unused = sets
                .iter()
                .position(|set| !is_used(set))
                .ok_or(UserActionError::TooMany)?;
            sets.remove(unused);
        }

        sets.push(rule_set);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{ada, command};
    use crate::{Command, Reply, State, UnixMillis, UserAction};

    #[test]
    fn only_unused_rule_sets_are_evicted() {
        let mut state = State::default();

        let store = |state: &mut State, sha256: String, bytes: usize| {
            let rule_set = RuleSet {
                sha256: sha256.into(),
                description: vec![0; bytes].into(),
            };
            let action = UserAction::StoreRules(rule_set);
            let Reply::UserAction(result) = state
                .apply(Command::UserAction {
                    at: UnixMillis(1),
                    author: ada(),
                    action,
                })
                .reply
            else {
                panic!("unexpected reply");
            };
            result
        };

        // An oversized rule set is rejected.
        assert_eq!(
            store(&mut state, "large".to_owned(), RULES_BYTES_MAX + 1),
            Err(UserActionError::TooMany)
        );

        // Fill the table, then register an agent and store the rule set that it reports.
        (0..RULE_SETS_MAX).for_each(|number| store(&mut state, number.to_string(), 1).unwrap());
        state.apply(command(UnixMillis(2), "heartbeat", &["web-1"]));
        let used = state
            .agents()
            .get("web-1")
            .unwrap()
            .report
            .rules_sha256
            .clone();
        store(&mut state, used.to_string(), 1).unwrap();

        // New rule sets evict all earlier ones except the one in use.
        (0..2 * RULE_SETS_MAX)
            .for_each(|number| store(&mut state, format!("new {number}"), 1).unwrap());
        assert_eq!(state.rule_sets().0.len(), RULE_SETS_MAX);
        assert!(state.rule_sets().get(&used).is_some() && state.rule_sets().get("0").is_none());

        // Storing rules isn't audited.
        assert_eq!(state.audit_log().count(), 0);
    }
}
