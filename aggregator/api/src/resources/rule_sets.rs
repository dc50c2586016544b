//! Reads the descriptions that agents send of their rule sets.

use std::collections::BTreeMap;
use std::io::{BufReader, Read as _};

use flate2::read::GzDecoder;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tiercel_state::RuleSet;

/// Limit for the decompressed description of a rule set. The default rules need 500 KiB.
const DESCRIPTION_BYTES_MAX: u64 = 8 << 20;

/// The words that introduce the advice in the description of a rule, as in the built-in rules.
const ADVICE_HEADING: &str = "What to do:";

/// The part of the description of a rule set that has the advice.
#[derive(Default, Deserialize)]
struct Description {
    rules: Vec<DescribedRule>,
}

#[derive(Deserialize)]
struct DescribedRule {
    info: Info,
}

#[derive(Deserialize)]
struct Info {
    name: String,
    description: String,
}

/// Returns what the rules of a set advise to do, each on one line, by the names of the rules. A set
/// that cannot be parsed has no advice; the list of rules reports that error.
pub fn advice_by_rule(set: &RuleSet) -> BTreeMap<String, String> {
    let Description { rules } = parse(set).unwrap_or_default();
    let advice = rules.into_iter().filter_map(|DescribedRule { info }| {
        let (_, advice) = info.description.split_once(ADVICE_HEADING)?;
        let line = Vec::from_iter(advice.split_whitespace()).join(" ");
        (!line.is_empty()).then_some((info.name, line))
    });
    advice.collect()
}

/// Parses the parts of a description that the type `T` has.
pub(crate) fn parse<T: DeserializeOwned>(set: &RuleSet) -> serde_json::Result<T> {
    let text = GzDecoder::new(&*set.description).take(DESCRIPTION_BYTES_MAX);
    serde_json::from_reader(BufReader::new(text))
}
