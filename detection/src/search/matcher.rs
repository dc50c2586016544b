//! Matchers over alerts, for routes, silences and rate limits: `priority <= warning`,
//! `rule =~ "Read.*"`.

use std::collections::BTreeMap;

use tiercel_alert::{Alert, Priority};

use super::{SearchCondition, SearchError, label_of};
use crate::condition::ast::{Expression, Operator};
use crate::condition::{CompileError, LabelTest};
use crate::field::Value;

/// A value that no alert has. A matcher that accepts it matches almost every alert.
const UNUSED_TEXT: &str = "\u{fffd}";

/// A matcher could not be parsed.
#[derive(Debug, thiserror::Error)]
pub enum MatcherError {
    /// The text is not `key operator value`.
    #[error(
        "failed to parse matcher '{0}': expected a key, one of = != =~ !~ <= >= < > and a value"
    )]
    Shape(String),
    /// The priority does not exist.
    #[error(
        "failed to parse matcher: unknown priority '{0}', expected one of emergency alert critical error warning notice informational debug"
    )]
    Priority(String),
    /// The value is not a number or a regular expression, but the operator needs one.
    #[error("failed to parse matcher: {0}")]
    Value(String),
}

impl From<CompileError> for MatcherError {
    fn from(error: CompileError) -> Self {
        Self::Value(error.message)
    }
}

/// A condition on one property of an alert.
///
/// Keys are `rule`, `priority`, `source`, `hostname`, `tags` and the name of any output field.
/// Regular expressions are anchored at both ends, and `.` also matches line breaks: programs choose
/// their command lines, and must not escape from a matcher with them. Priorities are ordered as in
/// syslog: `priority <= warning` matches warning and everything more severe. `tags` matches if any
/// tag matches; its negations match if no tag does. A missing field counts as empty text, so
/// `k8s.ns.name != kube-system` matches a process outside Kubernetes. An empty text is neither
/// above nor below any number.
#[derive(Clone)]
pub struct Matcher {
    text: String,
    key: String,
    operator: &'static str,
    value: String,
    test: LabelTest,
    /// The result for each priority, by its number. It is computed in advance because routes test
    /// the priority of every alert.
    priorities: [bool; Priority::ALL.len()],
}

impl Matcher {
    /// Parses `key operator value`. The value may be quoted and then contain `\n`, `\"` and `\\`,
    /// as in Alertmanager.
    pub fn parse(text: &str) -> Result<Self, MatcherError> {
        let (key, operator, value) =
            split(text).ok_or_else(|| MatcherError::Shape(text.to_owned()))?;

        // `!=` and `!~` are compiled like `=` and `=~`, and the result of the test is negated
        // later.
        let compared = match operator {
            "=" | "!=" => Operator::Equal,
            "=~" | "!~" => Operator::Regex,
            "<=" => Operator::LessEqual,
            ">=" => Operator::GreaterEqual,
            "<" => Operator::Less,
            _ => Operator::Greater,
        };
        let test = if key == "priority" {
            priority_test(compared, &value)?
        } else {
            LabelTest::new(&key, compared, &value)?
        };

        // Routes test the priority of every alert, so the result is precomputed for each priority
        // number. The table is meaningful only if the key is `priority`.
        let is_negated = operator.starts_with('!');
        let priorities = std::array::from_fn(|number| {
            test.holds_for(Some(Value::Unsigned(number as u64))) != is_negated
        });
        Ok(Self {
            text: text.trim().to_owned(),
            key,
            operator,
            value,
            test,
            priorities,
        })
    }

    /// Builds a matcher from its parts; the value may contain any characters.
    pub fn of_parts(key: &str, operator: &str, value: &str) -> Result<Self, MatcherError> {
        let value = value
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('\n', "\\n");
        Self::parse(&format!("{key} {operator} \"{value}\""))
    }

    /// Returns key, operator and value without quotes.
    pub fn parts(&self) -> (&str, &'static str, &str) {
        (&self.key, self.operator, &self.value)
    }

    /// Returns whether an alert with these properties matches; `None` if the matcher tests another
    /// property.
    pub fn matches_head(&self, rule: &str, hostname: &str, priority: Priority) -> Option<bool> {
        let found = match self.key.as_str() {
            "rule" => self.accepts(rule),
            "hostname" => self.accepts(hostname),
            "priority" => self.accepts_priority(priority),
            _ => return None,
        };
        Some(found)
    }

    /// Returns whether the matcher selects only a part of the alerts. A matcher is not selective if
    /// it matches almost every alert that matters: a negation, a test of the source, or a matcher
    /// that accepts every value or every severe priority.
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
        !["", UNUSED_TEXT].into_iter().any(|text| self.accepts(text))
    }

    /// Returns whether an alert matches whose property has this value.
    pub fn accepts(&self, text: &str) -> bool {
        if self.key == "priority"
            && let Some(priority) = Priority::from_name(text)
        {
            return self.accepts_priority(priority);
        }
        self.holds_for(Some(Value::text(text)))
    }

    /// Returns whether the labels of a node match. A missing label is empty.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.accepts(labels.get(&self.key).map_or("", String::as_str))
    }

    pub fn matches(&self, alert: &Alert) -> bool {
        // Priority and tags are handled separately, to avoid allocating a text or a list per alert.
        match self.key.as_str() {
            "priority" => self.accepts_priority(alert.priority),
            "tags" if !alert.tags.is_empty() => {
                let any_tag_holds = alert
                    .tags
                    .iter()
                    .any(|tag| self.test.holds_for(Some(Value::text(tag))));
                any_tag_holds != self.is_negated()
            }
            key => self.holds_for(label_of(alert, key)),
        }
    }

    /// Returns the same test for searches.
    pub fn condition(&self) -> Result<SearchCondition, SearchError> {
        let mut test = self.test.expression();
        if self.is_negated() {
            test = Expression::Not(Box::new(test));
        }
        SearchCondition::of(&self.text, test)
    }

    fn accepts_priority(&self, priority: Priority) -> bool {
        self.priorities[usize::from(priority.number())]
    }

    fn holds_for(&self, value: Option<Value<'_>>) -> bool {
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
    let at = text.find(['=', '!', '<', '>'])?;
    let operator = OPERATORS
        .into_iter()
        .find(|operator| text[at..].starts_with(operator))?;
    let key = text[..at].trim();
    let value = unquote(text[at + operator.len()..].trim())?;
    (!key.is_empty() && !key.contains(char::is_whitespace))
        .then(|| (key.to_owned(), operator, value))
}

/// Removes the quotes and escapes of a quoted value. Returns `None` if the quote is not closed.
fn unquote(value: &str) -> Option<String> {
    let Some(quote) = value
        .chars()
        .next()
        .filter(|first| matches!(first, '"' | '\''))
    else {
        return Some(value.to_owned());
    };
    let mut rest = value[1..].strip_suffix(quote)?;

    let mut text = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        text.push_str(before);
        let escaped = match after.chars().next() {
            Some('n') => '\n',
            Some(next) if next == quote || next == '\\' => next,
            // The backslash belongs to a regular expression.
            Some(_) | None => {
                text.push('\\');
                rest = after;
                continue;
            }
        };
        text.push(escaped);
        rest = &after[1..];
    }
    Some(text + rest)
}

/// Returns the test for a matcher of `priority`. `value` is the name of a priority or a pattern for
/// names, and its case is ignored. The test compares numbers, because alerts store their priority
/// as a number.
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

    /// Returns whether the matcher `text` selects the alert, and checks that a route and a search
    /// give the same answer.
    #[track_caller]
    fn matches(text: &str, alert: &Alert) -> bool {
        let matcher = Matcher::parse(text).unwrap();
        assert_eq!(
            matcher.condition().unwrap().holds(alert),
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
        // The alert is a warning of the rule "Read sensitive file untrusted" on web-1, with the
        // tags `T1555` and `host`. Its only fields with a value are `proc.name` (cat) and
        // `user.uid` (0). These matchers select it. A more severe priority is a smaller one, `=~`
        // and `!~` match a regular expression against the whole value, and a missing field counts
        // as the empty text.
        let holds = |text: &str| matches(text, &alert());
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
            // A matcher reads these two names as output fields, which the alert does not have.
            "output = ''",
            "status = ''",
            // A key that cannot be the name of a field also has the empty value.
            "a]b[ = ''",
        ] {
            assert!(holds(text), "{text}");
        }

        // These matchers do not select the alert. A regular expression must match the whole value.
        for text in [
            "priority < warning",
            "rule =~ Read",
            "tags != host",
            "fd.name > 3",
            "proc.name != cat",
            "source =~ sys",
        ] {
            assert!(!holds(text), "{text}");
        }
    }

    #[test]
    fn matcher_of_parts_equals_the_parsed_text() {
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
            let matcher = Matcher::of_parts("proc.name", "!=", value).unwrap();
            assert_eq!(matcher.parts(), ("proc.name", "!=", value));
            assert_eq!(
                Matcher::parse(&matcher.to_string()).unwrap().parts(),
                matcher.parts()
            );
        }
    }

    #[test]
    fn text_chosen_by_a_program_does_not_escape_from_a_pattern() {
        // `holds` returns whether a matcher selects an alert that has this command line.
        let holds = |text: &str, value: &str| {
            let fields = vec![("proc.cmdline".into(), FieldValue::Text(value.into()))];
            matches(text, &Alert { fields, ..alert() })
        };

        // An attacker can put line breaks and other odd characters into a command line. `.` must
        // match them, and a pattern must still cover the whole value and not only one line.
        for between in ["\n", "\r\n", "\r", "\u{2028}", "\0", "\u{fffd}", "\u{85}"] {
            for value in [
                format!("sh -c {between}cat /etc/shadow"),
                format!("{between}cat /etc/shadow{between}"),
            ] {
                assert!(
                    holds(r#"proc.cmdline =~ ".*/etc/shadow.*""#, &value),
                    "{value:?}"
                );
                assert!(
                    !holds(r#"proc.cmdline !~ ".*shadow.*""#, &value),
                    "{value:?}"
                );
                assert!(
                    !holds(r#"proc.cmdline =~ "cat /etc/shadow""#, &value),
                    "{value:?}"
                );
            }
        }

        // In a quoted value, `\n` is a line break, and an escaped dot matches only a dot.
        assert!(
            holds(r#"proc.cmdline = "a\nb""#, "a\nb") && holds(r#"proc.cmdline =~ "a\\.b""#, "a.b")
        );
        assert!(!holds(r#"proc.cmdline =~ "a\.b""#, "a\nb"));
    }

    #[test]
    fn empty_text_matches_alerts_without_the_label() {
        let without = Alert {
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
                assert_eq!(matches(&text, &without), expected, "{text}");
            }
        }
    }

    #[test]
    fn matches_head_is_none_for_other_properties() {
        let head = |text: &str| {
            Matcher::parse(text)
                .unwrap()
                .matches_head("Shell", "web-1", Priority::Error)
        };
        assert_eq!(head("rule = Shell"), Some(true));
        assert_eq!(head("hostname !~ web-.*"), Some(false));
        assert_eq!(head("priority <= warning"), Some(true));
        assert_eq!(head("proc.name = sh"), None);
    }

    #[test]
    fn matcher_that_matches_almost_every_alert_is_not_selective() {
        let selective = |text: &str| Matcher::parse(text).unwrap().is_selective();

        // Each of these matchers leaves out many alerts. `priority >= warning` selects warnings and
        // the less severe alerts.
        for text in [
            "rule = Shell",
            "rule =~ Read.*",
            "priority >= warning",
            "priority = debug",
            "user.uid < 1000",
        ] {
            assert!(selective(text), "{text}");
        }

        // These matchers accept almost every alert that matters: any value, all but one value, a
        // missing field, all severe priorities, or a whole source.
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
            assert!(!selective(text), "{text}");
        }
    }

    #[test]
    fn error_names_the_cause() {
        for (text, reason) in [
            ("priority", "expected a key"),
            ("= x", "expected a key"),
            ("a b = x", "expected a key"),
            ("rule = \"open", "expected a key"),
            ("priority <= loud", "unknown priority 'loud'"),
            ("user.uid < many", "'many' is not a number"),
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
