//! Enrolls agents, and handles join tokens whose creator has lost access.
//!
//! A member token can yield the CA keys, so it is canceled along with its creator's access. An agent
//! token keeps working, because provisioning may depend on it, and is only reported.

use tiercel_alert::Text;
use tiercel_tls::{ClientRole, Role};

use super::State;
use crate::accounts::SecretHash;
use crate::audit::{Author, AuthorKind, Change, Creator};
use crate::cluster::membership::MembershipChange;
use crate::command::Item;
use crate::effect::Effect;
use crate::error::UserActionError;
use crate::fleet::agent_tokens::AgentReplacement;
use crate::fleet::agents::AgentState;
use crate::time::UnixMillis;

impl State {
    /// Returns whether the cluster remembers a host with this name.
    pub fn is_known_agent(&self, name: &str) -> bool {
        self.agents.get(name).is_some()
            || self.agents.removed_at(name).is_some()
            || self.revocations.get(Role::Agent, name).is_some()
    }

    /// Returns whether the agent has just enrolled with this token, and hasn't been heard from
    /// since. Its response was probably lost.
    pub fn is_repeated_enrollment(&self, name: &str, token: &SecretHash, now: UnixMillis) -> bool {
        let enrolled_at = self.agent_tokens.recently_enrolled_at(name, token, now);
        let agent = self.agents.get(name);
        agent.is_some_and(|agent| Some(agent.last_heartbeat_at) <= enrolled_at)
    }

    /// Fails with [`UserActionError::Outdated`] if another host took the name first. Kubernetes
    /// vouches that a node without a token is the same one as before.
    pub(super) fn enroll_new_agent(
        &mut self,
        agent: Text,
        token_hash: Option<SecretHash>,
    ) -> Result<Change, UserActionError> {
        if token_hash.is_some() && self.is_known_agent(&agent) {
            return Err(UserActionError::Outdated);
        }
        self.enroll_agent(agent, token_hash)
    }

    /// Fails with [`UserActionError::Outdated`] if the agent has connected or was replaced since
    /// the request was checked.
    pub(super) fn replace_agent(
        &mut self,
        replacement: AgentReplacement,
        effects: &mut Vec<Effect>,
    ) -> Result<Change, UserActionError> {
        let name = replacement.agent;
        let previous = self.agents.get(&name);
        if previous.is_some_and(|agent| agent.state == AgentState::Connected)
            || Some(replacement.replaced_at) < self.revocations.next_replacement_at(&name)
        {
            return Err(UserActionError::Outdated);
        }
        let was_expected = previous.is_some_and(|agent| agent.is_expected);
        let revocation = self.revocations.get(Role::Agent, &name);
        let was_revoked =
            revocation.map(|revocation| revocation.at) > self.revocations.replaced_at(&name);

        let change = self.enroll_agent(name.clone(), Some(replacement.token_hash))?;
        self.revocations
            .replace_agent(name, replacement.replaced_at);
        if was_expected && !was_revoked {
            self.accept_direct(Item::Alert(replacement.alert), &replacement.policy, effects);
        }
        Ok(change)
    }

    fn enroll_agent(
        &mut self,
        agent: Text,
        token_hash: Option<SecretHash>,
    ) -> Result<Change, UserActionError> {
        let now = self.now;
        let is_kubernetes_node = token_hash.is_none();
        let is_ephemeral = match token_hash {
            Some(hash) => self.agent_tokens.redeem(hash, &agent, now)?,
            None => false,
        };

        self.agents
            .enroll(agent.clone(), is_kubernetes_node, is_ephemeral, now);
        if self.revocations.get(Role::Agent, &agent).is_some() {
            self.agents.reinstate(&agent, now);
        }
        Ok(Change::new(Change::JOIN_AGENT, agent, "", ""))
    }

    /// Returns whether a join token's creator is still allowed to create one. A newer account or
    /// certificate with the same name doesn't count.
    pub fn is_still_admin(&self, creator: &Creator) -> bool {
        let name = &creator.author.name;
        match creator.author.kind {
            AuthorKind::User => self.user(name).is_some_and(|user| {
                let is_admin =
                    user.access.role == ClientRole::Admin && user.access.scope.is_empty();
                is_admin && !user.is_disabled && user.created_at <= creator.at
            }),
            AuthorKind::Certificate => self
                .revocations()
                .get(Role::Client, name)
                .is_none_or(|revocation| revocation.at < creator.at),
            AuthorKind::Token
            | AuthorKind::Member
            | AuthorKind::Agent
            | AuthorKind::Link
            | AuthorKind::PagerDuty => false,
        }
    }

    /// Cancels the member tokens whose creator is no longer an admin. This runs after every audited
    /// user action, so it doesn't matter how the creator lost access.
    pub(super) fn cancel_orphaned_member_tokens(&mut self, author: &Author) {
        let orphaned: Vec<u64> = self
            .membership
            .joining()
            .filter(|(_, member)| !self.is_still_admin(&member.creator))
            .map(|(member_id, _)| member_id)
            .collect();

        for member_id in orphaned {
            // This fails only if the token has already expired.
            self.change_membership(author.clone(), MembershipChange::CancelJoin { member_id })
                .ok();
        }
    }
}
