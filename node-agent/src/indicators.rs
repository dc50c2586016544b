//! Loads indicator lists (IP addresses, networks, domains and hashes) from files and reloads them
//! when they change.
//!
//! The files are often threat feeds that an external job downloads. That job can fail partway
//! through or save an error page, so a list keeps its previous entries if its file is unreadable or
//! has no valid lines.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tiercel_agent_enrich::OnDemandState;
use tiercel_agent_host::health::{Check, report_problem};
use tiercel_agent_host::metrics::gauge_with;
use tiercel_detection::indicators::{IndicatorList, IndicatorListBuilder, Indicators};
use tracing::{info, warn};

use crate::config::DEFAULT_INDICATORS;

/// How often the files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum entries per list. A full list uses 40 MB.
const ENTRIES_MAX: usize = 5_000_000;

/// Longer lines are truncated. No valid indicator comes close to this length.
const LINE_BYTES_MAX: u64 = 4_096;

/// The indicator files and the list loaded from each.
#[derive(Debug)]
pub struct IndicatorFiles {
    /// The configured files and directories.
    paths: Vec<PathBuf>,
    files: BTreeMap<PathBuf, ListFile>,
    /// Errors from listing the configured paths.
    path_problems: Vec<String>,
}

#[derive(Debug, Default)]
struct ListFile {
    /// The version that was last read.
    version: Option<FileVersion>,
    list: Option<Arc<IndicatorList>>,
    problem: Option<String>,
}

/// The metadata used to detect that a file changed: inode number, size and ctime (seconds and
/// nanoseconds).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FileVersion(u64, u64, i64, i64);

impl From<&Metadata> for FileVersion {
    fn from(metadata: &Metadata) -> Self {
        Self(
            metadata.ino(),
            metadata.len(),
            metadata.ctime(),
            metadata.ctime_nsec(),
        )
    }
}

impl IndicatorFiles {
    /// Reads the lists from the given files and directories.
    pub fn read(paths: Vec<PathBuf>) -> Self {
        let mut files = Self {
            paths,
            files: BTreeMap::new(),
            path_problems: Vec::new(),
        };
        files.refresh();
        files
    }

    /// Returns the lists, sorted by path.
    pub fn lists(&self) -> Indicators {
        Indicators(
            self.files
                .values()
                .filter_map(|file| file.list.clone())
                .collect(),
        )
    }

    /// Returns a message for each problem with the files.
    pub fn problems(&self) -> impl Iterator<Item = &str> {
        let file_problems = self.files.values().filter_map(|file| file.problem.as_ref());
        self.path_problems
            .iter()
            .chain(file_problems)
            .map(String::as_str)
    }

    /// Makes the lists available to rules, and starts a thread that keeps them up to date until
    /// `state` is dropped.
    ///
    /// # Errors
    /// Returns an error if the thread can't be spawned.
    pub fn watch(mut self, state: &Arc<OnDemandState>) -> io::Result<()> {
        self.publish(state);
        let state = Arc::downgrade(state);
        let thread = std::thread::Builder::new().name("indicators".to_owned());
        thread.spawn(move || self.run(&state)).map(drop)
    }

    fn run(&mut self, state: &Weak<OnDemandState>) {
        loop {
            std::thread::sleep(POLL_INTERVAL);
            let has_changed = self.refresh();
            match state.upgrade() {
                Some(state) if has_changed => self.publish(&state),
                Some(_) => {}
                None => return,
            }
        }
    }

    fn publish(&self, state: &OnDemandState) {
        state.set_indicators(self.lists());
        tiercel_agent_host::memory::trim_heap();

        let problems = Vec::from_iter(self.problems());
        for problem in &problems {
            warn!("{problem}");
        }
        report_problem(Check::Indicators, problems.first().map(ToString::to_string));
    }

    /// Reads new and modified files. Returns whether anything changed.
    fn refresh(&mut self) -> bool {
        let mut previous = std::mem::take(&mut self.files);
        let previous_problems = std::mem::take(&mut self.path_problems);
        let mut has_changed = false;

        for path in &self.paths {
            let entries = match files_at(path) {
                Ok(entries) => entries,
                Err(error) => {
                    let path_text = path.display();
                    self.path_problems.push(format!(
                        "failed to read the indicators in {path_text}: {error}"
                    ));
                    self.files
                        .extend(previous.extract_if(.., |file, _| file.starts_with(path)));
                    continue;
                }
            };

            for (path, version) in entries {
                let existing = previous.remove(&path);
                let file = self
                    .files
                    .entry(path.clone())
                    .or_insert(existing.unwrap_or_default());
                if file.version.replace(version) != Some(version) {
                    file.read(&path);
                    has_changed = true;
                }
            }
        }

        for path in previous.keys() {
            info!(file = %path.display(), "removed indicator list");
            set_size_gauge(path, 0);
        }
        has_changed || !previous.is_empty() || self.path_problems != previous_problems
    }
}

impl ListFile {
    fn read(&mut self, path: &Path) {
        // A failed download can leave an empty file, which must not silently disable the list.
        let had_entries = self
            .list
            .as_ref()
            .is_some_and(|list| list.entry_count() > 0);
        let read = tiercel_panic::contain(path.display(), || read_list(path));
        let result = read
            .unwrap_or_else(|panicked| Err(panicked.into()))
            .and_then(|(list, problem)| {
                let became_empty = had_entries && list.entry_count() == 0;
                ensure!(
                    !became_empty,
                    "{} has no entries; delete the file to remove the list",
                    path.display()
                );
                Ok((list, problem))
            });

        match result {
            Ok((list, problem)) => {
                info!(file = %path.display(), entries = list.entry_count(), "loaded indicator list");
                set_size_gauge(path, list.entry_count());
                self.list = Some(Arc::new(list));
                self.problem = problem;
            }
            Err(error) => {
                // An I/O error may be transient, so retry even if the file doesn't change.
                if error.downcast_ref::<io::Error>().is_some() {
                    self.version = None;
                }

                let consequence = if self.list.is_some() {
                    "keeping the previous entries"
                } else {
                    "the list is empty"
                };
                self.problem = Some(format!("{error:#}; {consequence}"));
            }
        }
    }
}

fn set_size_gauge(path: &Path, entries: usize) {
    let label = [("file", path.display().to_string())];
    gauge_with(
        "tiercel_agent_indicators",
        "Entries in each indicator list.",
        &label,
    )
    .set(entries as f64);
}

/// Returns `path` if it's a file, or the files in it if it's a directory. Skips hidden files, which
/// a download or an editor may still be writing.
fn files_at(path: &Path) -> io::Result<Vec<(PathBuf, FileVersion)>> {
    let metadata = match fs::metadata(path) {
        Err(error)
            if error.kind() == io::ErrorKind::NotFound && path == Path::new(DEFAULT_INDICATORS) =>
        {
            return Ok(Vec::new());
        }
        result => result?,
    };
    if metadata.is_file() {
        return Ok(vec![(path.to_owned(), FileVersion::from(&metadata))]);
    }

    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        // Files from a Kubernetes ConfigMap are symlinks, so use `fs::metadata`, which follows
        // them.
        if !entry.file_name().as_encoded_bytes().starts_with(b".")
            && let Ok(metadata) = fs::metadata(entry.path())
            && metadata.is_file()
        {
            files.push((entry.path(), FileVersion::from(&metadata)));
        }
    }
    Ok(files)
}

/// Reads one list, named after the file stem. Invalid lines are skipped and summarized in the
/// returned message.
fn read_list(path: &Path) -> anyhow::Result<(IndicatorList, Option<String>)> {
    let read_error = || format!("failed to read {}", path.display());
    let mut reader = BufReader::new(tiercel_disk::open(path).with_context(read_error)?);
    let mut builder = IndicatorListBuilder::default();
    let mut first_error = None;
    let mut invalid_lines = 0_u64;

    let mut line = Vec::new();
    for number in 1_u64.. {
        if !read_line(&mut reader, &mut line).with_context(read_error)? {
            break;
        }
        if let Err(error) = builder.add_line(&String::from_utf8_lossy(&line)) {
            invalid_lines += 1;
            first_error.get_or_insert_with(|| format!("{}:{number}: {error}", path.display()));
        }
        if builder.entry_count() > ENTRIES_MAX {
            bail!(
                "{}:{number}: expected at most {ENTRIES_MAX} entries",
                path.display()
            );
        }
    }

    if let Some(error) = &first_error
        && builder.entry_count() == 0
    {
        bail!("{error}");
    }
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    let problem =
        first_error.map(|error| format!("{error}; invalid lines skipped: {invalid_lines}"));
    Ok((builder.finish(name.as_ref().into()), problem))
}

/// Reads the next line into `line`, truncating it to [`LINE_BYTES_MAX`]. Returns false at EOF.
fn read_line(reader: &mut BufReader<File>, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    reader
        .by_ref()
        .take(LINE_BYTES_MAX)
        .read_until(b'\n', line)?;
    if !line.ends_with(b"\n") {
        reader.skip_until(b'\n')?;
    }
    Ok(!line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(files: &IndicatorFiles) -> Vec<(String, usize)> {
        let lists = files.lists().0.into_iter();
        lists
            .map(|list| (list.name().to_string(), list.entry_count()))
            .collect()
    }

    #[test]
    fn lists_track_file_changes() {
        let directory = tempfile::tempdir().unwrap();
        let feed = directory.path().join("feed.txt");
        let mut files = IndicatorFiles::read(vec![directory.path().to_owned()]);
        assert!(!files.refresh());

        fs::write(&feed, "evil.test\n192.0.2.1").unwrap();
        fs::write(directory.path().join(".download"), "evil.te").unwrap();
        assert!(files.refresh());
        assert_eq!(sizes(&files), [("feed".to_owned(), 2)]);
        assert!(!files.refresh());

        fs::remove_file(&feed).unwrap();
        assert!(files.refresh());
        assert_eq!(sizes(&files), []);
        assert_eq!(files.problems().count(), 0);
    }

    #[test]
    fn skips_invalid_lines_and_reports_the_first() {
        let feed = tempfile::NamedTempFile::new().unwrap();
        let long_line = "x".repeat(10_000);
        fs::write(&feed, format!("evil.test\n{long_line}\n\u{0}\n192.0.2.1\n")).unwrap();

        let files = IndicatorFiles::read(vec![feed.path().to_owned()]);
        assert_eq!(sizes(&files)[0].1, 2);
        let expected = format!(
            "{}:2: expected an IP address, network, domain or SHA-256 hash; invalid lines skipped: 2",
            feed.path().display()
        );
        assert_eq!(Vec::from_iter(files.problems()), [expected]);
    }

    #[test]
    fn error_page_or_missing_file_keeps_the_previous_entries() {
        let directory = tempfile::tempdir().unwrap();
        let feed = directory.path().join("feed.txt");
        fs::write(&feed, "evil.test\n").unwrap();
        let mut files = IndicatorFiles::read(vec![feed.clone()]);

        for download in ["<html>Too many requests</html>\n", ""] {
            fs::write(&feed, download).unwrap();
            assert!(files.refresh());
            assert_eq!(sizes(&files), [("feed".to_owned(), 1)]);
            assert!(
                files
                    .problems()
                    .any(|problem| problem.ends_with("keeping the previous entries"))
            );
        }

        fs::remove_file(&feed).unwrap();
        assert!(files.refresh());
        assert_eq!(sizes(&files), [("feed".to_owned(), 1)]);
        assert!(
            files
                .problems()
                .any(|problem| problem.starts_with("failed to read the indicators"))
        );
    }
}
