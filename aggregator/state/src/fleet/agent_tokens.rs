//! Tokens with which hosts join as agents. Only hashes of their secrets are stored.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;

use crate::{Change, SecretHash, UnixMillis, UserActionError};

/// Limit for valid tokens: one for each group of hosts that is being installed.
const TOKENS_MAX: usize = 1_000;

/// A token with which hosts join as agents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentToken {
    pub hash: SecretHash,
    /// Expiration.
    pub expires_at: UnixMillis,
    /// How many agents can still join.
    pub uses: u32,
}

impl fmt::Display for AgentToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} uses", self.uses)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentTokenChange {
    Create {
        /// ID: the first part of the secret.
        id: Text,
        token: AgentToken,
    },
    /// Removes a token.
    Revoke { id: Text },
    /// Admits an agent.
    Use { id: Text, agent: Text },
}

/// All valid tokens by ID.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct AgentTokens(BTreeMap<Text, AgentToken>);

impl AgentTokens {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Text, &AgentToken)> {
        self.0.iter()
    }

    /// Applies a change and describes it for the audit log.
    pub(crate) fn apply(
        &mut self,
        change: AgentTokenChange,
        now: UnixMillis,
    ) -> Result<Change, UserActionError> {
        self.0.retain(|_, token| now < token.expires_at);
        match change {
            AgentTokenChange::Create { id, token } => {
                if self.0.len() >= TOKENS_MAX {
                    return Err(UserActionError::TooMany);
                }
                let change = Change::new("create agent token", &id, "", &token);
                self.0.insert(id, token);
                Ok(change)
            }
            AgentTokenChange::Revoke { id } => {
                let token = self.0.remove(&id).ok_or(UserActionError::Unknown)?;
                Ok(Change::new("revoke agent token", id, token, ""))
            }
            AgentTokenChange::Use { id, agent } => {
                let token = self.0.get_mut(&id).ok_or(UserActionError::Unknown)?;
                token.uses = token.uses.saturating_sub(1);
                if token.uses == 0 {
                    self.0.remove(&id);
                }
                Ok(Change::new("join agent", agent, "", ""))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the tokens `a` and `b`, each for two uses within 10 ms. A token that is used up or
    /// has expired is removed, so a further use fails as `Unknown`.
    #[test]
    fn token_admits_as_many_agents_as_it_has_uses_until_it_expires() {
        let now = UnixMillis(1_000);
        let token = AgentToken {
            hash: [1; 32],
            expires_at: now.plus_ms(10),
            uses: 2,
        };
        let mut tokens = AgentTokens::default();
        tokens
            .apply(
                AgentTokenChange::Create {
                    id: "a".into(),
                    token: token.clone(),
                },
                now,
            )
            .unwrap();
        tokens
            .apply(
                AgentTokenChange::Create {
                    id: "b".into(),
                    token,
                },
                now,
            )
            .unwrap();
        let mut join = |id: &str, now| {
            tokens.apply(
                AgentTokenChange::Use {
                    id: id.into(),
                    agent: "web-1".into(),
                },
                now,
            )
        };

        // Token `a` runs out of its two uses.
        assert!(join("a", now).is_ok() && join("a", now).is_ok());
        assert_eq!(join("a", now), Err(UserActionError::Unknown));

        // Token `b` expires with one use left.
        assert!(join("b", now).is_ok());
        assert_eq!(join("b", now.plus_ms(10)), Err(UserActionError::Unknown));
    }
}
