//! The rules of the agents, so that every member can show them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_proto::RULES_BYTES_MAX;

use crate::{Agents, UserActionError};

/// Limit for stored rule sets. A fleet has a few, and twice as many while they are updated.
const RULE_SETS_MAX: usize = 16;

/// The rules of all agents with the same digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSet {
    /// Digest of the description. The cluster computes it, so that no agent can describe the rules
    /// of another one.
    pub sha256: Text,
    /// The rules as the agents describe them: JSON, compressed with gzip.
    pub description: Bytes,
}

/// The stored rule sets, the oldest first.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RuleSets(Vec<RuleSet>);

impl RuleSets {
    /// Returns the rule set with this digest.
    pub fn get(&self, sha256: &str) -> Option<&RuleSet> {
        self.0.iter().find(|known| *known.sha256 == *sha256)
    }

    /// Stores the rules of an agent. If the limit is reached, the oldest ones that no agent uses
    /// are evicted.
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
    fn unused_rule_sets_are_evicted_first() {
        let mut state = State::default();

        // Stores a rule set with this digest and size, and returns the reply of the state.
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
                panic!("another reply");
            };
            result
        };

        // A rule set above the size limit is rejected.
        assert_eq!(
            store(&mut state, "large".to_owned(), RULES_BYTES_MAX + 1),
            Err(UserActionError::TooMany)
        );

        // Fill the table. Then a heartbeat registers an agent, and the rule set with the digest
        // that this agent reports is stored too.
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

        // Further rule sets evict all earlier ones, except the one in use.
        (0..2 * RULE_SETS_MAX)
            .for_each(|number| store(&mut state, format!("new {number}"), 1).unwrap());
        assert_eq!(state.rule_sets().0.len(), RULE_SETS_MAX);
        assert!(state.rule_sets().get(&used).is_some() && state.rule_sets().get("0").is_none());

        // Storing rules leaves no entries in the audit log.
        assert_eq!(state.audit_log().count(), 0);
    }
}
