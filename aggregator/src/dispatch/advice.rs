//! Extracts the "What to do" advice from rule descriptions.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tiercel_alert::Text;
use tiercel_api::advice_by_rule;
use tiercel_state::{Content, RuleSet, SenderKind, State};

/// The cache is cleared when it exceeds this many rule sets. Matches the limit in the replicated
/// state.
const RULE_SETS_MAX: usize = 16;

/// Advice keyed by rule set digest and rule name. Clones share the cache.
#[derive(Debug, Clone, Default)]
pub(super) struct AdviceCache(Arc<Mutex<BTreeMap<Text, BTreeMap<String, String>>>>);

/// Returns the rule set of the agent whose alert triggered a notification.
pub(super) fn sender_rules(state: &State, content: &Content) -> Option<RuleSet> {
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

impl AdviceCache {
    pub(super) fn get(&self, rules: &RuleSet, rule: &str) -> Option<Text> {
        let mut cache = self.0.lock();
        if cache.len() > RULE_SETS_MAX {
            cache.clear();
        }
        let by_rule = cache
            .entry(rules.sha256.clone())
            .or_insert_with(|| advice_by_rule(rules));
        Some(first_sentence(by_rule.get(rule)?).into())
    }
}

fn first_sentence(line: &str) -> &str {
    line.find(". ")
        .map_or(line, |end| tiercel_alert::truncate(line, end + 1))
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
        let rule_infos =
            rules.map(|(name, text)| json!({"info": {"name": name, "description": text}}));
        let mut description = GzEncoder::new(Vec::new(), Compression::fast());
        write!(description, "{}", json!({"rules": rule_infos})).unwrap();
        let set = RuleSet {
            sha256: "digest".into(),
            description: description.finish().unwrap().into(),
        };

        let advice = rules.map(|(name, _)| AdviceCache::default().get(&set, name));

        let sentence = "check ~/.ssh/authorized_keys and its owner.";
        assert_eq!(advice, [Some(sentence.into()), None, None]);
    }
}
