//! Translates Sigma detections into rule conditions (<https://sigmahq.io/sigma-specification>).

mod detection;
mod field;
mod value;

pub(crate) use detection::translate;
pub(crate) use field::{Category, key_field};
use tiercel_alert::Priority;
use tiercel_config::yaml::Node;

/// Sigma levels and their priorities, from lowest to highest.
pub const LEVELS: [(&str, Priority); 5] = [
    ("informational", Priority::Informational),
    ("low", Priority::Notice),
    ("medium", Priority::Warning),
    ("high", Priority::Error),
    ("critical", Priority::Critical),
];

/// The lowest level that an agent loads by default (medium). Rules below this level match routine
/// administrative activity.
pub const DEFAULT_LEVEL_MIN: Priority = Priority::Warning;

/// Fields added to every Sigma alert. The SigmaHQ rule license requires attributing the author.
pub(crate) const AUTHOR_FIELD: &str = "sigma.author";
pub(crate) const ID_FIELD: &str = "sigma.id";

/// An error translating a Sigma rule.
#[derive(Debug)]
pub(crate) struct SigmaError {
    /// Byte offset in the file.
    pub(crate) offset: usize,
    pub(crate) message: String,
    pub(crate) hint: String,
    /// Whether the rule is valid Sigma but needs a feature that the agent doesn't support.
    pub(crate) is_unsupported: bool,
}

impl SigmaError {
    fn invalid(node: &Node, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            offset: node.offset,
            message: message.into(),
            hint: hint.into(),
            is_unsupported: false,
        }
    }

    /// Returns the error for a field or modifier that isn't in `supported`. `unsupported` lists the
    /// names that are valid in Sigma but not implemented here.
    fn unknown(
        node: &Node,
        kind: &str,
        name: &str,
        supported: &[&str],
        unsupported: &[&str],
    ) -> Self {
        let is_unsupported = unsupported.contains(&name);
        let hint = match tiercel_config::closest(name, supported).filter(|_| !is_unsupported) {
            Some(name) => format!("did you mean '{name}'?"),
            None => format!("supported: {}", supported.join(", ")),
        };
        let adjective = if is_unsupported {
            "unsupported"
        } else {
            "unknown"
        };

        Self {
            is_unsupported,
            ..Self::invalid(node, format!("{adjective} {kind} '{name}'"), hint)
        }
    }
}

/// Converts `attack.t1059.004` to `T1059.004` and `attack.defense-evasion` to
/// `mitre_defense_evasion`, as in Falco's rules.
pub(crate) fn translate_tag(tag: &str) -> String {
    match tag.strip_prefix("attack.") {
        Some(id) if id.contains(|character: char| character.is_ascii_digit()) => {
            id.to_ascii_uppercase()
        }
        Some(tactic) => format!("mitre_{}", tactic.replace('-', "_")),
        None => tag.to_owned(),
    }
}

#[cfg(test)]
mod tests;
