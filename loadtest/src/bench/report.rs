//! Table of results.

use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant};

use super::arguments::Part;
use super::disk::sync_times;

/// Prints each result as soon as it is measured, and the fsync times of the disk at the start and
/// at the end.
#[derive(Debug)]
pub(super) struct Report<'a> {
    directory: &'a Path,
    started_at: Instant,
    failed: Cell<usize>,
}

/// Target of a value.
#[derive(Debug, Clone, Copy)]
pub(super) enum Goal {
    AtMost(f64),
    /// A count that only a bug changes, such as lost alerts. Any other value fails the command.
    Exactly(f64),
    /// No target.
    None,
}

impl<'a> Report<'a> {
    pub(super) fn begin(directory: &'a Path) -> anyhow::Result<Self> {
        let cores = std::thread::available_parallelism()?;
        say(&format!(
            "{cores} CPUs, {} build, all processes on this machine",
            profile()
        ));
        say(&format!(
            "{:<66} {:>12} {:<9} {:>10}",
            "benchmark", "result", "", "target"
        ));
        let report = Self {
            directory,
            started_at: Instant::now(),
            failed: Cell::new(0),
        };
        report.disk("before")?;
        Ok(report)
    }

    /// Prints one line of the table.
    pub(super) fn result(&self, what: &str, value: f64, unit: &str, goal: Goal) {
        let (wanted, is_met) = match goal {
            Goal::AtMost(most) => (format!("<= {}", number(most)), value <= most),
            Goal::Exactly(wanted) => (number(wanted), value == wanted),
            Goal::None => (String::new(), true),
        };

        if !is_met && matches!(goal, Goal::Exactly(_)) {
            self.failed.set(self.failed.get() + 1);
        }

        let mark = if is_met { "" } else { "  missed" };
        say(format!(
            "{what:<66} {:>12} {unit:<9} {wanted:>10}{mark}",
            number(value)
        )
        .trim_end());
    }

    /// Prints an explanation.
    pub(super) fn note(&self, text: &str) {
        say(&format!("  {text}"));
    }

    /// Reports a skipped benchmark.
    pub(super) fn skip(&self, what: &str, why: &str) {
        tiercel_skip::skip(format!("{what}: {why}"));
    }

    /// Prints and counts the error of a benchmark instead of returning it, so that the other
    /// benchmarks can still run.
    pub(super) fn outcome(&self, part: Part, outcome: anyhow::Result<()>) {
        if let Err(error) = outcome {
            self.failed.set(self.failed.get() + 1);
            say(&format!("FAILED {part:?}: {error:#}"));
        }
    }

    pub(super) fn end(self) -> anyhow::Result<()> {
        self.disk("after")?;
        say(&format!(
            "took {:.0} s",
            self.started_at.elapsed().as_secs_f64()
        ));
        anyhow::ensure!(self.failed.get() == 0, "{} failures", self.failed.get());
        Ok(())
    }

    fn disk(&self, when: &str) -> anyhow::Result<()> {
        let mut times = sync_times(self.directory)?;
        for (name, part) in [("p50", 0.5), ("p99", 0.99)] {
            let what = format!("fsync of 4 KiB {when} the benchmarks, {name}");
            self.result(
                &what,
                milliseconds(quantile(&mut times, part)),
                "ms",
                Goal::None,
            );
        }
        Ok(())
    }
}

/// Sorts the times and returns the quantile `part`, from 0 to 1, without interpolation.
pub(super) fn quantile(times: &mut [Duration], part: f64) -> Duration {
    times.sort_unstable();
    let last = times.len().saturating_sub(1);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a part of a length"
    )]
    let place = (last as f64 * part).round() as usize;
    times.get(place).copied().unwrap_or_default()
}

pub(super) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Formats a number with three significant digits.
fn number(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Returns the build profile, which is the name of the program's folder in `target`.
fn profile() -> String {
    let program = std::env::current_exe().unwrap_or_default();
    program
        .parent()
        .and_then(Path::file_name)
        .unwrap_or_default()
        .display()
        .to_string()
}

#[expect(clippy::print_stdout, reason = "output of the command")]
fn say(line: &str) {
    println!("{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_is_one_of_the_values() {
        let mut times: Vec<Duration> = (1..=101).rev().map(Duration::from_millis).collect();
        assert_eq!(milliseconds(quantile(&mut times, 0.5)), 51.0);
        assert_eq!(milliseconds(quantile(&mut times, 0.99)), 100.0);
        assert_eq!(quantile(&mut [], 0.5), Duration::ZERO);
    }
}
