//! Request headers, following Standard Webhooks (https://www.standardwebhooks.com), plus our own
//! retry headers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use tiercel_http_client::header::{HeaderMap, HeaderName, HeaderValue};

use tiercel_state::Notification;

/// Marks a base64-encoded secret.
const ENCODED_SECRET_PREFIX: &str = "whsec_";

/// Shorter secrets can be guessed. Standard Webhooks recommends 24 to 64 bytes.
const SECRET_BYTES_MIN: usize = 16;

/// Two secrets are allowed so that both the new and old ones can be active during rotation.
const SECRETS_MAX: usize = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) headers: HeaderMap,
    pub(super) body: String,
}

impl Request {
    /// Builds the request for one delivery attempt.
    pub(super) fn new(
        notification: &Notification,
        body: String,
        signer: Option<&Signer>,
        unix_seconds: u64,
    ) -> Self {
        let mut request = Self::signed(&notification.key.to_string(), body, signer, unix_seconds);
        request.set_header("x-attempt", notification.attempt.to_string());
        request.set_header(
            "x-possible-duplicate",
            notification.possible_duplicate.to_string(),
        );
        request
    }

    pub(super) fn signed(
        id: &str,
        body: String,
        signer: Option<&Signer>,
        unix_seconds: u64,
    ) -> Self {
        let mut request = Self {
            headers: HeaderMap::new(),
            body,
        };
        request.set_header("webhook-id", id.to_owned());
        request.set_header("webhook-timestamp", unix_seconds.to_string());
        if let Some(signer) = signer {
            request.set_header(
                "webhook-signature",
                signer.sign(&format!("{id}.{unix_seconds}.{}", request.body)),
            );
        }
        request
    }

    fn set_header(&mut self, name: &'static str, value: String) {
        let value =
            HeaderValue::try_from(value).expect("IDs, numbers and base64 are visible ASCII");
        self.headers.insert(HeaderName::from_static(name), value);
    }
}

/// Signs with every active secret, so the endpoint can switch secrets at any time.
#[derive(Debug)]
pub(crate) struct Signer {
    keys: Vec<hmac::Key>,
}

/// An error parsing the signing secrets. Never contains a secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum SigningSecretError {
    #[error("expected one secret, or two during a rotation; found {0}")]
    Count(usize),
    #[error("the secret after `whsec_` is not valid base64")]
    NotBase64,
    #[error("expected a secret of at least {SECRET_BYTES_MIN} bytes, found {0}")]
    TooShort(usize),
}

impl Signer {
    /// Parses one secret per line, either as plain text or as `whsec_` followed by base64.
    pub(super) fn parse(text: &str) -> Result<Self, SigningSecretError> {
        let secrets = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let keys = secrets.map(parse_secret).collect::<Result<Vec<_>, _>>()?;
        if keys.is_empty() || keys.len() > SECRETS_MAX {
            return Err(SigningSecretError::Count(keys.len()));
        }
        Ok(Self { keys })
    }

    fn sign(&self, text: &str) -> String {
        let sign = |key| format!("v1,{}", STANDARD.encode(hmac::sign(key, text.as_bytes())));
        self.keys.iter().map(sign).collect::<Vec<_>>().join(" ")
    }
}

fn parse_secret(line: &str) -> Result<hmac::Key, SigningSecretError> {
    let secret = match line.strip_prefix(ENCODED_SECRET_PREFIX) {
        Some(encoded) => STANDARD
            .decode(encoded)
            .map_err(|_| SigningSecretError::NotBase64)?,
        None => line.as_bytes().to_vec(),
    };
    if secret.len() < SECRET_BYTES_MIN {
        return Err(SigningSecretError::TooShort(secret.len()));
    }
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_matches_spec_example() {
        // Test vector from the Standard Webhooks specification.
        let signer = Signer::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        let payload = "msg_p5jXN8AQM9LWM0D4loKWxJek.1614265330.{\"test\": 2432232314}";
        assert_eq!(
            signer.sign(payload),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
    }

    #[test]
    fn signs_with_each_secret() {
        let signer = Signer::parse("0123456789abcdef\n\nfedcba9876543210\n").unwrap();
        assert_eq!(signer.sign("x").split(' ').count(), 2);
    }

    #[test]
    fn rejects_invalid_secrets_without_leaking_them() {
        for text in [
            "",
            "\n\n",
            "short-one",
            "whsec_???????????????????",
            "0123456789abcdef\n0123456789abcdef\n0123456789abcdef",
        ] {
            let error = Signer::parse(text).unwrap_err().to_string();
            assert!(
                !error.contains("short-one") && !error.contains("abcdef"),
                "{error}"
            );
        }
    }
}
