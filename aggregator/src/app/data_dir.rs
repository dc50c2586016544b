//! Prepares `data_dir` and determines this member's identity.

use std::path::Path;

use anyhow::Context as _;
use tiercel_aggregator_config::Config;
use tiercel_history::{History, Retention};
use tiercel_raft::{Failure, JoinToken, LogOwner, MemberId};
use tiercel_state::UnixMillis;
use tiercel_tls::Credentials;

/// The ID used in a single-member cluster when `member.id` isn't set.
pub const FIRST_MEMBER_ID: MemberId = 1;

/// Creates `data_dir` if necessary, and keeps other users out of it.
pub fn prepare_data_dir(config: &Config) -> anyhow::Result<()> {
    let data_dir = &config.data_dir;
    tiercel_disk::create_private_directory(data_dir)
        .with_context(|| format!("failed to create {}", data_dir.display()))?;

    // This fails in a pod, where root owns the volume. The files in it are private either way.
    drop(tiercel_disk::deny_world_access(data_dir));
    Ok(())
}

/// Opens the history in `data_dir` and creates the directory if necessary. Nothing is deleted until
/// the cluster's retention is known.
pub fn open_history(config: &Config) -> anyhow::Result<History> {
    History::open(&config.data_dir, Retention::default()).context("failed to open history")
}

/// Returns the member that owns `data_dir`. This verifies the entire Raft log, so call it only
/// once.
pub fn find_owner(config: &Config) -> anyhow::Result<Option<LogOwner>> {
    tiercel_raft::data_dir_owner(&config.data_dir).context("failed to open data_dir")
}

/// Prepares the alert history left by a previous cluster for use with a new Raft log, whose cluster
/// time starts at `now`.
pub fn carry_over_history(config: &Config, now: UnixMillis) -> anyhow::Result<()> {
    History::prepare_for_new_log(&config.data_dir, now).context("failed to open history")
}

/// This member's identity in its cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct MemberIdentity {
    pub(super) member_id: MemberId,
    /// Whether the member joined an existing cluster, in which case it ignores `cluster.bootstrap`
    /// and `cluster.members`.
    pub(super) has_joined: bool,
}

/// Returns the identity stored in `data_dir`. A new member joins a cluster if it has a join token,
/// and otherwise takes its ID from the configuration.
pub(super) async fn resolve_identity(
    config: &Config,
    credentials: &Credentials,
) -> anyhow::Result<MemberIdentity> {
    prepare_data_dir(config)?;
    let owner = find_owner(config)?;

    // Even without a log, `data_dir` may hold a previous cluster's history. Keep it.
    if owner.is_none() {
        carry_over_history(config, tiercel_raft::wall_clock())?;
    }

    if let Some(LogOwner {
        member_id: Some(stored_id),
        has_joined,
        ..
    }) = owner
    {
        // The `recover` and `restore` commands write a new log without `has_joined`, so also treat
        // a member that isn't in `cluster.members` as joined.
        let initial_members = &config.cluster.members;
        let is_unlisted = !initial_members.is_empty() && !initial_members.contains_key(&stored_id);
        let has_joined = has_joined || is_unlisted;
        return Ok(MemberIdentity {
            // A configured ID that differs from the stored one is rejected when the log is opened.
            member_id: config.member_id.unwrap_or(stored_id),
            has_joined,
        });
    }

    match &config.cluster.join_token_file {
        Some(path) => Ok(MemberIdentity {
            member_id: join(config, credentials, &read_join_token(path)?).await?,
            has_joined: true,
        }),
        None if !config.cluster.bootstrap && config.cluster.members.len() <= 1 => {
            Err(Failure::Removed(no_cluster_message(config)).into())
        }
        None => Ok(MemberIdentity {
            member_id: config.member_id.unwrap_or(FIRST_MEMBER_ID),
            has_joined: false,
        }),
    }
}

/// The error for a new member that isn't allowed to bootstrap and has no peer that could.
fn no_cluster_message(config: &Config) -> String {
    format!(
        "{} contains no cluster data, and bootstrapping is disabled. To join a cluster, use \
         `tiercelctl cluster add`; if this host was a member before, run `tiercelctl cluster \
         remove` first. If you lost the only member, use `tiercel-aggregator restore`. To create a \
         new cluster, use `tiercel-aggregator init` or set `cluster.bootstrap: true`",
        config.data_dir.display()
    )
}

/// Joins the cluster that issued the token, and returns the member ID.
pub(super) async fn join(
    config: &Config,
    credentials: &Credentials,
    token: &JoinToken,
) -> anyhow::Result<MemberId> {
    tiercel_raft::join(&config.data_dir, token, credentials)
        .await
        .context("failed to join the cluster")
}

/// Reads a token from `tiercelctl cluster add`.
pub fn read_join_token(file: &Path) -> anyhow::Result<JoinToken> {
    let text = tiercel_disk::read_to_string(file).map_err(anyhow::Error::from);
    let token = text.and_then(|text| Ok(text.parse()?));
    token.with_context(|| format!("failed to read token file {}", file.display()))
}
