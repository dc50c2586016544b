//! The expectations of a case: the structured data, and the additional assertions in Go.

use std::collections::HashMap;

use regex::Regex;
use serde_json::Value;

use super::case::{Case, Detection, literal};
use super::run::Done;

pub(super) enum Expectation {
    ExitCode(i32),
    Alerts(Detection),
    /// At least one error (or warning) with these properties.
    Diagnostic(HashMap<String, String>),
    /// A number of errors or warnings.
    DiagnosticCount {
        kind: &'static str,
        count: usize,
    },
    Text {
        on_stderr: bool,
        pattern: Regex,
        present: bool,
    },
    /// The first file of `-V` is valid.
    FirstFileIsValid,
}

/// Returns what a run of the case must show. A case is one of Falco's Go tests. It has structured
/// data (exit code, detections and validation) that was extracted from the test, and in `expect`
/// the source text of the test's assertions, which fills the gaps of that data.
pub(super) fn of(case: &Case) -> Vec<Expectation> {
    let mut expected: Vec<_> = case
        .exit_code
        .map(Expectation::ExitCode)
        .into_iter()
        .collect();

    // If Go has the name of a rule in backticks (a raw string), the detection lacks that name. Skip
    // such a detection, because `assertion` below reads it from the source text with the name. But
    // keep it if its count is a minimum such as `>0`, which `assertion` cannot parse.
    let has_raw_rule_name = case.expect.iter().any(|text| text.contains(".OfRule(`"));
    let detections = case.detections.iter().filter(|detection| {
        let is_minimum = detection.count.starts_with('>');
        let lacks_name = detection.rule.is_none() && detection.priority.is_none();
        let is_parsed_from_go = has_raw_rule_name && lacks_name && !is_minimum;
        !is_parsed_from_go
    });
    expected.extend(detections.cloned().map(Expectation::Alerts));

    // An entry that has only the key `kind` says nothing about the diagnostic.
    expected.extend(
        case.validation
            .iter()
            .filter(|properties| properties.len() > 1)
            .cloned()
            .map(Expectation::Diagnostic),
    );
    expected.extend(case.expect.iter().filter_map(|text| assertion(text)));
    expected
}

/// Parses the text of an assertion in Go, such as `Contains(res.Stderr(), "text")`. Returns `None`
/// for other forms, which the structured data of the case already covers.
fn assertion(text: &str) -> Option<Expectation> {
    let (verb, rest) = text.split_once('(')?;
    match verb {
        "Regexp" | "NotRegexp" | "Contains" => {
            // `Contains` has the stream as its first argument, and the other two have it last.
            let (argument, stream) = match verb {
                "Contains" => {
                    let (stream, argument) = rest.strip_suffix(')')?.split_once(", ")?;
                    (argument, stream)
                }
                _ => {
                    let (argument, stream) = rest.strip_suffix(')')?.rsplit_once(", ")?;
                    (argument, stream)
                }
            };
            let written = string_literals(argument);
            let pattern = if verb == "Contains" {
                regex::escape(&written)
            } else {
                written
            };
            let pattern = Regex::new(&pattern)
                .ok()
                .filter(|pattern| !pattern.as_str().is_empty())?;
            Some(Expectation::Text {
                on_stderr: stream.contains("Stderr"),
                pattern,
                present: verb != "NotRegexp",
            })
        }
        "True" if text.contains("At(0).Successful") => Some(Expectation::FirstFileIsValid),
        // This is the number of alerts of a rule whose name is a raw string.
        "Equal" if text.contains(".OfRule(`") => {
            let (count, actual) = rest.split_once(", ")?;
            let detection = Detection {
                rule: Some(string_literals(actual)),
                priority: None,
                count: count.to_owned(),
            };
            Some(Expectation::Alerts(detection))
        }
        // This is the number of errors or warnings.
        "Equal" => {
            let (count, actual) = rest.split_once(", ")?;
            let kind = kind(actual).filter(|_| actual.ends_with(".Count())"))?;
            Some(Expectation::DiagnosticCount {
                kind,
                count: count.parse().ok()?,
            })
        }
        // This requires a warning about a named rule, macro or list. The structured data covers the
        // assertions that start from `AllErrors` or `AllWarnings`.
        "NotNil" if rest.contains("OfItemName") && !rest.contains("All") => {
            Some(Expectation::Diagnostic(warning_properties(rest)))
        }
        _ => None,
    }
}

fn kind(text: &str) -> Option<&'static str> {
    let kinds = [("AllErrors", "errors"), ("AllWarnings", "warnings")];
    kinds
        .into_iter()
        .find(|(name, _)| text.contains(name))
        .map(|(_, kind)| kind)
}

/// Returns the text of concatenated Go literals.
fn string_literals(expression: &str) -> String {
    let literals = Regex::new(r#"`[^`]*`|"(?:[^"\\]|\\.)*""#).unwrap();
    literals
        .find_iter(expression)
        .filter_map(|found| literal(found.as_str()))
        .collect()
}

/// Parses Go calls such as `OfItemName("x").OfMessage("y")` into the properties of a warning.
fn warning_properties(text: &str) -> HashMap<String, String> {
    let calls = Regex::new(r#"(Of[A-Za-z]+)\(("(?:[^"\\]|\\.)*")\)"#).unwrap();
    let calls = calls
        .captures_iter(text)
        .filter_map(|call| Some((call[1].to_owned(), literal(&call[2])?)));
    calls
        .chain([("kind".to_owned(), "AllWarnings".to_owned())])
        .collect()
}

impl Expectation {
    /// Returns the difference if the finished run `done` does not meet the expectation. A
    /// diagnostic is an error or a warning from the validation of rule files.
    pub(super) fn violation(&self, done: &Done) -> Option<String> {
        match self {
            Self::ExitCode(expected) => (done.exit_code != Some(*expected)).then(|| {
                let code = done.exit_code;
                format!(
                    "exit code {code:?} instead of {expected}: {}",
                    done.stderr.lines().last().unwrap_or_default()
                )
            }),
            Self::Alerts(detection) => wrong_count(detection, done),
            Self::Diagnostic(wanted) => {
                let found = done.diagnostics(kind(&wanted["kind"]).unwrap());
                let missing = !found.iter().any(|diagnostic| matches(diagnostic, wanted));
                let shown = || {
                    found
                        .iter()
                        .map(|it| format!("{} {}", it["code"], it["message"]))
                        .collect::<Vec<_>>()
                };
                missing.then(|| format!("no diagnostic {wanted:?}; there are {:?}", shown()))
            }
            Self::DiagnosticCount { kind, count } => {
                let found = done.diagnostics(kind).len();
                (found != *count).then(|| format!("{found} {kind} instead of {count}"))
            }
            Self::Text {
                on_stderr,
                pattern,
                present,
            } => {
                let (name, text) = if *on_stderr {
                    ("stderr", &done.stderr)
                } else {
                    ("stdout", &done.stdout)
                };
                let verb = if *present { "lacks" } else { "has" };
                (pattern.is_match(text) != *present).then(|| format!("{name} {verb} `{pattern}`"))
            }
            Self::FirstFileIsValid => {
                let is_valid = done
                    .load_results()
                    .first()
                    .is_some_and(|result| result["successful"] == true);
                (!is_valid).then(|| "the first file is invalid".to_owned())
            }
        }
    }
}

fn wrong_count(detection: &Detection, done: &Done) -> Option<String> {
    let Detection {
        rule,
        priority,
        count,
    } = detection;
    let chosen = |alert: &&Value| {
        let priority_of = alert["priority"]
            .as_str()
            .unwrap_or_default()
            .to_lowercase();
        rule.as_ref().is_none_or(|rule| alert["rule"] == rule.as_str())
            // INFO stands for INFORMATIONAL.
            && priority.as_ref().is_none_or(|priority| priority_of.contains(&priority.to_lowercase()))
    };
    let found = done.alerts().iter().filter(chosen).count();
    let fits = match count.strip_prefix(">=") {
        Some(least) => found >= least.parse::<usize>().unwrap(),
        None => found == count.parse::<usize>().unwrap(),
    };
    (!fits).then(|| {
        format!("{found} alerts of rule {rule:?}, priority {priority:?} instead of {count}")
    })
}

fn matches(diagnostic: &Value, wanted: &HashMap<String, String>) -> bool {
    let locations = diagnostic["context"]["locations"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    wanted.iter().all(|(key, value)| match key.as_str() {
        "OfCode" => diagnostic["code"] == value.as_str(),
        "OfMessage" => diagnostic["message"]
            .as_str()
            .is_some_and(|message| message.contains(value.as_str())),
        "OfItemType" => locations
            .iter()
            .any(|location| location["item_type"] == value.as_str()),
        "OfItemName" => locations
            .iter()
            .any(|location| location["item_name"] == value.as_str()),
        _ => true,
    })
}
