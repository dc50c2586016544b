//! SPIFFE identities in certificates.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Version};

/// The maximum length of a trust domain or name. It matches the DNS limit, because hostnames are
/// used as names.
const PART_BYTES_MAX: usize = 253;

/// The maximum length of a Kubernetes cluster name. It matches the limit for label values.
const CLUSTER_BYTES_MAX: usize = 63;

/// A peer's role, which determines its permissions.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum Role {
    /// A node's agent, which can send alerts.
    Agent,
    /// A cluster member, which can accept and replicate alerts.
    Aggregator,
    /// A person or program that can use the API.
    Client,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Agent, Self::Aggregator, Self::Client];

    /// Returns the name used in the URI.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Role {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        Self::ALL
            .into_iter()
            .find(|role| role.name() == text)
            .ok_or_else(|| IdentityError::Role {
                role: text.to_owned(),
            })
    }
}

/// An API client's role, which determines its permissions.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum ClientRole {
    /// Has read-only access.
    #[default]
    Viewer,
    /// Can also manage alerts and notifications.
    Analyst,
    /// Can also kill, pause or isolate the source of an alert, on nodes that allow it.
    Responder,
    /// Can also modify the cluster.
    Admin,
}

impl ClientRole {
    /// All roles, from least to most privileged.
    pub const ALL: [Self; 4] = [Self::Viewer, Self::Analyst, Self::Responder, Self::Admin];

    /// Returns the name used in the URI.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for ClientRole {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for ClientRole {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let role = Self::ALL.into_iter().find(|role| role.name() == text);
        role.ok_or_else(|| IdentityError::ClientRole {
            role: text.to_owned(),
        })
    }
}

/// A peer's identity: `spiffe://<trust domain>/<role>/<name>`, or `.../client/<client role>/<name>`
/// for clients. An agent named `<node>@<cluster>` is `.../agent/<cluster>/<node>`, because SPIFFE
/// doesn't allow `@`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    trust_domain: String,
    role: Role,
    /// The API role. Set only for [`Role::Client`].
    client_role: Option<ClientRole>,
    name: String,
}

impl Identity {
    /// Creates an identity. Fails if the trust domain or name is empty, is too long or contains
    /// invalid characters. Clients default to the `viewer` role; see
    /// [`Identity::with_client_role`].
    pub fn new(trust_domain: &str, role: Role, name: &str) -> Result<Self, IdentityError> {
        check_trust_domain(trust_domain)?;
        let node = match name.split_once('@') {
            Some((node, cluster)) if role == Role::Agent => {
                check_cluster_name(cluster)?;
                node
            }
            Some(_) | None => name,
        };
        check_part(node).map_err(|reason| IdentityError::Name {
            text: name.into(),
            reason,
        })?;

        let client_role = (role == Role::Client).then_some(ClientRole::Viewer);
        Ok(Self {
            trust_domain: trust_domain.to_owned(),
            role,
            client_role,
            name: name.to_owned(),
        })
    }

    /// Sets a client's role. This is a no-op for agents and aggregators.
    #[must_use]
    pub fn with_client_role(self, client_role: ClientRole) -> Self {
        Self {
            client_role: self.client_role.map(|_| client_role),
            ..self
        }
    }

    /// Reads the identity from a DER certificate, which must have exactly one SAN URI.
    pub fn from_certificate(der: &[u8]) -> Result<Self, IdentityError> {
        let (_, certificate) =
            X509Certificate::from_der(der).map_err(|_| IdentityError::Encoding)?;
        if certificate.version() != X509Version::V3 {
            return Err(IdentityError::Version);
        }
        if certificate.is_ca() {
            return Err(IdentityError::CaCertificate);
        }

        let mut uris = uris(&certificate)?.into_iter();
        match (uris.next(), uris.next()) {
            (Some(uri), None) => uri.parse(),
            (Some(_), Some(_)) => Err(IdentityError::Ambiguous),
            (None, _) => Err(IdentityError::Missing),
        }
    }

    /// Returns the trust domain, which identifies the installation.
    pub fn trust_domain(&self) -> &str {
        &self.trust_domain
    }

    pub fn role(&self) -> Role {
        self.role
    }

    pub fn client_role(&self) -> Option<ClientRole> {
        self.client_role
    }

    /// Returns the name of the node, member or user.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "spiffe://{}/{}/", self.trust_domain, self.role)?;
        if let Some(client_role) = self.client_role {
            write!(formatter, "{client_role}/")?;
        }
        match self.name.split_once('@') {
            Some((node, cluster)) => write!(formatter, "{cluster}/{node}"),
            None => formatter.write_str(&self.name),
        }
    }
}

impl FromStr for Identity {
    type Err = IdentityError;

    fn from_str(uri: &str) -> Result<Self, IdentityError> {
        let invalid = || IdentityError::Uri {
            uri: uri.to_owned(),
        };
        let path = uri.strip_prefix("spiffe://").ok_or_else(invalid)?;
        let (trust_domain, path) = path.split_once('/').ok_or_else(invalid)?;
        let (role, name) = path.split_once('/').ok_or_else(invalid)?;

        let role = role.parse()?;
        if role == Role::Agent
            && let Some((cluster, node)) = name.split_once('/')
        {
            return Self::new(trust_domain, role, &format!("{node}@{cluster}"));
        }
        if role != Role::Client {
            return Self::new(trust_domain, role, name);
        }
        let (client_role, name) = name.split_once('/').ok_or_else(invalid)?;
        Ok(Self::new(trust_domain, role, name)?.with_client_role(client_role.parse()?))
    }
}

fn uris<'a>(certificate: &X509Certificate<'a>) -> Result<Vec<&'a str>, IdentityError> {
    let names = certificate
        .subject_alternative_name()
        .map_err(|_| IdentityError::Encoding)?;
    let names = names
        .map(|extension| extension.value.general_names.as_slice())
        .unwrap_or_default();

    let mut uris = Vec::new();
    for name in names {
        if let GeneralName::URI(uri) = name {
            uris.push(*uri);
        }
    }
    Ok(uris)
}

/// Returns the role that a CA is restricted to issuing certificates for, or `None` if it is
/// unrestricted.
///
/// The restriction is a SAN URI in the CA certificate, such as `spiffe://<trust domain>/agent`.
/// X.509 name constraints can't express it, because they ignore the URI path.
pub(super) fn ca_role_constraint(der: &[u8]) -> Option<String> {
    spiffe_ids(der)
        .iter()
        .find_map(|id| Some(id.split_once('/')?.1.to_owned()))
}

/// Returns whether a certificate belongs to an agent or API client, or to a CA that is restricted
/// to one of those roles. Such a certificate must never vouch for a server, even if the tool that
/// issued it allowed server authentication.
pub fn is_client_only(der: &[u8]) -> bool {
    spiffe_ids(der).iter().any(|id| {
        let role = id.split('/').nth(1);
        role == Some(Role::Agent.name()) || role == Some(Role::Client.name())
    })
}

/// Returns whether a certificate is the root of a trust domain, as opposed to a general-purpose CA.
pub fn is_cluster_ca(der: &[u8]) -> bool {
    spiffe_ids(der).iter().any(|id| !id.contains('/'))
}

/// Returns a certificate's SPIFFE IDs without their scheme.
fn spiffe_ids(der: &[u8]) -> Vec<String> {
    let Ok((_, certificate)) = X509Certificate::from_der(der) else {
        return Vec::new();
    };
    let uris = uris(&certificate).unwrap_or_default();
    uris.iter()
        .filter_map(|uri| Some(uri.strip_prefix("spiffe://")?.to_owned()))
        .collect()
}

/// Returns whether two names appear to refer to the same host, differing only in case or a domain
/// suffix, like `web-1` and `web-1.example.org`. Hosts in different Kubernetes clusters never match.
pub fn is_same_host(left: &str, right: &str) -> bool {
    let [(left, left_cluster), (right, right_cluster)] =
        [left, right].map(|name| name.split_once('@').unwrap_or((name, "")));
    if left_cluster != right_cluster {
        return false;
    }

    let (short, long) = if left.len() <= right.len() {
        (left, right)
    } else {
        (right, left)
    };
    let start = long.get(..short.len());
    start.is_some_and(|start| start.eq_ignore_ascii_case(short))
        && matches!(long.as_bytes().get(short.len()), None | Some(b'.'))
}

/// Checks that a string is a valid trust domain.
pub fn check_trust_domain(text: &str) -> Result<(), IdentityError> {
    check_part(text).map_err(|reason| IdentityError::TrustDomain {
        text: text.to_owned(),
        reason,
    })
}

/// Checks that a string is a valid name for a Kubernetes cluster.
pub fn check_cluster_name(text: &str) -> Result<(), IdentityError> {
    let result = if text.len() > CLUSTER_BYTES_MAX {
        Err("must not be longer than 63 characters")
    } else {
        check_part(text)
    };
    result.map_err(|reason| IdentityError::Cluster {
        text: text.to_owned(),
        reason,
    })
}

fn check_part(text: &str) -> Result<(), &'static str> {
    if text.is_empty() {
        return Err("must not be empty");
    }
    if text.len() > PART_BYTES_MAX {
        return Err("must not be longer than 253 characters");
    }
    if !text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'))
    {
        return Err("only letters, digits, `.`, `-` and `_` are allowed");
    }
    if text.starts_with('.') || text.starts_with('-') {
        return Err("must not start with `.` or `-`");
    }
    Ok(())
}

/// A hint on how to issue a certificate with an identity.
const ISSUE_HINT: &str = "issue a new certificate with `tiercel-certs issue`, or with openssl and \
     subjectAltName=URI:spiffe://TRUST_DOMAIN/ROLE/NAME";

/// An error parsing an identity from a certificate or string.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    #[error("not a valid X.509 certificate")]
    Encoding,
    /// The certificate has no extensions, as when `openssl x509 -req` is run without `-extfile`.
    #[error("certificate is X.509 version 1, which cannot hold an identity; {ISSUE_HINT}")]
    Version,
    #[error("expected a peer certificate, found a CA certificate; {ISSUE_HINT}")]
    CaCertificate,
    /// The certificate has no SAN URI.
    #[error("certificate has no identity; {ISSUE_HINT}")]
    Missing,
    #[error("certificate has more than one identity (SAN URI)")]
    Ambiguous,
    /// The certificate was issued by a CA that is restricted to a different role.
    #[error("certificate for {identity} was issued by a CA that is restricted to the {role} role")]
    Issuer {
        identity: String,
        /// The role that the CA is restricted to.
        role: String,
    },
    /// The URI is malformed.
    #[error("invalid identity `{uri}`: expected spiffe://<trust domain>/<role>/<name>")]
    Uri { uri: String },
    /// The role does not exist.
    #[error("unknown role `{role}`: expected agent, aggregator or client")]
    Role { role: String },
    /// The client role does not exist.
    #[error("unknown client role `{role}`: expected viewer, analyst, responder or admin")]
    ClientRole { role: String },
    #[error("invalid trust domain `{text}`: {reason}")]
    TrustDomain { text: String, reason: &'static str },
    #[error("invalid cluster name `{text}`: {reason}")]
    Cluster { text: String, reason: &'static str },
    #[error("invalid name `{text}`: {reason}")]
    Name { text: String, reason: &'static str },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_round_trips_through_uri() {
        let identity: Identity = "spiffe://tiercel/agent/web-1.example".parse().unwrap();
        assert_eq!(
            (identity.trust_domain(), identity.role(), identity.name()),
            ("tiercel", Role::Agent, "web-1.example")
        );
        assert_eq!(
            (identity.to_string().as_str(), identity.client_role()),
            ("spiffe://tiercel/agent/web-1.example", None)
        );
        let client: Identity = "spiffe://tiercel/client/admin/ada".parse().unwrap();
        assert_eq!(
            (client.name(), client.client_role()),
            ("ada", Some(ClientRole::Admin))
        );
        assert_eq!(client.to_string(), "spiffe://tiercel/client/admin/ada");
    }

    #[test]
    fn only_an_agent_has_a_cluster() {
        let uri = "spiffe://t/agent/prod/node-1";
        let identity: Identity = uri.parse().unwrap();
        assert_eq!(identity.name(), "node-1@prod");
        assert_eq!(identity.to_string(), uri);

        for path in [
            "agent/a/b/c",
            "agent/a/b@c",
            "agent//b",
            "agent/a/",
            "aggregator/a@b",
        ] {
            assert!(
                format!("spiffe://t/{path}").parse::<Identity>().is_err(),
                "{path}"
            );
        }
    }

    #[test]
    fn hosts_in_different_clusters_differ() {
        assert!(is_same_host("web@prod", "web.example.org@prod"));
        assert!(!is_same_host("web@prod", "web@prod.eu"));
        assert!(!is_same_host("web", "web.example.org@prod"));
    }

    #[track_caller]
    fn check_rejected(uri: &str, expected: &str) {
        assert_eq!(uri.parse::<Identity>().unwrap_err().to_string(), expected);
    }

    #[test]
    fn invalid_uri_is_rejected_with_reason() {
        let expected = "expected spiffe://<trust domain>/<role>/<name>";
        check_rejected(
            "https://tiercel/agent/web-1",
            &format!("invalid identity `https://tiercel/agent/web-1`: {expected}"),
        );
        check_rejected(
            "spiffe://tiercel/agent",
            &format!("invalid identity `spiffe://tiercel/agent`: {expected}"),
        );
        check_rejected(
            "spiffe://tiercel/root/x",
            "unknown role `root`: expected agent, aggregator or client",
        );
        check_rejected(
            "spiffe://t/client/ada",
            &format!("invalid identity `spiffe://t/client/ada`: {expected}"),
        );
        check_rejected(
            "spiffe://t/client/x/ada",
            "unknown client role `x`: expected viewer, analyst, responder or admin",
        );
        check_rejected(
            "spiffe:///agent/x",
            "invalid trust domain ``: must not be empty",
        );
        check_rejected(
            "spiffe://t/agent/../x",
            "invalid cluster name `..`: must not start with `.` or `-`",
        );
        check_rejected(
            "spiffe://t/aggregator/../x",
            "invalid name `../x`: only letters, digits, `.`, `-` and `_` are allowed",
        );
        check_rejected(
            "spiffe://t/agent/..",
            "invalid name `..`: must not start with `.` or `-`",
        );
    }
}
