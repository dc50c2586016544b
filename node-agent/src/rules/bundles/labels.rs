//! Node labels, which determine the node's rule bundle.

use std::time::Duration;

use tiercel_agent_enrich::containers::{ApiServer, node_labels};
use tiercel_proto::bundle::Labels;
use tokio::sync::watch;
use tracing::warn;

use crate::config::BundlesConfig;

/// How often labels are fetched from Kubernetes. With 5,000 nodes, this is 83 requests per second.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// Watches the node's labels. If the Kubernetes API is configured, the set is empty until the first
/// successful fetch, because the configured labels alone could select another node pool's bundle.
pub(super) fn watch(config: &BundlesConfig) -> watch::Receiver<Labels> {
    let Some(server) = config.kubernetes_api.clone() else {
        return watch::channel(config.labels.clone()).1;
    };
    let (sender, receiver) = watch::channel(Labels::new());
    tokio::spawn(refresh(server, config.labels.clone(), sender));
    receiver
}

async fn refresh(server: ApiServer, configured: Labels, sender: watch::Sender<Labels>) {
    loop {
        match node_labels(&server).await {
            Ok(labels) => {
                drop(sender.send_replace(labels.into_iter().chain(configured.clone()).collect()))
            }
            Err(error) => warn!(
                error = format!("{error:#}"),
                "failed to read node labels, retrying"
            ),
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}
