//! Starts the aggregator's subsystems and shuts them down in order.

mod build;
mod credentials;
mod data_dir;
mod listeners;
mod running;
mod runtimes;

use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tiercel_aggregator_config::{Config, SharedConfig};
use tiercel_health::RestartLog;
use tiercel_raft::{JoinToken, MemberId};
use tracing::{error, info, warn};

pub use self::credentials::load_credentials;
use self::credentials::{Secrets, advertised_address};
pub use self::data_dir::{
    FIRST_MEMBER_ID, carry_over_history, find_owner, open_history, prepare_data_dir,
    read_join_token,
};
use self::data_dir::{join, resolve_identity};
use self::listeners::Listeners;
use self::running::STEP_TIMEOUT;
use self::runtimes::Runtimes;
pub use self::runtimes::runtime;

/// Runs the aggregator until it is asked to stop (`Ok`) or can no longer be a cluster member
/// (`Err`).
pub fn run(config: Config, config_file: &Path) -> anyhow::Result<()> {
    raise_open_file_limit();
    let runtimes = Runtimes::start()?;

    let result = actix::System::new().block_on(serve(&config, config_file, &runtimes));
    runtimes.shut_down(STEP_TIMEOUT);
    result
}

async fn serve(config: &Config, config_file: &Path, runtimes: &Runtimes) -> anyhow::Result<()> {
    config.log_warnings();
    let mut secrets = Secrets::load(config)?;
    if is_new_member(config) {
        secrets.ensure_all_loaded()?;
        check_initial_shared_config(config)?;
    }
    if let Err(error) = secrets.credentials.verify(advertised_address(config)) {
        error!(%error, "this member is isolated until its certificate is replaced");
    }

    let listeners = Listeners::bind(&config.listen)?;
    let identity = resolve_identity(config, &secrets.credentials).await?;
    let restarts = RestartLog::open(&config.data_dir);
    let aggregator = build::start(
        config,
        config_file,
        secrets,
        listeners,
        identity,
        &restarts,
        runtimes,
    )
    .await?;

    aggregator.run(runtimes.consensus.handle()).await?;
    restarts.close();
    Ok(())
}

/// Fails if this member could end up bootstrapping a cluster from an invalid file. A joining member
/// is exempt, because it hasn't copied the cluster's uploaded secrets yet.
fn check_initial_shared_config(config: &Config) -> anyhow::Result<()> {
    if let (Some(file), None) = (&config.cluster.config_file, &config.cluster.join_token_file) {
        SharedConfig::load(file, &config.directories)?;
    }
    Ok(())
}

/// Validates certificates, tokens and the data directory.
pub fn check(config: &Config) -> anyhow::Result<()> {
    let directory = &config.data_dir;
    anyhow::ensure!(
        directory.is_dir() || !directory.exists(),
        "{} is not a directory",
        directory.display()
    );

    // The join token isn't needed after joining, so a missing file is an error only for a new
    // member.
    if let Some(file) = &config.cluster.join_token_file
        && (is_new_member(config) || file.exists())
    {
        read_join_token(file)?;
    }

    let mut secrets = Secrets::load(config)?;
    secrets.ensure_all_loaded()?;
    let credentials = secrets.credentials;
    credentials.verify(advertised_address(config))?;
    info!(identity = %credentials.identity(), "certificates are valid");
    Ok(())
}

/// Returns whether this member has never run. Checks for the Raft log rather than for an empty data
/// directory, because even a new volume contains `lost+found`.
fn is_new_member(config: &Config) -> bool {
    !tiercel_raft::has_log(&config.data_dir)
}

/// Raises the open file limit to the hard limit. Each agent needs a file descriptor, and the usual
/// soft limit of 1024 exists only for programs that call `select`.
fn raise_open_file_limit() {
    let result = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard_limit)| setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit));
    if let Err(error) = result {
        warn!(%error, "failed to raise the open file limit");
    }
}

/// Joins a cluster and returns the assigned member ID.
pub fn join_now(config: &Config, token: &JoinToken) -> anyhow::Result<MemberId> {
    anyhow::ensure!(
        config.member_id.is_none(),
        "a joining member gets its ID from the cluster; remove `member.id`"
    );
    prepare_data_dir(config)?;
    if find_owner(config)?.is_none() {
        carry_over_history(config, tiercel_raft::wall_clock())?;
    }
    let credentials = load_credentials(&config.tls)?;
    runtime("join", 1)?.block_on(join(config, &credentials, token))
}
