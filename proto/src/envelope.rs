//! Alert IDs, and the [`Envelope`] that pairs an alert with its ID.
//!
//! An agent queues alerts in an on-disk spool, which has one lane per priority class. An alert ID
//! consists of a spool ID, generation, lane and sequence number, which correspond to Kafka's
//! producer ID, epoch, partition and sequence.
//!
//! The agent generates a new spool ID every time it starts, so alert IDs are never reused, no
//! matter what happens to the agent's disk. This lets the cluster count each alert exactly once by
//! tracking a single sequence number per lane.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use tiercel_alert::{Alert, Priority};

/// 16 random bytes that identify the spool for one agent run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SpoolId(pub [u8; 16]);

impl SpoolId {
    /// Generates a new ID.
    pub fn random() -> Self {
        Self(uuid::Uuid::new_v4().into_bytes())
    }

    /// Parses an ID from its wire representation.
    pub fn from_slice(bytes: &[u8]) -> Result<Self, ParseIdError> {
        bytes
            .try_into()
            .map(Self)
            .map_err(|_| ParseIdError::SpoolLength {
                length: bytes.len(),
            })
    }
}

impl fmt::Display for SpoolId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}

impl fmt::Debug for SpoolId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SpoolId({self})")
    }
}

impl FromStr for SpoolId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let invalid = || ParseIdError::Spool {
            text: text.to_owned(),
        };
        let is_lowercase_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        if text.len() != 32 || !text.bytes().all(is_lowercase_hex) {
            return Err(invalid());
        }

        let number = u128::from_str_radix(text, 16).map_err(|_| invalid())?;
        Ok(Self(number.to_be_bytes()))
    }
}

/// The number of times the agent has started. Used to order alerts across runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation(pub u32);

impl fmt::Display for Generation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// Position of an alert in its lane. Starts at 1 and has no gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sequence(pub u64);

impl Sequence {
    /// The first sequence number in each lane.
    pub const FIRST: Self = Self(1);

    /// Returns the sequence number `count` positions later.
    #[must_use]
    pub fn plus(self, count: u64) -> Self {
        Self(self.0.saturating_add(count))
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The queue for one priority class. Each lane has its own sequence numbers, so urgent alerts can
/// overtake others without leaving a gap.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum Lane {
    /// Critical and above. These alerts are synced to disk before they are sent.
    Critical = 0,
    /// Error and warning.
    Important = 1,
    /// Notice and below.
    Rest = 2,
}

impl Lane {
    /// All lanes, most urgent first.
    pub const ALL: [Self; 3] = [Self::Critical, Self::Important, Self::Rest];

    pub fn for_priority(priority: Priority) -> Self {
        match priority {
            Priority::Emergency | Priority::Alert | Priority::Critical => Self::Critical,
            Priority::Error | Priority::Warning => Self::Important,
            Priority::Notice | Priority::Informational | Priority::Debug => Self::Rest,
        }
    }

    /// Returns the lane's number on the wire.
    pub fn number(self) -> u32 {
        self as u32
    }

    /// Returns the lane's index into a per-lane array.
    pub fn index(self) -> usize {
        self as usize
    }

    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|lane| lane.number() == number)
    }

    /// Returns the name for logs and metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for Lane {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// The permanent ID of an alert.
///
/// Its string form is `spool-generation-lane-sequence`, such as `7pSo2b9TNg1cedavCe7z-7-0-42`. The
/// spool ID is encoded in base 62, which keeps the ID short in URLs and avoids escaping in chat
/// messages and markup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AlertId {
    /// The spool that assigned the sequence number.
    #[serde(rename = "1")]
    pub spool: SpoolId,
    /// The agent run that produced the alert.
    #[serde(rename = "2")]
    pub generation: Generation,
    #[serde(rename = "3")]
    pub lane: Lane,
    /// Position in the lane.
    #[serde(rename = "4")]
    pub sequence: Sequence,
}

impl fmt::Display for AlertId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_base62(u128::from_be_bytes(self.spool.0), formatter)?;
        write!(
            formatter,
            "-{}-{}-{}",
            self.generation,
            self.lane.number(),
            self.sequence
        )
    }
}

impl FromStr for AlertId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        parse_alert_id(text).ok_or_else(|| ParseIdError::Alert {
            text: text.to_owned(),
        })
    }
}

fn parse_alert_id(text: &str) -> Option<AlertId> {
    let mut parts = text.split('-');
    let id = AlertId {
        spool: SpoolId(parse_base62(parts.next()?)?.to_be_bytes()),
        generation: Generation(parse_canonical(parts.next()?)?),
        lane: Lane::from_number(parse_canonical(parts.next()?)?)?,
        sequence: Sequence(parse_canonical(parts.next()?)?),
    };

    (parts.next().is_none() && id.sequence >= Sequence::FIRST).then_some(id)
}

const BASE62_DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

fn write_base62(number: u128, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    if number >= 62 {
        write_base62(number / 62, formatter)?;
    }
    formatter.write_char(BASE62_DIGITS[(number % 62) as usize].into())
}

/// Parses a base 62 number. Rejects leading zeros so that each ID has exactly one string form.
fn parse_base62(text: &str) -> Option<u128> {
    if text.is_empty() || (text.len() > 1 && text.starts_with('0')) {
        return None;
    }

    text.bytes().try_fold(0_u128, |number, byte| {
        let digit = BASE62_DIGITS.iter().position(|digit| *digit == byte)?;
        number.checked_mul(62)?.checked_add(digit as u128)
    })
}

/// Parses a decimal number. Accepts only the form that `Display` produces, so that each ID has
/// exactly one string form.
fn parse_canonical<N: FromStr + ToString>(text: &str) -> Option<N> {
    text.parse::<N>()
        .ok()
        .filter(|number| number.to_string() == text)
}

/// An alert together with its permanent ID.
#[derive(Debug, Clone, PartialEq)]
pub struct Envelope {
    pub id: AlertId,
    pub alert: Alert,
}

/// An error parsing a spool ID or alert ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseIdError {
    /// The length is not 16 bytes.
    #[error("spool ID is {length} bytes long, expected 16")]
    SpoolLength {
        /// Actual length.
        length: usize,
    },
    /// The string is not 32 lowercase hexadecimal digits.
    #[error("invalid spool ID `{text}`: expected 32 lowercase hexadecimal digits")]
    Spool { text: String },
    /// The string does not have four valid parts.
    #[error("invalid alert ID `{text}`: expected spool-generation-lane-sequence")]
    Alert { text: String },
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "7pSo2b9TNg1cedavCe7z-7-1-42";

    #[test]
    fn alert_id_round_trips() {
        let id: AlertId = TEXT.parse().unwrap();
        assert_eq!(id.to_string(), TEXT);
        assert_eq!(id.spool.to_string(), "00112233445566778899aabbccddeeff");
        assert_eq!(id.lane, Lane::Important);
        assert_eq!(id.sequence, Sequence(42));
    }

    #[test]
    fn min_and_max_spool_ids_round_trip() {
        for (byte, text) in [(0, "0-7-1-42"), (0xff, "7n42DGM5Tflk9n8mt7Fhc7-7-1-42")] {
            let id: AlertId = text.parse().unwrap();
            assert_eq!(id.spool, SpoolId([byte; 16]));
            assert_eq!(id.to_string(), text);
        }
    }

    #[test]
    fn rejects_malformed_and_non_canonical_ids() {
        let invalid = [
            "",
            "-7-1-42",
            "7pSo2b9TNg1cedavCe7z-7-1",
            "7pSo2b9TNg1cedavCe7z-7-1-42-",
            "7pSo2b9TNg1cedavCe7z-7-3-42",
            "7pSo2b9TNg1cedavCe7z-7-1-0",
            "7pSo2b9TNg1cedavCe7z-07-1-42",
            "7pSo2b9TNg1cedavCe7z-+7-1-42",
            "07pSo2b9TNg1cedavCe7z-7-1-42",
            "7pSo2b9TNg1cedavCe7z/7/1/42",
            // This spool ID is 2^128, one more than fits in 16 bytes.
            "7n42DGM5Tflk9n8mt7Fhc8-7-1-42",
        ];
        for text in invalid {
            assert_eq!(
                text.parse::<AlertId>(),
                Err(ParseIdError::Alert {
                    text: text.to_owned()
                }),
                "{text}"
            );
        }
    }

    #[test]
    fn priorities_map_to_lanes() {
        let lanes: Vec<u32> = Priority::ALL
            .iter()
            .map(|priority| Lane::for_priority(*priority).number())
            .collect();
        assert_eq!(lanes, [0, 0, 0, 1, 1, 2, 2, 2]);
    }

    #[test]
    fn spool_id_of_wrong_length_is_rejected() {
        assert_eq!(
            SpoolId::from_slice(&[0; 15]),
            Err(ParseIdError::SpoolLength { length: 15 })
        );
        assert_eq!(SpoolId::from_slice(&[7; 16]), Ok(SpoolId([7; 16])));
    }
}
