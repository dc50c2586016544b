//! The `cluster backup` and `cluster verify-backup` commands. An unencrypted backup starts with a
//! JSON manifest that records the size and checksum of the rest of the file.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use ring::digest::{Context, SHA256};
use serde_json::{Value, json};
use tiercel_disk::{AtomicFile, Durability};
use tiercel_rest::BACKUP_WARNING_HEADER;

use crate::client::Client;
use crate::output::{Output, message, text};

/// A typical manifest is about 300 bytes.
const MANIFEST_BYTES_MAX: usize = 64 << 10;

const AGE_FIRST_LINE: &[u8] = b"age-encryption.org/v1\n";

/// Downloads a backup to a temporary file and renames it after verification, so `file` is never
/// partial. A stale backup doesn't require a quorum, but may be missing recent changes.
pub(super) async fn download(
    client: &Client,
    file: &Path,
    is_stale: bool,
    output: &mut Output,
) -> anyhow::Result<()> {
    ensure!(
        !file.exists(),
        "{} already exists; choose another name",
        file.display()
    );

    let consistency = is_stale.then(|| ("consistency", "stale".to_owned()));
    let mut response = client
        .download("/api/v1/cluster/backup", consistency.as_slice())
        .await?;

    let write_context = || format!("failed to write {}", file.display());
    let mut temp_file = AtomicFile::create(file, Durability::Synced).with_context(write_context)?;
    while let Some(chunk) = response
        .chunk()
        .await
        .context("failed to download the backup")?
    {
        temp_file.write_all(&chunk).with_context(write_context)?;
    }

    // Verify before committing, so that a corrupt download never ends up at `file`.
    let manifest = verify(temp_file.temporary_path())?;
    temp_file.commit().with_context(write_context)?;

    for warning in response.headers().get_all(BACKUP_WARNING_HEADER) {
        message(&format!(
            "warning: {}",
            String::from_utf8_lossy(warning.as_bytes())
        ));
    }
    match manifest {
        Some(manifest) => print_manifest(file, &manifest, output),
        None => output.document(&json!({"file": file, "encrypted": true}), |_| {
            vec![format!("{}: encrypted backup", file.display())]
        }),
    }
}

/// Verifies a backup and prints a summary of its manifest.
pub(super) fn verify_and_print(file: &Path, output: &mut Output) -> anyhow::Result<()> {
    let manifest = verify(file)?.with_context(|| {
        format!(
            "{0} is encrypted; verify it with: age --decrypt --identity KEY_FILE {0} | tar -xO \
             state | tiercelctl cluster verify-backup /dev/stdin",
            file.display()
        )
    })?;
    print_manifest(file, &manifest, output)
}

fn print_manifest(file: &Path, manifest: &Value, output: &mut Output) -> anyhow::Result<()> {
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

/// Verifies a backup's size and checksum against its manifest, and returns the manifest. Returns
/// `None` for an encrypted backup, which can't be verified without its key.
fn verify(path: &Path) -> anyhow::Result<Option<Value>> {
    let name = path.display();
    let read_context = || format!("failed to read {name}");
    let mut file = BufReader::new(tiercel_disk::open(path).with_context(read_context)?);

    let mut manifest_line = Vec::new();
    io::Read::take(&mut file, MANIFEST_BYTES_MAX as u64)
        .read_until(b'\n', &mut manifest_line)
        .with_context(read_context)?;
    if manifest_line == AGE_FIRST_LINE {
        return Ok(None);
    }

    let manifest: Value = serde_json::from_slice(&manifest_line).unwrap_or_default();
    if manifest["kind"] != "tiercel-backup" {
        bail!("{name} is not a backup: expected a file created by `tiercelctl cluster backup`");
    }

    let mut hasher = Hasher {
        sha256: Context::new(&SHA256),
        bytes: 0,
    };
    io::copy(&mut file, &mut hasher).with_context(read_context)?;
    let digest = hex::encode(hasher.sha256.finish());
    ensure!(
        manifest["bytes"] == hasher.bytes,
        "{name} is truncated: {} of {} bytes",
        hasher.bytes,
        manifest["bytes"]
    );
    ensure!(
        manifest["sha256"] == digest,
        "{name} is corrupt: SHA-256 checksum does not match"
    );
    Ok(Some(manifest))
}

/// Computes the length and SHA-256 hash of the data written to it.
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
            verify(&path).map_or_else(|error| error.to_string(), |_| "none".to_owned())
        };
        assert_eq!(error("hello"), "none");
        assert!(error("hell").ends_with("is truncated: 4 of 5 bytes"));
        assert!(error("hallo").contains("is corrupt"));
        std::fs::write(&path, "hello").unwrap();
        assert!(
            verify(&path)
                .unwrap_err()
                .to_string()
                .contains("is not a backup")
        );
    }
}
