//! Keeps root from working in the service user's directories, where that user could plant symlinks.

use std::ffi::CString;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use anyhow::Context as _;
use nix::unistd::{Gid, Uid, User, geteuid, initgroups, setgid, setgroups, setuid};
use tracing::info;

/// If running as root, permanently switches to the user who owns `data_dir`.
pub(super) fn become_owner(data_dir: &Path) -> anyhow::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let metadata = match tiercel_disk::resolve(data_dir).and_then(fs::symlink_metadata) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result.with_context(|| format!("failed to open {}", data_dir.display()))?,
    };

    let uid = Uid::from_raw(metadata.uid());
    if uid.is_root() {
        return Ok(());
    }
    info!(%uid, "switching to the user who owns data_dir");
    switch_user(uid, Gid::from_raw(metadata.gid()))
        .with_context(|| format!("failed to switch to the owner of {}", data_dir.display()))
}

/// `default_group` is for a user without an account, as in a container.
pub(super) fn switch_user(uid: Uid, default_group: Gid) -> anyhow::Result<()> {
    if let Ok(Some(user)) = User::from_uid(uid) {
        initgroups(&CString::new(user.name)?, user.gid)?;
        setgid(user.gid)?;
    } else {
        setgroups(&[])?;
        setgid(default_group)?;
    }
    Ok(setuid(uid)?)
}
