//! The names of uploaded secrets, and which revision of each is current.
//!
//! The values are in files on the members. A revision is a random ID rather than a hash, so that an
//! unencrypted backup doesn't help anyone guess a password.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tiercel_alert::Text;
use uuid::Uuid;

use super::config::ConfigVersions;
use crate::audit::Change;
use crate::error::UserActionError;
use crate::time::UnixMillis;

/// Far more than one secret for each receiver that fits in a configuration.
const SECRETS_MAX: usize = 1_000;

/// How long an unused secret is kept. A secret is stored before the configuration that uses it,
/// which may have to pass a review first.
const UNUSED_TTL_MS: u64 = 7 * 24 * 3_600_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets {
    by_name: BTreeMap<Text, Secret>,
    version: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Secret {
    revision: Uuid,
    stored_at: UnixMillis,
}

impl Secrets {
    /// Returns a number that increases with every change.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns a secret's current revision.
    pub fn revision(&self, name: &str) -> Option<Uuid> {
        self.by_name.get(name).map(|secret| secret.revision)
    }

    /// Returns each secret's name and current revision.
    pub fn iter(&self) -> impl Iterator<Item = (&Text, Uuid)> {
        self.by_name
            .iter()
            .map(|(name, secret)| (name, secret.revision))
    }

    /// Makes a revision current. Returns `None` if it already is, as for a retried proposal.
    pub(crate) fn store(
        &mut self,
        name: Text,
        revision: Uuid,
        now: UnixMillis,
    ) -> Result<Option<Change>, UserActionError> {
        let action = match self.revision(&name) {
            Some(current) if current == revision => return Ok(None),
            Some(_) => "rotate secret",
            None if self.by_name.len() >= SECRETS_MAX => return Err(UserActionError::TooMany),
            None => "store secret",
        };

        let change = Change::new(action, &name, "", "");
        let secret = Secret {
            revision,
            stored_at: now,
        };
        self.by_name.insert(name, secret);
        self.version += 1;
        Ok(Some(change))
    }

    /// Forgets old secrets that neither the current configuration nor a rollback could need.
    pub(crate) fn expire(&mut self, config: &ConfigVersions, now: UnixMillis) {
        let is_mentioned = |name: &str| {
            let mut texts = config.iter().filter_map(|version| version.text.as_ref());
            texts.any(|text| text.contains(name))
        };

        let count = self.by_name.len();
        self.by_name.retain(|name, secret| {
            now.since_ms(secret.stored_at) < UNUSED_TTL_MS || is_mentioned(name)
        });
        if self.by_name.len() < count {
            self.version += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::config::{ConfigSource, NewConfig};
    use crate::tests::ada;

    fn store(secrets: &mut Secrets, name: &str, revision: u128, at: u64) -> Option<String> {
        let result = secrets.store(name.into(), Uuid::from_u128(revision), UnixMillis(at));
        result.unwrap().map(|change| change.action.to_string())
    }

    #[test]
    fn each_new_revision_is_audited_once() {
        let mut secrets = Secrets::default();

        let actions = [1, 1, 2].map(|revision| store(&mut secrets, "chat-url", revision, 0));

        assert_eq!(
            actions.each_ref().map(Option::as_deref),
            [Some("store secret"), None, Some("rotate secret")]
        );
        assert_eq!(secrets.revision("chat-url"), Some(Uuid::from_u128(2)));
        assert_eq!(secrets.version(), 2);
    }

    #[test]
    fn only_old_and_unused_secrets_expire() {
        let mut config = ConfigVersions::default();
        let first = NewConfig {
            text: "url_file: /secrets/chat-url".into(),
            digest: 1,
            changed_keys: Vec::new(),
            source: ConfigSource::Api { base_version: 0 },
        };
        config.apply(first, &ada(), UnixMillis(0)).unwrap();
        let mut secrets = Secrets::default();
        for (name, at) in [("chat-url", 0), ("forgotten", 0), ("new", 1)] {
            store(&mut secrets, name, 1, at);
        }

        secrets.expire(&config, UnixMillis(UNUSED_TTL_MS));

        let names = Vec::from_iter(secrets.iter().map(|(name, _)| name.to_string()));
        assert_eq!(names, ["chat-url", "new"]);
    }
}
