//! `tiercel-aggregator restore` and `recover`: create a new cluster with one member while the node
//! is stopped.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use tiercel_aggregator::app::{
    FIRST_NODE, continue_history, find_owner, load_credentials, open_history, runtime,
};
use tiercel_aggregator::backups::history_of;
use tiercel_aggregator_config::Config;
use tiercel_history::{Contents, History};
use tiercel_raft::{Losses, Member, NodeId, RestoreOptions, RestoreSummary};
use tiercel_state::{Author, AuthorKind};

/// Creates a new cluster from a backup in the configured data directory. If there is a copy of the
/// history beside the backup file, it is restored too, and its contents are returned.
pub(super) fn restore(
    config: &Config,
    backup: &Path,
) -> anyhow::Result<(RestoreSummary, Option<Contents>)> {
    std::fs::create_dir_all(&config.data_dir)
        .with_context(|| format!("failed to create {}", config.data_dir.display()))?;

    // The backup stays as it is, so nothing is lost if the clock of this machine is the wrong one.
    let options = RestoreOptions {
        sets_clock_back: true,
        ..options(config, config.node_id.unwrap_or(FIRST_NODE))?
    };
    let summary = tiercel_raft::restore(&options, backup).context("failed to restore")?;

    let history = Some(history_of(backup))
        .filter(|directory| directory.is_dir())
        .map(|directory| {
            History::restore(
                &directory,
                summary.latest,
                &config.data_dir,
                config.retention,
            )
        })
        .transpose();
    let history = history
        .context("restored the state, but not the history; empty data_dir before you try again")?;

    History::set_clock_back(
        &config.data_dir,
        config.retention,
        summary.latest.received_at,
    )?;
    continue_history(config, summary.latest.received_at)?;
    Ok((summary, history))
}

/// Creates a new cluster from the data of this node.
pub(super) fn recover(
    config: &Config,
    losses: &Losses,
    sets_clock_back: bool,
) -> anyhow::Result<RestoreSummary> {
    let node = if losses.log {
        config.node_id.unwrap_or(FIRST_NODE)
    } else {
        let owner = find_owner(config)?;
        owner
            .and_then(|owner| owner.node)
            .context("this node was never a member of a cluster: check data_dir, or use `restore` with a backup")?
    };
    let options = RestoreOptions {
        sets_clock_back,
        ..options(config, node)?
    };
    let credentials = load_credentials(&config.tls)?;
    let history = Arc::new(open_history(config)?);

    let recovering = tiercel_raft::recover(&options, losses, &credentials, history.clone());
    let recovered = runtime("recover", 1)?.block_on(recovering);
    history.close();
    let summary = recovered.context("failed to recover")?;
    drop(history);

    if sets_clock_back {
        History::set_clock_back(
            &config.data_dir,
            config.retention,
            summary.latest.received_at,
        )?;
    }
    continue_history(config, summary.latest.received_at)?;
    Ok(summary)
}

/// Describes the new cluster and the next steps.
pub(super) fn describe(summary: &RestoreSummary) -> String {
    let last = summary.last_log_index.unwrap_or_default();
    format!(
        "created cluster {} from the state at log index {last}; start this node with `run`, then add others with \
         `tiercelctl cluster add`, each with an empty data directory",
        summary.cluster
    )
}

/// Describes this node as the only member of the new cluster. Other members must be able to reach
/// the node later, so its addresses cannot be `0.0.0.0`.
fn options(config: &Config, node: NodeId) -> anyhow::Result<RestoreOptions> {
    let identity = load_credentials(&config.tls)?.identity();
    let listen = Member::at(&config.listen.raft, &config.listen.ingest);
    // Look up the addresses by the configured `member.id` first. The Helm chart lists them by pod
    // number, which differs from `node` if the node has joined with another ID.
    let member = config
        .cluster
        .members
        .get(&config.node_id.unwrap_or(node))
        .cloned()
        .unwrap_or(listen);

    for address in [&member.raft, &member.ingest] {
        let is_unspecified = address.starts_with("0.0.0.0:") || address.starts_with("[::]:");
        anyhow::ensure!(
            !is_unspecified && !address.ends_with(":0"),
            "others cannot reach this node at {address}: add it to cluster.members with id {node} and its address"
        );
    }

    let member = Member {
        name: identity.name().to_owned(),
        ..member
    };
    Ok(RestoreOptions {
        data: config.data_dir.clone(),
        node,
        member,
        author: Author::new(AuthorKind::Member, identity.name()),
        sets_clock_back: false,
    })
}
