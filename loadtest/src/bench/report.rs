//! The benchmark results table.

use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant};

use super::arguments::Benchmark;
use super::disk::sync_times;

/// Prints results as they are measured, along with the disk's fsync latency before and after the
/// run.
#[derive(Debug)]
pub(super) struct Report<'a> {
    directory: &'a Path,
    started_at: Instant,
    failures: Cell<usize>,
}

/// The target for a measurement.
#[derive(Debug, Clone, Copy)]
pub(super) enum Target {
    AtMost(f64),
    /// Like `AtMost`, but a higher value fails the command.
    Limit(f64),
    /// A correctness requirement, such as zero lost alerts. Any other value fails the command.
    Exactly(f64),
    None,
}

impl<'a> Report<'a> {
    pub(super) fn begin(directory: &'a Path) -> anyhow::Result<Self> {
        let cores = std::thread::available_parallelism()?;
        print_line(&format!(
            "{cores} CPUs, {} build, all processes on this machine",
            build_profile()
        ));
        print_line(&format!(
            "{:<66} {:>12} {:<9} {:>10}",
            "benchmark", "result", "", "target"
        ));
        let report = Self {
            directory,
            started_at: Instant::now(),
            failures: Cell::new(0),
        };
        report.measure_fsync("before")?;
        Ok(report)
    }

    /// Prints one table row.
    pub(super) fn print_result(&self, label: &str, value: f64, unit: &str, target: Target) {
        let (target_text, is_met) = match target {
            Target::AtMost(limit) | Target::Limit(limit) => {
                (format!("<= {}", format_number(limit)), value <= limit)
            }
            Target::Exactly(expected) => (format_number(expected), value == expected),
            Target::None => (String::new(), true),
        };

        if !is_met && matches!(target, Target::Exactly(_) | Target::Limit(_)) {
            self.failures.set(self.failures.get() + 1);
        }

        let mark = if is_met { "" } else { "  missed" };
        print_line(
            format!(
                "{label:<66} {:>12} {unit:<9} {target_text:>10}{mark}",
                format_number(value)
            )
            .trim_end(),
        );
    }

    /// Prints an indented note between table rows.
    pub(super) fn print_note(&self, text: &str) {
        print_line(&format!("  {text}"));
    }

    /// Reports a skipped benchmark.
    pub(super) fn skip(&self, name: &str, reason: &str) {
        tiercel_skip::skip(format!("{name}: {reason}"));
    }

    /// Prints and counts a benchmark's error instead of returning it, so that the remaining
    /// benchmarks still run.
    pub(super) fn record_outcome(&self, benchmark: Benchmark, outcome: anyhow::Result<()>) {
        if let Err(error) = outcome {
            self.failures.set(self.failures.get() + 1);
            print_line(&format!("FAILED {benchmark:?}: {error:#}"));
        }
    }

    pub(super) fn end(self) -> anyhow::Result<()> {
        self.measure_fsync("after")?;
        print_line(&format!(
            "took {:.0}s",
            self.started_at.elapsed().as_secs_f64()
        ));
        anyhow::ensure!(self.failures.get() == 0, "{} failures", self.failures.get());
        Ok(())
    }

    fn measure_fsync(&self, when: &str) -> anyhow::Result<()> {
        let mut times = sync_times(self.directory)?;
        for (name, fraction) in [("p50", 0.5), ("p99", 0.99)] {
            let label = format!("fsync of 4 KiB {when} the benchmarks, {name}");
            self.print_result(
                &label,
                milliseconds(quantile(&mut times, fraction)),
                "ms",
                Target::None,
            );
        }
        Ok(())
    }
}

/// Sorts `times` and returns the quantile at `fraction` (0 to 1), without interpolation.
pub(super) fn quantile(times: &mut [Duration], fraction: f64) -> Duration {
    times.sort_unstable();
    let last = times.len().saturating_sub(1);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the result is within the slice bounds"
    )]
    let index = (last as f64 * fraction).round() as usize;
    times.get(index).copied().unwrap_or_default()
}

pub(super) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Formats a number with up to two decimal places, using fewer for larger values.
fn format_number(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Infers the build profile from the name of the binary's directory under `target`.
fn build_profile() -> String {
    let executable = std::env::current_exe().unwrap_or_default();
    executable
        .parent()
        .and_then(Path::file_name)
        .unwrap_or_default()
        .display()
        .to_string()
}

#[expect(clippy::print_stdout, reason = "command output")]
fn print_line(line: &str) {
    println!("{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_does_not_interpolate() {
        let mut times: Vec<Duration> = (1..=101).rev().map(Duration::from_millis).collect();
        assert_eq!(milliseconds(quantile(&mut times, 0.5)), 51.0);
        assert_eq!(milliseconds(quantile(&mut times, 0.99)), 100.0);
        assert_eq!(quantile(&mut [], 0.5), Duration::ZERO);
    }
}
