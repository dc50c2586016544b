//! Loads the certificates, tokens and passwords that the configuration refers to.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use tiercel_aggregator_config::Config;
use tiercel_api::{AgentCa, Authenticator, FirstUser};
use tiercel_health::State;
use tiercel_tls::{Credentials, HttpsFiles, Role, TlsFiles};

use crate::certificates::CertificateRenewer;

/// This member's certificates, tokens and passwords. They are loaded before anything starts, so
/// that the `check` command finds the same errors as `run`.
pub(super) struct Secrets {
    pub(super) credentials: Credentials,
    pub(super) renewer: Option<CertificateRenewer>,
    pub(super) agent_ca: Option<Arc<AgentCa>>,
    pub(super) auth: Arc<Authenticator>,
    pub(super) first_user: Option<FirstUser>,
    pub(super) http_input_tls: Option<Arc<HttpsFiles>>,
    /// Errors from files that couldn't be loaded. They are fatal only on a member's first start. On
    /// later starts, the affected feature rejects all clients until the next restart.
    pub(super) errors: Vec<anyhow::Error>,
}

impl Secrets {
    /// Loads all secrets. Fails only if the member's own TLS files can't be loaded;
    /// `ensure_all_loaded` checks the rest.
    pub(super) fn load(config: &Config) -> anyhow::Result<Self> {
        let credentials = load_credentials(&config.tls)?;
        let identity = credentials.identity();
        let agent_ca = config
            .agent_ca
            .as_ref()
            .map(|ca| AgentCa::new(ca, config.tls.ca.clone(), identity.trust_domain()));

        let mut errors = Vec::new();
        let first_user = FirstUser::load(&config.api);

        Ok(Self {
            credentials,
            renewer: CertificateRenewer::new(config),
            agent_ca: agent_ca.map(Arc::new),
            auth: Arc::new(Authenticator::load(&config.api, &mut errors)),
            first_user: first_user.map_err(|error| errors.push(error)).ok(),
            http_input_tls: load_http_input_tls(config).map(Arc::new),
            errors,
        })
    }

    /// Fails if any file is unusable, including files that are reloaded when they change.
    pub(super) fn ensure_all_loaded(&mut self) -> anyhow::Result<()> {
        if !self.errors.is_empty() {
            return Err(self.errors.remove(0));
        }
        if let Some((State::Failed, reason)) = self.agent_ca.as_deref().map(AgentCa::health) {
            bail!("failed to load `agent_ca`: {reason}");
        }
        if let Some(error) = self.renewer.as_ref().and_then(CertificateRenewer::error) {
            bail!("failed to load `tls.ca_key_file`: {error}");
        }
        if let Some(error) = self.http_input_tls.as_deref().and_then(HttpsFiles::error) {
            bail!("failed to load `http_input_tls`: {error}");
        }
        Ok(())
    }
}

/// Loads this member's certificates.
pub fn load_credentials(tls: &TlsFiles) -> anyhow::Result<Credentials> {
    Credentials::load(tls.clone(), Role::Aggregator).context("failed to load certificates")
}

/// Returns the configured address that peers use to reach this member, or `None` unless
/// `cluster.members` lists both this member and at least one peer.
pub(super) fn advertised_address(config: &Config) -> Option<&str> {
    let members = &config.cluster.members;
    config
        .member_id
        .and_then(|member_id| members.get(&member_id))
        .filter(|_| members.len() > 1)
        .map(|member| &*member.raft)
}

/// Loads the HTTP input's certificate, if it uses TLS.
fn load_http_input_tls(config: &Config) -> Option<HttpsFiles> {
    let tls = config.http_input_tls.as_ref()?;
    let client_ca = tls.client_ca_file.as_deref();
    Some(HttpsFiles::new(&tls.cert_file, &tls.key_file, client_ca))
}
