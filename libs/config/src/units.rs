//! Durations and sizes with units.

use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

/// A duration such as `250ms`, `5m` or `30d`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
pub struct TimeSpan(pub Duration);

/// A size in bytes, with an optional unit. As in Prometheus, `8MB` and `8MiB` are both 8 × 1024 ×
/// 1024 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(extend("type" = ["string", "integer"]))]
pub struct ByteSize(pub u64);

/// An error parsing a [`TimeSpan`] or [`ByteSize`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseUnitError {
    #[error("expected a duration such as 250ms, 5m or 30d, found `{0}`")]
    Duration(String),
    #[error("expected a size such as 512MiB, 1GiB or a number of bytes, found `{0}`")]
    Size(String),
}

/// In increasing powers of 1024.
const SIZE_UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];

impl TryFrom<String> for TimeSpan {
    type Error = ParseUnitError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        humantime::parse_duration(&text)
            .map(Self)
            .map_err(|_| ParseUnitError::Duration(text))
    }
}

impl TryFrom<String> for ByteSize {
    type Error = ParseUnitError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let unit = text.trim_start_matches(|character: char| character.is_ascii_digit());
        let number = text.strip_suffix(unit).unwrap_or_default();

        let unit = Some(unit.trim())
            .filter(|unit| !unit.is_empty())
            .unwrap_or("B");
        let power = SIZE_UNITS.iter().position(|known| {
            unit.eq_ignore_ascii_case(known) || unit.eq_ignore_ascii_case(&known.replace('i', ""))
        });
        let factor = power.map(|power| 1_u64 << (10 * power));

        let size = number
            .parse::<u64>()
            .ok()
            .zip(factor)
            .and_then(|(number, factor)| number.checked_mul(factor));
        size.map(Self).ok_or(ParseUnitError::Size(text))
    }
}

impl fmt::Display for TimeSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.0).fmt(f)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let power = (0..SIZE_UNITS.len())
            .rfind(|power| self.0 > 0 && self.0.is_multiple_of(1 << (10 * power)))
            .unwrap_or(0);
        write!(f, "{}{}", self.0 >> (10 * power), SIZE_UNITS[power])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_with_and_without_units() {
        for (text, bytes, formatted) in [
            ("4096", 4096, "4KiB"),
            ("8MiB", 8 << 20, "8MiB"),
            ("500mb", 500 << 20, "500MiB"),
            ("1 GiB", 1 << 30, "1GiB"),
            ("7B", 7, "7B"),
            ("0", 0, "0B"),
        ] {
            assert_eq!(text.to_owned().try_into(), Ok(ByteSize(bytes)), "{text}");
            assert_eq!(ByteSize(bytes).to_string(), formatted);
        }
        for text in ["", "MiB", "1.5MiB", "-1", "99999999TiB", "8 miles"] {
            assert!(ByteSize::try_from(text.to_owned()).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_need_a_unit() {
        let parse = |text: &str| TimeSpan::try_from(text.to_owned());
        assert_eq!(parse("1h30m"), Ok(TimeSpan(Duration::from_mins(90))));
        assert_eq!(parse("0"), Ok(TimeSpan(Duration::ZERO)));
        assert!(parse("60").is_err());
    }
}
