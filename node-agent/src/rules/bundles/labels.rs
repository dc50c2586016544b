//! The labels of this node, which select its rule bundle.

use std::time::Duration;

use tiercel_agent_enrich::containers::{ApiServer, node_labels};
use tiercel_proto::bundle::Labels;
use tokio::sync::watch;
use tracing::warn;

use crate::config::BundlesConfig;

/// How often the labels are read from Kubernetes: 5,000 nodes send 83 requests per second.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// Returns a receiver of the node's labels. It holds no labels until those from Kubernetes are
/// known: with only some of its labels, the node could get the bundle of another pool.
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
                "failed to read the labels of this node, retrying"
            ),
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}
