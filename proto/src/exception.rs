//! Signs and verifies exceptions. They use the same keys as rule bundles.

use prost::Message as _;

use crate::bundle::{PublicKey, SigningKey};
use crate::v1::{Exception, SignedException};

/// Domain separator, so that the signature of a bundle is never valid for an exception.
const PURPOSE: &[u8] = b"tiercel exception\n";

/// An exception that is damaged, or whose signature does not match its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the signature of the exception is invalid")]
pub struct InvalidSignature;

impl SignedException {
    /// Adds the public key to an exception, and signs it.
    pub fn new(id: String, exception: Exception, key: &SigningKey) -> Self {
        let exception = Exception {
            public_key: key.public_key().to_bytes(),
            ..exception
        };
        let content = exception.encode_to_vec();
        Self {
            id,
            signature: key.signature_of(PURPOSE, &content),
            content: content.into(),
        }
    }

    /// Returns the exception and the key that has signed it. The caller decides whether it trusts
    /// this key.
    pub fn open(&self) -> Result<(Exception, PublicKey), InvalidSignature> {
        let exception = Exception::decode(&*self.content).map_err(|_| InvalidSignature)?;
        let key = PublicKey::from_bytes(&exception.public_key).ok_or(InvalidSignature)?;
        if !key.has_signed(PURPOSE, &self.content, &self.signature) {
            return Err(InvalidSignature);
        }
        Ok((exception, key))
    }
}

/// Returns the number that identifies a set of exceptions, given their signatures in any order.
pub fn checksum<'a>(signatures: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let beginnings = signatures.into_iter().filter_map(<[u8]>::first_chunk);
    beginnings.fold(0, |sum, bytes| sum.wrapping_add(u64::from_le_bytes(*bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_exception_does_not_open() {
        let key = SigningKey::from_pem(&SigningKey::generate_pem()).unwrap();
        let narrow = Exception {
            hosts: vec!["web-1".to_owned()],
            ..Exception::default()
        };
        let signed = SignedException::new("1".to_owned(), narrow, &key);
        let (mut opened, signer) = signed.open().unwrap();
        assert_eq!(signer, key.public_key());

        opened.hosts.clear();
        let widened = SignedException {
            content: opened.encode_to_vec().into(),
            ..signed
        };
        assert_eq!(widened.open(), Err(InvalidSignature));
    }
}
