//! The settings of the uplink.

use std::path::PathBuf;

use tiercel_tls::TlsFiles;

use super::spool::SpoolOptions;

/// The settings of the uplink, and the identity of the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UplinkConfig {
    /// `host:port` of at least one member of the cluster. They are tried in turn.
    pub aggregators: Vec<String>,
    /// The name in the certificate of the aggregators; `None` for the host part of their address.
    pub server_name: Option<String>,
    /// The certificate of the agent and the CA. They are reloaded before each connection.
    pub tls: TlsFiles,
    /// Where to get a certificate. Without it, the files must exist.
    pub join: Option<JoinConfig>,
    /// Where alerts are stored until they are acked.
    pub spool: SpoolOptions,
    /// The version of the agent, for the list of agents.
    pub agent_version: String,
    /// Identifies the boot of the machine.
    pub boot_id: String,
    /// The release of the kernel, as `uname -r` prints it.
    pub kernel_release: String,
}

/// Where an agent without a certificate gets one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinConfig {
    /// `host:port` of the API of an aggregator.
    pub server: String,
    pub token_file: PathBuf,
    /// Name of the agent.
    pub name: String,
}
