//! Revoked certificates. A revocation covers every certificate issued for a name up to a point in
//! time, because an attacker may have renewed a stolen certificate any number of times.
//!
//! A host that enrolls under an existing name *replaces* the previous one, which revokes its
//! certificates in the same way. Replacements are routine, so they are stored apart from the users'
//! revocations and can't use up their quotas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_tls::{Identity, Role};

use crate::accounts::SecretHash;
use crate::audit::{Author, AuthorKind, Change};
use crate::error::UserActionError;
use crate::time::UnixMillis;

/// Maximum number of revoked names per quota. Names are never removed, because certificate
/// lifetimes are unbounded.
///
/// Each author who authenticates with a client certificate has a separate quota, and all other
/// authors share one. An attacker with stolen credentials can create users but not client
/// certificates, and so can't block a revocation by exhausting every quota.
const REVOCATIONS_MAX: usize = 5_000;

/// Maximum number of replaced agents. The oldest are evicted, since agent certificates expire.
const REPLACEMENTS_MAX: usize = 100_000;

/// A request to revoke every certificate with this role and name whose validity period has already
/// started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRevocation {
    pub role: Role,
    pub name: Text,
    pub reason: Text,
}

/// The latest revocation of a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub at: UnixMillis,
    pub author: Author,
    pub reason: Text,
    /// The agent join tokens that existed at revocation time.
    pub(crate) token_hashes: BTreeSet<SecretHash>,
}

impl Revocation {
    /// Returns whether a join token is newer than the revocation and therefore can't have been
    /// stolen along with the agent's private key.
    pub fn allows_token(&self, token_hash: &SecretHash) -> bool {
        !self.token_hashes.contains(token_hash)
    }

    /// Returns the owner of the quota that the revocation counts against, or `None` for the shared
    /// quota. See [`REVOCATIONS_MAX`].
    fn quota_owner(&self) -> Option<&Text> {
        (self.author.kind == AuthorKind::Certificate).then_some(&self.author.name)
    }
}

/// The latest revocation of each role and name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Revocations {
    by_identity: BTreeMap<(Role, Text), Revocation>,
    /// The latest [`AgentReplacement::replaced_at`](crate::AgentReplacement) of each name.
    replaced_agents: BTreeMap<Text, UnixMillis>,
    version: u64,
}

impl Revocations {
    /// Returns the revocations, sorted by role and name.
    pub fn iter(&self) -> impl Iterator<Item = (&(Role, Text), &Revocation)> {
        self.by_identity.iter()
    }

    pub fn get(&self, role: Role, name: &str) -> Option<&Revocation> {
        self.by_identity.get(&(role, name.into()))
    }

    /// Returns whether the certificate with this identity and `not_before` time is revoked.
    pub fn contains(&self, identity: &Identity, not_before: SystemTime) -> bool {
        self.get(identity.role(), identity.name())
            .is_some_and(|revocation| UnixMillis::from(not_before) <= revocation.at)
    }

    /// Returns the time up to which an agent's certificates belong to hosts that were replaced.
    pub fn replaced_at(&self, agent: &str) -> Option<UnixMillis> {
        self.replaced_agents.get(agent).copied()
    }

    /// Returns the earliest time for the next replacement of an agent. The current certificate
    /// starts at the first whole second after the last replacement, and must be covered.
    pub fn next_replacement_at(&self, agent: &str) -> Option<UnixMillis> {
        self.replaced_at(agent).map(|at| at.plus_ms(1_000))
    }

    pub(crate) fn replace_agent(&mut self, agent: Text, at: UnixMillis) {
        self.replaced_agents.insert(agent, at);
        self.version += 1;

        if self.replaced_agents.len() > REPLACEMENTS_MAX {
            let oldest = self.replaced_agents.values().min().copied();
            self.replaced_agents.retain(|_, at| Some(*at) != oldest);
        }
    }

    pub(crate) fn set_clock_back(&mut self, now: UnixMillis) {
        for at in self.replaced_agents.values_mut() {
            *at = now.min(*at);
        }
    }

    /// Returns a number that increases with each revocation or replacement.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Revokes the certificates with this role and name, and returns the audit log entry.
    pub(crate) fn add(
        &mut self,
        role: Role,
        name: Text,
        mut new: Revocation,
    ) -> Result<Change, UserActionError> {
        let change = Change::new(&format!("revoke {role}"), &name, "", &new.reason);
        let key = (role, name);

        let in_same_quota = self.by_identity.iter().filter(|(other, existing)| {
            **other != key && existing.quota_owner() == new.quota_owner()
        });
        if in_same_quota.count() >= REVOCATIONS_MAX {
            return Err(UserActionError::TooMany);
        }

        // A replacement certificate is postdated to the next whole second so that it is newer than
        // the revocation. A second revocation must cover the replacement too, so date it at least
        // one second after the first.
        if let Some(previous) = self.by_identity.get(&key) {
            // The previous revocation may itself be postdated. Clamp it so that repeated
            // revocations can't keep pushing the date forward.
            let previous_at = previous.at.min(new.at);
            new.at = new.at.max(previous_at.plus_ms(1_000));
        }

        self.by_identity.insert(key, new);
        self.version += 1;
        Ok(change)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn revocation_by(kind: AuthorKind, name: &str) -> Revocation {
        let (author, token_hashes) = (Author::new(kind, name), [[1; 32]].into());
        Revocation {
            at: UnixMillis(5_500),
            author,
            reason: Text::default(),
            token_hashes,
        }
    }

    #[test]
    fn attacker_cannot_exhaust_other_quotas_or_postdate_revocations() {
        let mut revocations = Revocations::default();
        let filler = (0..REVOCATIONS_MAX).map(|number| {
            (
                (Role::Agent, number.to_string().into()),
                revocation_by(AuthorKind::User, "a"),
            )
        });
        revocations.by_identity.extend(filler);
        let mut revoke = |revocation| {
            revocations
                .add(Role::Client, "eve".into(), revocation)
                .map(drop)
        };
        assert_eq!(
            revoke(revocation_by(AuthorKind::User, "b")),
            Err(UserActionError::TooMany)
        );
        (0..10).for_each(|_| revoke(revocation_by(AuthorKind::Certificate, "ada")).unwrap());
        assert_eq!(
            revocations.get(Role::Client, "eve").unwrap().at,
            UnixMillis(6_500)
        );
    }

    #[test]
    fn revoked_name_needs_a_newer_token() {
        let revocation = revocation_by(AuthorKind::User, "a");
        assert!(!revocation.allows_token(&[1; 32]) && revocation.allows_token(&[2; 32]));
    }

    #[test]
    fn revokes_only_earlier_certificates_with_same_role_and_name() {
        let mut revocations = Revocations::default();
        let revocation = revocation_by(AuthorKind::User, "a");
        let is_revoked = |revocations: &Revocations, role, name, seconds| {
            let not_before = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            revocations.contains(&Identity::new("a", role, name).unwrap(), not_before)
        };
        revocations
            .add(Role::Agent, "web".into(), revocation.clone())
            .unwrap();
        let cases = [
            (Role::Agent, "web", 5),
            (Role::Agent, "web", 6),
            (Role::Client, "web", 5),
            (Role::Agent, "db", 5),
        ];
        let actual =
            cases.map(|(role, name, seconds)| is_revoked(&revocations, role, name, seconds));
        assert_eq!(actual, [true, false, false, false]);
        revocations
            .add(Role::Agent, "web".into(), revocation)
            .unwrap();
        assert!(is_revoked(&revocations, Role::Agent, "web", 6));
    }
}
