//! Uplink configuration.

use std::path::PathBuf;

use tiercel_tls::TlsFiles;

use super::spool::SpoolOptions;

/// The uplink settings and the agent's identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UplinkConfig {
    /// The `host:port` addresses of one or more cluster members or load balancers.
    pub aggregators: Vec<String>,
    /// The name to expect in aggregator certificates. Defaults to the host part of the address.
    pub server_name: Option<String>,
    /// The agent and CA certificates, which are reloaded before each connection.
    pub tls: TlsFiles,
    /// A join token that the operator manages.
    pub join: Option<JoinConfig>,
    /// The name that the certificate should have, including any Kubernetes cluster.
    pub node_name: String,
    /// Where alerts are stored until they are acked.
    pub spool: SpoolOptions,
    /// The version shown in the agent list.
    pub agent_version: String,
    /// Identifies the machine's current boot.
    pub boot_id: String,
    /// The kernel release, as printed by `uname -r`.
    pub kernel_release: String,
}

/// Settings that an agent without a certificate uses to join the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinConfig {
    /// An aggregator's API address, as `host:port`.
    pub server: String,
    pub token_file: PathBuf,
}
