//! Key handovers: changes that give someone access to the cluster's keys. Each one is committed in
//! the same log entry as its alert, so neither can happen without the other.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, FieldValue, InternalRule, Priority, Text};

use crate::accounts::SecretHash;
use crate::alert::{Sender, StoredAlert, internal_alert};
use crate::audit::Author;
use crate::cluster::config::NewConfig;
use crate::policy::Policy;
use crate::routing::router::Router;
use crate::time::{UnixMillis, rfc3339};

/// A change that gives access to the cluster's keys, and the alert that reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHandover {
    pub(crate) grant: KeyGrant,
    /// Where the request came from, for the audit log.
    pub(crate) source: Text,
    pub(crate) alert: StoredAlert,
    pub(crate) policy: Policy,
}

/// Who gets the keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyGrant {
    /// A host that presents a member join token. This works once per token.
    Member {
        member_id: u64,
        token_hash: SecretHash,
    },
    /// Whoever can decrypt the backups under a new configuration.
    Backups {
        config: NewConfig,
        /// A description of the new `backup.recipients`.
        recipients: Text,
    },
}

impl KeyHandover {
    /// Creates and routes the alert. `client` is `None` if the change came from a file.
    pub fn new(
        grant: KeyGrant,
        author: &Author,
        client: Option<IpAddr>,
        router: &Router,
        policy: Policy,
        now: UnixMillis,
    ) -> Self {
        let source: Text = match client {
            Some(address) => address.to_canonical().to_string().into(),
            None => "its configuration file".into(),
        };
        let alert = grant.alert(author, &source, now);
        let alert = router
            .route((&alert).into(), Sender::cluster(), now)
            .expect("the alert has a rule and a priority");

        Self {
            grant,
            source,
            alert,
            policy,
        }
    }
}

impl KeyGrant {
    fn alert(&self, author: &Author, source: &str, now: UnixMillis) -> Alert {
        // Each handover has its own origin, so it's never a duplicate or part of an incident that
        // someone has already acknowledged. Fingerprinting masks the numbers in that text, so the
        // ID is what keeps integrations from getting a handover late, in a digest.
        let (id, origin, message) = match self {
            Self::Member { member_id, .. } => (
                *member_id,
                format!("key handover to member {member_id}"),
                format!(
                    "A client at {source} fetched the CA keys with the join token for {author}. If \
                     you weren't adding this member from that address, replace the CA."
                ),
            ),
            Self::Backups { recipients, .. } => (
                now.0,
                format!("backup recipient change at {}", rfc3339(now)),
                format!(
                    "The backup recipients, who can decrypt the CA keys, were changed to \
                     {recipients} by {author} from {source}. If you didn't expect this, revert the \
                     change and replace the CA and the receiver secrets."
                ),
            ),
        };

        let text = |name: &str, value: &str| (Text::from(name), FieldValue::Text(value.into()));
        let rule = InternalRule::KeysHandedOver;
        Alert {
            fields: vec![
                text("handover.author", &author.to_string()),
                text("handover.id", &id.to_string()),
                text("handover.source", source),
                text("origin.name", &origin),
            ],
            ..internal_alert(rule, Priority::Critical, &message, now)
        }
    }
}
