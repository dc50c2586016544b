//! The service of the aggregator, and its user.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use nix::unistd::{User, geteuid, initgroups, setgid, setuid};

/// This directory exists if the machine was started by systemd (`sd_booted(3)`).
const SYSTEMD: &str = "/run/systemd/system";

/// Returns the user that the unit names, if it exists.
pub(super) fn service_user() -> anyhow::Result<Option<User>> {
    User::from_name("tiercel").context("failed to look up the user tiercel")
}

/// Lets a process of root continue as the user of the service, so that it can read no more than
/// the service can. Returns whether it has done so.
pub(in crate::cli) fn become_service_user() -> anyhow::Result<bool> {
    let Some(user) = service_user()?.filter(|_| geteuid().is_root()) else {
        return Ok(false);
    };

    initgroups(c"tiercel", user.gid)
        .and_then(|()| setgid(user.gid))
        .and_then(|()| setuid(user.uid))
        .context("failed to become the user tiercel")?;
    Ok(true)
}

/// Starts the service, now and at each boot. Returns false if the machine has no systemd.
pub(super) fn start() -> anyhow::Result<bool> {
    if !Path::new(SYSTEMD).exists() {
        eprintln!("There is no systemd. Start `tiercel-aggregator run` as the user tiercel.");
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
