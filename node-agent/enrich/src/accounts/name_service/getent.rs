//! Runs `getent` in a worker that has the root directory of the host.
//!
//! NSS modules are libraries of the host. The agent does not load them: they can hang or crash, and
//! do not fit the C library of a container.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiercel_agent_host::helper::{Lookup, Role, Worker};
use tiercel_agent_host::host_files::has_entered_host;
use tiercel_detection::event::User;

use crate::accounts::files::{AccountId, parse_group, parse_passwd};

/// How long `getent` may run. Later lookups wait meanwhile.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Where distributions install `getent`; the last directory is for NixOS.
const PATH: &str = "/usr/bin:/bin:/run/current-system/sw/bin";

/// Given a database (`passwd` or `group`) and an ID, returns the output of `getent` or an error.
pub(crate) const GETENT: Lookup<(String, u32), Result<String, GetentError>> = Lookup {
    name: "getent",
    run,
};

/// Why a lookup failed. I/O errors are kept as text, because the worker serializes this type.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum GetentError {
    #[error("failed to start tiercel-names: {0}")]
    WorkerStart(String),
    #[error("tiercel-names did not answer: {0}")]
    WorkerCall(String),
    #[error("failed to enter the root directory of the host; add the capability SYS_CHROOT")]
    Chroot,
    #[error(
        "the programs of the host are not accessible; permit access to the root directory of init"
    )]
    HostInaccessible,
    #[error("failed to run `getent` of the host: {0}")]
    Run(String),
    #[error("`getent {database}` timed out after {TIMEOUT:?}; check the directory service")]
    Timeout { database: String },
}

/// Returns the account with this ID, if there is one. Replaces the worker if it has exited or does
/// not answer.
pub(super) fn look_up(
    worker: &mut io::Result<Worker>,
    account: AccountId,
) -> Result<Option<User>, GetentError> {
    let (database, id) = match account {
        AccountId::User(id) => ("passwd", id),
        AccountId::Group(id) => ("group", id),
    };

    // The outer error is a failure of the worker, the inner error a failure of `getent`.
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

/// Lets the worker run `getent`, and returns its result. Fails if the worker does not answer.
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

    // `getent` gets a pipe as its input, so that it does not inherit the worker's standard input,
    // which is the socket to the agent.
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
