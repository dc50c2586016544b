//! The encoding of the replicated state, the Raft log and calls between members.
//!
//! Values are encoded as [MessagePack](https://msgpack.org). Each field and enum variant is tagged
//! with its serde name, so their order doesn't matter, and decoding skips unknown fields. Types
//! that are stored for every alert use short tags, as in `#[serde(rename = "1")]`. A tag must never
//! change or be reused.
//!
//! Equal values have equal encodings, provided that they contain no hash maps or hash sets. Avoid
//! tuples, which can't gain fields, and `Option<Option<T>>`, in which `Some(None)` becomes `None`.
//!
//! To keep an addition out of older formats, use [`before_format`] for a field and
//! [`require_format`] for a variant.

use std::cell::Cell;
use std::io::{self, Write};

use serde::de::DeserializeOwned;
use serde::ser::Error as _;
use serde::{Deserialize, Serialize, Serializer};

thread_local! {
    /// The format that this thread is writing. Serde can't pass an argument to field attributes.
    static TARGET_FORMAT: Cell<u32> = const { Cell::new(u32::MAX) };
}

/// A value that can't be encoded, or bytes that can't be decoded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Encode(#[from] rmp_serde::encode::Error),
    #[error(transparent)]
    Decode(#[from] rmp_serde::decode::Error),
}

/// Encodes a value with all of its fields.
pub fn encode(value: &impl Serialize) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    write(u32::MAX, value, &mut bytes)?;
    Ok(bytes)
}

/// Writes a value without the fields that were added after `format`. Fails if the value contains a
/// variant that was added after `format`.
pub fn write(format: u32, value: &impl Serialize, writer: &mut impl Write) -> Result<(), Error> {
    let outer_format = TARGET_FORMAT.replace(format);
    let result = rmp_serde::encode::write_named(writer, value);
    TARGET_FORMAT.set(outer_format);
    Ok(result?)
}

/// Returns the number of bytes that [`encode`] would produce, without allocating.
pub fn encoded_len(value: &impl Serialize) -> Result<usize, Error> {
    let mut counter = ByteCounter(0);
    write(u32::MAX, value, &mut counter)?;
    Ok(counter.0)
}

pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Error> {
    Ok(rmp_serde::from_slice(bytes)?)
}

/// Decodes the value at the start of `bytes`, and advances `bytes` past it.
pub fn take<T: DeserializeOwned>(bytes: &mut &[u8]) -> Result<T, Error> {
    Ok(rmp_serde::from_read(bytes)?)
}

/// Omits a field from formats older than `FORMAT`. Use it as
/// `#[serde(default, skip_serializing_if = "tiercel_codec::before_format::<8>")]`.
pub fn before_format<const FORMAT: u32>(_field: &impl Sized) -> bool {
    TARGET_FORMAT.get() < FORMAT
}

/// Refuses to write a newtype variant in formats older than `FORMAT`. Use it as
/// `#[serde(serialize_with = "tiercel_codec::require_format::<8, _>")]`.
pub fn require_format<const FORMAT: u32, S: Serializer>(
    value: &impl Serialize,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    if before_format::<FORMAT>(value) {
        return Err(S::Error::custom(format_args!(
            "this change requires format {FORMAT}; run `tiercelctl cluster finalize-upgrade` first"
        )));
    }
    value.serialize(serializer)
}

struct ByteCounter(usize);

impl Write for ByteCounter {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Old {
        Login { user: String, key: u128 },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum New {
        #[serde(serialize_with = "require_format::<2, _>")]
        Job(String),
        Login {
            user: String,
            #[serde(default, skip_serializing_if = "before_format::<2>")]
            earlier: Vec<Old>,
            key: u128,
        },
    }

    fn old_login() -> Old {
        Old::Login {
            user: "ada".into(),
            key: u128::MAX,
        }
    }

    fn new_login(earlier: Vec<Old>) -> New {
        New::Login {
            user: "ada".into(),
            earlier,
            key: u128::MAX,
        }
    }

    fn encode_in(format: u32, value: &New) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        write(format, value, &mut bytes).map(|()| bytes)
    }

    #[test]
    fn old_format_has_the_same_bytes_as_before_the_addition() {
        let bytes = encode_in(1, &new_login(vec![old_login()])).unwrap();

        assert_eq!(bytes, encode(&old_login()).unwrap());
        assert_eq!(decode::<New>(&bytes).unwrap(), new_login(Vec::new()));
    }

    #[test]
    fn old_release_skips_a_new_nested_field() {
        let login = new_login(vec![old_login()]);
        let bytes = encode_in(2, &login).unwrap();

        assert_eq!(decode::<New>(&bytes).unwrap(), login);
        assert_eq!(decode::<Old>(&bytes).unwrap(), old_login());
        assert_eq!(encoded_len(&login).unwrap(), bytes.len());
    }

    #[test]
    fn new_variant_requires_its_format() {
        let job = New::Job("backup".into());

        let error = encode_in(1, &job).unwrap_err().to_string();

        assert!(error.contains("finalize-upgrade"), "{error}");
        assert!(!before_format::<2>(&()), "the format should be reset");
        assert_eq!(decode::<New>(&encode_in(2, &job).unwrap()).unwrap(), job);
    }
}
