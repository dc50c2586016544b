//! Recognises secrets, which must never be printed, and describes the files that get them.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tiercel_rest::Secret;

use super::section::Section;

/// Words in the names of headers and fields with secrets.
const SECRET_NAMES: [&str; 9] = [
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

/// A word of letters and digits with at least this length is taken for a token.
pub(super) const TOKEN_CHARS_MIN: usize = 20;

/// The minimum length of a token in the path of a URL, where hyphens often split it.
const PATH_TOKEN_CHARS_MIN: usize = 8;

/// A file with a secret, to which the converted configuration refers.
#[derive(Debug)]
pub(super) struct SecretFile {
    pub(super) path: PathBuf,
    /// Path of the imported setting that has the secret.
    pub(super) setting: String,
    /// A remark for the user about the form of the content.
    pub(super) about: String,
    pub(super) content: Secret,
}

impl SecretFile {
    /// Writes the file. If it is new, only its owner can read it.
    pub(super) fn write(&self) -> anyhow::Result<()> {
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&self.path)
            .and_then(|mut file| file.write_all(self.content.0.as_bytes()))
            .with_context(|| format!("failed to write {}", self.path.display()))
    }
}

/// Returns the content of the file for a setting, in the form that the remark `about` describes.
pub(super) fn file_content(setting: &Section<'_>, about: &str) -> String {
    let text = setting.text();
    if about.contains("Base64") {
        return decode_base64(&text).unwrap_or(text);
    }

    if about.contains(".aws/credentials") {
        let (provider, _) = setting.path.rsplit_once('.').unwrap_or_default();
        let id = Section::root(setting.root).get(&format!("{provider}.accesskeyid"));
        let id = id.map(|id| id.text()).unwrap_or_default();
        return format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = {text}\n");
    }

    text.trim_start_matches("Bearer ").to_owned()
}

/// Returns `None` unless the text is the Base64 of valid UTF-8.
pub(super) fn decode_base64(text: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(text).ok()?).ok()
}

/// Names the file for a setting: `receivers[team-x].slack_configs[0].api_url` becomes
/// `team-x-slack-api-url`.
pub(super) fn file_name(path: &str) -> String {
    let path = path
        .replace("receivers[", "")
        .replace("global.", "")
        .replace("_configs[0]", "")
        .replace("_configs", "");
    let words = path
        .split(|next: char| !next.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
}

/// Returns whether a text is a URL with a password or a query.
pub(super) fn has_credentials(text: &str) -> bool {
    text.split_once("://")
        .is_some_and(|(_, address)| address.contains(['@', '?']))
}

/// Returns whether the name and the value of an entry suggest a secret.
///
/// For a header, a suspicious name or a suspicious value is enough. Other entries need both,
/// because their values appear in every alert anyway.
pub(super) fn may_be_secret(name: &str, value: &str, is_header: bool) -> bool {
    let has_secret_name = SECRET_NAMES.iter().any(|word| name.contains(word));
    let has_secret_value = has_token(value, TOKEN_CHARS_MIN);
    if is_header {
        has_secret_name || has_secret_value
    } else {
        has_secret_name && has_secret_value
    }
}

/// Returns whether the path of a URL contains a token, as the URLs of webhooks do.
pub(super) fn has_secret_path(url: &str) -> bool {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    address
        .split_once('/')
        .is_some_and(|(_, path)| has_token(path, PATH_TOKEN_CHARS_MIN))
}

/// Returns whether a text has a word of at least this length with both letters and digits.
pub(super) fn has_token(text: &str, length_min: usize) -> bool {
    let mut words = text.split(|next: char| !next.is_ascii_alphanumeric());
    words.any(|word| {
        word.len() >= length_min
            && word.contains(|next: char| next.is_ascii_digit())
            && word.contains(|next: char| next.is_ascii_alphabetic())
    })
}
