//! Detects secrets, which must never be printed, and stores them in files.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tiercel_rest::Secret;

use super::section::Section;

/// Substrings of header and field names that suggest a secret.
const SECRET_KEYWORDS: [&str; 9] = [
    "api",
    "auth",
    "tok",
    "key",
    "secret",
    "password",
    "cookie",
    "credential",
    "signature",
];

/// The minimum length at which a mix of letters and digits is treated as a token.
pub(super) const TOKEN_CHARS_MIN: usize = 20;

/// The minimum token length in URL paths, where tokens are often split by hyphens.
const PATH_TOKEN_CHARS_MIN: usize = 8;

/// A secret file referenced by the converted configuration.
#[derive(Debug)]
pub(super) struct SecretFile {
    pub(super) path: PathBuf,
    /// Path of the source setting.
    pub(super) setting: String,
    /// Describes the expected file format to the user.
    pub(super) note: String,
    pub(super) content: Secret,
}

impl SecretFile {
    pub(super) fn write(&self) -> anyhow::Result<()> {
        write_private(&self.path, &self.content.0)
    }
}

/// Writes a file that only its owner can read. Even a configuration may have secrets in its URLs.
pub(super) fn write_private(path: &Path, text: &str) -> anyhow::Result<()> {
    tiercel_disk::create(path, tiercel_disk::PRIVATE_FILE_MODE)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("failed to write {}", path.display()))
}

/// Returns the secret file contents for `setting`, in the format that `note` describes.
pub(super) fn file_content(setting: &Section<'_>, note: &str) -> String {
    let text = setting.text();
    if note.contains("Base64") {
        return decode_base64(&text).unwrap_or(text);
    }

    if note.contains(".aws/credentials") {
        let (provider, _) = setting.path.rsplit_once('.').unwrap_or_default();
        let id = Section::root(setting.root).get(&format!("{provider}.accesskeyid"));
        let id = id.map(|id| id.text()).unwrap_or_default();
        return format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = {text}\n");
    }

    text.trim_start_matches("Bearer ").to_owned()
}

/// Returns `None` unless `text` is Base64-encoded UTF-8.
fn decode_base64(text: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(text).ok()?).ok()
}

/// Derives a filename from a setting path: `slack.webhookurl` becomes `slack-webhookurl`.
pub(super) fn file_name(path: &str) -> String {
    let words = path
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
}

/// Returns whether `text` is a URL with userinfo or a query string.
pub(super) fn has_credentials(text: &str) -> bool {
    text.split_once("://")
        .is_some_and(|(_, address)| address.contains(['@', '?']))
}

/// Returns whether a name-value pair looks like a secret.
///
/// For headers, either a suspicious name or a suspicious value is enough. For other pairs, such as
/// custom fields, both must be suspicious, because the value appears in every alert anyway.
pub(super) fn may_be_secret(name: &str, value: &str, is_header: bool) -> bool {
    let has_secret_name = SECRET_KEYWORDS.iter().any(|word| name.contains(word));
    let has_secret_value = has_token(value, TOKEN_CHARS_MIN);
    if is_header {
        has_secret_name || has_secret_value
    } else {
        has_secret_name && has_secret_value
    }
}

/// Returns whether the URL path contains a token, as is common for webhooks.
pub(super) fn has_secret_path(url: &str) -> bool {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    address
        .split_once('/')
        .is_some_and(|(_, path)| has_token(path, PATH_TOKEN_CHARS_MIN))
}

/// Returns whether `text` contains a word of at least `length_min` characters that mixes letters
/// and digits.
pub(super) fn has_token(text: &str, length_min: usize) -> bool {
    let mut words = text.split(|c: char| !c.is_ascii_alphanumeric());
    words.any(|word| {
        word.len() >= length_min
            && word.contains(|c: char| c.is_ascii_digit())
            && word.contains(|c: char| c.is_ascii_alphabetic())
    })
}
