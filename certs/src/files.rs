//! Certificate and key files. Keys are readable only by their owner.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use tiercel_disk::{AtomicFile, Durability, TEMPORARY_EXTENSION, create_private_directory};
use tiercel_tls::Role;

use crate::error::CertsError;

pub(crate) const KEY_MODE: u32 = 0o600;
pub(crate) const CERTIFICATE_MODE: u32 = 0o644;

/// Paths of a certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPairFiles {
    pub certificate: PathBuf,
    /// Private key.
    pub key: PathBuf,
}

impl KeyPairFiles {
    /// Returns the paths of `ca.pem` and `ca.key` in `dir`.
    pub fn ca(dir: &Path) -> Self {
        Self {
            certificate: dir.join("ca.pem"),
            key: dir.join("ca.key"),
        }
    }

    /// Returns the paths of `<role>-<name>.pem` and `<role>-<name>.key` in `dir`. The role prefix
    /// isn't repeated if `name` already has it.
    pub fn for_peer(dir: &Path, role: Role, name: &str) -> Self {
        let name = name.strip_prefix(&format!("{role}-")).unwrap_or(name);
        Self {
            certificate: dir.join(format!("{role}-{name}.pem")),
            key: dir.join(format!("{role}-{name}.key")),
        }
    }
}

/// Writes both files or neither.
pub(crate) fn create(
    files: &KeyPairFiles,
    certificate_pem: &str,
    key_pem: &str,
) -> Result<(), CertsError> {
    if files.certificate.exists() {
        return Err(CertsError::Exists {
            path: files.certificate.clone(),
        });
    }

    let dir = files.key.parent().unwrap_or(Path::new("."));
    create_private_directory(dir).map_err(|source| write_error(dir, source))?;

    create_file(&files.key, key_pem, KEY_MODE)?;
    create_file(&files.certificate, certificate_pem, CERTIFICATE_MODE).inspect_err(|_| {
        // A key without a certificate is useless and would block the next attempt.
        drop(fs::remove_file(&files.key));
    })
}

fn create_file(path: &Path, text: &str, mode: u32) -> Result<(), CertsError> {
    let mut file = match tiercel_disk::create_new(path, mode) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            return Err(CertsError::Exists {
                path: path.to_owned(),
            });
        }
        Err(source) => return Err(write_error(path, source)),
    };

    let result = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all());
    result.map_err(|source| {
        drop(fs::remove_file(path));
        write_error(path, source)
    })
}

/// Replaces a certificate and its key as a unit. The two paths may be the same, and the files don't
/// have to exist.
///
/// While the key is being replaced, the certificate file contains both the new and the old
/// certificate. Our binaries use whichever matches the key, so there is always a valid pair, even
/// after a power failure.
pub(crate) fn replace(
    files: &KeyPairFiles,
    certificate_pem: &str,
    key_pem: &str,
) -> Result<(), CertsError> {
    let certificate = resolve(&files.certificate)?;
    let key = resolve(&files.key)?;
    if certificate == key {
        return replace_file(&key, &format!("{key_pem}{certificate_pem}"), KEY_MODE);
    }

    let old = tiercel_disk::read_to_string(&certificate).unwrap_or_default();
    replace_file(
        &certificate,
        &format!("{certificate_pem}{old}"),
        CERTIFICATE_MODE,
    )?;
    let key_result = replace_file(&key, key_pem, KEY_MODE);

    // Keep only the certificate that matches the key on disk. The new key may be in place even
    // after an error, if the rename succeeded but the sync failed.
    let has_new_key =
        key_result.is_ok() || tiercel_disk::read_to_string(&key).is_ok_and(|text| text == key_pem);
    let matching = if has_new_key { certificate_pem } else { &old };
    let cleanup_result = replace_file(&certificate, matching, CERTIFICATE_MODE);
    key_result.and(cleanup_result)
}

/// Replaces a CA certificate file, unless it already contains exactly these certificates.
pub fn replace_ca_file(path: &Path, ca_pem: &str) -> Result<(), CertsError> {
    if crate::ca_certificates(path).is_ok_and(|existing| existing == ca_pem) {
        return Ok(());
    }
    replace_file(&resolve(path)?, ca_pem, CERTIFICATE_MODE)
}

/// Returns the absolute path with symlinks resolved, so that a symlink isn't replaced by a regular
/// file.
fn resolve(path: &Path) -> Result<PathBuf, CertsError> {
    tiercel_disk::resolve(path).map_err(|source| write_error(path, source))
}

/// Replaces a file atomically. The owner and mode are preserved so that a service can still read
/// its key after root renews the certificate.
fn replace_file(path: &Path, text: &str, default_mode: u32) -> Result<(), CertsError> {
    let mut file = AtomicFile::create(path, Durability::Synced)
        .map_err(|source| write_error(&path.with_added_extension(TEMPORARY_EXTENSION), source))?;

    let write = || {
        file.write_all(text.as_bytes())?;
        copy_owner_and_mode(file.as_file(), path, default_mode)?;
        file.commit()
    };
    write().map_err(|source| write_error(path, source))
}

fn copy_owner_and_mode(file: &File, from: &Path, default_mode: u32) -> io::Result<()> {
    let old = match tiercel_disk::open(from) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return file.set_permissions(Permissions::from_mode(default_mode));
        }
        result => result?.metadata()?,
    };

    let new = file.metadata()?;
    if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
        fchown(file, Some(old.uid()), Some(old.gid()))?;
    }
    file.set_permissions(old.permissions())
}

fn write_error(path: &Path, source: io::Error) -> CertsError {
    CertsError::Write {
        path: path.to_owned(),
        source,
    }
}
