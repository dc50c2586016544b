//! What happens to join tokens when their creator loses access.
//!
//! A member token can yield the CA keys, so it is canceled. An agent token keeps working, because
//! provisioning may depend on it, and is only reported.

use tiercel_tls::{ClientRole, Role};

use super::State;
use crate::audit::{Author, AuthorKind, Creator};
use crate::cluster::membership::MembershipChange;

impl State {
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
