//! Member startup: opens the data directory, then starts openraft and the background tasks.

use std::sync::Arc;

use tiercel_state::AlertSink;
use tiercel_tls::{ClientTls, Credentials};
use tokio::sync::watch;

use crate::cluster::Cluster;
use crate::cluster::config::ClusterConfig;
use crate::data_directory;
use crate::failure::{Failure, fail};
use crate::health::peer_monitor::PeerMonitor;
use crate::membership::bootstrap::Bootstrap;
use crate::protocol::types::Raft;
use crate::start_error::StartError;
use crate::transport::guard::GuardedNetwork;
use crate::transport::local_member::LocalMember;
use crate::transport::network::Network;
use crate::transport::peers::Peers;

impl Cluster {
    /// Opens the data directory, then joins or bootstraps the cluster. Requires a tokio runtime
    /// with more than one thread, so that other work doesn't delay heartbeats.
    pub async fn start(
        config: &ClusterConfig,
        credentials: &Credentials,
        sink: Arc<dyn AlertSink>,
    ) -> Result<Self, StartError> {
        let settings = Arc::new(config.build()?);
        std::fs::create_dir_all(&config.data_dir).map_err(|source| StartError::DataDir {
            path: config.data_dir.clone(),
            source: source.into(),
        })?;

        let (log, machine) = data_directory::open(&config.data_dir, config.member_id, sink).await?;
        let machine = machine.with_checksum_interval(config.checksum_interval);

        let local_member = LocalMember {
            member_id: config.member_id,
            disk: log.disk_id(),
            state: machine.shared(),
        };
        let peers = Peers::new(local_member, ClientTls::new(credentials));
        let (network, higher_votes) = GuardedNetwork::new(Network {
            peers: peers.clone(),
        });
        let raft = Raft::new(config.member_id, settings, network, log.clone(), machine)
            .await
            .map_err(consensus_error)?;
        tokio::spawn(higher_votes.deliver(raft.clone()));

        let is_new = !raft.is_initialized().await.map_err(consensus_error)?;

        // Raft messages are rejected until the peer monitor verifies that the peers recognize this
        // member. A new member hasn't voted or stored any entries yet, so it doesn't need to wait.
        let (verified_sender, membership_verified) = watch::channel(is_new);
        let (cluster, failure) =
            Self::new(config, credentials, raft, log, peers, membership_verified);

        if is_new && !config.members.is_empty() {
            tokio::spawn(cluster.bootstrap_task(config, failure.clone()).run());
        }
        cluster.spawn_check(cluster.clone().wait_for_lost_commit(), failure.clone());
        cluster.spawn_check(cluster.clone().probe_disk(), failure.clone());
        let monitor = PeerMonitor {
            cluster: cluster.clone(),
            membership_verified: verified_sender,
            failure,
        };
        tokio::spawn(monitor.run());

        let inner = &cluster.inner;
        let disk_trend = inner.disk_trend.clone();
        disk_trend.sample(&inner.log, &inner.data_dir).await;
        tokio::spawn(disk_trend.run(
            inner.log.clone(),
            inner.data_dir.clone(),
            inner.stop.clone(),
        ));
        let elections = cluster.clone().schedule_elections();
        tokio::spawn(inner.stop.clone().run_until_cancelled_owned(elections));
        let tracking = cluster.clone().track_leader();
        tokio::spawn(inner.stop.clone().run_until_cancelled_owned(tracking));
        Ok(cluster)
    }

    /// Runs `check` until shutdown, and stops this member if it returns.
    fn spawn_check(
        &self,
        check: impl Future<Output = Failure> + Send + 'static,
        failure: Arc<watch::Sender<Option<Failure>>>,
    ) {
        let stop = self.inner.stop.clone();
        tokio::spawn(async move {
            if let Some(reason) = stop.run_until_cancelled(check).await
                && !stop.is_cancelled()
            {
                fail(&failure, &reason);
            }
        });
    }

    fn bootstrap_task(
        &self,
        config: &ClusterConfig,
        failure: Arc<watch::Sender<Option<Failure>>>,
    ) -> Bootstrap {
        Bootstrap {
            raft: self.inner.raft.clone(),
            peers: self.inner.peers.clone(),
            initial_members: config.members.clone(),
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
