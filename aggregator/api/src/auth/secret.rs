//! Secrets of sessions, tokens and one-time links: `USER.RANDOM`.

use axum::http::header::{COOKIE, HeaderMap};
use ring::digest;
use tiercel_alert::Text;
use tiercel_rest::Secret;
use tiercel_state::SecretHash;

/// Cookie with the secret of a session. The prefix makes browsers accept it only over TLS and only
/// from this host.
const SESSION_COOKIE: &str = "__Host-tiercel-session";

/// Limit for names of users and tokens.
const NAME_BYTES_MAX: usize = 64;

/// Returns whether a user or a token can have this name. Names become part of secrets and URLs.
pub(crate) fn is_name(text: &str) -> bool {
    let is_permitted = |byte: u8| byte.is_ascii_alphanumeric() || b"._-+@".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_permitted)
}

/// Returns the name for a new single sign-on account, such as `ada~5f0c2b1e`. [`is_name`] rejects
/// the `~`, so the name cannot collide with a user who logs in with a password or through a proxy.
pub(crate) fn new_oidc_name(name: &str) -> Text {
    let is_permitted = |next: &char| is_name(next.encode_utf8(&mut [0; 4]));
    let start: String = name
        .chars()
        .filter(is_permitted)
        .take(NAME_BYTES_MAX)
        .collect();

    // The name must not begin with `~`, which a shell would expand.
    let start = if start.is_empty() { "user" } else { &start };
    format!("{start}~{:08x}", rand::random::<u32>()).into()
}

/// Creates a secret of a user. Only its hash is stored.
pub(crate) fn new_secret(user: &str) -> (Secret, SecretHash) {
    let secret = format!("{user}.{:032x}", rand::random::<u128>());
    let hash = sha256(&secret);
    (Secret(secret), hash)
}

/// Returns the user and the hash of a secret.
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
        .find(|(known, _)| *known == name)
        .map(|(_, value)| value)
}

/// Returns the secret of the session.
pub(super) fn session_cookie(headers: &HeaderMap) -> Option<&str> {
    cookie(headers, SESSION_COOKIE)
}

/// Returns the header that sets the cookie of a session, or removes it. Scripts cannot read the
/// cookie, and requests of other sites do not contain it.
pub(crate) fn set_session_cookie(secret: Option<&Secret>) -> String {
    match secret {
        Some(Secret(secret)) => {
            format!("{SESSION_COOKIE}={secret}; Path=/; Secure; HttpOnly; SameSite=Strict")
        }
        None => format!("{SESSION_COOKIE}=; Path=/; Secure; HttpOnly; SameSite=Strict; Max-Age=0"),
    }
}
