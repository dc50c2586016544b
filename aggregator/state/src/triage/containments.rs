//! Each agent's recent pauses and isolations. Incident logs can't serve this purpose, because they
//! drop records when they're full.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use tiercel_proto::AlertId;
use tiercel_proto::response::{Outcome, Record};

use crate::alert::Sender;
use crate::keys::hash_strings;

/// Past this limit, an agent's oldest containment is forgotten. Its end is still reported, to the
/// incident that its record names or to the origin's latest one.
const PER_AGENT_MAX: usize = 256;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Containments(BTreeMap<Sender, VecDeque<Containment>>);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Containment {
    key: u128,
    incident: AlertId,
    has_expired: bool,
}

/// Returns a key that all records about one containment share.
pub(crate) fn containment_key(agent: &Sender, record: &Record) -> u128 {
    hash_strings(0, [&*agent.name, record.id.as_str(), record.action.name()])
}

impl Containments {
    pub(crate) fn incident(&self, agent: &Sender, record: &Record) -> Option<AlertId> {
        let key = containment_key(agent, record);
        let known = self.0.get(agent)?.iter().find(|known| known.key == key)?;
        Some(known.incident)
    }

    /// Returns whether the record is the first to report that its containment expired.
    pub(crate) fn track(&mut self, agent: &Sender, record: &Record, incident: AlertId) -> bool {
        if !record.action.is_reversible() || !record.outcome.has_effect() {
            return false;
        }
        let key = containment_key(agent, record);
        let has_expired = record.outcome == Outcome::Expired;

        let recent = self.0.entry(agent.clone()).or_default();
        if let Some(known) = recent.iter_mut().find(|known| known.key == key) {
            return has_expired && !std::mem::replace(&mut known.has_expired, true);
        }

        if recent.len() >= PER_AGENT_MAX {
            recent.pop_front();
        }
        recent.push_back(Containment {
            key,
            incident,
            has_expired,
        });
        has_expired
    }

    pub(crate) fn retain_incidents(&mut self, exists: impl Fn(AlertId) -> bool) {
        self.0.retain(|_, recent| {
            recent.retain(|containment| exists(containment.incident));
            !recent.is_empty()
        });
    }
}
