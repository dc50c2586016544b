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
    /// Where to get a certificate. If unset, the TLS files must already exist.
    pub join: Option<JoinConfig>,
    /// The Kubernetes cluster that the certificate should name, or empty.
    pub kubernetes_cluster: String,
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
    /// The agent's name.
    pub name: String,
}
