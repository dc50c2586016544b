//! What to do about an alert, from the description of its rule.

use std::collections::BTreeMap;
use std::io::{BufReader, Read as _};
use std::sync::{Arc, Mutex, PoisonError};

use flate2::read::GzDecoder;
use serde::Deserialize;
use tiercel_alert::Text;
use tiercel_state::{Content, RuleSet, SenderKind, State};

/// Begins the advice in a description, as in the built-in rules.
const HEADING: &str = "What to do:";

/// Limit for a decompressed rule set. That of the default rules has 500 KiB.
const DESCRIPTION_BYTES_MAX: u64 = 8 << 20;
/// Limit for the rule sets that are kept, as in the state. Beyond it, all are read again.
const RULE_SETS_MAX: usize = 16;

/// The advice by digest of the rule set and name of the rule. Clones share it.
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
    let agent = state
        .agents()
        .get(&finding.sender.name)
        .filter(|_| finding.sender.kind == SenderKind::Agent)?;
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

/// A description that cannot be read has no advice. The page Rules reports it.
fn read(description: &[u8]) -> BTreeMap<String, Text> {
    let text = BufReader::new(GzDecoder::new(description).take(DESCRIPTION_BYTES_MAX));
    let Description { rules } = serde_json::from_reader(text).unwrap_or_default();
    rules
        .into_iter()
        .filter_map(|Rule { info }| Some((info.name, first_sentence(&info.description)?.into())))
        .collect()
}

fn first_sentence(description: &str) -> Option<String> {
    let mut words: Vec<&str> = description
        .split_once(HEADING)?
        .1
        .split_whitespace()
        .collect();
    words.truncate(
        words
            .iter()
            .position(|word| word.ends_with('.'))
            .map_or(words.len(), |last| last + 1),
    );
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
