//! Signs and verifies rule bundles.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Read as _;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use prost::Message as _;
use prost::bytes::Bytes;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use rustls_pki_types::PrivatePkcs8KeyDer;
use rustls_pki_types::pem::PemObject as _;

use crate::v1::{Bundle, SignedBundle};

/// Limit for a compressed bundle: in Base64, it fits into a request of the REST API.
const COMPRESSED_BYTES_MAX: usize = 180 << 10;

/// Limit for a bundle before compression. All official rule files together have 140 kB.
pub const BUNDLE_BYTES_MAX: u64 = 4 << 20;

/// Domain separator: this text is signed together with the content, so that a signature made for
/// another purpose is never valid for a bundle.
const PURPOSE: &[u8] = b"tiercel rule bundle\n";

/// The PKCS #8 prefix that precedes the 32-byte seed of an Ed25519 key (RFC 8410, section 10.3). We
/// encode keys ourselves, because OpenSSL 3.0 cannot read those that the `ring` crate generates.
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Labels of a node.
pub type Labels = BTreeMap<String, String>;

/// A bundle or a key that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BundleError {
    /// A size limit is exceeded.
    #[error("the bundle exceeds {} MiB, or {} KiB after compression", BUNDLE_BYTES_MAX >> 20, COMPRESSED_BYTES_MAX >> 10)]
    TooLarge,
    /// The content cannot be decoded.
    #[error("the bundle is damaged")]
    Damaged,
    /// The signature does not match the content.
    #[error("the signature of the bundle is invalid")]
    Signature,
    /// The text is not a private key.
    #[error("expected an Ed25519 key in PEM, as written by `tiercelctl rules keygen`")]
    PrivateKey,
    /// The text is not a public key.
    #[error("expected 32 bytes in Base64, as printed by `tiercelctl rules keygen`")]
    PublicKey,
}

/// The private key that signs bundles.
#[derive(Debug)]
pub struct SigningKey(Ed25519KeyPair);

/// The key that verifies bundles. Its text is Base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublicKey([u8; 32]);

impl SigningKey {
    pub fn generate_pem() -> String {
        let mut seed = [0; 32];
        SystemRandom::new()
            .fill(&mut seed)
            .expect("the system has randomness");
        let label = "PRIVATE KEY";
        let key = BASE64_STANDARD.encode([PKCS8_PREFIX, &seed].concat());
        format!("-----BEGIN {label}-----\n{key}\n-----END {label}-----\n")
    }

    /// Reads a key of [`Self::generate_pem`] or of `openssl genpkey -algorithm ed25519`.
    pub fn from_pem(text: &str) -> Result<Self, BundleError> {
        let key = PrivatePkcs8KeyDer::from_pem_slice(text.as_bytes())
            .map_err(|_| BundleError::PrivateKey)?;
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(key.secret_pkcs8_der());
        pair.map(Self).map_err(|_| BundleError::PrivateKey)
    }

    /// Returns the key for the configuration of agents.
    pub fn public_key(&self) -> PublicKey {
        PublicKey(
            self.0
                .public_key()
                .as_ref()
                .try_into()
                .expect("Ed25519 keys have 32 bytes"),
        )
    }

    /// Adds the public key to a bundle, compresses it and signs it.
    pub fn sign(&self, bundle: Bundle) -> Result<SignedBundle, BundleError> {
        let encoded = Bundle {
            public_key: self.public_key().to_bytes(),
            ..bundle
        }
        .encode_to_vec();

        let mut content = Vec::new();
        GzEncoder::new(&*encoded, Compression::best())
            .read_to_end(&mut content)
            .expect("memory can be read");
        if encoded.len() as u64 > BUNDLE_BYTES_MAX || content.len() > COMPRESSED_BYTES_MAX {
            return Err(BundleError::TooLarge);
        }

        Ok(SignedBundle {
            signature: self.signature_of(&content),
            content: content.into(),
        })
    }

    /// Signs some content together with the text that names its purpose.
    fn signature_of(&self, content: &[u8]) -> Bytes {
        Bytes::copy_from_slice(self.0.sign(&[PURPOSE, content].concat()).as_ref())
    }
}

impl PublicKey {
    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    fn to_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }

    /// Returns whether `signature` was made for this content with the private key that
    /// belongs to this public key.
    fn has_signed(&self, content: &[u8], signature: &[u8]) -> bool {
        let message = [PURPOSE, content].concat();
        UnparsedPublicKey::new(&ED25519, self.0)
            .verify(&message, signature)
            .is_ok()
    }
}

impl SignedBundle {
    /// Returns the bundle and the key that has signed it. The caller decides whether it trusts this
    /// key.
    pub fn open(&self) -> Result<(Bundle, PublicKey), BundleError> {
        // One byte more than the limit is read, to notice a bundle that exceeds it.
        let mut encoded = Vec::new();
        let mut decoder = GzDecoder::new(&*self.content).take(BUNDLE_BYTES_MAX + 1);
        decoder
            .read_to_end(&mut encoded)
            .map_err(|_| BundleError::Damaged)?;
        if decoder.limit() == 0 || self.content.len() > COMPRESSED_BYTES_MAX {
            return Err(BundleError::TooLarge);
        }

        let bundle = Bundle::decode(&*encoded).map_err(|_| BundleError::Damaged)?;
        let key = PublicKey::from_bytes(&bundle.public_key).ok_or(BundleError::Damaged)?;
        if !key.has_signed(&self.content, &self.signature) {
            return Err(BundleError::Signature);
        }
        Ok((bundle, key))
    }
}

impl FromStr for PublicKey {
    type Err = BundleError;

    fn from_str(text: &str) -> Result<Self, BundleError> {
        let bytes = BASE64_STANDARD
            .decode(text.trim())
            .map_err(|_| BundleError::PublicKey)?;
        bytes
            .try_into()
            .map(Self)
            .map_err(|_| BundleError::PublicKey)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&BASE64_STANDARD.encode(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_is_valid_only_for_its_content_and_key() {
        let [key, other] =
            [(); 2].map(|()| SigningKey::from_pem(&SigningKey::generate_pem()).unwrap());
        let sign = |key: &SigningKey, version| {
            key.sign(Bundle {
                version,
                ..Bundle::default()
            })
            .unwrap()
        };

        // A signed bundle of version 7 opens, and names its signer.
        let (bundle, signer) = sign(&key, 7).open().unwrap();
        assert_eq!(
            (bundle.version, signer.to_string().parse()),
            (7, Ok(key.public_key()))
        );

        // The same bundle does not open with the signature of another version or of another key.
        for SignedBundle { signature, .. } in [sign(&key, 8), sign(&other, 7)] {
            assert_eq!(
                SignedBundle {
                    signature,
                    ..sign(&key, 7)
                }
                .open(),
                Err(BundleError::Signature)
            );
        }
    }

    #[test]
    fn decompression_is_limited() {
        let mut content = Vec::new();
        let zeros = std::io::repeat(0).take(BUNDLE_BYTES_MAX + 1);
        GzEncoder::new(zeros, Compression::fast())
            .read_to_end(&mut content)
            .unwrap();
        assert!(content.len() < COMPRESSED_BYTES_MAX);
        let signed = SignedBundle {
            content: content.into(),
            ..SignedBundle::default()
        };
        assert_eq!(signed.open(), Err(BundleError::TooLarge));
    }
}
