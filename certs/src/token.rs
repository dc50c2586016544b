//! Agent join tokens, in the form `SECRET:CA`. `CA` holds the CA certificates, which the agent uses
//! to verify an aggregator before sending the secret.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tiercel_tls::read_certificates;

use crate::error::CertsError;

/// The PEM line length (RFC 7468, section 2).
const PEM_LINE_CHARS: usize = 64;

/// Creates a token from a secret and a PEM file.
pub fn token_with_ca(secret: &str, ca_file: &Path) -> Result<String, CertsError> {
    let certificates: Vec<_> = read_certificates(ca_file)?
        .iter()
        .map(|certificate| STANDARD.encode(certificate))
        .collect();
    Ok(format!("{secret}:{}", certificates.join(",")))
}

/// Returns the certificates in a PEM file, in the same format that [`split_token`] returns.
/// Everything else is dropped, because the file might also contain a key.
pub fn ca_certificates(ca_file: &Path) -> Result<String, CertsError> {
    let token = token_with_ca("", ca_file)?;
    Ok(split_token(&token).1.unwrap_or_default())
}

/// Returns whether a token looks like a JWT, the format of Kubernetes service account tokens.
pub fn is_service_account_token(token: &str) -> bool {
    token.starts_with("eyJ") && token.matches('.').count() == 2
}

/// Splits a token into its secret and its PEM-encoded certificates, if any.
pub fn split_token(token: &str) -> (&str, Option<String>) {
    let Some((secret, certificates)) = token.split_once(':') else {
        return (token, None);
    };

    let text = certificates.split(',').map(to_pem).collect();
    (secret, Some(text))
}

/// Converts a certificate from plain Base64 to PEM.
pub(crate) fn to_pem(certificate: &str) -> String {
    let mut text = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for line in certificate.as_bytes().chunks(PEM_LINE_CHARS) {
        text += &String::from_utf8_lossy(line);
        text += "\n";
    }
    text + "-----END CERTIFICATE-----\n"
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use tiercel_golden::Output;

    use super::*;
    use crate::{Ca, Validity};

    #[test]
    fn token_contains_the_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let new_ca = || Ca::create("tiercel", Validity::days(SystemTime::now(), 1)).unwrap();
        let text = [new_ca().certificate_pem(), new_ca().certificate_pem()].concat();
        std::fs::write(&path, &text).unwrap();
        let token = token_with_ca("1a2b.3c4d", &path).unwrap();
        assert_eq!(split_token(&token), ("1a2b.3c4d", Some(text)));
        assert_eq!(split_token("secret"), ("secret", None));
    }

    #[test]
    fn reads_golden_agent_join_token() {
        let write = |directory: &Path| {
            let ca = Ca::create("example", Validity::days(SystemTime::now(), 1)).unwrap();
            std::fs::write(directory.join("ca.pem"), ca.certificate_pem()).unwrap();
            let token = token_with_ca("1a2b.3c4d", &directory.join("ca.pem")).unwrap();
            std::fs::write(directory.join("token"), token).unwrap();
        };

        tiercel_golden::check("agent-join-token", Output::Variable, write, |directory| {
            let read = |name| std::fs::read_to_string(directory.join(name)).unwrap();
            assert_eq!(
                split_token(&read("token")),
                ("1a2b.3c4d", Some(read("ca.pem")))
            );
        });
    }
}
