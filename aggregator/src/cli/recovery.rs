//! The offline `restore` and `recover` commands, which create a new single-member cluster.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use tiercel_aggregator::app::{
    FIRST_MEMBER_ID, carry_over_history, find_owner, load_credentials, open_history,
    prepare_data_dir, runtime,
};
use tiercel_aggregator::backups::history_dir;
use tiercel_aggregator_config::{Config, read_retention};
use tiercel_history::{CopySummary, History, Retention};
use tiercel_raft::{Losses, Member, MemberId, RestoreOptions, RestoreSummary};
use tiercel_state::{Author, AuthorKind};

use super::setup::with_port;

/// Restores a backup into the configured data directory as a new cluster. If there is a history
/// directory next to the backup file, also restores the history and returns a summary of it.
pub(super) fn restore(
    config: &Config,
    backup: &Path,
    host: Option<&str>,
) -> anyhow::Result<(RestoreSummary, Option<CopySummary>)> {
    prepare_data_dir(config)?;

    // Set the cluster's clock back if it's ahead of this machine's. The backup isn't modified, so
    // nothing is lost if this machine's clock turns out to be wrong.
    let options = RestoreOptions {
        set_clock_back: true,
        ..restore_options(config, config.member_id.unwrap_or(FIRST_MEMBER_ID), host)?
    };
    let summary = tiercel_raft::restore(&options, backup).context("failed to restore")?;

    let retention = restored_retention(&summary)?;
    let history = Some(history_dir(backup))
        .filter(|directory| directory.is_dir())
        .map(|directory| {
            History::restore(&directory, summary.end_cursor, &config.data_dir, retention)
        })
        .transpose();
    let history = history
        .context("restored the state, but not the history; empty data_dir before retrying")?;

    History::set_clock_back(&config.data_dir, summary.end_cursor.received_at)?;
    carry_over_history(config, summary.end_cursor.received_at)?;
    Ok((summary, history))
}

/// Returns the retention limits in the restored shared configuration.
pub(super) fn restored_retention(summary: &RestoreSummary) -> anyhow::Result<Retention> {
    let text = summary
        .config
        .as_ref()
        .and_then(|version| version.text.as_deref());
    read_retention(text.unwrap_or("{}")).context("failed to read the backup's `history` settings")
}

/// Creates a new cluster from this member's data.
pub(super) fn recover(
    config: &Config,
    losses: &Losses,
    set_clock_back: bool,
    host: Option<&str>,
) -> anyhow::Result<RestoreSummary> {
    let member_id = if losses.log {
        config.member_id.unwrap_or(FIRST_MEMBER_ID)
    } else {
        let owner = find_owner(config)?;
        owner.and_then(|owner| owner.member_id).context(
            "this aggregator has never been a cluster member: check data_dir, or use \
                 `restore` with a backup",
        )?
    };
    let options = RestoreOptions {
        set_clock_back,
        ..restore_options(config, member_id, host)?
    };
    let credentials = load_credentials(&config.tls)?;
    let history = Arc::new(open_history(config)?);

    let recovery = tiercel_raft::recover(&options, losses, &credentials, history.clone());
    let result = runtime("recover", 1)?.block_on(recovery);
    history.close();
    let summary = result.context("failed to recover")?;
    drop(history);

    if set_clock_back {
        History::set_clock_back(&config.data_dir, summary.end_cursor.received_at)?;
    }
    carry_over_history(config, summary.end_cursor.received_at)?;
    Ok(summary)
}

/// Describes the new cluster and the next steps.
pub(super) fn describe(summary: &RestoreSummary) -> String {
    let last = summary.last_log_index.unwrap_or_default();
    format!(
        "created cluster {} from the state at log index {last}, with this member at {}; start it \
         with `run`, then add others with `tiercelctl cluster add`, each with an empty data \
         directory",
        summary.cluster_id, summary.member.ingest
    )
}

/// Builds the options for a cluster with just this member. `host` overrides the configured
/// addresses. If those are wildcards, as after `init`, the member keeps its previous addresses.
fn restore_options(
    config: &Config,
    member_id: MemberId,
    host: Option<&str>,
) -> anyhow::Result<RestoreOptions> {
    let identity = load_credentials(&config.tls)?.identity();
    let listen = Member::at(&config.listen.raft, &config.listen.ingest);
    // Look up the addresses by the configured `member.id` first. The Helm chart lists them by pod
    // number, which differs from `member_id` if the member joined under another ID.
    let mut member = config
        .cluster
        .members
        .get(&config.member_id.unwrap_or(member_id))
        .cloned()
        .unwrap_or(listen);

    if let Some(host) = host {
        for address in [&mut member.raft, &mut member.ingest] {
            let (_, port) = address.rsplit_once(':').unwrap_or_default();
            *address = with_port(host, port.parse()?);
        }
    }

    let member = Member {
        name: identity.name().to_owned(),
        ..member
    };
    Ok(RestoreOptions {
        data_dir: config.data_dir.clone(),
        member_id,
        member,
        author: Author::new(AuthorKind::Member, identity.name()),
        set_clock_back: false,
    })
}
