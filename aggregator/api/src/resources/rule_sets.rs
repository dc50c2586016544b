//! Reads the descriptions that agents send of their rule sets.

use std::io::{BufReader, Read as _};

use flate2::read::GzDecoder;
use serde::de::DeserializeOwned;
use tiercel_state::RuleSet;

/// Limit for the decompressed description of a rule set. The default rules need 500 KiB.
const DESCRIPTION_BYTES_MAX: u64 = 8 << 20;

/// Parses the parts of a description that the type `T` has.
pub(crate) fn parse<T: DeserializeOwned>(set: &RuleSet) -> serde_json::Result<T> {
    let text = GzDecoder::new(&*set.description).take(DESCRIPTION_BYTES_MAX);
    serde_json::from_reader(BufReader::new(text))
}
