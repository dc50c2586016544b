//! Starts a node: opens its data, then starts openraft and the background tasks.

use std::sync::Arc;

use tiercel_state::AlertSink;
use tiercel_tls::{ClientTls, Credentials};
use tokio::sync::watch;

use crate::cluster::Cluster;
use crate::cluster::config::ClusterConfig;
use crate::data_directory;
use crate::failure::Failure;
use crate::health::peer_monitor::PeerMonitor;
use crate::membership::bootstrap::Bootstrap;
use crate::protocol::types::Raft;
use crate::start_error::StartError;
use crate::transport::local_node::LocalNode;
use crate::transport::network::Network;
use crate::transport::peers::Peers;

impl Cluster {
    /// Opens the data of the node, then joins or bootstraps the cluster. The current tokio runtime
    /// must have more than one thread, so that other work does not delay heartbeats.
    pub async fn start(
        config: &ClusterConfig,
        credentials: &Credentials,
        sink: Arc<dyn AlertSink>,
    ) -> Result<Self, StartError> {
        let settings = Arc::new(config.build()?);
        std::fs::create_dir_all(&config.data).map_err(|source| StartError::Folder {
            path: config.data.clone(),
            source: source.into(),
        })?;

        let (log, machine) = data_directory::open(&config.data, config.node, sink).await?;
        let machine = machine.with_checksums(config.checksum_interval);

        let local_node = LocalNode {
            node: config.node,
            disk: log.disk(),
            state: machine.shared(),
        };
        let peers = Peers::new(local_node, ClientTls::new(credentials));
        let network = Network {
            peers: peers.clone(),
        };
        let raft = Raft::new(config.node, settings, network, log.clone(), machine)
            .await
            .map_err(consensus_error)?;

        let is_new = !raft.is_initialized().await.map_err(consensus_error)?;

        // The node rejects Raft messages until the peer monitor has verified that the other members
        // know it. A new node has no votes or entries yet, so it counts as known from the start.
        let (set_known, is_known) = watch::channel(is_new);
        let (cluster, failure) = Self::new(config, credentials, raft, log, peers, is_known);

        if is_new && !config.members.is_empty() {
            tokio::spawn(cluster.bootstrap(config, failure.clone()).run());
        }
        let monitor = PeerMonitor {
            cluster: cluster.clone(),
            is_known: set_known,
            failure,
        };
        tokio::spawn(monitor.run());

        let inner = &cluster.inner;
        let disk_trend = inner.disk_trend.clone();
        tokio::spawn(disk_trend.run(inner.log.clone(), inner.data.clone(), inner.stop.clone()));
        let elections = cluster.clone().schedule_elections();
        tokio::spawn(inner.stop.clone().run_until_cancelled_owned(elections));
        Ok(cluster)
    }

    fn bootstrap(
        &self,
        config: &ClusterConfig,
        failure: Arc<watch::Sender<Option<Failure>>>,
    ) -> Bootstrap {
        Bootstrap {
            raft: self.inner.raft.clone(),
            peers: self.inner.peers.clone(),
            founders: config.members.clone(),
            name: self.inner.name.clone(),
            may_bootstrap: config.bootstrap,
            failure,
            stop: self.inner.stop.clone(),
        }
    }
}

fn consensus_error(error: impl std::fmt::Display) -> StartError {
    StartError::Consensus(error.to_string())
}
