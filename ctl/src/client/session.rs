//! Where `tiercelctl login` stores the session.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the file with the session for the cluster that has this CA certificate, so that no other cluster receives it.
pub(crate) fn session_file(ca: &Path) -> Option<PathBuf> {
    let folder = |name: &str| {
        std::env::var_os(name)
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
    };
    let config = folder("XDG_CONFIG_HOME").or_else(|| Some(folder("HOME")?.join(".config")))?;
    let digest = ring::digest::digest(&ring::digest::SHA256, &fs::read(ca).ok()?);
    let id = hex::encode(&digest.as_ref()[..8]);
    Some(config.join("tiercel").join(format!("session-{id}")))
}
