//! Benchmarks of a cluster with three members, and of Alertmanager under the same load.
//!
//! The report marks missed targets, and includes the fsync times of the disk. A missed target does
//! not fail the command; a lost or repeated alert does.

mod accept;
mod alertmanager;
mod archive;
mod archive_servers;
mod arguments;
mod cluster;
mod disk;
mod faults;
mod fleet;
mod load;
mod outage;
mod report;
mod routes;
mod storm;

use std::path::Path;
use std::time::Duration;

use tiercel_tests::harness::Scratch;

pub use arguments::{BenchArguments, Part};
use report::Report;

/// A benchmark that starts its own cluster in the given directory.
type Measure<'a> = dyn Fn(&Path, &Report<'_>) -> anyhow::Result<()> + 'a;

/// Runs benchmarks and prints the results.
///
/// # Errors
/// Fails if a benchmark could not be completed; the results of the others are printed anyway.
pub fn run(arguments: &BenchArguments) -> anyhow::Result<()> {
    let scratch = Scratch::new("bench")?;
    let report = Report::begin(scratch.path())?;
    let wants = |part| arguments.only.is_empty() || arguments.only.contains(&part);

    // These benchmarks share one cluster. Each of the `others` starts its own servers.
    cluster::measure(&scratch.join("cluster"), arguments, &wants, &report)?;

    let outage = Duration::from_secs(arguments.outage);
    let others: [(Part, &Measure<'_>); 7] = [
        (Part::Accept, &|directory, report| {
            accept::measure(directory, arguments, report)
        }),
        (Part::Outage, &outage::measure),
        (Part::Alertmanager, &|directory, report| {
            alertmanager::measure(directory, arguments.flood(), report)
        }),
        (Part::Faults, &faults::measure),
        (Part::Archive, &|directory, report| {
            archive::measure(directory, outage, arguments.rate, report)
        }),
        (Part::Storm, &|directory, report| {
            storm::measure(directory, arguments.alerts, report)
        }),
        (Part::Routes, &|directory, report| {
            routes::measure(directory, arguments.rate / 2, report)
        }),
    ];
    for (part, measure) in others.into_iter().filter(|(part, _)| wants(*part)) {
        report.outcome(part, measure(&scratch.join(&format!("{part:?}")), &report));
    }
    report.end()
}
