//! How the agent reaches the Kubernetes API server.

use std::path::PathBuf;

use tiercel_http_client::Url;

/// The name of the API server in the agent's health report.
pub(super) const COMPONENT: &str = "kubernetes_api";

/// Connection to an API server. The defaults are the address and the files that Kubernetes provides
/// in every pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiServer {
    /// `https://host[:port]`.
    pub url: Url,
    pub ca: PathBuf,
    /// Token of a service account that may list and watch pods. It is read before each request,
    /// because it is replaced hourly.
    pub token: PathBuf,
    /// Name of this node in Kubernetes.
    pub node: String,
}
