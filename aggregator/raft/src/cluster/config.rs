//! Replicated log configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use crate::protocol::types::{Member, MemberId};
use crate::transport::append_limit::APPEND_ENTRIES_MAX;
use openraft::SnapshotPolicy;

/// A peer that lags by this many entries receives a snapshot if the log no longer contains the
/// entries that it needs.
const LAG_ENTRIES_MAX: u64 = 20_000;

/// Maximum time to send a snapshot to a peer.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);

/// One member's replicated log settings.
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    pub member_id: MemberId,
    /// Directory for the log and snapshots.
    pub data_dir: PathBuf,
    /// Initial members of a new cluster, including this one. An existing cluster stores its
    /// membership in the log.
    pub members: BTreeMap<MemberId, Member>,
    /// Whether a member with no data may bootstrap a new cluster.
    pub bootstrap: bool,
    /// Leader heartbeat interval.
    pub heartbeat: Duration,
    /// Minimum time without leader contact before a member starts an election. Each member picks a
    /// random timeout between the minimum and maximum. If the leader also fails to respond to
    /// probes, the election starts earlier, as soon as the leader lease expires.
    pub election_timeout_min: Duration,
    /// Maximum time without leader contact before a member starts an election.
    pub election_timeout_max: Duration,
    /// Conditions that trigger a snapshot.
    pub snapshot: SnapshotTriggers,
    /// Interval between state checksums, measured by the timestamps in the log. Members with
    /// different intervals have fewer checksums that they can compare.
    pub checksum_interval: Duration,
}

/// Snapshot thresholds. Whichever is reached first triggers a snapshot. Without the byte limit, a
/// quiet cluster with large entries would fill its disk.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotTriggers {
    /// Entries since the last snapshot.
    pub entries: u64,
    /// Bytes appended to the log since the last snapshot, after alert compression.
    pub bytes: u64,
    /// Bytes of log to retain after a snapshot, so that a peer can catch up from the log after a
    /// short outage.
    pub bytes_kept: u64,
}

impl Default for SnapshotTriggers {
    fn default() -> Self {
        Self {
            entries: 50_000,
            bytes: 64 << 20,
            bytes_kept: 128 << 20,
        }
    }
}

/// Invalid or conflicting settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid cluster configuration: {0}")]
pub struct ClusterConfigError(String);

impl ClusterConfig {
    /// Returns the duration of the leader lease, which is half the maximum election timeout. Before
    /// starting an election, an openraft follower waits for the lease to expire and then for a
    /// random timeout that can be as long as the lease.
    pub(crate) fn lease(&self) -> Duration {
        self.election_timeout_max / 2
    }

    /// Returns the lower bound of the random timeout that follows the lease. The bound is longer
    /// than the heartbeat interval, because a heartbeat may be delayed.
    fn follower_timeout_min(&self) -> Duration {
        self.election_timeout_min
            .saturating_sub(self.lease())
            .max(self.heartbeat * 5 / 4)
    }

    /// Validates the settings and converts them to an openraft configuration.
    pub fn build(&self) -> Result<openraft::Config, ClusterConfigError> {
        if self.bootstrap && !self.members.contains_key(&self.member_id) {
            return Err(ClusterConfigError(format!(
                "member {} is not listed in cluster.members",
                self.member_id
            )));
        }

        openraft::Config {
            cluster_name: "tiercel".to_owned(),
            heartbeat_interval: milliseconds(self.heartbeat),
            election_timeout_min: milliseconds(self.follower_timeout_min()),
            election_timeout_max: milliseconds(self.lease()),
            max_payload_entries: APPEND_ENTRIES_MAX,
            replication_lag_threshold: LAG_ENTRIES_MAX,
            install_snapshot_timeout: milliseconds(SNAPSHOT_TIMEOUT),
            // openraft's snapshot policies don't count bytes, so `SnapshotScheduler` triggers
            // snapshots and log purges instead.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            ..openraft::Config::default()
        }
        .validate()
        .map_err(|error| ClusterConfigError(error.to_string()))
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effective_election_timeout_matches_config() {
        let mut config = ClusterConfig {
            member_id: 1,
            data_dir: PathBuf::new(),
            members: BTreeMap::from([(1, Member::default())]),
            bootstrap: true,
            heartbeat: Duration::from_millis(250),
            election_timeout_min: Duration::from_millis(2000),
            election_timeout_max: Duration::from_millis(3000),
            snapshot: SnapshotTriggers::default(),
            checksum_interval: Duration::from_secs(300),
        };

        // An openraft follower waits for the lease (openraft's `election_timeout_max`) and then for
        // a random timeout. The sum must span the configured range of 2s to 3s.
        let settings = config.build().unwrap();
        let lease = settings.election_timeout_max;
        assert_eq!(
            (
                lease + settings.election_timeout_min,
                lease + settings.election_timeout_max
            ),
            (2000, 3000)
        );

        // A bootstrapping member must be one of the initial members.
        config.member_id = 2;
        let error = config.build().unwrap_err().to_string();
        assert_eq!(
            error,
            "invalid cluster configuration: member 2 is not listed in cluster.members"
        );
    }
}
