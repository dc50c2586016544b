//! Parses the rule set descriptions sent by agents.

use std::collections::BTreeMap;
use std::io::{BufReader, Read as _};

use flate2::read::GzDecoder;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tiercel_state::RuleSet;

/// Maximum decompressed size of a rule set description. The description of the built-in rules is
/// 500 KiB.
const DESCRIPTION_BYTES_MAX: u64 = 8 << 20;

/// Marks the start of the advice in a rule's description, following the convention of the built-in
/// rules.
const ADVICE_HEADING: &str = "What to do:";

/// The subset of a rule set description needed to extract advice.
#[derive(Default, Deserialize)]
struct RuleSetDescription {
    rules: Vec<RuleDescription>,
}

#[derive(Deserialize)]
struct RuleDescription {
    info: RuleInfo,
}

#[derive(Deserialize)]
struct RuleInfo {
    name: String,
    description: String,
}

/// Returns each rule's advice as a single line, keyed by rule name. Returns an empty map if the set
/// can't be parsed. That error isn't logged here, because the endpoint that lists rules already
/// logs it.
pub fn advice_by_rule(set: &RuleSet) -> BTreeMap<String, String> {
    let RuleSetDescription { rules } = parse(set).unwrap_or_default();
    let advice = rules.into_iter().filter_map(|RuleDescription { info }| {
        let (_, advice) = info.description.split_once(ADVICE_HEADING)?;
        let line = Vec::from_iter(advice.split_whitespace()).join(" ");
        (!line.is_empty()).then_some((info.name, line))
    });
    advice.collect()
}

/// Decompresses a rule set's description and deserializes it as `T`.
pub(crate) fn parse<T: DeserializeOwned>(set: &RuleSet) -> serde_json::Result<T> {
    let decoder = GzDecoder::new(&*set.description).take(DESCRIPTION_BYTES_MAX);
    serde_json::from_reader(BufReader::new(decoder))
}
