//! Revoked certificates. They are identified by name and time, because a thief can have renewed one any number of times.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use tiercel_tls::{Identity, Role};

use crate::{Change, SecretHash, UnixMillis, UserActionError};

/// Limit for names. None is ever removed, because certificates of other CAs can be valid for any time.
const REVOCATIONS_MAX: usize = 10_000;

/// Revokes all certificates of a name whose validity has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRevocation {
    pub role: Role,
    pub name: Text,
    pub reason: Text,
    /// Of `agent_ca.token_file`, which the state does not know.
    pub shared_token: Option<SecretHash>,
}

/// The latest revocation of a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub at: UnixMillis,
    pub author: Text,
    pub reason: Text,
    /// The agent tokens that existed then. They may have been stolen with the key, so they do not admit this name again.
    pub tokens: BTreeSet<SecretHash>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Revocations {
    all: BTreeMap<(Role, Text), Revocation>,
    version: u64,
}

impl Revocations {
    /// Sorted by role and name.
    pub fn iter(&self) -> impl Iterator<Item = (&(Role, Text), &Revocation)> {
        self.all.iter()
    }

    pub fn get(&self, role: Role, name: &str) -> Option<&Revocation> {
        self.all.get(&(role, name.into()))
    }

    /// Returns whether a certificate is revoked. `not_before` is the start of its validity.
    pub fn contains(&self, identity: &Identity, not_before: SystemTime) -> bool {
        self.get(identity.role(), identity.name()).is_some_and(|it| UnixMillis::from(not_before) <= it.at)
    }

    /// Increases with each change.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn add(&mut self, role: Role, name: Text, mut new: Revocation) -> Result<Change, UserActionError> {
        let change = Change::new(&format!("revoke {role}"), &name, "", &new.reason);
        match self.all.get(&(role, name.clone())) {
            // Certificates have whole seconds, so one that followed the previous revocation can begin a second after it.
            Some(previous) => new.at = new.at.max(previous.at.plus_ms(1_000)),
            None if self.all.len() >= REVOCATIONS_MAX => return Err(UserActionError::TooMany),
            None => {}
        }
        self.all.insert((role, name), new);
        self.version += 1;
        Ok(change)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_earlier_certificates_of_the_role_and_name_are_revoked() {
        let mut revocations = Revocations::default();
        let revocation = Revocation { at: UnixMillis(5_500), ..Revocation::default() };
        let is_revoked = |revocations: &Revocations, role, name, seconds| {
            let not_before = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
            revocations.contains(&Identity::new("a", role, name).unwrap(), not_before)
        };
        revocations.add(Role::Agent, "web".into(), revocation.clone()).unwrap();
        let cases =
            [(Role::Agent, "web", 5), (Role::Agent, "web", 6), (Role::Client, "web", 5), (Role::Agent, "db", 5)];
        let found = cases.map(|(role, name, seconds)| is_revoked(&revocations, role, name, seconds));
        assert_eq!(found, [true, false, false, false]);
        revocations.add(Role::Agent, "web".into(), revocation).unwrap();
        assert!(is_revoked(&revocations, Role::Agent, "web", 6));
    }
}
