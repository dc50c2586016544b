//! Compares Tiercel with Falco 0.44.1 on the same captures: alerts from the official rules, field
//! values and filter matches.
//!
//! `TIERCEL_COMPAT_DIR` points to the captures and Falco's results. Without them, the tests are
//! skipped.

#![expect(clippy::unwrap_used, reason = "invalid test data fails the test")]
#![expect(
    clippy::print_stdout,
    reason = "these tests report their scores on stdout"
)]

mod alerts;
mod allocations;
mod corruption;
#[path = "../../../detection/benches/counting.rs"]
mod counting;
mod field_pruning;
mod fields;
mod filters;
mod kernel_filter;
mod replay;
mod synthetic;
mod threads;
mod writer;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use jiff::tz::TimeZone;
use tiercel_detection::{
    Engine, Event, LoadOptions, Matching, OutputContext, RuleFile, RuleSet, TimeFormat,
};
use tiercel_scap::CaptureState;
use tiercel_scap::file::{Reader, ScapError};

#[global_allocator]
static ALLOCATOR: counting::CountingAllocator = counting::CountingAllocator;

/// Number of captures that `make compat-data` provides. Minimum match rates are only enforced for
/// this default set.
const DEFAULT_CAPTURE_COUNT: usize = 22;

/// Maximum number of differences to print, most frequent first.
const DIFFERENCES_MAX: usize = 20;

/// Returns the capture directory, or skips the test if it is missing.
fn capture_dir() -> Option<PathBuf> {
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../.compat-data");
    let dir = std::env::var_os("TIERCEL_COMPAT_DIR")
        .map_or_else(default, PathBuf::from)
        .join("scap");
    if dir.is_dir() {
        return Some(dir);
    }
    tiercel_skip::skip(format!(
        "no captures in {}; set TIERCEL_COMPAT_DIR",
        dir.display()
    ));
    None
}

/// Returns the path to optional test data, or skips the test if it is missing.
fn fixture(dir: &Path, name: &str) -> Option<PathBuf> {
    let path = dir.join(name);
    if path.exists() {
        return Some(path);
    }
    tiercel_skip::skip(format!("{} does not exist", path.display()));
    None
}

/// Returns the files ending in `suffix`, keyed by name without the suffix.
fn files_with_suffix(dir: &Path, suffix: &str) -> BTreeMap<String, PathBuf> {
    let entries =
        std::fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let paths = entries.map(|entry| entry.unwrap().path());
    let with_name = |path: PathBuf| {
        Some((
            path.file_name()?.to_str()?.strip_suffix(suffix)?.to_owned(),
            path,
        ))
    };
    paths.filter_map(with_name).collect()
}

/// Returns all `.scap` files under `dir`, named as in Falco's results: the relative path without
/// its extension, with `/` replaced by `_`.
fn captures(dir: &Path) -> BTreeMap<String, PathBuf> {
    let mut paths_by_name = BTreeMap::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(directory) = pending.pop() {
        for path in std::fs::read_dir(&directory)
            .unwrap()
            .map(|entry| entry.unwrap().path())
        {
            if path.is_dir() {
                pending.push(path);
            } else if path
                .extension()
                .is_some_and(|extension| extension == "scap")
            {
                let name = path.with_extension("");
                let name = name
                    .strip_prefix(dir)
                    .unwrap()
                    .to_str()
                    .unwrap()
                    .replace('/', "_");
                paths_by_name.insert(name, path);
            }
        }
    }
    paths_by_name
}

/// Creates an engine with the settings that produced Falco's results: every matching rule raises an
/// alert, and timestamps use ISO 8601.
fn engine(rules: &[RuleFile]) -> Engine {
    let options = LoadOptions {
        matching: Matching::All,
        append_output: false,
        ..LoadOptions::default()
    };
    let (rules, report) = RuleSet::load(rules, &options);
    assert!(report.is_ok(), "{report}");
    let context = OutputContext {
        time_format: TimeFormat::Iso8601,
        ..OutputContext::new("golden".into(), TimeZone::UTC)
    };
    Engine::new(rules, context)
}

/// Calls `evaluate` for each event in a capture. On a read error, prints the error and skips the
/// rest of the capture.
fn for_each_event(capture: &Path, evaluate: impl FnMut(&Event)) {
    if let Err(error) = try_for_each_event(capture, evaluate) {
        println!("CORRUPT: {}: {error}", capture.display());
    }
}

fn try_for_each_event(capture: &Path, mut evaluate: impl FnMut(&Event)) -> Result<(), ScapError> {
    let (mut reader, metadata) = Reader::open(capture)?;
    let mut state = CaptureState::new(&metadata);
    while let Some(captured) = reader.next_event()? {
        if let Some(event) = state.handle(&captured) {
            evaluate(&event);
        }
    }
    Ok(())
}

/// Tallies how many results match Falco's, and how the rest differ.
#[derive(Debug, Default)]
struct Score {
    matched: u64,
    total: u64,
    /// Matching and total results per capture.
    captures: BTreeMap<String, (u64, u64)>,
    /// The count and the first example of each kind of difference.
    differences: BTreeMap<String, (u64, String)>,
}

impl Score {
    /// Counts a result. Differences are grouped by `kind`; the report contains the first example of
    /// each group.
    fn count(
        &mut self,
        capture: &str,
        is_match: bool,
        kind: impl FnOnce() -> String,
        example: impl FnOnce() -> String,
    ) {
        if !self.captures.contains_key(capture) {
            self.captures.insert(capture.to_owned(), (0, 0));
        }
        let counts = self.captures.get_mut(capture).unwrap();
        counts.1 += 1;
        self.total += 1;
        if is_match {
            counts.0 += 1;
            self.matched += 1;
            return;
        }
        self.differences
            .entry(kind())
            .or_insert_with(|| (0, format!("{capture}: {}", example())))
            .0 += 1;
    }

    /// Prints the score and the most frequent differences. With the default capture set, fails if
    /// the match rate is below the given minimum, in parts per million.
    #[track_caller]
    fn report(&self, label: &str, floor_ppm: u64) {
        println!("{label}: matched {} of {}", self.matched, self.total);
        for (capture, (matched, total)) in self
            .captures
            .iter()
            .filter(|(_, (matched, total))| matched < total)
        {
            println!("  {capture}: matched {matched} of {total}");
        }

        let mut differences: Vec<_> = self.differences.iter().collect();
        differences.sort_by_key(|(_, (count, _))| std::cmp::Reverse(*count));
        let limit = if std::env::var_os("TIERCEL_COMPAT_ALL").is_some() {
            usize::MAX
        } else {
            DIFFERENCES_MAX
        };
        for (kind, (count, example)) in differences.iter().take(limit) {
            println!("  {count:>7} {kind}: {example}");
        }
        if differences.len() > limit {
            println!(
                "  and {} more; TIERCEL_COMPAT_ALL=1 lists all",
                differences.len() - limit
            );
        }

        assert!(self.total > 0, "{label}: nothing was compared");
        let matched_ppm = self.matched * 1_000_000 / self.total;
        let is_default_set =
            capture_dir().is_some_and(|dir| captures(&dir).len() == DEFAULT_CAPTURE_COUNT);
        assert!(
            !is_default_set || matched_ppm >= floor_ppm,
            "{label}: match rate is {matched_ppm} ppm, expected at least {floor_ppm}"
        );
    }
}
