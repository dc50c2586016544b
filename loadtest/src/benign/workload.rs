//! A benign workload: a script in `loadtest/benign-workloads`, run in its own directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use tiercel_tests::harness::{free_address, run_bounded};

/// Shell functions that every script can use.
const PRELUDE: &str = include_str!("prelude.sh");

/// Time limit of a workload; the slowest waits a minute for cron.
const WORKLOAD_LIMIT: Duration = Duration::from_secs(240);

/// A shell script that does something harmless, such as building a container image.
#[derive(Debug, Clone)]
pub struct Workload {
    /// File name without extension.
    pub name: String,
    script: PathBuf,
}

/// Result of a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The script has succeeded.
    Done,
    /// A requirement is missing.
    Skipped(String),
    /// Failed, with the last lines of its output.
    Failed(String),
}

impl Workload {
    /// Returns all scripts of a directory, sorted by name.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or has no scripts.
    pub fn all(directory: &Path) -> anyhow::Result<Vec<Self>> {
        let entries = fs::read_dir(directory)
            .with_context(|| format!("failed to read the workloads in {}", directory.display()))?;
        let mut workloads = Vec::new();
        for entry in entries {
            let script = entry.context("failed to read the workloads")?.path();
            if extension(&script) == Some("sh")
                && let Some(name) = script.file_stem().and_then(|name| name.to_str())
            {
                workloads.push(Self {
                    name: name.to_owned(),
                    script: script.clone(),
                });
            }
        }

        anyhow::ensure!(
            !workloads.is_empty(),
            "no workload (*.sh) in {}",
            directory.display()
        );
        workloads.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(workloads)
    }

    /// Runs the workload in a new subdirectory of `directory`, which is removed afterwards. Its
    /// home directory `directory/shared` is kept for the next workloads.
    ///
    /// # Errors
    /// Fails if the workload cannot be started or exceeds its time limit.
    pub fn run(&self, directory: &Path) -> anyhow::Result<Outcome> {
        let shared = directory.join("shared");
        fs::create_dir_all(&shared).context("failed to create the shared directory")?;
        let work_directory = tempfile::Builder::new()
            .prefix("workload-")
            .tempdir_in(directory)
            .context("failed to create a directory")?;

        // Bash defines the functions of `PRELUDE`, and then sources the script, which it gets as
        // `$0`. `$T` is the work directory.
        let mut command = Command::new("bash");
        command
            .args(["-c", &format!("{PRELUDE}\n. \"$0\" > \"$T/output\" 2>&1")])
            .arg(&self.script);

        // The workload gets another `HOME`, but must still find the Rust tools of the real one.
        keep_rust_tools(&mut command);
        command
            .env("T", work_directory.path())
            .env("SHARED", &shared)
            .env("HOME", &shared);
        command.env("PORT", free_address()?.port().to_string());
        let output = run_bounded(&mut command, WORKLOAD_LIMIT)
            .with_context(|| format!("failed to run {}", self.name))?;

        // A script that cannot run here writes the reason to the file `skipped`.
        if let Ok(why) = fs::read_to_string(work_directory.path().join("skipped")) {
            return Ok(Outcome::Skipped(why.trim().to_owned()));
        }
        if output.status.success() {
            return Ok(Outcome::Done);
        }
        let output_text = fs::read(work_directory.path().join("output")).unwrap_or_default();
        let output_text = String::from_utf8_lossy(&output_text).into_owned()
            + &String::from_utf8_lossy(&output.stderr);
        Ok(Outcome::Failed(last_lines(&output_text)))
    }
}

/// Tells Cargo and rustup where they are installed. By default they look below `HOME`, which is
/// another directory for a workload.
fn keep_rust_tools(command: &mut Command) {
    let home = std::env::var_os("HOME")
        .map(PathBuf::from)
        .unwrap_or_default();
    for (variable, directory) in [("CARGO_HOME", ".cargo"), ("RUSTUP_HOME", ".rustup")] {
        if std::env::var_os(variable).is_none() {
            command.env(variable, home.join(directory));
        }
    }
}

fn extension(path: &Path) -> Option<&str> {
    path.extension().and_then(|extension| extension.to_str())
}

fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(5)..].join(" / ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(script: &str, expected: &Outcome) {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("x.sh"), script).unwrap();
        let workloads = Workload::all(directory.path()).unwrap();
        assert_eq!(&workloads[0].run(directory.path()).unwrap(), expected);
        let left: Vec<_> = fs::read_dir(directory.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        assert_eq!(
            left.len(),
            2,
            "a workload leaves only the shared directory: {left:?}"
        );
    }

    #[test]
    fn workload_reports_its_result() {
        check("touch x; until_true 'test -e x'", &Outcome::Done);
        check(
            "need no-such-program; false",
            &Outcome::Skipped("no-such-program is not installed".to_owned()),
        );
        check("echo why; false; true", &Outcome::Failed("why".to_owned()));
    }
}
