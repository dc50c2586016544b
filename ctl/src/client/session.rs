//! Session storage for `tiercelctl login`.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the path of a cluster's session file. The filename is derived from the CA certificate,
/// so a session is never sent to the wrong cluster.
pub(crate) fn session_file(ca: &Path) -> Option<PathBuf> {
    let config = path_from_env("XDG_CONFIG_HOME")
        .or_else(|| Some(path_from_env("HOME")?.join(".config")))?;
    let digest = ring::digest::digest(&ring::digest::SHA256, &fs::read(ca).ok()?);
    let id = hex::encode(&digest.as_ref()[..8]);
    Some(config.join("tiercel").join(format!("session-{id}")))
}

/// Reads a path from an environment variable. Returns `None` if it is unset or empty.
fn path_from_env(variable: &str) -> Option<PathBuf> {
    let path = std::env::var_os(variable)?;
    (!path.is_empty()).then(|| path.into())
}
