//! Rule bundle validation and diffing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use include_dir::{Dir, include_dir};
use jiff::tz::TimeZone;
use similar::TextDiff;
use tiercel_detection::rule::BUILTIN_DIRECTORY;
use tiercel_detection::{Engine, LoadOptions, OutputContext, RuleFile, RuleSet};
use tiercel_proto::v1::Bundle;
use tiercel_rest::RuleBundleAdded;

/// The rules built into this release's agent.
static BUILTIN_RULES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../detection/rules");

/// Timeout for diffing two files. If it expires, the diff is still correct but may not be minimal.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// A bundle whose rules load and whose rule examples pass.
pub(super) struct ValidatedBundle {
    /// Rule and example counts, plus any warnings.
    pub(super) results: RuleBundleAdded,
    /// The names of all rules, including disabled ones.
    pub(super) rule_names: BTreeSet<String>,
}

/// Loads the rules and runs their examples, as the agents will. Returns all errors if that fails.
pub(super) fn validate(bundle: &Bundle) -> Result<ValidatedBundle, Vec<String>> {
    let mut names = BTreeSet::new();
    if let Some(file) = bundle.files.iter().find(|file| !names.insert(&file.name)) {
        return Err(vec![format!("duplicate file name {}", file.name)]);
    }

    // Load the built-in rules first so that the bundle can extend them.
    let mut files = if bundle.builtin {
        builtin_files()
    } else {
        Vec::new()
    };
    files.extend(bundle.files.iter().map(|file| RuleFile {
        name: file.name.clone(),
        text: file.text.clone(),
    }));

    let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
    if !report.is_ok() {
        return Err(report.errors().map(ToString::to_string).collect());
    }
    if report.rules_enabled == 0 {
        return Err(vec!["no rules are enabled".to_owned()]);
    }

    let rule_names = rules
        .rules()
        .iter()
        .map(|rule| rule.name.to_string())
        .collect();
    let context = OutputContext::new("".into(), TimeZone::UTC);
    let (examples, failures) = Engine::new(rules, context).check_examples();
    if !failures.is_empty() {
        return Err(failures.iter().map(ToString::to_string).collect());
    }

    let warnings = report.warnings().map(ToString::to_string).collect();
    let results = RuleBundleAdded {
        rules: report.rules_enabled,
        examples,
        warnings,
        ..RuleBundleAdded::default()
    };
    Ok(ValidatedBundle {
        results,
        rule_names,
    })
}

fn builtin_files() -> Vec<RuleFile> {
    let files = BUILTIN_RULES.files().filter(|file| {
        file.path()
            .extension()
            .is_some_and(|extension| extension == "yaml")
    });
    let files: BTreeMap<_, _> = files
        .filter_map(|file| Some((file.path(), file.contents_utf8()?)))
        .collect();
    files
        .into_iter()
        .map(|(path, text)| RuleFile {
            name: format!("{BUILTIN_DIRECTORY}{}", path.display()),
            text: text.to_owned(),
        })
        .collect()
}

/// Returns a unified diff of the files' contents and load order.
pub(super) fn diff(before: &Bundle, after: &Bundle) -> String {
    let names: BTreeSet<_> = before
        .files
        .iter()
        .chain(&after.files)
        .map(|file| &file.name)
        .collect();

    let mut diff = diff_text("(files)", &load_order(before), &load_order(after));
    for name in names {
        diff += &diff_text(name, file_text(before, name), file_text(after, name));
    }
    diff
}

fn diff_text(name: &str, before: &str, after: &str) -> String {
    let lines = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_lines(before, after);
    lines
        .unified_diff()
        .missing_newline_hint(false)
        .header(name, name)
        .to_string()
}

fn file_text<'a>(bundle: &'a Bundle, name: &str) -> &'a str {
    bundle
        .files
        .iter()
        .find(|file| file.name == name)
        .map_or("", |file| &file.text)
}

/// Returns the file names in load order, one per line.
fn load_order(bundle: &Bundle) -> String {
    let builtin = bundle.builtin.then_some("(built-in rules)");
    builtin
        .into_iter()
        .chain(bundle.files.iter().map(|file| &*file.name))
        .flat_map(|name| [name, "\n"])
        .collect()
}
