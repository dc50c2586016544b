//! Measures how many events per second one core evaluates, by number of rules.
//!
//! `cargo bench -p tiercel-detection --bench engine`. The official rules are read from
//! `TIERCEL_COMPAT_DIR` (or `.compat-data`); without them only generated
//! rules are measured. `-- all` measures one set.

#![expect(clippy::print_stdout, reason = "the table is the result")]

mod counting;
mod workload;

use std::time::{Duration, Instant};

use tiercel_detection::{Engine, Event, LoadOptions, RuleFile, RuleSet};

#[global_allocator]
static ALLOCATOR: counting::Counting = counting::Counting;

/// Duration of one measurement.
const MEASUREMENT_TIME: Duration = Duration::from_millis(700);

/// Number of parts of a measurement. The best part counts, to reduce the influence of other
/// programs.
const ROUNDS: u32 = 7;

/// Prints the cost of an event for each rule set and each stream of events. An argument selects one
/// rule set.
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
    let wanted = std::env::args()
        .skip(1)
        .find(|argument| !argument.starts_with('-'));
    let sets = rule_sets()
        .into_iter()
        .filter(|(name, _)| wanted.as_ref().is_none_or(|wanted| name == wanted));

    for (name, files) in sets {
        let started = Instant::now();
        let (rules, report) = RuleSet::load(&files, &LoadOptions::default());
        assert!(report.is_ok(), "{report}");
        let enabled = report.rules_enabled;
        let mut engine = Engine::new(rules, workload::context());
        let load = started.elapsed().as_millis();
        for (stream, events) in &streams {
            let Measurement {
                ns,
                allocations,
                alerts,
            } = measure(&mut engine, events);
            let rate = 1e9 / ns;
            println!(
                "{:<10} {load:>9} {stream:>10} {ns:>10.1} {rate:>12.0} {allocations:>14.3} {alerts:>7}",
                format!("{name} {enabled}")
            );
        }
    }
}

fn rule_sets() -> Vec<(&'static str, Vec<RuleFile>)> {
    let with = |count: usize| {
        let mut files = workload::official(workload::ALL).unwrap_or_default();
        files.push(workload::generated(count));
        files
    };
    let mut sets = Vec::new();
    match (
        workload::official(workload::STABLE),
        workload::official(workload::ALL),
    ) {
        (Some(stable), Some(all)) => {
            sets.push(("stable", stable));
            sets.push(("all", all));
        }
        _ => tiercel_skip::skip("official rules: TIERCEL_COMPAT_DIR does not contain them"),
    }
    sets.push(("site", with(907)));
    sets.push(("site", with(9907)));
    sets
}

struct Measurement {
    ns: f64,
    allocations: f64,
    alerts: usize,
}

/// Measures the time and the allocations that the engine needs for one event of the stream.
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

    // The fastest round counts. Its time is CPU time if that can be read.
    let mut best = f64::INFINITY;
    for _ in 0..ROUNDS {
        let started = Instant::now();
        let started_cpu = cpu_time();
        let mut passes = 0_u32;
        while started.elapsed() < MEASUREMENT_TIME / ROUNDS {
            // Passes run in batches, so that reading the clock adds little.
            (0..20).for_each(|_| pass(engine, &mut alerts));
            passes += 20;
        }
        let took = match (started_cpu, cpu_time()) {
            (Some(before), Some(after)) => after - before,
            _ => started.elapsed(),
        };
        best = best.min(took.as_nanos() as f64 / f64::from(passes) / events.len() as f64);
    }
    Measurement {
        ns: best,
        allocations,
        alerts: alerts.len(),
    }
}

/// Returns the CPU time of this thread, which does not include the time of other programs.
fn cpu_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ')
        .next()?
        .parse()
        .ok()
        .map(Duration::from_nanos)
}
