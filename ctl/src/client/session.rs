//! Session storage for `tiercelctl login`.

use std::path::{Path, PathBuf};

use tiercel_tls::{is_cluster_ca, read_certificates};

use super::Connection;

/// Returns the path of a cluster's session file. A session must never be sent to the wrong cluster,
/// so the filename is derived from the cluster CA, which covers all members. Any other CA may also
/// vouch for unrelated servers, so the server URL is used instead.
pub(crate) fn session_file(connection: &Connection) -> Option<PathBuf> {
    let config = path_from_env("XDG_CONFIG_HOME")
        .or_else(|| Some(path_from_env("HOME")?.join(".config")))?;

    let cluster_ca = connection.ca.as_deref().and_then(read_cluster_ca);
    let cluster = cluster_ca.unwrap_or_else(|| connection.server.trim_end_matches('/').into());
    let digest = ring::digest::digest(&ring::digest::SHA256, &cluster);
    let id = hex::encode(&digest.as_ref()[..8]);
    Some(config.join("tiercel").join(format!("session-{id}")))
}

/// Returns `None` if the file contains any other kind of CA.
fn read_cluster_ca(path: &Path) -> Option<Vec<u8>> {
    let certificates = read_certificates(path).ok()?;
    let has_only_cluster_cas = certificates.iter().all(|ca| is_cluster_ca(ca));
    has_only_cluster_cas.then(|| certificates.iter().flat_map(|ca| ca.to_vec()).collect())
}

/// Reads a path from an environment variable. Returns `None` if it is unset or empty.
fn path_from_env(variable: &str) -> Option<PathBuf> {
    let path = std::env::var_os(variable)?;
    (!path.is_empty()).then(|| path.into())
}
