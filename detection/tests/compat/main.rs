//! Runs the test cases in `$TIERCEL_COMPAT_DIR/cases/*.jsonl`, which pair conditions with Falco's
//! results.
//!
//! Each line is one case, whose `kind` selects the operation to test. New files are picked up
//! automatically. The submodules contain fixtures and additional tests for behavior that the case
//! files don't cover.

#![expect(clippy::unwrap_used, reason = "invalid test data fails the test")]
#![expect(clippy::string_slice, reason = "a panic only fails the test")]
#![expect(clippy::print_stdout, reason = "the tests print their results")]

mod context;
mod describe;
mod events;
mod loader;
mod positions;
mod semantics;
#[path = "../../src/test_data.rs"]
mod test_data;

use std::path::Path;

use serde::Deserialize;
use serde_json::Value as Json;
use tiercel_detection::condition::{Condition, parse, required_kinds};
use tiercel_detection::{EventKind, KindSet};

/// Falco's nesting limit for conditions outside of rules.
const DEPTH_MAX: usize = 100;

#[derive(Debug, Deserialize)]
struct Case {
    /// The condition.
    input: String,
    /// The expected result.
    expect: Json,
    /// The operation under test. If absent, the condition is only parsed.
    kind: Option<String>,
    /// The name of the event to evaluate against.
    ctx: Option<String>,
    /// A substring of the expected error message.
    msg: Option<String>,
    /// Expected number of warnings.
    warnings: Option<usize>,
}

impl Case {
    /// Returns an error if the result differs from Falco's.
    fn run(&self) -> Result<(), String> {
        let input = context::replace_mock_fields(&self.input);
        match self.kind.as_deref() {
            None => self.check_parse(),
            Some("compile") => self.check_compile(&input),
            Some("eval") => self.check_eval(&input),
            Some("evttype_set") => self.check_event_types(&input),
            Some(other) => Err(format!("unknown case kind '{other}'")),
        }
    }

    fn check_parse(&self) -> Result<(), String> {
        let parsed = parse(&self.input, DEPTH_MAX);
        self.check_outcome(
            parsed.map(drop).map_err(|error| error.message),
            "accept",
            "reject",
        )
    }

    fn check_compile(&self, input: &str) -> Result<(), String> {
        let compiled = Condition::compile(input, DEPTH_MAX);
        if let (Ok(condition), Some(expected)) = (&compiled, self.warnings)
            && condition.warnings().len() != expected
        {
            return Err(format!(
                "expected {expected} warnings, found {:?}",
                condition.warnings()
            ));
        }
        self.check_outcome(
            compiled.map(drop).map_err(|error| error.message),
            "ok",
            "error",
        )
    }

    fn check_outcome(
        &self,
        actual: Result<(), String>,
        success: &str,
        failure: &str,
    ) -> Result<(), String> {
        let expected = self
            .expect
            .as_str()
            .ok_or_else(|| format!("`expect` must be a string, found {}", self.expect))?;
        match actual {
            Ok(()) if expected == success => Ok(()),
            Ok(()) => Err(format!("expected {expected}, found {success}")),
            Err(message) if expected != failure => {
                Err(format!("expected {expected}, found {failure}: {message}"))
            }
            Err(message) => match &self.msg {
                Some(substring) if !message.contains(substring.as_str()) => Err(format!(
                    "expected the message '{substring}', found '{message}'"
                )),
                Some(_) | None => Ok(()),
            },
        }
    }

    fn check_eval(&self, input: &str) -> Result<(), String> {
        let name = self.ctx.as_deref().ok_or("missing `ctx`")?;
        let event = context::by_name(name).ok_or_else(|| format!("unknown event {name}"))?;
        let expected = self
            .expect
            .as_bool()
            .ok_or_else(|| format!("`expect` must be a boolean, found {}", self.expect))?;
        let mut condition = Condition::compile(input, DEPTH_MAX).map_err(|error| error.message)?;
        match condition.holds(&event) == expected {
            true => Ok(()),
            false => Err(format!("expected {expected} for event {name}")),
        }
    }

    fn check_event_types(&self, input: &str) -> Result<(), String> {
        let spec = self.expect.as_str().unwrap_or_default();
        let actual = event_types(input);
        let expected = match spec.strip_prefix("= ") {
            Some(other) => event_types(&context::replace_mock_fields(other))?,
            None if spec == "error" => {
                return actual
                    .err()
                    .map(drop)
                    .ok_or_else(|| "expected an error".to_owned());
            }
            None => parse_set_name(spec).ok_or_else(|| format!("unknown event set '{spec}'"))?,
        };
        let actual = actual?;
        match actual == expected {
            true => Ok(()),
            false => Err(format!(
                "expected {spec}, found {} of {} types",
                actual.len(),
                KindSet::all().len()
            )),
        }
    }
}

fn event_types(condition: &str) -> Result<KindSet, String> {
    let parsed = parse(condition, DEPTH_MAX).map_err(|error| error.message)?;
    required_kinds(&parsed).map_err(|error| error.message)
}

/// Parses a set name such as `all_events`, `openat_close_only` or `not_openat`.
fn parse_set_name(name: &str) -> Option<KindSet> {
    match name {
        "all_events" => Some(KindSet::all()),
        "no_events" => Some(KindSet::EMPTY),
        _ => match name.strip_prefix("not_") {
            Some(types) => parse_type_list(types).map(KindSet::complement),
            None => parse_type_list(name.strip_suffix("_only")?),
        },
    }
}

/// Parses an underscore-separated list of event types, whose names may themselves contain
/// underscores.
fn parse_type_list(names: &str) -> Option<KindSet> {
    if let Some(kind) = EventKind::from_name(names) {
        return Some([kind].into_iter().collect());
    }
    names.match_indices('_').find_map(|(at, _)| {
        let first: KindSet = [EventKind::from_name(&names[..at])?].into_iter().collect();
        parse_type_list(&names[at + 1..]).map(|rest| first.union(rest))
    })
}

/// Runs a file's cases and returns the failures and the total number of cases.
fn run_file(path: &Path) -> (Vec<String>, usize) {
    let file = path.file_name().unwrap_or_default().to_string_lossy();
    let text = std::fs::read_to_string(path).unwrap();
    let lines: Vec<(usize, &str)> = text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty())
        .collect();
    let failures = lines.iter().filter_map(|(index, line)| {
        let location = format!("{file}:{}", index + 1);
        match serde_json::from_str::<Case>(line) {
            Ok(case) => case
                .run()
                .err()
                .map(|reason| format!("{location}: {:?}: {reason}", case.input)),
            Err(error) => Some(format!("{location}: invalid test case: {error}")),
        }
    });
    (failures.collect(), lines.len())
}

#[test]
#[ignore = "needs private data"]
fn compat_all_cases_match_falco() {
    let Some(cases_dir) = test_data::directory("cases") else {
        return;
    };
    let mut paths: Vec<_> = std::fs::read_dir(&cases_dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "jsonl")
    });
    paths.sort();
    let (mut failures, mut total) = (Vec::new(), 0);
    for path in &paths {
        let (file_failures, count) = run_file(path);
        println!(
            "{}: {} of {count}",
            path.display(),
            count - file_failures.len()
        );
        total += count;
        failures.extend(file_failures);
    }
    failures
        .iter()
        .for_each(|failure| println!("failed: {failure}"));
    println!("passed {} of {total}", total - failures.len());
    assert!(total > 0, "{} has no cases", cases_dir.display());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
