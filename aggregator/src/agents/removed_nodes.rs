//! Queries Kubernetes to find out whether an agent stopped sending heartbeats because its node was
//! removed, for example by an autoscaler.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use tiercel_alert::Text;
use tiercel_api::Kubernetes;
use tracing::warn;

/// Total timeout for the queries. Alerts about offline agents are delayed by up to this long.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of concurrent requests to the API server.
const REQUESTS_MAX: usize = 16;

/// Returns the nodes that Kubernetes has removed or is removing. If a query fails or times out, the
/// node is assumed to exist.
pub(super) async fn find(kubernetes: &Kubernetes, nodes: Vec<Text>) -> BTreeSet<Text> {
    futures::stream::iter(nodes)
        .map(|node| async move {
            match kubernetes.is_node_removed(&node).await {
                Ok(is_removed) => is_removed.then_some(node),
                Err(error) => {
                    warn!(
                        error = format!("{error:#}"),
                        node = &*node,
                        "failed to query Kubernetes node"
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
