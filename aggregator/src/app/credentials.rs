//! Certificates, tokens and passwords that the configuration names.

use std::sync::Arc;

use anyhow::Context as _;
use rustls::ServerConfig;
use tiercel_aggregator_config::{ApiToken, Config};
use tiercel_api::{AgentCa, Authenticator, FirstUser, Token};
use tiercel_tls::{ClientRole, Credentials, Role, TlsFiles, https_config};

/// All certificates, tokens and passwords of the node. They are read before anything starts, so
/// that the command `check` finds the same errors as `run`.
pub(super) struct Secrets {
    pub(super) credentials: Credentials,
    pub(super) agent_ca: Option<Arc<AgentCa>>,
    pub(super) auth: Arc<Authenticator>,
    pub(super) first_user: FirstUser,
    pub(super) http_input_tls: Option<ServerConfig>,
    pub(super) http_input_token: Option<Token>,
}

impl Secrets {
    pub(super) fn load(config: &Config) -> anyhow::Result<Self> {
        let credentials = load_credentials(&config.tls)?;
        let identity = credentials.identity();
        let agent_ca = config
            .agent_ca
            .as_ref()
            .map(|files| AgentCa::load(files, config.tls.ca.clone(), identity.trust_domain()))
            .transpose()
            .context("failed to load `agent_ca`")?;

        Ok(Self {
            agent_ca: agent_ca.map(Arc::new),
            auth: Arc::new(Authenticator::load(&config.api)?),
            first_user: FirstUser::load(&config.api)?,
            http_input_tls: load_http_input_tls(config)?,
            http_input_token: load_http_input_token(config)?,
            credentials,
        })
    }
}

/// Loads the certificates of this node.
pub fn load_credentials(tls: &TlsFiles) -> anyhow::Result<Credentials> {
    Credentials::load(tls.clone(), Role::Aggregator).context("failed to load certificates")
}

/// Returns the configured address at which other members connect to this node.
pub(super) fn address_for_members(config: &Config) -> Option<&str> {
    let members = &config.cluster.members;
    config
        .node_id
        .and_then(|node| members.get(&node))
        .filter(|_| members.len() > 1)
        .map(|member| &*member.raft)
}

/// Loads the certificate of the HTTP input, if it uses TLS.
fn load_http_input_tls(config: &Config) -> anyhow::Result<Option<ServerConfig>> {
    let Some(tls) = &config.http_input_tls else {
        return Ok(None);
    };
    https_config(&tls.cert_file, &tls.key_file, tls.client_ca_file.as_deref())
        .map(Some)
        .context("failed to load `http_input.tls`")
}

/// Loads the token that senders to the HTTP input must present, if one is configured.
fn load_http_input_token(config: &Config) -> anyhow::Result<Option<Token>> {
    let Some(token_file) = config.http_input_token_file.clone() else {
        return Ok(None);
    };
    let token = ApiToken {
        name: "http_input".to_owned(),
        role: ClientRole::Viewer,
        token_file,
    };
    Token::read(&token)
        .map(Some)
        .context("failed to load `http_input.token_file`")
}
