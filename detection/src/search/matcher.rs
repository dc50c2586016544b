//! Alert matchers for routes, silences and rate limits, such as `priority <= warning` or
//! `rule =~ "Read.*"`.

use std::collections::BTreeMap;

use tiercel_alert::{Alert, Priority};

use super::{SearchCondition, SearchError, read_label};
use crate::condition::ast::{Expression, Operator};
use crate::condition::{CompileError, LabelTest};
use crate::field::Value;

/// A value that no alert has. A matcher that accepts it matches almost every alert.
const SENTINEL_VALUE: &str = "\u{fffd}";

/// A matcher could not be parsed.
#[derive(Debug, thiserror::Error)]
pub enum MatcherError {
    /// The input isn't of the form `key operator value`.
    #[error(
        "failed to parse matcher '{0}': expected a key, an operator (= != =~ !~ <= >= < >) and a \
         value"
    )]
    Syntax(String),
    /// The priority does not exist.
    #[error(
        "failed to parse matcher: unknown priority '{0}', expected one of emergency alert critical error warning notice informational debug"
    )]
    Priority(String),
    /// The value isn't the number or regular expression that the operator requires.
    #[error("failed to parse matcher: {0}")]
    Value(String),
}

impl From<CompileError> for MatcherError {
    fn from(error: CompileError) -> Self {
        Self::Value(error.message)
    }
}

/// A condition on one alert property, written as `key operator value`.
///
/// The key is `rule`, `priority`, `source`, `hostname`, `tags` or any output field.
///
/// - Regular expressions are fully anchored. `.` also matches line breaks, so a process can't evade
///   a matcher by putting a line break in its command line.
/// - Priorities are ordered as in syslog: `priority <= warning` matches warnings and anything more
///   severe.
/// - `tags` matches if any tag matches. A negated operator matches if no tag does.
/// - A missing field is treated as an empty string, so `k8s.ns.name != kube-system` matches a
///   process outside Kubernetes. An empty string is neither greater nor less than any number.
#[derive(Clone)]
pub struct Matcher {
    text: String,
    key: String,
    operator: &'static str,
    value: String,
    test: LabelTest,
    /// The result for each priority number, precomputed because routes test every alert's priority.
    /// Only meaningful if the key is `priority`.
    result_by_priority: [bool; Priority::ALL.len()],
}

impl Matcher {
    /// Parses `key operator value`. As in Alertmanager, a quoted value may contain the escapes
    /// `\n`, `\"` and `\\`.
    pub fn parse(text: &str) -> Result<Self, MatcherError> {
        let (key, operator, value) =
            split(text).ok_or_else(|| MatcherError::Syntax(text.to_owned()))?;

        // `!=` and `!~` are compiled as `=` and `=~`, and the result is negated later.
        let comparison = match operator {
            "=" | "!=" => Operator::Equal,
            "=~" | "!~" => Operator::Regex,
            "<=" => Operator::LessEqual,
            ">=" => Operator::GreaterEqual,
            "<" => Operator::Less,
            _ => Operator::Greater,
        };
        let test = if key == "priority" {
            priority_test(comparison, &value)?
        } else {
            LabelTest::new(&key, comparison, &value)?
        };

        let is_negated = operator.starts_with('!');
        let result_by_priority = std::array::from_fn(|number| {
            test.holds_for(Some(Value::Unsigned(number as u64))) != is_negated
        });
        Ok(Self {
            text: text.trim().to_owned(),
            key,
            operator,
            value,
            test,
            result_by_priority,
        })
    }

    /// Builds a matcher from its parts; the value may contain any characters.
    pub fn from_parts(key: &str, operator: &str, value: &str) -> Result<Self, MatcherError> {
        let value = value
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('\n', "\\n");
        Self::parse(&format!("{key} {operator} \"{value}\""))
    }

    /// Returns the key, operator and unquoted value.
    pub fn parts(&self) -> (&str, &'static str, &str) {
        (&self.key, self.operator, &self.value)
    }

    /// Returns whether an alert with these properties matches, or `None` if the matcher's key isn't
    /// `rule`, `hostname` or `priority`.
    pub fn matches_properties(
        &self,
        rule: &str,
        hostname: &str,
        priority: Priority,
    ) -> Option<bool> {
        let is_match = match self.key.as_str() {
            "rule" => self.accepts(rule),
            "hostname" => self.accepts(hostname),
            "priority" => self.accepts_priority(priority),
            _ => return None,
        };
        Some(is_match)
    }

    /// Returns whether the matcher meaningfully narrows the set of alerts. Negations, `source`
    /// matchers, and matchers that accept every value or every severe priority aren't selective,
    /// because they match almost every important alert.
    pub fn is_selective(&self) -> bool {
        if self.key == "source" {
            return false;
        }
        if self.key == "priority" && !self.is_negated() {
            let mut severe = Priority::ALL
                .into_iter()
                .filter(|priority| priority.number() <= Priority::Error.number());
            return !severe.all(|priority| self.accepts_priority(priority));
        }
        !["", SENTINEL_VALUE]
            .into_iter()
            .any(|text| self.accepts(text))
    }

    /// Returns whether the matcher accepts this value for its key.
    pub fn accepts(&self, text: &str) -> bool {
        if self.key == "priority"
            && let Some(priority) = Priority::from_name(text)
        {
            return self.accepts_priority(priority);
        }
        self.accepts_value(Some(Value::text(text)))
    }

    /// Returns whether a node's labels match. A missing label is treated as an empty string.
    pub fn matches_node_labels(&self, labels: &BTreeMap<String, String>) -> bool {
        self.accepts(labels.get(&self.key).map_or("", String::as_str))
    }

    pub fn matches(&self, alert: &Alert) -> bool {
        // Special-case priority and tags to avoid allocating a string or list per alert.
        match self.key.as_str() {
            "priority" => self.accepts_priority(alert.priority),
            "tags" if !alert.tags.is_empty() => {
                let any_tag_matches = alert
                    .tags
                    .iter()
                    .any(|tag| self.test.holds_for(Some(Value::text(tag))));
                any_tag_matches != self.is_negated()
            }
            key => self.accepts_value(read_label(alert, key)),
        }
    }

    /// Returns the equivalent search condition.
    pub fn condition(&self) -> Result<SearchCondition, SearchError> {
        let mut test = self.test.expression();
        if self.is_negated() {
            test = Expression::Not(Box::new(test));
        }
        SearchCondition::from_expression(&self.text, test)
    }

    fn accepts_priority(&self, priority: Priority) -> bool {
        self.result_by_priority[usize::from(priority.number())]
    }

    fn accepts_value(&self, value: Option<Value<'_>>) -> bool {
        self.test.holds_for(value) != self.is_negated()
    }

    fn is_negated(&self) -> bool {
        self.operator.starts_with('!')
    }
}

impl std::fmt::Display for Matcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::fmt::Debug for Matcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.text.fmt(f)
    }
}

impl std::str::FromStr for Matcher {
    type Err = MatcherError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text)
    }
}

/// Splits a matcher into its key, its operator and its unquoted value.
fn split(text: &str) -> Option<(String, &'static str, String)> {
    const OPERATORS: [&str; 8] = ["!=", "!~", "=~", "<=", ">=", "=", "<", ">"];
    let (key, rest) = text.split_at_checked(text.find(['=', '!', '<', '>'])?)?;
    let (operator, value) = OPERATORS
        .into_iter()
        .find_map(|operator| Some((operator, rest.strip_prefix(operator)?)))?;
    let key = key.trim();
    let value = unquote(value.trim())?;
    (!key.is_empty() && !key.contains(char::is_whitespace))
        .then(|| (key.to_owned(), operator, value))
}

/// Unquotes and unescapes a value. Returns `None` if the closing quote is missing.
fn unquote(value: &str) -> Option<String> {
    let Some(quote) = value
        .chars()
        .next()
        .filter(|first| matches!(first, '"' | '\''))
    else {
        return Some(value.to_owned());
    };
    let mut rest = value.strip_prefix(quote)?.strip_suffix(quote)?;

    let mut text = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        text.push_str(before);
        let mut characters = after.chars();
        let escaped = match characters.next() {
            Some('n') => '\n',
            Some(next) if next == quote || next == '\\' => next,
            // Keep the backslash, since it's part of a regular expression.
            Some(_) | None => {
                text.push('\\');
                rest = after;
                continue;
            }
        };
        text.push(escaped);
        rest = characters.as_str();
    }
    Some(text + rest)
}

/// Builds the test for a `priority` matcher. `value` is a case-insensitive priority name or
/// pattern. The test compares numbers because that's how alerts store their priority.
fn priority_test(operator: Operator, value: &str) -> Result<LabelTest, MatcherError> {
    let numbers = if operator == Operator::Regex {
        let names = LabelTest::new("priority", operator, &format!("(?i){value}"))?;
        let matching = Priority::ALL
            .into_iter()
            .filter(|priority| names.holds_for(Some(Value::text(priority.name()))));
        matching
            .map(|priority| priority.number().to_string())
            .collect::<Vec<_>>()
            .join("|")
    } else {
        Priority::from_name(value)
            .ok_or_else(|| MatcherError::Priority(value.to_owned()))?
            .number()
            .to_string()
    };
    Ok(LabelTest::new("priority", operator, &numbers)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tiercel_alert::{FieldValue, Timestamp};

    /// Returns whether the matcher selects the alert, and asserts that the equivalent search
    /// agrees.
    #[track_caller]
    fn matches(text: &str, alert: &Alert) -> bool {
        let matcher = Matcher::parse(text).unwrap();
        assert_eq!(
            matcher.condition().unwrap().matches_alert(alert),
            matcher.matches(alert),
            "{text}"
        );
        matcher.matches(alert)
    }

    fn alert() -> Alert {
        Alert {
            time: Timestamp(1),
            rule: "Read sensitive file untrusted".into(),
            priority: Priority::Warning,
            source: "syscall".into(),
            hostname: "web-1".into(),
            output: "".into(),
            fields: vec![
                ("k8s.ns.name".into(), FieldValue::Missing),
                ("proc.name".into(), FieldValue::Text("cat".into())),
                ("user.uid".into(), FieldValue::Unsigned(0)),
            ],
            tags: ["T1555".into(), "host".into()].into(),
            processes: Vec::new(),
        }
    }

    #[test]
    fn matchers_select_alerts_by_their_properties() {
        let is_match = |text: &str| matches(text, &alert());
        for text in [
            "priority <= warning",
            "priority >= warning",
            "priority < notice",
            "priority = WARNING",
            r#"rule =~ "Read.*""#,
            "rule !~ Read",
            "hostname=web-1",
            "tags = T1555",
            "tags =~ T[0-9]+",
            "tags != container",
            "proc.name = 'cat'",
            "user.uid = 0",
            "user.uid < 1000",
            "k8s.ns.name != kube-system",
            "fd.name = \"\"",
            "priority =~ warning|critical",
            "priority !~ nothing",
            r"user.uid =~ \d+",
            "user.uid < 0.5",
            "proc.name != a\0b",
            // Matchers treat these two names as output fields, which the alert doesn't have.
            "output = ''",
            "status = ''",
            // A key that isn't a valid field name is also treated as empty.
            "a]b[ = ''",
        ] {
            assert!(is_match(text), "{text}");
        }

        // These don't match. Note that a regular expression must match the whole value.
        for text in [
            "priority < warning",
            "rule =~ Read",
            "tags != host",
            "fd.name > 3",
            "proc.name != cat",
            "source =~ sys",
        ] {
            assert!(!is_match(text), "{text}");
        }
    }

    #[test]
    fn from_parts_round_trips() {
        for value in [
            "cat",
            "a\"b",
            "a\\\"b",
            "ends with \\",
            "'quoted'",
            "= x",
            "a\nb",
            "a\\nb",
            " \\d\\\\ ",
        ] {
            let matcher = Matcher::from_parts("proc.name", "!=", value).unwrap();
            assert_eq!(matcher.parts(), ("proc.name", "!=", value));
            assert_eq!(
                Matcher::parse(&matcher.to_string()).unwrap().parts(),
                matcher.parts()
            );
        }
    }

    #[test]
    fn crafted_command_line_cannot_evade_pattern() {
        let matches_cmdline = |text: &str, value: &str| {
            let fields = vec![("proc.cmdline".into(), FieldValue::Text(value.into()))];
            matches(text, &Alert { fields, ..alert() })
        };

        // An attacker can put line breaks and other unusual characters in a command line. `.` must
        // match them, and the pattern must still be anchored to the whole value rather than to one
        // line.
        for separator in ["\n", "\r\n", "\r", "\u{2028}", "\0", "\u{fffd}", "\u{85}"] {
            for value in [
                format!("sh -c {separator}cat /etc/shadow"),
                format!("{separator}cat /etc/shadow{separator}"),
            ] {
                assert!(
                    matches_cmdline(r#"proc.cmdline =~ ".*/etc/shadow.*""#, &value),
                    "{value:?}"
                );
                assert!(
                    !matches_cmdline(r#"proc.cmdline !~ ".*shadow.*""#, &value),
                    "{value:?}"
                );
                assert!(
                    !matches_cmdline(r#"proc.cmdline =~ "cat /etc/shadow""#, &value),
                    "{value:?}"
                );
            }
        }

        // In a quoted value, `\n` is a line break, and an escaped dot matches only a dot.
        assert!(
            matches_cmdline(r#"proc.cmdline = "a\nb""#, "a\nb")
                && matches_cmdline(r#"proc.cmdline =~ "a\\.b""#, "a.b")
        );
        assert!(!matches_cmdline(r#"proc.cmdline =~ "a\.b""#, "a\nb"));
    }

    #[test]
    fn empty_string_matches_missing_label() {
        let unlabeled = Alert {
            fields: vec![("fd.types".into(), FieldValue::List(vec![]))],
            tags: [].into(),
            ..alert()
        };
        for key in ["tags", "fd.types", "k8s.ns.name"] {
            for (matcher, expected) in [
                ("= \"\"", true),
                ("!= x", true),
                ("=~ .*", true),
                ("!= \"\"", false),
                ("< 1", false),
            ] {
                let text = format!("{key} {matcher}");
                assert_eq!(matches(&text, &unlabeled), expected, "{text}");
            }
        }
    }

    #[test]
    fn matches_properties_is_none_for_other_keys() {
        let evaluate = |text: &str| {
            Matcher::parse(text)
                .unwrap()
                .matches_properties("Shell", "web-1", Priority::Error)
        };
        assert_eq!(evaluate("rule = Shell"), Some(true));
        assert_eq!(evaluate("hostname !~ web-.*"), Some(false));
        assert_eq!(evaluate("priority <= warning"), Some(true));
        assert_eq!(evaluate("proc.name = sh"), None);
    }

    #[test]
    fn broad_matchers_are_not_selective() {
        let is_selective = |text: &str| Matcher::parse(text).unwrap().is_selective();

        // Each of these excludes many alerts. `priority >= warning` selects warnings and anything
        // less severe.
        for text in [
            "rule = Shell",
            "rule =~ Read.*",
            "priority >= warning",
            "priority = debug",
            "user.uid < 1000",
        ] {
            assert!(is_selective(text), "{text}");
        }

        // These accept almost every important alert: any value, all but one value, a missing field,
        // all severe priorities, or an entire source.
        for text in [
            "rule =~ .*",
            "rule =~ .+",
            "hostname != web-1",
            "rule !~ x",
            "fd.name = \"\"",
            "priority <= debug",
            "priority <= warning",
            "source = syscall",
            "source =~ sys.*",
        ] {
            assert!(!is_selective(text), "{text}");
        }
    }

    #[test]
    fn parse_errors_include_cause() {
        for (text, reason) in [
            ("priority", "expected a key"),
            ("= x", "expected a key"),
            ("a b = x", "expected a key"),
            ("rule = \"open", "expected a key"),
            ("priority <= loud", "unknown priority 'loud'"),
            ("user.uid < many", "invalid number 'many'"),
            ("rule =~ (", "invalid regular expression"),
            ("rule =~ a)|(b", "invalid regular expression"),
        ] {
            assert!(
                Matcher::parse(text)
                    .unwrap_err()
                    .to_string()
                    .contains(reason),
                "{text}"
            );
        }
    }
}
