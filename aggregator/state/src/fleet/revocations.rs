//! Revoked certificates. They are identified by name and time, because a thief can have renewed one
//! any number of times.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_tls::{Identity, Role};

use crate::{Author, AuthorKind, Change, SecretHash, UnixMillis, UserActionError};

/// Limit for the revoked names of one quota. Each client certificate has a quota of its own, and
/// all other authors share one. So a thief, who can create users but no client certificates, cannot
/// prevent a revocation by using up the limit. No name is ever removed, because certificates can be
/// valid for any time.
const REVOCATIONS_MAX: usize = 5_000;

/// Revokes all certificates of a name whose validity has begun.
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
    /// The hashes of the agent tokens that existed at the time of the revocation.
    pub(crate) tokens: BTreeSet<SecretHash>,
}

impl Revocation {
    /// Whether a token is known to be newer than the revocation, and so cannot have been stolen
    /// with the key.
    pub fn admits(&self, token: &SecretHash) -> bool {
        !self.tokens.contains(token)
    }

    /// Returns whose quota the revocation uses; `None` for the shared one. See [`REVOCATIONS_MAX`].
    fn quota(&self) -> Option<&Text> {
        (self.author.kind == AuthorKind::Certificate).then_some(&self.author.name)
    }
}

/// The latest revocation of each role and name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Revocations {
    all: BTreeMap<(Role, Text), Revocation>,
    version: u64,
}

impl Revocations {
    /// Returns the revocations, sorted by role and name.
    pub fn iter(&self) -> impl Iterator<Item = (&(Role, Text), &Revocation)> {
        self.all.iter()
    }

    pub fn get(&self, role: Role, name: &str) -> Option<&Revocation> {
        self.all.get(&(role, name.into()))
    }

    /// Returns whether a certificate is revoked. `not_before` is the start of its validity.
    pub fn contains(&self, identity: &Identity, not_before: SystemTime) -> bool {
        self.get(identity.role(), identity.name())
            .is_some_and(|revocation| UnixMillis::from(not_before) <= revocation.at)
    }

    /// Returns a number that increases with each revocation.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Revokes the certificates with this role and name, and returns the entry for the audit log.
    pub(crate) fn add(
        &mut self,
        role: Role,
        name: Text,
        mut new: Revocation,
    ) -> Result<Change, UserActionError> {
        let change = Change::new(&format!("revoke {role}"), &name, "", &new.reason);
        let key = (role, name);

        // Each client certificate has a quota of its own, and all other authors share one. So
        // someone with a stolen client certificate cannot prevent a revocation by using up the
        // limit.
        let in_same_quota = self
            .all
            .iter()
            .filter(|(other, known)| **other != key && known.quota() == new.quota());
        if in_same_quota.count() >= REVOCATIONS_MAX {
            return Err(UserActionError::TooMany);
        }

        // A certificate that replaces a revoked one is dated to the next full second, so that it is
        // newer than the revocation. A second revocation must cover that certificate too, so it is
        // dated at least a second after the previous one.
        if let Some(previous) = self.all.get(&key) {
            // The previous revocation may itself be dated in the future. It counts as no later than
            // the new one, so that repeated revocations do not move the date further and further.
            let previous_at = previous.at.min(new.at);
            new.at = new.at.max(previous_at.plus_ms(1_000));
        }

        self.all.insert(key, new);
        self.version += 1;
        Ok(change)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn by(kind: AuthorKind, name: &str) -> Revocation {
        let (author, tokens) = (Author::new(kind, name), [[1; 32]].into());
        Revocation {
            at: UnixMillis(5_500),
            author,
            reason: Text::default(),
            tokens,
        }
    }

    #[test]
    fn thief_can_neither_fill_the_list_for_others_nor_move_the_time() {
        let mut revocations = Revocations::default();
        let filled = (0..REVOCATIONS_MAX).map(|number| {
            (
                (Role::Agent, number.to_string().into()),
                by(AuthorKind::User, "a"),
            )
        });
        revocations.all.extend(filled);
        let mut revoke = |revocation| {
            revocations
                .add(Role::Client, "eve".into(), revocation)
                .map(drop)
        };
        assert_eq!(
            revoke(by(AuthorKind::User, "b")),
            Err(UserActionError::TooMany)
        );
        (0..10).for_each(|_| revoke(by(AuthorKind::Certificate, "ada")).unwrap());
        assert_eq!(
            revocations.get(Role::Client, "eve").unwrap().at,
            UnixMillis(6_500)
        );
    }

    #[test]
    fn only_tokens_that_are_known_to_be_newer_admit_the_name() {
        let revocation = by(AuthorKind::User, "a");
        assert!(!revocation.admits(&[1; 32]) && revocation.admits(&[2; 32]));
    }

    #[test]
    fn only_earlier_certificates_of_the_role_and_name_are_revoked() {
        let mut revocations = Revocations::default();
        let revocation = by(AuthorKind::User, "a");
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
        let found =
            cases.map(|(role, name, seconds)| is_revoked(&revocations, role, name, seconds));
        assert_eq!(found, [true, false, false, false]);
        revocations
            .add(Role::Agent, "web".into(), revocation)
            .unwrap();
        assert!(is_revoked(&revocations, Role::Agent, "web", 6));
    }
}
