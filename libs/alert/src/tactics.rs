//! MITRE ATT&CK tactics, as referenced by rule tags.

use serde::{Deserialize, Serialize};

/// The MITRE ATT&CK tactics in kill chain order, spelled as in `mitre_*` tags. The indices are
/// persisted, so new tactics must be appended.
const TACTICS: [&str; 14] = [
    "reconnaissance",
    "resource_development",
    "initial_access",
    "execution",
    "persistence",
    "privilege_escalation",
    "defense_evasion",
    "credential_access",
    "discovery",
    "lateral_movement",
    "collection",
    "command_and_control",
    "exfiltration",
    "impact",
];

/// A set of tactics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tactics(u16);

impl Tactics {
    /// Creates a set from tactic names. Unknown names are ignored, because Falco's rules also use
    /// tags such as `mitre_port_knocking`.
    pub fn from_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let positions = names
            .into_iter()
            .filter_map(|name| TACTICS.iter().position(|known| *known == name));
        Self(positions.fold(0, |set, position| set | 1 << position))
    }

    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the tactic names in kill chain order.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        (0..)
            .zip(TACTICS)
            .filter(move |(position, _)| self.0 & 1 << position != 0)
            .map(|(_, name)| name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_known_tactics_in_kill_chain_order() {
        let tactics = Tactics::from_names(["impact", "port_knocking"])
            .union(Tactics::from_names(["execution", "impact"]));
        assert_eq!(tactics.names().collect::<Vec<_>>(), ["execution", "impact"]);
    }
}
