//! Encrypted backups. Each is a tar archive inside an [age](https://age-encryption.org) file, so
//! operators can open it with standard tools.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read as _, Write};
use std::path::{Component, Path, PathBuf};

use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::rand::SystemRandom;

/// The certificate and key of the cluster CA, followed by those of the agent CA.
pub const CA_FILES: [&str; 4] = ["ca.pem", "ca.key", "agent-ca.pem", "agent-ca.key"];

const STATE_FILE: &str = "state";

/// Holds each secret under its absolute path.
const SECRETS_DIRECTORY: &str = "secrets";

const AGE_MAGIC: &[u8] = b"age-encryption.org/";

const RECIPIENTS_MAX: usize = 8;

/// The length of an X25519 recipient. Post-quantum recipients have about 2,000 characters.
const DISPLAYED_CHARS_MAX: usize = 62;

#[expect(deprecated, reason = "this is what age-keygen generates by default")]
type X25519Recipient = age::x25519::Recipient;

/// The public keys that backups are encrypted to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupRecipients {
    x25519: Vec<X25519Recipient>,
    post_quantum: Vec<age::pq::Recipient>,
}

/// Why a recipient is invalid. The messages omit the value, in case it's a secret key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecipientError {
    #[error("expected an age public key (age1...), as printed by `age-keygen -y KEY_FILE`")]
    Invalid,
    #[error("post-quantum keys cannot be combined with other keys")]
    Mixed,
    #[error("expected at most {RECIPIENTS_MAX} recipients")]
    TooMany,
}

impl BackupRecipients {
    /// Parses and adds a public key.
    pub fn add(&mut self, text: &str) -> Result<(), RecipientError> {
        if self.keys().count() >= RECIPIENTS_MAX {
            return Err(RecipientError::TooMany);
        }

        match (text.parse(), text.parse()) {
            (Ok(_), _) if !is_usable_x25519_key(text) => return Err(RecipientError::Invalid),
            (Ok(key), _) if self.post_quantum.is_empty() => self.x25519.push(key),
            (_, Ok(key)) if self.x25519.is_empty() => self.post_quantum.push(key),
            (Err(_), Err(_)) => return Err(RecipientError::Invalid),
            _ => return Err(RecipientError::Mixed),
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.keys().next().is_none()
    }

    fn keys(&self) -> impl Iterator<Item = &dyn age::Recipient> {
        let x25519 = self.x25519.iter().map(|key| -> &dyn age::Recipient { key });
        x25519.chain(
            self.post_quantum
                .iter()
                .map(|key| -> &dyn age::Recipient { key }),
        )
    }
}

/// Returns false for a low-order point, which age parses but then panics on during encryption.
fn is_usable_x25519_key(recipient: &str) -> bool {
    let Ok((_, point)) = bech32::decode(recipient) else {
        return false;
    };
    let public_key = UnparsedPublicKey::new(&X25519, point);
    EphemeralPrivateKey::generate(&X25519, &SystemRandom::new())
        .and_then(|private_key| agree_ephemeral(private_key, &public_key, |_| ()))
        .is_ok()
}

impl fmt::Display for BackupRecipients {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return formatter.write_str("none");
        }

        let mut keys = Vec::from_iter(self.x25519.iter().map(ToString::to_string));
        for key in self.post_quantum.iter().map(ToString::to_string) {
            keys.push(format!("{key:.DISPLAYED_CHARS_MAX$}..."));
        }
        formatter.write_str(&keys.join(", "))
    }
}

/// The contents of a backup. Only encrypted backups have keys and secrets.
#[derive(Default, PartialEq, Eq)]
pub struct Backup {
    /// The replicated state, in the format of an unencrypted backup.
    pub state: Vec<u8>,
    /// The [`CA_FILES`], if the member has them.
    pub ca_files: BTreeMap<&'static str, Vec<u8>>,
    /// The files that the shared configuration references. The paths are absolute and free of `..`,
    /// but anyone who knows a recipient can create a backup, so they are otherwise untrusted.
    pub secrets: BTreeMap<PathBuf, Vec<u8>>,
}

/// Why a backup cannot be decrypted.
#[derive(Debug, thiserror::Error)]
pub enum DecryptError {
    #[error("invalid identity file; expected an unencrypted key from `age-keygen`")]
    Identity(#[source] io::Error),
    #[error("the identity does not match any of the backup's recipients")]
    WrongIdentity,
    #[error("the backup is truncated or corrupt")]
    Corrupt(#[from] io::Error),
    #[error(
        "the backup contains an unexpected entry, {0:?}; restore it with the release that created it"
    )]
    UnexpectedEntry(PathBuf),
}

impl From<age::DecryptError> for DecryptError {
    fn from(error: age::DecryptError) -> Self {
        if matches!(error, age::DecryptError::NoMatchingKeys) {
            Self::WrongIdentity
        } else {
            Self::Corrupt(io::Error::other(error))
        }
    }
}

impl Backup {
    pub fn is_encrypted(file: &[u8]) -> bool {
        file.starts_with(AGE_MAGIC)
    }

    /// Returns a file that any one of the recipients can decrypt.
    pub fn encrypt(&self, recipients: &BackupRecipients) -> io::Result<Vec<u8>> {
        let encryptor =
            age::Encryptor::with_recipients(recipients.keys()).map_err(io::Error::other)?;
        let mut archive = tar::Builder::new(encryptor.wrap_output(Vec::new())?);

        append(&mut archive, Path::new(STATE_FILE), &self.state)?;
        for (name, content) in &self.ca_files {
            append(&mut archive, Path::new(name), content)?;
        }
        for (path, content) in &self.secrets {
            let relative = path.strip_prefix("/").map_err(io::Error::other)?;
            append(
                &mut archive,
                &Path::new(SECRETS_DIRECTORY).join(relative),
                content,
            )?;
        }

        archive.into_inner()?.finish()
    }

    /// Decrypts a backup in memory. `identity_file` is the output of `age-keygen`.
    pub fn decrypt(file: &[u8], identity_file: &[u8]) -> Result<Self, DecryptError> {
        let identities = age::IdentityFile::from_buffer(identity_file)
            .map_err(DecryptError::Identity)?
            .into_identities()?;
        let identities = identities
            .iter()
            .map(|identity| -> &dyn age::Identity { &**identity });

        let mut archive = Vec::new();
        age::Decryptor::new_buffered(file)?
            .decrypt(identities)?
            .read_to_end(&mut archive)?;
        Self::unpack(&archive)
    }

    fn unpack(archive: &[u8]) -> Result<Self, DecryptError> {
        let mut backup = Self::default();
        for entry in tar::Archive::new(archive).entries()? {
            let mut entry = entry?;
            let path = entry.path()?.into_owned();

            let is_file = entry.header().entry_type().is_file();
            let Some(content) = backup.content_mut(&path).filter(|_| is_file) else {
                return Err(DecryptError::UnexpectedEntry(path));
            };
            content.clear();
            entry.read_to_end(content)?;
        }
        Ok(backup)
    }

    /// Returns the buffer for an archive entry, or `None` if a backup can't have this entry.
    fn content_mut(&mut self, entry: &Path) -> Option<&mut Vec<u8>> {
        if entry == Path::new(STATE_FILE) {
            return Some(&mut self.state);
        }
        if let Some(name) = CA_FILES.into_iter().find(|name| entry == Path::new(name)) {
            return Some(self.ca_files.entry(name).or_default());
        }

        let relative = entry.strip_prefix(SECRETS_DIRECTORY).ok()?;
        let is_normalized = relative
            .components()
            .all(|name| matches!(name, Component::Normal(_)));
        is_normalized.then(|| {
            self.secrets
                .entry(Path::new("/").join(relative))
                .or_default()
        })
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Backup").finish_non_exhaustive()
    }
}

fn append(archive: &mut tar::Builder<impl Write>, path: &Path, content: &[u8]) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_mode(0o600);
    header.set_size(content.len() as u64);
    archive.append_data(&mut header, path, content)
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret as _;
    use tar::EntryType;

    use super::*;

    struct KeyPair {
        identity: String,
        recipient: String,
    }

    #[expect(deprecated, reason = "this is what age-keygen generates by default")]
    fn x25519_key() -> KeyPair {
        let key = age::x25519::Identity::generate();
        KeyPair {
            identity: key.to_string().expose_secret().to_owned(),
            recipient: key.to_public().to_string(),
        }
    }

    fn post_quantum_key() -> KeyPair {
        let key = age::pq::Identity::generate();
        KeyPair {
            identity: key.to_string().expose_secret().to_owned(),
            recipient: key.to_public().to_string(),
        }
    }

    #[test]
    fn only_recipients_can_decrypt_and_only_the_whole_file() {
        let long_path = Path::new("/etc/tiercel/secrets").join("x".repeat(200));
        let backup = Backup {
            state: vec![7; 1_000],
            ca_files: CA_FILES.map(|name| (name, name.into())).into(),
            secrets: [(long_path, "hunter2".into())].into(),
        };

        for generate in [x25519_key, post_quantum_key] {
            let [first, second, stranger] = [(); 3].map(|()| generate());
            let mut recipients = BackupRecipients::default();
            recipients.add(&first.recipient).unwrap();
            recipients.add(&second.recipient).unwrap();

            let file = backup.encrypt(&recipients).unwrap();
            let decrypt =
                |file: &[u8], key: &KeyPair| Backup::decrypt(file, key.identity.as_bytes());

            assert!(Backup::is_encrypted(&file));
            assert_eq!(decrypt(&file, &first).unwrap(), backup);
            assert_eq!(decrypt(&file, &second).unwrap(), backup);
            let wrong_key = decrypt(&file, &stranger);
            assert!(matches!(wrong_key, Err(DecryptError::WrongIdentity)));
            let truncated = decrypt(&file[..file.len() - 1], &first);
            assert!(matches!(truncated, Err(DecryptError::Corrupt(_))));
        }
    }

    #[test]
    fn recipients_must_be_public_keys_of_one_type() {
        let key = x25519_key();
        let mut recipients = BackupRecipients::default();

        assert_eq!(recipients.add(&key.identity), Err(RecipientError::Invalid));
        assert_eq!(recipients.add(&key.recipient), Ok(()));
        assert_eq!(
            recipients.add(&post_quantum_key().recipient),
            Err(RecipientError::Mixed)
        );
        assert_eq!(recipients.to_string(), key.recipient);
    }

    #[test]
    fn low_order_points_are_rejected() {
        for (first_byte, last_byte) in [(0, 0), (1, 0), (1, 0x80)] {
            let mut point = [0; 32];
            (point[0], point[31]) = (first_byte, last_byte);
            let prefix = bech32::Hrp::parse("age").unwrap();
            let recipient = bech32::encode::<bech32::Bech32>(prefix, &point).unwrap();

            let result = BackupRecipients::default().add(&recipient);
            assert_eq!(result, Err(RecipientError::Invalid), "{recipient}");
        }
    }

    #[test]
    fn links_and_escaping_paths_are_rejected() {
        for (name, kind) in [
            (
                "secrets/etc/tiercel/secrets/../../shadow",
                EntryType::Regular,
            ),
            ("/etc/shadow", EntryType::Regular),
            ("member.key", EntryType::Regular),
            ("ca.key", EntryType::Symlink),
            ("secrets/etc/tiercel/secrets/url", EntryType::Link),
        ] {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(kind);
            header.set_size(0);
            header.set_cksum();

            let error = Backup::unpack(header.as_bytes()).unwrap_err();
            assert!(matches!(error, DecryptError::UnexpectedEntry(_)), "{name}");
        }
    }
}
