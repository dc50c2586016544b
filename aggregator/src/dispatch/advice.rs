//! What to do about an alert, from the description of its rule.

use std::collections::BTreeMap;
use std::io::{BufReader, Read as _};
use std::sync::{Arc, Mutex, PoisonError};

use flate2::read::GzDecoder;
use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_state::{Content, RuleSet, SenderKind, State};

/// The words that introduce the advice in the description of a rule, as in the built-in rules.
const HEADING: &str = "What to do:";

/// Limit for a decompressed rule set. The default rule set has 500 KiB.
const DESCRIPTION_BYTES_MAX: u64 = 8 << 20;
/// Limit for cached rule sets, the same as in the state. Beyond it, the cache is cleared.
const RULE_SETS_MAX: usize = 16;

/// A cache of advice, by the digest of the rule set and the name of the rule. Clones share the
/// cache.
#[derive(Debug, Clone, Default)]
pub(super) struct Advice(Arc<Mutex<BTreeMap<Text, BTreeMap<String, Text>>>>);

#[derive(Debug, Default, Deserialize)]
struct Description {
    rules: Vec<Rule>,
}

#[derive(Debug, Deserialize)]
struct Rule {
    info: Info,
}

#[derive(Debug, Deserialize)]
struct Info {
    name: String,
    description: String,
}

/// Returns the rules of the agent that has sent the alert of a notification.
pub(super) fn rules_of(state: &State, content: &Content) -> Option<RuleSet> {
    let Content::Finding(finding) = content else {
        return None;
    };
    let agent = state.agents().get(&finding.sender.name)?;
    if finding.sender.kind != SenderKind::Agent {
        return None;
    }
    state.rule_sets().get(&agent.report.rules_sha256).cloned()
}

impl Advice {
    pub(super) fn get(&self, rules: &RuleSet, rule: &str) -> Option<Text> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() > RULE_SETS_MAX {
            known.clear();
        }
        known
            .entry(rules.sha256.clone())
            .or_insert_with(|| read(&rules.description))
            .get(rule)
            .cloned()
    }
}

/// Extracts the advice of each rule from the compressed description of a rule set. An unreadable
/// description yields no advice; the Rules page of the UI reports that error.
fn read(description: &[u8]) -> BTreeMap<String, Text> {
    let text = BufReader::new(GzDecoder::new(description).take(DESCRIPTION_BYTES_MAX));
    let Description { rules } = serde_json::from_reader(text).unwrap_or_default();
    rules
        .into_iter()
        .filter_map(|Rule { info }| Some((info.name, first_sentence(&info.description)?.into())))
        .collect()
}

/// Returns the first sentence after [`HEADING`], on one line.
fn first_sentence(description: &str) -> Option<String> {
    let (_, advice) = description.split_once(HEADING)?;
    let mut words: Vec<&str> = advice.split_whitespace().collect();
    if let Some(last) = words.iter().position(|word| word.ends_with('.')) {
        words.truncate(last + 1);
    }
    Some(words.join(" ")).filter(|sentence| !sentence.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_the_first_sentence_after_its_heading() {
        let description = "A key was added. What to do: check\n ~/.ssh/authorized_keys and its owner. Then remove it.";
        assert_eq!(
            first_sentence(description).unwrap(),
            "check ~/.ssh/authorized_keys and its owner."
        );
        assert_eq!(
            [first_sentence("Nothing."), first_sentence("What to do:")],
            [None, None]
        );
    }
}
