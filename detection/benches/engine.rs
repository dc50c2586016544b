//! Measures single-core event throughput for rule sets of different sizes.
//!
//! Run with `cargo bench -p tiercel-detection --bench engine`. To measure only some rule sets,
//! append their name, as in `-- stable`. Falco's official rules are read from `TIERCEL_COMPAT_DIR`
//! (or `.compat-data`). If they are missing, only generated rules are measured.

#![expect(clippy::print_stdout, reason = "the benchmark prints its results")]

mod counting;
mod workload;

use std::time::{Duration, Instant};

use tiercel_detection::{Engine, Event, LoadOptions, RuleFile, RuleSet};

#[global_allocator]
static ALLOCATOR: counting::CountingAllocator = counting::CountingAllocator;

/// Duration of one measurement.
const MEASUREMENT_TIME: Duration = Duration::from_millis(700);

/// Rounds per measurement. Only the fastest is reported, to reduce noise from other processes.
const ROUNDS: u32 = 7;

/// Prints the per-event cost for each rule set and event stream.
fn main() {
    let streams: [(&str, Vec<Event>); 4] = [
        ("opens", workload::opens()),
        ("execs", workload::execs()),
        ("connects", workload::connects()),
        ("mix", workload::mix()),
    ];
    println!(
        "{:<10} {:>9} {:>10} {:>10} {:>12} {:>14} {:>7}",
        "rules", "load ms", "events", "ns/event", "events/s", "allocs/event", "alerts"
    );

    // Flags are skipped, because `cargo bench` adds `--bench` to the arguments.
    let name_filter = std::env::args()
        .skip(1)
        .find(|argument| !argument.starts_with('-'));
    let sets = rule_sets()
        .into_iter()
        .filter(|(name, _)| name_filter.as_ref().is_none_or(|filter| name == filter));

    for (name, files) in sets {
        let started = Instant::now();
        let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
        assert!(report.is_ok(), "{report}");
        let enabled = report.rules_enabled;
        let mut engine = Engine::new(rules, workload::context());
        let load_ms = started.elapsed().as_millis();
        for (stream, events) in &streams {
            let Measurement {
                ns,
                allocations,
                alerts,
            } = measure(&mut engine, events);
            let rate = 1e9 / ns;
            println!(
                "{:<10} {load_ms:>9} {stream:>10} {ns:>10.1} {rate:>12.0} {allocations:>14.3} {alerts:>7}",
                format!("{name} {enabled}")
            );
        }
    }
}

fn rule_sets() -> Vec<(&'static str, Vec<RuleFile>)> {
    let with_generated = |count: usize| {
        let mut files = workload::official_rules(workload::ALL).unwrap_or_default();
        files.push(workload::generated_rules(count));
        files
    };
    let mut sets = Vec::new();
    match (
        workload::official_rules(workload::STABLE),
        workload::official_rules(workload::ALL),
    ) {
        (Some(stable), Some(all)) => {
            sets.push(("stable", stable));
            sets.push(("all", all));
        }
        _ => tiercel_skip::skip("official rules not found in TIERCEL_COMPAT_DIR"),
    }
    sets.push(("site", with_generated(907)));
    sets.push(("site", with_generated(9907)));
    sets
}

struct Measurement {
    ns: f64,
    allocations: f64,
    alerts: usize,
}

/// Measures the engine's time and allocations per event.
fn measure(engine: &mut Engine, events: &[Event]) -> Measurement {
    let mut alerts = Vec::new();
    let pass = |engine: &mut Engine, alerts: &mut Vec<_>| {
        alerts.clear();
        events
            .iter()
            .for_each(|event| engine.evaluate(event, alerts));
    };

    // The first pass warms up the engine, and the second one counts the allocations.
    pass(engine, &mut alerts);
    let before = counting::allocations();
    pass(engine, &mut alerts);
    let allocations = (counting::allocations() - before) as f64 / events.len() as f64;

    // Keep the fastest round, using CPU time if available.
    let mut best = f64::INFINITY;
    for _ in 0..ROUNDS {
        let started = Instant::now();
        let started_cpu = cpu_time();
        let mut passes = 0_u32;
        while started.elapsed() < MEASUREMENT_TIME / ROUNDS {
            // Batch the passes to amortize the cost of reading the clock.
            (0..20).for_each(|_| pass(engine, &mut alerts));
            passes += 20;
        }
        let elapsed = match (started_cpu, cpu_time()) {
            (Some(before), Some(after)) => after - before,
            _ => started.elapsed(),
        };
        best = best.min(elapsed.as_nanos() as f64 / f64::from(passes) / events.len() as f64);
    }
    Measurement {
        ns: best,
        allocations,
        alerts: alerts.len(),
    }
}

/// Returns the CPU time consumed by this thread.
fn cpu_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ')
        .next()?
        .parse()
        .ok()
        .map(Duration::from_nanos)
}
