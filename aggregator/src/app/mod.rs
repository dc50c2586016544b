//! Starts all parts of the node and stops them in order.

mod build;
mod credentials;
mod data_dir;
mod listeners;
mod running;
mod runtimes;

use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tiercel_aggregator_config::Config;
use tiercel_raft::NodeId;
use tracing::{error, info, warn};

pub use self::credentials::load_credentials;
use self::credentials::{Secrets, address_for_members};
pub use self::data_dir::{FIRST_NODE, continue_history, find_owner, open_history};
use self::data_dir::{identify, join, read_join_token};
use self::listeners::Listeners;
use self::running::STEP_TIMEOUT;
use self::runtimes::Runtimes;
pub use self::runtimes::runtime;

/// Runs the node until it is asked to stop (`Ok`) or can no longer be a member of the cluster
/// (`Err`). `file` is the configuration file.
pub fn run(config: Config, file: &Path) -> anyhow::Result<()> {
    raise_open_files_limit();
    let runtimes = Runtimes::start()?;

    let ended = actix::System::new().block_on(serve(&config, file, &runtimes));
    runtimes.shut_down(STEP_TIMEOUT);
    ended
}

async fn serve(config: &Config, file: &Path, runtimes: &Runtimes) -> anyhow::Result<()> {
    config.log_warnings();
    let mut secrets = Secrets::load(config)?;
    if is_new(config) {
        secrets.require_all()?;
    }
    if let Err(error) = secrets.credentials.verify(address_for_members(config)) {
        error!(%error, "this node is isolated until its certificate is replaced");
    }

    let listeners = Listeners::bind(&config.listen)?;
    let identity = identify(config, &secrets.credentials).await?;
    let node = build::start(config, file, secrets, listeners, identity, runtimes).await?;
    node.run(runtimes.consensus.handle()).await
}

/// Validates certificates, tokens and directories. Receivers are validated with the configuration.
pub fn check(config: &Config) -> anyhow::Result<()> {
    let backups = config.backups.as_ref().map(|schedule| &schedule.directory);
    for directory in [&config.data_dir].into_iter().chain(backups) {
        anyhow::ensure!(
            directory.is_dir() || !directory.exists(),
            "{} is not a directory",
            directory.display()
        );
    }

    // A node that has joined does not need its token any more.
    if let Some(file) = &config.cluster.join_token_file
        && (is_new(config) || file.exists())
    {
        read_join_token(file)?;
    }

    let mut secrets = Secrets::load(config)?;
    secrets.require_all()?;
    let credentials = secrets.credentials;
    credentials.verify(address_for_members(config))?;
    info!(identity = %credentials.identity(), "certificates are valid");
    Ok(())
}

/// Whether the node has never run. Even a new volume has files, such as `lost+found`.
fn is_new(config: &Config) -> bool {
    !tiercel_raft::has_log(&config.data_dir)
}

/// Raises the limit of open files to what the system permits. Each agent needs a file descriptor,
/// and the usual limit of 1024 exists only for programs that call `select`.
fn raise_open_files_limit() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard_limit)| setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit));
    if let Err(error) = raised {
        warn!(%error, "failed to raise the limit of open files");
    }
}

/// Joins this node to a cluster and returns its node ID.
pub fn join_now(config: &Config, token_file: &Path) -> anyhow::Result<NodeId> {
    anyhow::ensure!(
        config.node_id.is_none(),
        "a member that joins receives its ID from the cluster; remove `member.id`"
    );
    if find_owner(config)?.is_none() {
        continue_history(config, tiercel_raft::wall_clock())?;
    }
    let credentials = load_credentials(&config.tls)?;
    runtime("join", 1)?.block_on(join(config, &credentials, token_file))
}
