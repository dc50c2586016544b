//! Where `tiercelctl login` stores the session.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the file with the session for the cluster that has this CA certificate. The name of the
/// file depends on the certificate, so that the session is never sent to another cluster.
pub(crate) fn session_file(ca: &Path) -> Option<PathBuf> {
    let config =
        directory_in("XDG_CONFIG_HOME").or_else(|| Some(directory_in("HOME")?.join(".config")))?;
    let digest = ring::digest::digest(&ring::digest::SHA256, &fs::read(ca).ok()?);
    let id = hex::encode(&digest.as_ref()[..8]);
    Some(config.join("tiercel").join(format!("session-{id}")))
}

/// Returns the path in an environment variable, unless the variable is missing or empty.
fn directory_in(variable: &str) -> Option<PathBuf> {
    let path = std::env::var_os(variable)?;
    (!path.is_empty()).then(|| path.into())
}
