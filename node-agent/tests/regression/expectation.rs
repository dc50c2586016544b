//! Builds each case's expectations from its structured data and the source code of its Go
//! assertions, and checks them against the output of a run.

use std::collections::HashMap;

use regex::Regex;
use serde_json::Value;

use super::case::{Case, Detection, parse_go_string};
use super::run::RunOutput;

pub(super) enum Expectation {
    ExitCode(i32),
    Alerts(Detection),
    /// At least one error (or warning) with these properties.
    Diagnostic(HashMap<String, String>),
    /// An exact number of errors or warnings.
    DiagnosticCount {
        kind: &'static str,
        count: usize,
    },
    Text {
        on_stderr: bool,
        pattern: Regex,
        should_match: bool,
    },
    /// The first file passed to `-V` is valid.
    FirstFileIsValid,
}

/// Returns a case's expectations. Most come from the structured data extracted from Falco's Go test
/// (exit code, detections and validation). The rest are parsed from the Go assertions in
/// `case.expect`.
pub(super) fn for_case(case: &Case) -> Vec<Expectation> {
    let mut expected: Vec<_> = case
        .exit_code
        .map(Expectation::ExitCode)
        .into_iter()
        .collect();

    // If the Go test wrote a rule name as a raw string, the name is missing from the extracted
    // detection. Skip these detections, because `parse_assertion` recovers them from the Go source.
    // Keep those with a minimum count such as `>=1`, which `parse_assertion` can't parse.
    let has_raw_rule_name = case.expect.iter().any(|text| text.contains(".OfRule(`"));
    let detections = case.detections.iter().filter(|detection| {
        let is_minimum = detection.count.starts_with('>');
        let is_unnamed = detection.rule.is_none() && detection.priority.is_none();
        let is_parsed_from_go = has_raw_rule_name && is_unnamed && !is_minimum;
        !is_parsed_from_go
    });
    expected.extend(detections.cloned().map(Expectation::Alerts));

    // An entry with only a `kind` key doesn't constrain the diagnostic.
    expected.extend(
        case.validation
            .iter()
            .filter(|properties| properties.len() > 1)
            .cloned()
            .map(Expectation::Diagnostic),
    );
    expected.extend(case.expect.iter().filter_map(|text| parse_assertion(text)));
    expected
}

/// Parses a Go assertion such as `Contains(res.Stderr(), "text")`. Returns `None` if the structured
/// data already covers the assertion, or if it can't be parsed.
fn parse_assertion(text: &str) -> Option<Expectation> {
    let (function, rest) = text.split_once('(')?;
    match function {
        "Regexp" | "NotRegexp" | "Contains" => {
            // `Contains` takes the stream first; the other two take it last.
            let (argument, stream) = match function {
                "Contains" => {
                    let (stream, argument) = rest.strip_suffix(')')?.split_once(", ")?;
                    (argument, stream)
                }
                _ => {
                    let (argument, stream) = rest.strip_suffix(')')?.rsplit_once(", ")?;
                    (argument, stream)
                }
            };
            let needle = concat_string_literals(argument);
            let pattern = if function == "Contains" {
                regex::escape(&needle)
            } else {
                needle
            };
            let pattern = Regex::new(&pattern)
                .ok()
                .filter(|pattern| !pattern.as_str().is_empty())?;
            Some(Expectation::Text {
                on_stderr: stream.contains("Stderr"),
                pattern,
                should_match: function != "NotRegexp",
            })
        }
        "True" if text.contains("At(0).Successful") => Some(Expectation::FirstFileIsValid),
        // The alert count for a rule whose name is a raw string.
        "Equal" if text.contains(".OfRule(`") => {
            let (count, actual) = rest.split_once(", ")?;
            let detection = Detection {
                rule: Some(concat_string_literals(actual)),
                priority: None,
                count: count.to_owned(),
            };
            Some(Expectation::Alerts(detection))
        }
        // The error or warning count.
        "Equal" => {
            let (count, actual) = rest.split_once(", ")?;
            let kind = diagnostic_kind(actual).filter(|_| actual.ends_with(".Count())"))?;
            Some(Expectation::DiagnosticCount {
                kind,
                count: count.parse().ok()?,
            })
        }
        // A warning about a named rule, macro or list. The structured data covers assertions on
        // `AllErrors` and `AllWarnings`.
        "NotNil" if rest.contains("OfItemName") && !rest.contains("All") => {
            Some(Expectation::Diagnostic(warning_properties(rest)))
        }
        _ => None,
    }
}

fn diagnostic_kind(text: &str) -> Option<&'static str> {
    let kinds = [("AllErrors", "errors"), ("AllWarnings", "warnings")];
    kinds
        .into_iter()
        .find(|(name, _)| text.contains(name))
        .map(|(_, kind)| kind)
}

/// Concatenates the string literals in a Go expression.
fn concat_string_literals(expression: &str) -> String {
    let literals = Regex::new(r#"`[^`]*`|"(?:[^"\\]|\\.)*""#).unwrap();
    literals
        .find_iter(expression)
        .filter_map(|found| parse_go_string(found.as_str()))
        .collect()
}

/// Parses Go calls such as `OfItemName("x").OfMessage("y")` into the properties of a warning.
fn warning_properties(text: &str) -> HashMap<String, String> {
    let calls = Regex::new(r#"(Of[A-Za-z]+)\(("(?:[^"\\]|\\.)*")\)"#).unwrap();
    let calls = calls
        .captures_iter(text)
        .filter_map(|call| Some((call[1].to_owned(), parse_go_string(&call[2])?)));
    calls
        .chain([("kind".to_owned(), "AllWarnings".to_owned())])
        .collect()
}

impl Expectation {
    /// Describes the mismatch if `output` doesn't meet this expectation.
    pub(super) fn mismatch(&self, output: &RunOutput) -> Option<String> {
        match self {
            Self::ExitCode(expected) => (output.exit_code != Some(*expected)).then(|| {
                let code = output.exit_code;
                format!(
                    "expected exit code {expected}, got {code:?}: {}",
                    output.stderr.lines().last().unwrap_or_default()
                )
            }),
            Self::Alerts(detection) => count_mismatch(detection, output),
            Self::Diagnostic(properties) => {
                let diagnostics = output.diagnostics(diagnostic_kind(&properties["kind"]).unwrap());
                let missing = !diagnostics
                    .iter()
                    .any(|diagnostic| matches(diagnostic, properties));
                let summaries = || {
                    diagnostics
                        .iter()
                        .map(|diagnostic| {
                            format!("{} {}", diagnostic["code"], diagnostic["message"])
                        })
                        .collect::<Vec<_>>()
                };
                missing
                    .then(|| format!("expected diagnostic {properties:?}, got {:?}", summaries()))
            }
            Self::DiagnosticCount { kind, count } => {
                let actual = output.diagnostics(kind).len();
                (actual != *count).then(|| format!("expected {count} {kind}, got {actual}"))
            }
            Self::Text {
                on_stderr,
                pattern,
                should_match,
            } => {
                let (name, text) = if *on_stderr {
                    ("stderr", &output.stderr)
                } else {
                    ("stdout", &output.stdout)
                };
                let verb = if *should_match {
                    "doesn't match"
                } else {
                    "unexpectedly matches"
                };
                (pattern.is_match(text) != *should_match)
                    .then(|| format!("{name} {verb} `{pattern}`"))
            }
            Self::FirstFileIsValid => {
                let is_valid = output
                    .load_results()
                    .first()
                    .is_some_and(|result| result["successful"] == true);
                (!is_valid).then(|| "the first file is invalid".to_owned())
            }
        }
    }
}

fn count_mismatch(detection: &Detection, output: &RunOutput) -> Option<String> {
    let Detection {
        rule,
        priority,
        count,
    } = detection;
    let is_selected = |alert: &&Value| {
        let alert_priority = alert["priority"]
            .as_str()
            .unwrap_or_default()
            .to_lowercase();
        rule.as_ref().is_none_or(|rule| alert["rule"] == rule.as_str())
            // Match by substring, because the cases abbreviate INFORMATIONAL to INFO.
            && priority.as_ref().is_none_or(|priority| alert_priority.contains(&priority.to_lowercase()))
    };
    let actual = output.json_objects().iter().filter(is_selected).count();
    let count_matches = match count.strip_prefix(">=") {
        Some(min) => actual >= min.parse::<usize>().unwrap(),
        None => actual == count.parse::<usize>().unwrap(),
    };
    (!count_matches).then(|| {
        format!(
            "expected {count} alerts with rule {rule:?} and priority {priority:?}, got {actual}"
        )
    })
}

fn matches(diagnostic: &Value, expected: &HashMap<String, String>) -> bool {
    let locations = diagnostic["context"]["locations"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    expected.iter().all(|(key, value)| match key.as_str() {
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
