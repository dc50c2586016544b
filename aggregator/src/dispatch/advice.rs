//! What to do about an alert, from the description of its rule.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_api::advice_by_rule;
use tiercel_state::{Content, RuleSet, SenderKind, State};

/// Limit for cached rule sets, the same as in the state. Beyond it, the cache is cleared.
const RULE_SETS_MAX: usize = 16;

/// A cache of advice, by the digest of the rule set and the name of the rule. Clones share the
/// cache.
#[derive(Debug, Clone, Default)]
pub(super) struct Advice(Arc<Mutex<BTreeMap<Text, BTreeMap<String, String>>>>);

/// Returns the rules of the agent that has sent the alert of a notification.
pub(super) fn rules_of(state: &State, content: &Content) -> Option<RuleSet> {
    let Content::Finding(finding) = content else {
        return None;
    };
    let agent = state.agents().get(&finding.sender.name)?;
    if finding.sender.kind != SenderKind::Agent {
        return None;
    }
    state
        .rule_sets()
        .get(&agent.report.rules_description_sha256)
        .cloned()
}

impl Advice {
    pub(super) fn get(&self, rules: &RuleSet, rule: &str) -> Option<Text> {
        let mut known = self.0.lock();
        if known.len() > RULE_SETS_MAX {
            known.clear();
        }
        let by_rule = known
            .entry(rules.sha256.clone())
            .or_insert_with(|| advice_by_rule(rules));
        Some(first_sentence(by_rule.get(rule)?).into())
    }
}

fn first_sentence(line: &str) -> &str {
    line.find(". ").map_or(line, |end| &line[..=end])
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use serde_json::json;

    use super::*;

    #[test]
    fn advice_is_the_first_sentence_after_its_heading() {
        let rules = [
            (
                "key",
                "A key was added. What to do: check\n ~/.ssh/authorized_keys and its owner. Then remove it.",
            ),
            ("no heading", "Nothing."),
            ("only a heading", "What to do:"),
        ];
        let described =
            rules.map(|(name, text)| json!({"info": {"name": name, "description": text}}));
        let mut description = GzEncoder::new(Vec::new(), Compression::fast());
        write!(description, "{}", json!({"rules": described})).unwrap();
        let set = RuleSet {
            sha256: "digest".into(),
            description: description.finish().unwrap().into(),
        };

        let advice = rules.map(|(name, _)| Advice::default().get(&set, name));

        let sentence = "check ~/.ssh/authorized_keys and its owner.";
        assert_eq!(advice, [Some(sentence.into()), None, None]);
    }
}
