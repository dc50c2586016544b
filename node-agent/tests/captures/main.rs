//! Captures evaluated by Tiercel and by Falco 0.44.1: alerts of the official rules, field values
//! and filter matches.
//!
//! The directory in `TIERCEL_COMPAT_DIR` holds the captures and the results of Falco. Without it,
//! the tests are skipped.

#![expect(clippy::unwrap_used, reason = "invalid test data fails the test")]
#![expect(
    clippy::print_stdout,
    reason = "the scores are the result of these tests"
)]

mod alerts;
mod allocations;
#[path = "../../../detection/benches/counting.rs"]
mod counting;
mod damage;
mod fields;
mod filters;
mod kernel_filter;
mod needed;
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
static ALLOCATOR: counting::Counting = counting::Counting;

/// Number of captures that `make compat-data` provides. The minimum scores apply only to this set.
const DEFAULT_CAPTURES: usize = 22;

/// Number of differences in a report, most frequent first.
const LISTED_MAX: usize = 20;

/// Returns the directory with captures. Reports the skipped test if there is none.
fn folder() -> Option<PathBuf> {
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../.compat-data");
    let folder = std::env::var_os("TIERCEL_COMPAT_DIR")
        .map_or_else(default, PathBuf::from)
        .join("scap");
    if folder.is_dir() {
        return Some(folder);
    }
    tiercel_skip::skip(format!(
        "no captures in {}; set TIERCEL_COMPAT_DIR",
        folder.display()
    ));
    None
}

/// Returns the path of optional test data. Reports the skipped test if it does not exist.
fn part(folder: &Path, name: &str) -> Option<PathBuf> {
    let path = folder.join(name);
    if path.exists() {
        return Some(path);
    }
    tiercel_skip::skip(format!("{} does not exist", path.display()));
    None
}

/// Returns the files with this suffix, by their name without the suffix.
fn files(folder: &Path, ending: &str) -> BTreeMap<String, PathBuf> {
    let entries =
        std::fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let paths = entries.map(|entry| entry.unwrap().path());
    let named = |path: PathBuf| {
        Some((
            path.file_name()?.to_str()?.strip_suffix(ending)?.to_owned(),
            path,
        ))
    };
    paths.filter_map(named).collect()
}

/// Returns all `.scap` files below `folder` by name. A name is the relative path without the
/// extension and with `_` instead of `/`, as in the file names of Falco's results.
fn captures(folder: &Path) -> BTreeMap<String, PathBuf> {
    let mut found = BTreeMap::new();
    let mut pending = vec![folder.to_owned()];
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
                    .strip_prefix(folder)
                    .unwrap()
                    .to_str()
                    .unwrap()
                    .replace('/', "_");
                found.insert(name, path);
            }
        }
    }
    found
}

/// Creates an engine with the settings of the Falco results: all matching rules, times in ISO 8601.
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

/// Calls `evaluate` for each event of a capture. After a read error, which is reported, the
/// remaining events count as missing.
fn each_event(capture: &Path, evaluate: impl FnMut(&Event)) {
    if let Err(error) = try_each_event(capture, evaluate) {
        println!("DAMAGED: {}: {error}", capture.display());
    }
}

fn try_each_event(capture: &Path, mut evaluate: impl FnMut(&Event)) -> Result<(), ScapError> {
    let (mut reader, metadata) = Reader::open(capture)?;
    let mut state = CaptureState::new(&metadata);
    while let Some(captured) = reader.next_event()? {
        if let Some(event) = state.handle(&captured) {
            evaluate(&event);
        }
    }
    Ok(())
}

/// Number of equal results, and the differences by frequency.
#[derive(Debug, Default)]
struct Score {
    agreed: u64,
    total: u64,
    /// Equal and total results by capture.
    captures: BTreeMap<String, (u64, u64)>,
    /// The count and the first example of each kind of difference.
    kinds: BTreeMap<String, (u64, String)>,
}

impl Score {
    /// Counts a result. Differences are grouped by `kind`; the report contains the first example of
    /// each group.
    fn count(
        &mut self,
        capture: &str,
        same: bool,
        kind: impl FnOnce() -> String,
        example: impl FnOnce() -> String,
    ) {
        if !self.captures.contains_key(capture) {
            self.captures.insert(capture.to_owned(), (0, 0));
        }
        let of_capture = self.captures.get_mut(capture).unwrap();
        of_capture.1 += 1;
        self.total += 1;
        if same {
            of_capture.0 += 1;
            self.agreed += 1;
            return;
        }
        self.kinds
            .entry(kind())
            .or_insert_with(|| (0, format!("{capture}: {}", example())))
            .0 += 1;
    }

    /// Prints the score and the most frequent differences. Fails if the share of equal results is
    /// below `floor_ppm` (parts per million); that limit applies only to the default set of
    /// captures.
    #[track_caller]
    fn report(&self, what: &str, floor_ppm: u64) {
        println!("{what}: agreed {} of {}", self.agreed, self.total);
        for (capture, (agreed, total)) in self
            .captures
            .iter()
            .filter(|(_, (agreed, total))| agreed < total)
        {
            println!("  {capture}: agreed {agreed} of {total}");
        }

        let mut differences: Vec<_> = self.kinds.iter().collect();
        differences.sort_by_key(|(_, (count, _))| std::cmp::Reverse(*count));
        let listed = if std::env::var_os("TIERCEL_COMPAT_ALL").is_some() {
            usize::MAX
        } else {
            LISTED_MAX
        };
        for (kind, (count, example)) in differences.iter().take(listed) {
            println!("  {count:>7} {kind}: {example}");
        }
        if differences.len() > listed {
            println!(
                "  and {} more; TIERCEL_COMPAT_ALL=1 lists all",
                differences.len() - listed
            );
        }

        assert!(self.total > 0, "{what}: nothing was compared");
        let agreed_ppm = self.agreed * 1_000_000 / self.total;
        let is_default_set =
            folder().is_some_and(|folder| captures(&folder).len() == DEFAULT_CAPTURES);
        assert!(
            !is_default_set || agreed_ppm >= floor_ppm,
            "{what}: {agreed_ppm} ppm agree, expected at least {floor_ppm}"
        );
    }
}
