//! Runs `getent` in a worker process (`tiercel-names`) that is chrooted into the host's root
//! directory.
//!
//! The agent doesn't load the host's NSS modules itself, because they can hang or crash, and
//! because they were built for the host's C library, which a containerized agent doesn't use.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiercel_agent_host::helper::{Lookup, Role, Worker};
use tiercel_agent_host::host_files::has_entered_host;
use tiercel_detection::event::User;

use crate::accounts::files::{AccountId, parse_group, parse_passwd};

/// Timeout for `getent`. Other lookups are blocked while it runs.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Where distributions install `getent`; the last directory is for NixOS.
const PATH: &str = "/usr/bin:/bin:/run/current-system/sw/bin";

/// Given a database (`passwd` or `group`) and an ID, returns the output of `getent` or an error.
pub(crate) const GETENT: Lookup<(String, u32), Result<String, GetentError>> = Lookup {
    name: "getent",
    run,
};

/// A lookup failure. I/O errors are stored as strings so that the worker can serialize them.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum GetentError {
    #[error("failed to start tiercel-names: {0}")]
    WorkerStart(String),
    #[error("tiercel-names did not respond: {0}")]
    WorkerCall(String),
    #[error("failed to chroot into the host's root directory; add the SYS_CHROOT capability")]
    Chroot,
    #[error("cannot access the host's binaries; allow access to the init process's root directory")]
    HostInaccessible,
    #[error("failed to run the host's `getent`: {0}")]
    Run(String),
    #[error("`getent {database}` timed out after {TIMEOUT:?}; check the directory service")]
    Timeout { database: String },
}

/// Looks up an account by ID. Restarts the worker if it has exited or is unresponsive.
pub(super) fn look_up(
    worker: &mut io::Result<Worker>,
    account: AccountId,
) -> Result<Option<User>, GetentError> {
    let (database, id) = match account {
        AccountId::User(id) => ("passwd", id),
        AccountId::Group(id) => ("group", id),
    };

    // The outer error comes from the worker, and the inner one from `getent`.
    let output = call(worker, database, id).or_else(|_| {
        *worker = Worker::start(Role::Names);
        call(worker, database, id)
    })??;

    let accounts = match account {
        AccountId::User(_) => parse_passwd(&output),
        AccountId::Group(_) => parse_group(&output),
    };
    let found = accounts.into_iter().find(|account| account.id == id);
    Ok(found.map(User::from))
}

/// Sends a `getent` request to the worker. Fails if the worker couldn't be started or doesn't
/// respond.
fn call(
    worker: &io::Result<Worker>,
    database: &str,
    id: u32,
) -> Result<Result<String, GetentError>, GetentError> {
    let worker = worker
        .as_ref()
        .map_err(|error| GetentError::WorkerStart(error.to_string()))?;
    let (output, _) = worker
        .call(&GETENT, &(database.to_owned(), id), TIMEOUT * 2)
        .map_err(|error| GetentError::WorkerCall(error.to_string()))?;
    Ok(output)
}

/// Runs `getent DATABASE ID` in the worker, and returns its output.
fn run((database, id): (String, u32)) -> Result<String, GetentError> {
    if !has_entered_host() {
        return Err(GetentError::Chroot);
    }

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| GetentError::Run(error.to_string()))?;

    // Use a pipe so that `getent` doesn't inherit the worker's stdin, which is the socket to the
    // agent.
    let mut command = tokio::process::Command::new("getent");
    command
        .args([&database, &id.to_string()])
        .env_clear()
        .env("PATH", PATH)
        .stdin(Stdio::piped())
        .kill_on_drop(true);

    match runtime.block_on(async { tokio::time::timeout(TIMEOUT, command.output()).await }) {
        Ok(Ok(output)) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        // Every host has `/bin`. If it is not visible, the worker cannot see the host's files.
        Ok(Err(_)) if !std::path::Path::new("/bin").exists() => Err(GetentError::HostInaccessible),
        // A host without `getent` has no name service.
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Ok(Err(error)) => Err(GetentError::Run(error.to_string())),
        Err(_) => Err(GetentError::Timeout { database }),
    }
}
