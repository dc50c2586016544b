//! Runs `getent` in a worker that has the root directory of the host.
//!
//! NSS modules are libraries of the host. The agent does not load them: they can hang or crash, and
//! do not fit the C library of a container.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tiercel_agent_host::helper::{Lookup, Role, Worker};
use tiercel_agent_host::host_files::has_entered_host;
use tiercel_detection::event::User;

use crate::accounts::files::{AccountId, parse_group, parse_passwd};

/// How long `getent` may run. Later lookups wait meanwhile.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Where distributions install `getent`; the last directory is for NixOS.
const PATH: &str = "/usr/bin:/bin:/run/current-system/sw/bin";

/// Given a database (`passwd` or `group`) and an ID, returns the output of `getent` or an error.
pub(crate) const GETENT: Lookup<(String, u32), Result<String, String>> = Lookup {
    name: "getent",
    run,
};

/// Returns the account with this ID, if there is one. Replaces the worker if it has exited or does
/// not answer.
pub(super) fn look_up(
    worker: &mut io::Result<Worker>,
    account: AccountId,
) -> Result<Option<User>, String> {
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
) -> Result<Result<String, String>, String> {
    let worker = worker
        .as_ref()
        .map_err(|error| format!("failed to start tiercel-names: {error}"))?;
    let (output, _) = worker
        .call(&GETENT, &(database.to_owned(), id), TIMEOUT * 2)
        .map_err(|error| format!("tiercel-names did not answer: {error}"))?;
    Ok(output)
}

/// Runs `getent DATABASE ID` in the worker, and returns its output.
fn run((database, id): (String, u32)) -> Result<String, String> {
    if !has_entered_host() {
        return Err(
            "failed to enter the root directory of the host; add the capability SYS_CHROOT"
                .to_owned(),
        );
    }

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;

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
        Ok(Err(_)) if !std::path::Path::new("/bin").exists() => {
            Err("the programs of the host are not accessible; permit access to the root directory of init".to_owned())
        }
        // A host without `getent` has no name service.
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Ok(Err(error)) => Err(format!("failed to run `getent` of the host: {error}")),
        Err(_) => Err(format!("`getent {database}` timed out after {TIMEOUT:?}; check the directory service")),
    }
}
