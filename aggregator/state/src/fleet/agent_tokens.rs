//! Join tokens for agents. Secrets are stored only as hashes.
//!
//! A token is either created by a user or *preloaded* from a member's configuration. A preloaded
//! token that is revoked or replaced is *retired* and can't be preloaded again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_config::pluralize;

use crate::accounts::SecretHash;
use crate::audit::{Change, Creator};
use crate::error::UserActionError;
use crate::time::UnixMillis;

/// Maximum number of valid tokens, assuming one per group of hosts being provisioned.
const TOKENS_MAX: usize = 1_000;

/// Maximum number of retired preloaded tokens. They are never evicted, so preloading fails once the
/// limit is reached.
const RETIRED_MAX: usize = 10_000;

/// The ID of the preloaded token. A cluster has at most one.
const PRELOADED_ID: &str = "preloaded";

/// A join token that enrolls agents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentToken {
    pub hash: SecretHash,
    /// The Kubernetes cluster that the token enrolls agents in. Empty for agents outside any named
    /// cluster.
    pub cluster: Text,
    /// `None` if the token doesn't expire.
    pub expires_at: Option<UnixMillis>,
    /// `None` if the number of uses is unlimited.
    pub remaining_uses: Option<u32>,
    /// `None` for the preloaded token.
    pub creator: Option<Creator>,
}

impl AgentToken {
    pub fn is_valid(&self, now: UnixMillis) -> bool {
        self.expires_at.is_none_or(|expires_at| now < expires_at)
    }
}

impl fmt::Display for AgentToken {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.cluster.is_empty() {
            write!(formatter, "cluster {}, ", self.cluster)?;
        }
        match self.remaining_uses {
            Some(uses) => formatter.write_str(&pluralize(uses, "use")),
            None => formatter.write_str("unlimited uses"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentTokenChange {
    Create {
        /// The token ID, which is a prefix of the secret.
        id: Text,
        token: AgentToken,
    },
    /// Adds a token with unlimited uses from a member's configuration, and retires the previous
    /// preloaded token. Fails if the cluster already has the token or has retired it.
    Preload { hash: SecretHash },
    /// Removes a token.
    Revoke { id: Text },
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct AgentTokens {
    by_id: BTreeMap<Text, AgentToken>,
    /// Preloaded tokens that were revoked or replaced. They're remembered so that a member with an
    /// outdated configuration can't reactivate one by restarting.
    retired: BTreeSet<SecretHash>,
}

impl AgentTokens {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Text, &AgentToken)> {
        self.by_id.iter()
    }

    /// Returns whether a token is active or retired.
    pub(crate) fn contains(&self, hash: &SecretHash) -> bool {
        self.retired.contains(hash) || self.by_id.values().any(|token| token.hash == *hash)
    }

    /// Removes all active tokens. Retired tokens stay retired.
    pub(crate) fn clear(&mut self) {
        self.by_id.clear();
    }

    /// Applies a change and describes it for the audit log.
    pub(crate) fn apply(
        &mut self,
        change: AgentTokenChange,
        now: UnixMillis,
    ) -> Result<Change, UserActionError> {
        self.by_id.retain(|_, token| token.is_valid(now));
        match change {
            AgentTokenChange::Create { id, token } => {
                if self.by_id.len() >= TOKENS_MAX {
                    return Err(UserActionError::TooMany);
                }
                let change = Change::new("create agent token", &id, "", &token);
                self.by_id.insert(id, token);
                Ok(change)
            }
            AgentTokenChange::Preload { hash } => {
                if self.contains(&hash) {
                    return Err(UserActionError::Exists);
                }
                if self.retired.len() >= RETIRED_MAX {
                    return Err(UserActionError::TooMany);
                }

                let token = AgentToken {
                    hash,
                    cluster: Text::default(),
                    expires_at: None,
                    remaining_uses: None,
                    creator: None,
                };
                let change = Change::new("preload agent token", PRELOADED_ID, "", &token);
                let replaced = self.by_id.insert(PRELOADED_ID.into(), token);
                self.retired.extend(replaced.map(|token| token.hash));
                Ok(change)
            }
            AgentTokenChange::Revoke { id } => {
                let token = self.by_id.remove(&id).ok_or(UserActionError::NotFound)?;
                if &*id == PRELOADED_ID {
                    self.retired.insert(token.hash);
                }
                Ok(Change::new("revoke agent token", id, token, ""))
            }
        }
    }

    /// Consumes one of a token's uses.
    pub(crate) fn redeem(
        &mut self,
        hash: SecretHash,
        now: UnixMillis,
    ) -> Result<(), UserActionError> {
        self.by_id.retain(|_, token| token.is_valid(now));

        let token = self.by_id.values_mut().find(|token| token.hash == hash);
        let token = token.ok_or(UserActionError::NotFound)?;
        token.remaining_uses = token.remaining_uses.map(|uses| uses.saturating_sub(1));
        self.by_id
            .retain(|_, token| token.remaining_uses != Some(0));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_000);
    const A: SecretHash = [1; 32];
    const B: SecretHash = [2; 32];

    fn try_join(tokens: &mut AgentTokens, hash: SecretHash, now: UnixMillis) -> bool {
        tokens.redeem(hash, now).is_ok()
    }

    fn try_preload(tokens: &mut AgentTokens, hash: SecretHash) -> bool {
        tokens
            .apply(AgentTokenChange::Preload { hash }, NOW)
            .is_ok()
    }

    #[test]
    fn token_is_valid_until_used_up_or_expired() {
        let tokens = &mut AgentTokens::default();
        for (id, hash) in [("a".into(), A), ("b".into(), B)] {
            let token = AgentToken {
                hash,
                cluster: Text::default(),
                expires_at: Some(NOW.plus_ms(10)),
                remaining_uses: Some(2),
                creator: None,
            };
            tokens
                .apply(AgentTokenChange::Create { id, token }, NOW)
                .unwrap();
        }

        // Token `a` is used up after two joins.
        assert!(try_join(tokens, A, NOW));
        assert!(try_join(tokens, A, NOW));
        assert!(!try_join(tokens, A, NOW));

        // Token `b` expires with one use left.
        assert!(try_join(tokens, B, NOW));
        assert!(!try_join(tokens, B, NOW.plus_ms(10)));
    }

    #[test]
    fn revoked_token_cannot_be_preloaded_again() {
        let tokens = &mut AgentTokens::default();
        assert!(try_preload(tokens, A));
        assert!(try_join(tokens, A, NOW) && try_join(tokens, A, UnixMillis(u64::MAX)));

        let id = PRELOADED_ID.into();
        tokens.apply(AgentTokenChange::Revoke { id }, NOW).unwrap();
        assert!(!try_preload(tokens, A) && !try_join(tokens, A, NOW));
    }

    #[test]
    fn stale_member_cannot_undo_a_rotation_even_after_a_restore() {
        let tokens = &mut AgentTokens::default();
        assert!(try_preload(tokens, A) && try_preload(tokens, B));
        assert!(!try_preload(tokens, A));
        assert!(!try_join(tokens, A, NOW) && try_join(tokens, B, NOW));

        tokens.clear();
        assert!(!try_join(tokens, B, NOW));
        assert!(!try_preload(tokens, A) && try_preload(tokens, B));
    }
}
