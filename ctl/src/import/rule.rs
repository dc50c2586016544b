//! Parses the conversion tables, such as `falcosidekick.yaml`. A table maps each setting of the
//! source tool to a rule that describes how to convert the setting to a Tiercel option:
//!
//! ```yaml
//! channel: channel                        # copy the value to this option
//! timeout: timeout={}ms                   # substitute the value for `{}`
//! webhookurl: secret url_file             # transform the value with a verb
//! icon: "- set it in the webhook"         # skip, and report this reason
//! minimumpriority: ""                     # nothing to do
//! region: {us: "", eu: url=https://eu/}   # one rule per lowercase value, or `else`
//! /aws.region: region                     # use a setting outside the section as the default
//! ```
//!
//! See [`Verb`] for the available verbs.

use serde_json::Value;

/// Table keys that describe the converted receiver instead of naming a setting.
const RESERVED_KEYS: [&str; 4] = ["kind", "archive", "options", "hint"];

/// What to do with one setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule<'a> {
    /// The empty rule: the setting is neither converted nor reported.
    Ignore,
    /// `- REASON`: the setting is reported as not imported.
    Skip { reason: &'a str },
    /// The setting maps to the Tiercel option at the dotted path `option`.
    Set { option: &'a str, verb: Verb<'a> },
}

/// How a setting's value is converted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb<'a> {
    /// `OPTION`, without a verb: the value, unchanged.
    Plain,
    /// `OPTION=PATTERN`: the pattern, with the value in place of `{}`.
    Fill { pattern: &'a str },
    /// `copy`: the value, unchanged, even if it looks like a template or a secret.
    Copy,
    /// `list`: a list. Also accepts a comma-separated string.
    List,
    /// `each`: the first item in a list. The remaining items get their own receivers.
    Each,
    /// `path`: the value is appended to the option, after `/`.
    Path,
    /// `port`: the value is appended to the option, after `:`.
    Port,
    /// `host`: the host and port of one URL.
    Host,
    /// `hosts`: the hosts and ports of a list of URLs.
    Hosts,
    /// `map`: key-value pairs. Also accepts a string such as `a:b,c:d`.
    Map,
    /// `template`: like `map`, but converts the values from Go templates to Jinja.
    Template,
    /// `event`: a Go template for a falcosidekick alert.
    Event,
    /// `labels`: a label for each of the listed output fields.
    Labels,
    /// `secret OPTION [NOTE]`: the path to a file that holds the value. The note describes the
    /// expected contents to the user.
    Secret { note: &'a str },
}

/// An invalid rule in a table.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RuleError {
    #[error("unknown verb `{0}`")]
    UnknownVerb(String),
    #[error("invalid option name `{0}`")]
    InvalidOption(String),
}

impl<'a> Rule<'a> {
    /// Parses a rule: `OPTION`, `OPTION=PATTERN`, `VERB OPTION`, `- REASON` or the empty string.
    pub(super) fn parse(text: &'a str) -> Result<Self, RuleError> {
        if text.is_empty() {
            return Ok(Self::Ignore);
        }
        let Some((word, option)) = text.split_once(' ') else {
            return match text.split_once('=') {
                Some((option, pattern)) => Self::set(option, Verb::Fill { pattern }),
                None => Self::set(text, Verb::Plain),
            };
        };

        match word {
            "-" => Ok(Self::Skip { reason: option }),
            "copy" => Self::set(option, Verb::Copy),
            "list" => Self::set(option, Verb::List),
            "each" => Self::set(option, Verb::Each),
            "path" => Self::set(option, Verb::Path),
            "port" => Self::set(option, Verb::Port),
            "host" => Self::set(option, Verb::Host),
            "hosts" => Self::set(option, Verb::Hosts),
            "map" => Self::set(option, Verb::Map),
            "template" => Self::set(option, Verb::Template),
            "event" => Self::set(option, Verb::Event),
            "labels" => Self::set(option, Verb::Labels),
            "secret" => {
                let (option, note) = option.split_once(' ').unwrap_or((option, ""));
                Self::set(option, Verb::Secret { note })
            }
            _ => Err(RuleError::UnknownVerb(word.to_owned())),
        }
    }

    fn set(option: &'a str, verb: Verb<'a>) -> Result<Self, RuleError> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '.';
        if option.is_empty() || !option.chars().all(is_allowed) {
            return Err(RuleError::InvalidOption(option.to_owned()));
        }
        Ok(Self::Set { option, verb })
    }

    /// Parses an entry from a built-in table. Returns `None` if the rule depends on the setting's
    /// value.
    pub(super) fn from_entry(entry: &'a Value) -> Option<Self> {
        let rule = Self::parse(entry.as_str()?);
        Some(rule.expect("built-in tables should contain only valid rules"))
    }

    /// Returns the rule that a built-in table's `entry` specifies for `value`.
    pub(super) fn for_value(entry: &'a Value, value: &str) -> Self {
        let rule = match entry.as_object() {
            Some(choices) => choices
                .get(&value.to_ascii_lowercase())
                .or_else(|| choices.get("else")),
            None => Some(entry),
        };
        rule.and_then(Self::from_entry).unwrap_or(Self::Skip {
            reason: "this value is not supported",
        })
    }

    /// Returns the reason if this rule skips the setting.
    pub(super) fn skip_reason(self) -> Option<&'a str> {
        match self {
            Self::Skip { reason } => Some(reason),
            Self::Ignore | Self::Set { .. } => None,
        }
    }
}

impl Verb<'_> {
    /// Returns whether the input must be checked for Go templates and secrets, because the verb
    /// would pass them through verbatim. `Copy` deliberately skips the check.
    pub(super) fn needs_plain_value(self) -> bool {
        match self {
            Self::Plain | Self::Fill { .. } | Self::List | Self::Each | Self::Path | Self::Port => {
                true
            }
            Self::Copy
            | Self::Host
            | Self::Hosts
            | Self::Map
            | Self::Template
            | Self::Event
            | Self::Labels
            | Self::Secret { .. } => false,
        }
    }
}

/// Iterates over a table's settings and their entries. An entry is either a rule or a map from
/// values to rules.
pub(super) fn rules(table: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let entries = table.as_object().into_iter().flatten();
    entries
        .map(|(name, entry)| (name.as_str(), entry))
        .filter(|(name, _)| !RESERVED_KEYS.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::input::parse;

    /// Returns a message for each invalid rule in a table, at any depth.
    fn rule_errors(entry: &Value, path: &str) -> Vec<String> {
        if entry.is_object() {
            return rules(entry)
                .flat_map(|(name, entry)| rule_errors(entry, &format!("{path}/{name}")))
                .collect();
        }
        match entry.as_str().map(Rule::parse) {
            Some(Ok(_)) => vec![],
            Some(Err(error)) => vec![format!("{path}: {error}")],
            None => vec![format!("{path}: expected a string")],
        }
    }

    #[test]
    fn builtin_tables_are_valid() {
        for (name, text) in [
            ("falco_values.yaml", include_str!("falco_values.yaml")),
            ("falcosidekick.yaml", include_str!("falcosidekick.yaml")),
        ] {
            let table = parse(text).unwrap();
            assert_eq!(rule_errors(&table, name), [""; 0]);
        }
    }

    #[test]
    fn rejects_malformed_rules() {
        let table = "
slack:
  kind: slack
  channel: channel
  webhookurl: secert url_file
  endpoint: {/api: '', else: paht url}
  to: list to cc
  icon: -unsupported
  tls: [tls]
";
        assert_eq!(
            rule_errors(&parse(table).unwrap(), ""),
            [
                "/slack/webhookurl: unknown verb `secert`",
                "/slack/endpoint/else: unknown verb `paht`",
                "/slack/to: invalid option name `to cc`",
                "/slack/icon: invalid option name `-unsupported`",
                "/slack/tls: expected a string",
            ]
        );
    }
}
