//! The rules of the import tables. A table maps each setting of another program to one of:
//!
//! ```yaml
//! channel: channel                        # the option gets the same value
//! timeout: timeout={}ms                   # the option gets this text, with the value for `{}`
//! webhookurl: secret url_file             # the option gets what a verb makes of the value
//! icon: "- set it in the webhook"         # not converted, for this reason
//! minimumpriority: ""                     # nothing to do
//! region: {us: "", eu: url=https://eu/}   # a rule for each value in lower case, or for `else`
//! /aws.region: region                     # a setting outside the section, unless the option is set
//! ```
//!
//! [`Verb`] lists the verbs.

use serde_json::Value;

/// Keys of a table that are not settings: the kind of the receiver, whether the receiver is an
/// archive, options that it always has, and a hint for the user.
const RESERVED: [&str; 4] = ["kind", "archive", "options", "hint"];

/// What to do with one setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule<'a> {
    /// The empty rule: the setting needs no conversion and no note.
    Ignore,
    /// `- REASON`: the setting is reported as not imported.
    LeaveOut { reason: &'a str },
    /// The setting becomes an option of Tiercel. Dots separate the levels of `option`.
    Set { option: &'a str, verb: Verb<'a> },
}

/// How the value of a setting becomes the value of an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb<'a> {
    /// `OPTION`, without a verb: the same value.
    Plain,
    /// `OPTION=PATTERN`: the pattern, with the value in place of `{}`.
    Fill { pattern: &'a str },
    /// `copy`: the same value, even if it looks like a template or a secret.
    Copy,
    /// `list`: a list. The setting can be a text with commas.
    List,
    /// `each`: the first item of a list. The other items get receivers of their own.
    Each,
    /// `path`: the value is appended to the option, after `/`.
    Path,
    /// `port`: the value is appended to the option, after `:`.
    Port,
    /// `host`: the host and port of one URL.
    Host,
    /// `hosts`: the hosts and ports of a list of URLs.
    Hosts,
    /// `map`: keys and values. The setting can be a text such as `a:b,c:d`.
    Map,
    /// `template`: like `map`, but the values are Go templates, which become templates of Jinja.
    Template,
    /// `event`: a Go template about an alert of falcosidekick.
    Event,
    /// `notification`: a Go template about a notification of Alertmanager.
    Notification,
    /// `labels`: a label for each of the listed output fields.
    Labels,
    /// `secret OPTION [ABOUT]`: the path of a file that gets the value. `about` describes the
    /// content of the file to the user.
    Secret { about: &'a str },
}

/// A mistake in a table.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RuleError {
    #[error("unknown verb `{0}`")]
    UnknownVerb(String),
    #[error("`{0}` is not the name of an option")]
    InvalidOption(String),
}

impl<'a> Rule<'a> {
    /// Parses one rule of an import table, which says what becomes of a setting of another program.
    /// For example, `list tags` puts the value of the setting into Tiercel's option `tags`, as a
    /// list.
    pub(super) fn parse(text: &'a str) -> Result<Self, RuleError> {
        // A rule is empty, `OPTION`, `OPTION=PATTERN`, `- REASON`, or `VERB OPTION`. A verb says
        // how the value is converted, and a reason tells the user why the setting is not imported.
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
            "-" => Ok(Self::LeaveOut { reason: option }),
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
            "notification" => Self::set(option, Verb::Notification),
            "labels" => Self::set(option, Verb::Labels),
            "secret" => {
                let (option, about) = option.split_once(' ').unwrap_or((option, ""));
                Self::set(option, Verb::Secret { about })
            }
            _ => Err(RuleError::UnknownVerb(word.to_owned())),
        }
    }

    fn set(option: &'a str, verb: Verb<'a>) -> Result<Self, RuleError> {
        let is_allowed = |next: char| next.is_ascii_alphanumeric() || next == '_' || next == '.';
        if option.is_empty() || !option.chars().all(is_allowed) {
            return Err(RuleError::InvalidOption(option.to_owned()));
        }
        Ok(Self::Set { option, verb })
    }

    /// Returns the rule in an entry of a shipped table, or `None` if the rule depends on the value
    /// of the setting.
    pub(super) fn of(entry: &'a Value) -> Option<Self> {
        let rule = Self::parse(entry.as_str()?);
        Some(rule.expect("a test parses all rules of the shipped tables"))
    }

    /// Returns the rule that an entry of a shipped table has for this value of its setting.
    pub(super) fn for_value(entry: &'a Value, value: &str) -> Self {
        let chosen = match entry.as_object() {
            Some(choices) => choices
                .get(&value.to_ascii_lowercase())
                .or_else(|| choices.get("else")),
            None => Some(entry),
        };
        chosen.and_then(Self::of).unwrap_or(Self::LeaveOut {
            reason: "this value is not supported",
        })
    }

    /// Returns why the setting is not imported, if that is what the rule says.
    pub(super) fn reason(self) -> Option<&'a str> {
        match self {
            Self::LeaveOut { reason } => Some(reason),
            Self::Ignore | Self::Set { .. } => None,
        }
    }
}

impl Verb<'_> {
    /// Returns whether the verb must not be applied to a Go template or a secret, because it would
    /// write them to the result as they are.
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
            | Self::Notification
            | Self::Labels
            | Self::Secret { .. } => false,
        }
    }
}

/// Returns the settings of a table, each with its entry: a rule, or a rule for each value.
pub(super) fn rules(table: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let entries = table.as_object().into_iter().flatten();
    entries
        .map(|(name, entry)| (name.as_str(), entry))
        .filter(|(name, _)| !RESERVED.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::input::parse;

    /// Returns a message for each invalid rule in a table, at any depth.
    fn mistakes(entry: &Value, path: &str) -> Vec<String> {
        if entry.is_object() {
            return rules(entry)
                .flat_map(|(name, entry)| mistakes(entry, &format!("{path}/{name}")))
                .collect();
        }
        match entry.as_str().map(Rule::parse) {
            Some(Ok(_)) => vec![],
            Some(Err(error)) => vec![format!("{path}: {error}")],
            None => vec![format!("{path}: expected a text")],
        }
    }

    #[test]
    fn all_rules_of_the_shipped_tables_are_valid() {
        for (name, text) in [
            ("alertmanager.yaml", include_str!("alertmanager.yaml")),
            ("falco_values.yaml", include_str!("falco_values.yaml")),
            ("falcosidekick.yaml", include_str!("falcosidekick.yaml")),
        ] {
            let mut table = parse(text).unwrap();
            // This section has reasons instead of rules.
            table.as_object_mut().unwrap().shift_remove("left_out");

            assert_eq!(mistakes(&table, name), [""; 0]);
        }
    }

    #[test]
    fn misspelt_rule_is_an_error() {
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
            mistakes(&parse(table).unwrap(), ""),
            [
                "/slack/webhookurl: unknown verb `secert`",
                "/slack/endpoint/else: unknown verb `paht`",
                "/slack/to: `to cc` is not the name of an option",
                "/slack/icon: `-unsupported` is not the name of an option",
                "/slack/tls: expected a text",
            ]
        );
    }
}
