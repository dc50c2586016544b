//! Secrets for sessions, tokens and one-time links, in the format `USER.tiercel-RANDOM`. The
//! fixed part lets redaction and secret scanners recognize them.

use axum::http::header::{COOKIE, HeaderMap};
use ring::digest;
use tiercel_alert::Text;
use tiercel_rest::Secret;
use tiercel_state::SecretHash;

/// The `__Host-` prefix makes browsers accept the cookie only over TLS and only from this host.
const SESSION_COOKIE: &str = "__Host-tiercel-session";

/// Maximum length of a username or token name.
const NAME_BYTES_MAX: usize = 64;

/// Returns whether `text` is a valid username or token name. Names are embedded in secrets and
/// URLs.
pub(crate) fn is_valid_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-+@".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Generates a name for a new single sign-on account, such as `ada~5f0c2b1e`. [`is_valid_name`]
/// rejects `~`, so the name can't collide with a user who logs in with a password or through a
/// proxy.
pub(crate) fn new_oidc_name(name: &str) -> Text {
    let is_allowed = |character: &char| is_valid_name(character.encode_utf8(&mut [0; 4]));
    let prefix: String = name
        .chars()
        .filter(is_allowed)
        .take(NAME_BYTES_MAX)
        .collect();

    // The name must not start with `~`, which a shell would expand.
    let prefix = if prefix.is_empty() { "user" } else { &prefix };
    format!("{prefix}~{:08x}", rand::random::<u32>()).into()
}

/// Generates a secret for `user`. Only its hash is stored.
pub(crate) fn new_secret(user: &str) -> (Secret, SecretHash) {
    let secret = format!("{user}.tiercel-{:032x}", rand::random::<u128>());
    let hash = sha256(&secret);
    (Secret(secret), hash)
}

/// Returns a secret's username and hash.
pub(crate) fn parse_secret(text: &str) -> Option<(Text, SecretHash)> {
    let (user, _) = text.rsplit_once('.')?;
    Some((user.into(), sha256(text)))
}

pub(crate) fn sha256(text: &str) -> SecretHash {
    let mut hash = SecretHash::default();
    hash.copy_from_slice(digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
    hash
}

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let cookies = headers
        .get_all(COOKIE)
        .iter()
        .filter_map(|header| header.to_str().ok())
        .flat_map(|text| text.split(';'));
    cookies
        .filter_map(|cookie| cookie.trim().split_once('='))
        .find(|(key, _)| *key == name)
        .map(|(_, value)| value)
}

/// Returns the session secret.
pub(super) fn session_cookie(headers: &HeaderMap) -> Option<&str> {
    cookie(headers, SESSION_COOKIE)
}

/// Returns a `Set-Cookie` value that sets the session cookie, or clears it if `secret` is `None`.
/// The cookie is hidden from scripts and isn't sent with cross-site requests.
pub(crate) fn set_session_cookie(secret: Option<&Secret>) -> String {
    match secret {
        Some(Secret(secret)) => {
            format!("{SESSION_COOKIE}={secret}; Path=/; Secure; HttpOnly; SameSite=Strict")
        }
        None => format!("{SESSION_COOKIE}=; Path=/; Secure; HttpOnly; SameSite=Strict; Max-Age=0"),
    }
}

#[cfg(test)]
mod tests {
    use tiercel_alert::Redactor;

    use super::*;

    #[test]
    fn secrets_are_redacted() {
        let (Secret(secret), _) = new_secret("ada");
        let masked = Redactor::default().mask(&secret);
        assert_eq!(masked.as_deref(), Some("ada.tiercel-***[32-bytes]"));
    }
}
