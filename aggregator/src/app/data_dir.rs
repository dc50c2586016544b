//! Prepares `data_dir`, and finds out which member this node is.

use std::path::Path;

use anyhow::Context as _;
use tiercel_aggregator_config::Config;
use tiercel_history::History;
use tiercel_raft::{Failure, JoinToken, LogOwner, NodeId};
use tiercel_state::UnixMillis;
use tiercel_tls::Credentials;

/// Member ID of a single member without `member.id`.
pub const FIRST_NODE: NodeId = 1;

/// Opens the history in `data_dir` and creates the directory if necessary.
pub fn open_history(config: &Config) -> anyhow::Result<History> {
    History::open(&config.data_dir, config.retention).context("failed to open history")
}

/// Returns the node that owns `data_dir`. This verifies the whole log, so call it once.
pub fn find_owner(config: &Config) -> anyhow::Result<Option<LogOwner>> {
    tiercel_raft::owner_of(&config.data_dir).context("failed to open data_dir")
}

/// Keeps the history of a previous cluster and prepares it for a new log whose clock begins at
/// `now`.
pub fn continue_history(config: &Config, now: UnixMillis) -> anyhow::Result<()> {
    History::prepare_for_new_log(&config.data_dir, config.retention, now)
        .context("failed to open history")
}

/// Identity of this node in its cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeIdentity {
    pub(super) node: NodeId,
    /// Whether the node joined an existing cluster. It then ignores `cluster.bootstrap` and
    /// `cluster.members`.
    pub(super) has_joined: bool,
}

/// Returns the identity that is stored in `data_dir`. A new node has none yet: it joins a cluster
/// if it has a join token, and otherwise takes its ID from the configuration.
pub(super) async fn identify(
    config: &Config,
    credentials: &Credentials,
) -> anyhow::Result<NodeIdentity> {
    let owner = find_owner(config)?;

    // Without a log, `data_dir` may still have the history of a previous cluster, which is kept.
    if owner.is_none() {
        continue_history(config, tiercel_raft::wall_clock())?;
    }

    if let Some(LogOwner {
        node: Some(node),
        has_joined,
        ..
    }) = owner
    {
        // `recover` and `restore` write a new log, which no longer records that the node has
        // joined. So a node that is missing from `cluster.members` counts as joined too.
        let founders = &config.cluster.members;
        let is_unlisted = !founders.is_empty() && !founders.contains_key(&node);
        let has_joined = has_joined || is_unlisted;
        return Ok(NodeIdentity {
            // A configured ID that differs from the stored one is rejected when the log is opened.
            node: config.node_id.unwrap_or(node),
            has_joined,
        });
    }

    match &config.cluster.join_token_file {
        Some(path) => Ok(NodeIdentity {
            node: join(config, credentials, path).await?,
            has_joined: true,
        }),
        None if !config.cluster.bootstrap && config.cluster.members.len() <= 1 => {
            Err(Failure::Removed(no_cluster(config)).into())
        }
        None => Ok(NodeIdentity {
            node: config.node_id.unwrap_or(FIRST_NODE),
            has_joined: false,
        }),
    }
}

/// Explains why a new node does not start if it may not found a cluster, and no other node can.
fn no_cluster(config: &Config) -> String {
    format!(
        "{} has the data of no cluster, and this node may not found one. To join a cluster, use \
         `tiercelctl cluster add`. If this node was a member, use `tiercelctl cluster remove` first. \
         After the loss of the only member, use `tiercel-aggregator restore`. \
         For a new cluster, use `tiercel-aggregator init` or set `cluster.bootstrap: true`",
        config.data_dir.display()
    )
}

/// Joins the cluster that the join token belongs to, and returns the node ID.
pub(super) async fn join(
    config: &Config,
    credentials: &Credentials,
    token_file: &Path,
) -> anyhow::Result<NodeId> {
    let token = read_join_token(token_file)?;
    tiercel_raft::join(&config.data_dir, &token, credentials)
        .await
        .context("failed to join the cluster")
}

pub(super) fn read_join_token(file: &Path) -> anyhow::Result<JoinToken> {
    let text = std::fs::read_to_string(file).map_err(anyhow::Error::from);
    let token = text.and_then(|text| Ok(text.parse()?));
    token.with_context(|| format!("failed to read token file {}", file.display()))
}
