//! The aggregator's systemd service and service user.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use nix::unistd::{User, geteuid};

use super::START_TIMEOUT;
use super::api::ApiClient;
use super::waiter::Waiter;
use crate::cli::privileges::switch_user;

/// This directory exists if the machine was booted with systemd (`sd_booted(3)`).
const SYSTEMD_RUNTIME_DIR: &str = "/run/systemd/system";

/// Returns the user that the unit runs as, if it exists.
pub(super) fn service_user() -> anyhow::Result<Option<User>> {
    User::from_name("tiercel").context("failed to look up the tiercel user")
}

/// If running as root, drops privileges to the service user, so that the process can read only what
/// the service can. Returns whether it switched users.
pub(in crate::cli) fn become_service_user() -> anyhow::Result<bool> {
    let Some(user) = service_user()?.filter(|_| geteuid().is_root()) else {
        return Ok(false);
    };

    switch_user(user.uid, user.gid).context("failed to switch to the tiercel user")?;
    Ok(true)
}

/// Fails if this process would fill `data_dir` with files that the service can't read.
pub(in crate::cli) fn ensure_not_root(data_dir: &Path) -> anyhow::Result<()> {
    ensure!(
        !geteuid().is_root() || service_user()?.is_none(),
        "{0} is missing or owned by root, so the service could not use it; first run `install -d \
         -o tiercel -g tiercel {0}`",
        data_dir.display()
    );
    Ok(())
}

/// Enables and starts the service. Returns false if systemd isn't running.
pub(super) fn start() -> anyhow::Result<bool> {
    if !Path::new(SYSTEMD_RUNTIME_DIR).exists() {
        eprintln!("systemd is not running. Start `tiercel-aggregator run` as the tiercel user.");
        return Ok(false);
    }

    let status = Command::new("systemctl")
        .args(["enable", "--now", "--quiet", "tiercel-aggregator"])
        .status()
        .context("failed to run systemctl")?;
    ensure!(
        status.success(),
        "this host is set up, but its service failed to start; see `journalctl --unit tiercel-aggregator`"
    );
    Ok(true)
}

/// Returns whether [`start`] would have anything to do.
pub(super) fn needs_start() -> bool {
    let holds = |query| {
        let status = Command::new("systemctl")
            .args([query, "--quiet", "tiercel-aggregator"])
            .status();
        status.is_ok_and(|status| status.success())
    };
    Path::new(SYSTEMD_RUNTIME_DIR).exists() && !(holds("is-enabled") && holds("is-active"))
}

/// Like [`start`], but also waits until the member's API is ready.
pub(super) fn start_and_wait(waiter: &Waiter, api: &ApiClient<'_>) -> anyhow::Result<()> {
    if start()? {
        waiter
            .until("the service is ready", START_TIMEOUT, || {
                Ok(api.get::<tiercel_rest::Config>("config"))
            })
            .context(
                "this host is set up, but the service is not ready; see `journalctl --unit \
                 tiercel-aggregator`",
            )?;
    }
    Ok(())
}
