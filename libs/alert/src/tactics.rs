//! The tactics of MITRE ATT&CK, which the tags of rules name.

use serde::{Deserialize, Serialize};

/// The tactics of MITRE ATT&CK in the order of an attack, as tags name them after `mitre_`. Their
/// positions are stored, so new tactics must be added at the end.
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
    /// Returns the set of these tactics. Unknown names are ignored, because Falco's rules also have
    /// tags such as `mitre_port_knocking`.
    pub fn of<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        let positions = names
            .into_iter()
            .filter_map(|name| TACTICS.iter().position(|known| *known == name));
        Self(positions.fold(0, |set, position| set | 1 << position))
    }

    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the names of the tactics, in the order of an attack.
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
    fn tactics_are_those_of_the_matrix_in_its_order() {
        let tactics =
            Tactics::of(["impact", "port_knocking"]).union(Tactics::of(["execution", "impact"]));
        assert_eq!(tactics.names().collect::<Vec<_>>(), ["execution", "impact"]);
    }
}
