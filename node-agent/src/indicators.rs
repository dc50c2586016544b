//! Reads the lists of indicators from their files, and again whenever a file changes.
//!
//! A feed is downloaded by a job, which can fail halfway or get an error page. So a list keeps its
//! previous entries if its file cannot be read or has nothing but invalid lines.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tiercel_agent_enrich::OnDemandState;
use tiercel_agent_host::health::report_problem;
use tiercel_agent_host::metrics::gauge_with;
use tiercel_detection::indicators::{IndicatorList, IndicatorListBuilder, Indicators};
use tracing::{info, warn};

use crate::config::DEFAULT_INDICATORS;

/// How often the files are checked for changes.
const INTERVAL: Duration = Duration::from_secs(2);

/// The limit for one list, at which it needs 40 MB.
const ENTRIES_MAX: usize = 5_000_000;

/// The rest of a longer line is ignored. No indicator is nearly as long.
const LINE_BYTES_MAX: u64 = 4_096;

/// The files of the lists, and what was read from each.
#[derive(Debug)]
pub struct IndicatorFiles {
    /// The configured files and directories.
    paths: Vec<PathBuf>,
    files: BTreeMap<PathBuf, ListFile>,
    /// Why paths cannot be listed.
    path_problems: Vec<String>,
}

#[derive(Debug, Default)]
struct ListFile {
    /// Identifies the content that was read last.
    version: Option<Version>,
    list: Option<Arc<IndicatorList>>,
    problem: Option<String>,
}

/// The inode number, the size, and the change time in seconds and nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version(u64, u64, i64, i64);

impl From<&Metadata> for Version {
    fn from(file: &Metadata) -> Self {
        Self(file.ino(), file.len(), file.ctime(), file.ctime_nsec())
    }
}

impl IndicatorFiles {
    /// Reads the lists in these files and directories.
    pub fn read(paths: Vec<PathBuf>) -> Self {
        let mut files = Self {
            paths,
            files: BTreeMap::new(),
            path_problems: Vec::new(),
        };
        files.refresh();
        files
    }

    /// Returns the lists, in the order of their paths.
    pub fn lists(&self) -> Indicators {
        Indicators(
            self.files
                .values()
                .filter_map(|file| file.list.clone())
                .collect(),
        )
    }

    /// Returns what is wrong with the files, one sentence for each.
    pub fn problems(&self) -> impl Iterator<Item = &str> {
        let of_files = self.files.values().filter_map(|file| file.problem.as_ref());
        self.path_problems
            .iter()
            .chain(of_files)
            .map(String::as_str)
    }

    /// Gives the lists to the rules, and starts a thread that keeps them up to date for as long as
    /// `state` exists.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn watch(mut self, state: &Arc<OnDemandState>) -> io::Result<()> {
        self.publish(state);
        let state = Arc::downgrade(state);
        let thread = std::thread::Builder::new().name("indicators".to_owned());
        thread.spawn(move || self.run(&state)).map(drop)
    }

    fn run(&mut self, state: &Weak<OnDemandState>) {
        loop {
            std::thread::sleep(INTERVAL);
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
        tiercel_agent_host::memory::release_free();

        let problems = Vec::from_iter(self.problems());
        for problem in &problems {
            warn!("{problem}");
        }
        report_problem("indicators", problems.first().map(ToString::to_string));
    }

    /// Reads the files that are new or have changed. Returns whether anything has changed.
    fn refresh(&mut self) -> bool {
        let mut previous = std::mem::take(&mut self.files);
        let previous_problems = std::mem::take(&mut self.path_problems);
        let mut has_changed = false;

        for path in &self.paths {
            let found = match files_at(path) {
                Ok(found) => found,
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

            for (path, version) in found {
                let known = previous.remove(&path);
                let file = self
                    .files
                    .entry(path.clone())
                    .or_insert(known.unwrap_or_default());
                if file.version.replace(version) != Some(version) {
                    file.read(&path);
                    has_changed = true;
                }
            }
        }

        for path in previous.keys() {
            info!(file = %path.display(), "removed a list of indicators");
            show_size(path, 0);
        }
        has_changed || !previous.is_empty() || self.path_problems != previous_problems
    }
}

impl ListFile {
    fn read(&mut self, path: &Path) {
        // A failed download can leave an empty file, which must not switch a list off unnoticed.
        let had_entries = self
            .list
            .as_ref()
            .is_some_and(|list| list.entry_count() > 0);
        let result = read_list(path).and_then(|(list, problem)| {
            let is_emptied = had_entries && list.entry_count() == 0;
            ensure!(
                !is_emptied,
                "{} has no entries; delete the file to end its list",
                path.display()
            );
            Ok((list, problem))
        });

        match result {
            Ok((list, problem)) => {
                info!(file = %path.display(), entries = list.entry_count(), "loaded a list of indicators");
                show_size(path, list.entry_count());
                self.list = Some(Arc::new(list));
                self.problem = problem;
            }
            Err(error) => {
                // An error of the disk can pass without a change of the file, so it is read again.
                if error.downcast_ref::<io::Error>().is_some() {
                    self.version = None;
                }

                let consequence = if self.list.is_some() {
                    "the list keeps its previous entries"
                } else {
                    "the list is empty"
                };
                self.problem = Some(format!("{error:#}; {consequence}"));
            }
        }
    }
}

fn show_size(path: &Path, entries: usize) {
    let label = [("file", path.display().to_string())];
    gauge_with(
        "tiercel_agent_indicators",
        "Entries in each list of indicators.",
        &label,
    )
    .set(entries as f64);
}

/// Returns the file at a path, or the files in the directory there. Hidden files are left out,
/// because a download or an editor may be writing them.
fn files_at(path: &Path) -> io::Result<Vec<(PathBuf, Version)>> {
    let metadata = match fs::metadata(path) {
        Err(error)
            if error.kind() == io::ErrorKind::NotFound && path == Path::new(DEFAULT_INDICATORS) =>
        {
            return Ok(Vec::new());
        }
        result => result?,
    };
    if metadata.is_file() {
        return Ok(vec![(path.to_owned(), Version::from(&metadata))]);
    }

    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        // The files of a ConfigMap are links, which `fs::metadata` follows.
        if !entry.file_name().as_encoded_bytes().starts_with(b".")
            && let Ok(metadata) = fs::metadata(entry.path())
            && metadata.is_file()
        {
            files.push((entry.path(), Version::from(&metadata)));
        }
    }
    Ok(files)
}

/// Reads one list, whose name is that of the file without its extension. Also returns a message
/// about invalid lines, which are skipped.
fn read_list(path: &Path) -> anyhow::Result<(IndicatorList, Option<String>)> {
    let failed = || format!("failed to read {}", path.display());
    let mut reader = BufReader::new(File::open(path).with_context(failed)?);
    let mut builder = IndicatorListBuilder::default();
    let mut first_error = None;
    let mut invalid_lines = 0_u64;

    let mut line = Vec::new();
    for number in 1_u64.. {
        if !read_line(&mut reader, &mut line).with_context(failed)? {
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
    let problem = first_error
        .map(|error| format!("{error}; invalid lines that were skipped: {invalid_lines}"));
    Ok((builder.finish(name.as_ref().into()), problem))
}

/// Replaces `line` by the beginning of the next line. Returns false at the end of the file.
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
    fn lists_follow_their_files() {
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
    fn invalid_lines_are_skipped_and_the_first_is_named() {
        let feed = tempfile::NamedTempFile::new().unwrap();
        let long_line = "x".repeat(10_000);
        fs::write(&feed, format!("evil.test\n{long_line}\n\u{0}\n192.0.2.1\n")).unwrap();

        let files = IndicatorFiles::read(vec![feed.path().to_owned()]);
        assert_eq!(sizes(&files)[0].1, 2);
        let expected = format!(
            "{}:2: expected an address, a network, a domain or a SHA-256; invalid lines that were skipped: 2",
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
                    .any(|it| it.ends_with("keeps its previous entries"))
            );
        }

        fs::remove_file(&feed).unwrap();
        assert!(files.refresh());
        assert_eq!(sizes(&files), [("feed".to_owned(), 1)]);
        assert!(
            files
                .problems()
                .any(|it| it.starts_with("failed to read the indicators"))
        );
    }
}
