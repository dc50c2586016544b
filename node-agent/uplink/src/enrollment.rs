//! Exchanges a join token for the agent's certificate.
//!
//! The token is either a [`SavedToken`], which is deleted once it has served its purpose, or the
//! one in `uplink.join`, which belongs to the operator and is only read.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};
use tiercel_certs::{SigningRequest, replace_ca_file, split_token};
use tiercel_disk::{AtomicFile, Durability, create_public_directory, write_atomically};
use tiercel_http_client::{HttpOptions, StatusCode, read_secret, read_text};
use tiercel_rest::{AgentAdded, ErrorDetails, ErrorResponse, NewAgent, Secret};
use tiercel_tls::{Credentials, Role, TlsFiles, is_same_host};
use tonic::Code;

use super::config::JoinConfig;

/// The status code that aggregators return when an agent must rejoin, for example because its
/// certificate was revoked.
pub(super) const CERTIFICATE_REJECTED: Code = Code::PermissionDenied;

/// Refusals that every member would repeat.
const CLUSTER_REFUSALS: [StatusCode; 3] = [
    StatusCode::UNAUTHORIZED,
    StatusCode::FORBIDDEN,
    StatusCode::CONFLICT,
];

/// The token that `tiercel-agent join` leaves for the agent.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SavedToken {
    servers: Vec<String>,
    token: Secret,
}

impl SavedToken {
    /// Creates a token for the members with the API addresses `servers`.
    pub fn new(servers: Vec<String>, token: String) -> Self {
        Self {
            servers,
            token: Secret(token),
        }
    }

    /// Returns the token's file, which is next to the key that it will be exchanged for.
    pub fn path(tls: &TlsFiles) -> PathBuf {
        tls.key.with_extension("join")
    }

    /// Writes the token to a file that only its owner can read.
    pub fn save(&self, tls: &TlsFiles) -> anyhow::Result<()> {
        let path = Self::path(tls);
        let content = serde_json::to_vec(self)?;
        create_parent(&path)
            .and_then(|()| write_atomically(&path, &content, Durability::Synced))
            .with_context(|| format!("failed to write {}", path.display()))
    }

    /// Deletes the token, if there is one.
    pub fn delete(tls: &TlsFiles) {
        let path = Self::path(tls);
        if let Err(error) = std::fs::remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, file = %path.display(), "failed to delete the saved join token");
        }
    }

    /// Returns the saved token. An unreadable one must not keep an enrolled agent from connecting.
    fn load(tls: &TlsFiles) -> Option<Self> {
        let path = Self::path(tls);
        let content = tiercel_disk::read(&path);
        match content.and_then(|content| Ok(serde_json::from_slice(&content)?)) {
            Ok(saved) => Some(saved),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(%error, file = %path.display(), "failed to read the saved join token");
                None
            }
        }
    }
}

/// Returns whether the files contain a valid certificate for the host `name`. Gaining or losing a
/// domain, as hostnames do with DHCP, doesn't make it another host.
pub fn is_enrolled_as(tls: &TlsFiles, name: &str) -> bool {
    Credentials::load(tls.clone(), Role::Agent).is_ok_and(|credentials| {
        is_same_host(credentials.identity().name(), name) && credentials.verify(None).is_ok()
    })
}

/// What [`Enrollment::run`] did.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The agent has a new certificate.
    Enrolled {
        /// The members' ingest addresses.
        members: Vec<String>,
    },
    /// The saved token isn't needed, unless the cluster rejects the existing certificate.
    SavedTokenUnused,
    Skipped,
}

#[derive(Debug)]
pub(super) struct Enrollment {
    pub(super) node_name: String,
    pub(super) tls: TlsFiles,
    pub(super) configured: Option<JoinConfig>,
}

impl Enrollment {
    /// Enrolls if there is a token, and the certificate is missing, invalid, rejected or for
    /// another name.
    pub(super) async fn run(&self, is_certificate_rejected: bool) -> anyhow::Result<Outcome> {
        if let Some(saved) = SavedToken::load(&self.tls) {
            if !is_certificate_rejected && is_enrolled_as(&self.tls, &self.node_name) {
                return Ok(Outcome::SavedTokenUnused);
            }
            let outcome = self.enroll(&saved.servers, &saved.token.0).await?;
            SavedToken::delete(&self.tls);
            return Ok(outcome);
        }

        match &self.configured {
            Some(config) if is_certificate_rejected || !self.has_usable_certificate() => {
                let token = read_secret(&config.token_file).map_err(anyhow::Error::msg)?;
                self.enroll(std::slice::from_ref(&config.server), &token)
                    .await
            }
            Some(_) | None => Ok(Outcome::Skipped),
        }
    }

    /// Returns whether the certificate is valid, or expired but renewable. The name must match
    /// exactly, because the cluster looks up Kubernetes nodes by it.
    fn has_usable_certificate(&self) -> bool {
        Credentials::load(self.tls.clone(), Role::Agent).is_ok_and(|credentials| {
            let may_renew = credentials.is_renewable() && credentials.is_valid_except_for_expiry();
            credentials.identity().name() == self.node_name
                && (credentials.verify(None).is_ok() || may_renew)
        })
    }

    /// Asks each of the `servers` in turn for a certificate, and saves it.
    async fn enroll(&self, servers: &[String], token: &str) -> anyhow::Result<Outcome> {
        // If the certificate couldn't be saved, every retry would cost one of the token's uses.
        for path in [&self.tls.key, &self.tls.certificate] {
            create_parent(path)
                .and_then(|()| AtomicFile::create(path, Durability::Cached))
                .with_context(|| format!("failed to write {}", path.display()))?;
        }

        let (secret, ca) = split_token(token);
        if let Some(ca) = ca {
            install_ca(&self.tls, &ca)?;
        }

        // The private key never leaves this node. Only the signing request is sent.
        let request = SigningRequest::create()?;
        let agent = NewAgent {
            name: self.node_name.clone(),
            token: Secret(secret.to_owned()),
            signing_request: request.request_pem.clone(),
        };

        let mut failures = Vec::new();
        for server in servers {
            match self.request_certificate(server, &agent).await {
                Ok(added) => {
                    request.save(&added.certificate, &self.tls)?;
                    tracing::info!(server, "joined the cluster");
                    return Ok(Outcome::Enrolled {
                        members: added.aggregators,
                    });
                }
                Err(error) if error.is::<Refusal>() => return Err(error),
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        bail!("{}", failures.join("; "))
    }

    async fn request_certificate(
        &self,
        server: &str,
        agent: &NewAgent,
    ) -> anyhow::Result<AgentAdded> {
        let client = HttpOptions {
            url: Some(format!("https://{server}/api/v1/agents")),
            ca_file: Some(self.tls.ca.clone()),
            ..HttpOptions::default()
        }
        .client(&[])?;
        let response = client.send_unchecked(client.post().json(agent)).await?;
        let status = response.status();
        let body = read_text(response).await?;

        if status.is_success() {
            return serde_json::from_str(&body)
                .with_context(|| format!("unexpected response from {server}"));
        }
        let Ok(ErrorResponse { error, .. }) = serde_json::from_str(&body) else {
            bail!("{server} returned {status}");
        };
        let ErrorDetails { message, hint, .. } = error;
        if CLUSTER_REFUSALS.contains(&status) {
            bail!(Refusal { message, hint });
        }
        bail!("{server}: {message}; {hint}")
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the cluster refused this host: {message}; {hint}")]
struct Refusal {
    message: String,
    hint: String,
}

/// Makes the agent trust the PEM-encoded CA certificates from a token, and no others.
pub fn install_ca(tls: &TlsFiles, ca: &str) -> anyhow::Result<()> {
    create_parent(&tls.ca).with_context(|| format!("failed to write {}", tls.ca.display()))?;
    Ok(replace_ca_file(&tls.ca, ca)?)
}

fn create_parent(path: &Path) -> io::Result<()> {
    create_public_directory(path.parent().unwrap_or(Path::new("")))
}
