//! Asks Kubernetes which nodes of missing agents have been removed, for example by an autoscaler.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use tiercel_alert::Text;
use tiercel_api::Kubernetes;
use tracing::warn;

/// How long the alerts about missing agents may wait for Kubernetes.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Limit for concurrent requests to the API server.
const REQUESTS_MAX: usize = 16;

/// Returns those of the nodes that Kubernetes has removed or is removing. A node about which it says
/// nothing in time counts as present.
pub(super) async fn find(kubernetes: &Kubernetes, nodes: Vec<Text>) -> BTreeSet<Text> {
    futures::stream::iter(nodes)
        .map(|node| async move {
            match kubernetes.is_node_removed(&node).await {
                Ok(is_removed) => is_removed.then_some(node),
                Err(error) => {
                    warn!(
                        error = format!("{error:#}"),
                        node = &*node,
                        "failed to ask Kubernetes about a node"
                    );
                    None
                }
            }
        })
        .buffer_unordered(REQUESTS_MAX)
        .take_until(tokio::time::sleep(TIMEOUT))
        .filter_map(std::future::ready)
        .collect()
        .await
}
