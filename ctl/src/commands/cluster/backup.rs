//! `cluster backup` and `cluster verify-backup`. The first line of a backup is a JSON manifest with
//! size and checksum.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use ring::digest::{Context, SHA256};
use serde_json::{Value, json};
use tiercel_disk::{AtomicFile, Durability};

use crate::client::Client;
use crate::output::{Output, text};

/// Limit for the manifest, which has about 300 bytes.
const MANIFEST_BYTES_MAX: usize = 64 << 10;

/// Downloads a backup to a temporary file and renames it after verification, so that `file` is
/// always complete. With `is_stale`, it needs no quorum, but recent changes may be missing.
pub(super) async fn fetch(
    client: &Client,
    file: &Path,
    is_stale: bool,
    output: &mut Output,
) -> anyhow::Result<()> {
    ensure!(
        !file.exists(),
        "{} exists already; choose another name",
        file.display()
    );

    let consistency = is_stale.then(|| ("consistency", "stale".to_owned()));
    let mut response = client
        .download("/api/v1/cluster/backup", consistency.as_slice())
        .await?;

    let writing = || format!("failed to write {}", file.display());
    let mut written = AtomicFile::create(file, Durability::Synced).with_context(writing)?;
    while let Some(chunk) = response
        .chunk()
        .await
        .context("failed to download the backup")?
    {
        written.write_all(&chunk).with_context(writing)?;
    }

    // `verify` repeats the check under the final name, and prints the manifest.
    check(written.temporary_path())?;
    written.commit().with_context(writing)?;
    verify(file, output)
}

/// Verifies a backup and prints its manifest.
pub(super) fn verify(file: &Path, output: &mut Output) -> anyhow::Result<()> {
    let manifest = check(file)?;
    let summary = format!(
        "{}: valid backup of cluster {}, log index {}, {} bytes",
        file.display(),
        text(&manifest["cluster"]),
        text(&manifest["last_log"][1]),
        text(&manifest["bytes"]),
    );
    output.document(&json!({"file": file, "manifest": manifest}), |_| {
        vec![summary]
    })
}

/// Compares the size and the checksum of a backup with its manifest, and returns the manifest.
fn check(path: &Path) -> anyhow::Result<Value> {
    let name = path.display();
    let reading = || format!("failed to read {name}");
    let mut file = BufReader::new(File::open(path).with_context(reading)?);

    // The first line of the file is the manifest as JSON. Its size and checksum cover the rest.
    let mut line = Vec::new();
    io::Read::take(&mut file, MANIFEST_BYTES_MAX as u64)
        .read_until(b'\n', &mut line)
        .with_context(reading)?;
    let manifest: Value = serde_json::from_slice(&line).unwrap_or_default();
    if manifest["kind"] != "tiercel-backup" {
        bail!("{name} is not a backup: expected a file created by `tiercelctl cluster backup`");
    }

    let mut content = Hasher {
        sha256: Context::new(&SHA256),
        bytes: 0,
    };
    io::copy(&mut file, &mut content).with_context(reading)?;
    let digest = hex::encode(content.sha256.finish());
    ensure!(
        manifest["bytes"] == content.bytes,
        "{name} is truncated: {} of {} bytes",
        content.bytes,
        manifest["bytes"]
    );
    ensure!(
        manifest["sha256"] == digest,
        "{name} is corrupt: SHA-256 checksum does not match"
    );
    Ok(manifest)
}

/// Computes length and SHA-256 of the written data.
struct Hasher {
    sha256: Context,
    bytes: u64,
}

impl io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sha256.update(bytes);
        self.bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_or_corrupt_backup_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup");
        let sha256 = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";
        let manifest = json!({"kind": "tiercel-backup", "bytes": 5, "sha256": sha256});
        let error = |content: &str| {
            std::fs::write(&path, format!("{manifest}\n{content}")).unwrap();
            check(&path).map_or_else(|error| error.to_string(), |_| "none".to_owned())
        };
        assert_eq!(error("hello"), "none");
        assert!(error("hell").ends_with("is truncated: 4 of 5 bytes"));
        assert!(error("hallo").contains("is corrupt"));
        std::fs::write(&path, "hello").unwrap();
        assert!(
            check(&path)
                .unwrap_err()
                .to_string()
                .contains("is not a backup")
        );
    }
}
