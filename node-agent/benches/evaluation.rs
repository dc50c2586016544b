//! Benchmarks detection on real events. Measures how evaluation time grows with the number of
//! rules, what each stage between a raw record and an alert costs, and how fast capture files are
//! replayed.
//!
//! Run `cargo bench -p tiercel-agent --bench evaluation`. Pass `additions` to measure only the cost
//! of adding correlations and Sigma rules.
//!
//! The rules are Falco's official rules from `TIERCEL_COMPAT_DIR`; the larger rule sets are padded
//! with generated rules. Events come from the capture file in `TIERCEL_BENCH_RECORDING`. If that
//! variable is unset, the benchmark records a new file when run as root and uses the demo capture
//! otherwise. It also uses the Falco and sysdig captures in `TIERCEL_COMPAT_DIR`.
//!
//! Results are the best of several rounds. Except for replays, they measure CPU time, which is
//! largely unaffected by other processes.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "benchmark output"
)]

#[path = "../../detection/benches/counting.rs"]
mod counting;
#[path = "../../detection/benches/workload.rs"]
#[expect(dead_code, reason = "only the rules are used here")]
mod workload;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use anyhow::Context as _;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::time::ClockId;
use nix::unistd::Pid;
use tiercel_agent::config::RulesConfig;
use tiercel_agent::detect::{Detector, default_threads};
use tiercel_agent::input::Input;
use tiercel_agent::recording::Recorder;
use tiercel_agent::replay::replay;
use tiercel_agent::rules::{self, LoadedRules};
use tiercel_agent_capture::{KernelOptions, Progress, Scope};
use tiercel_detection::rule::{Rule, RuleOverride, Selector};
use tiercel_detection::{Engine, Event, LoadOptions, RuleFile, RuleSet};
use tiercel_scap::CaptureState;
use tiercel_scap::file::Reader;

#[global_allocator]
static ALLOCATOR: counting::CountingAllocator = counting::CountingAllocator;

/// Minimum round duration, to average out interrupts.
const ROUND_TIME_MIN: Duration = Duration::from_millis(150);

/// Rounds per measurement. The best one is reported.
const ROUNDS: u32 = 5;

/// Rounds for comparing one and two cores. This needs extra rounds, so that at least one of them is
/// free of contention from other processes.
const SCALING_ROUNDS: u32 = 7;

/// Rounds for measuring the overhead of correlations and Sigma rules, which is only a few percent.
const ADDITIONS_ROUNDS: u32 = 21;

/// SigmaHQ rules that match on every iteration of [`WORKLOAD`]. The cost of their alerts is
/// reported separately.
const MATCHING_SIGMA_RULES: [&str; 3] = [
    "Chmod Targeting Sensitive Directories",
    "File Deletion",
    "Local System Accounts Discovery - Linux",
];

/// Maximum number of recorded events in the evaluation-only measurement.
const EVALUATED_EVENTS_MAX: usize = 50_000;

/// The `.scap` file in `TIERCEL_COMPAT_DIR` with the most syscalls, and the offset of its first
/// event.
const SCAP: (&str, usize) = ("scap/sf-collector/namespaces/setns.scap", 410_156);

/// How many times to repeat the 9,947 events in [`SCAP`], so that startup time is negligible.
const SCAP_REPETITIONS: usize = 100;

/// The workload for a new capture file: process, file and network events, similar to a build, and
/// one event that matches a rule.
const WORKLOAD: &str = r#"
dir=$(mktemp -d)
for i in $(seq 1000); do
  cat /etc/hostname /etc/passwd >/dev/null
  ls -l /usr/lib >/dev/null
  echo "$i" >"$dir/$i" && mv "$dir/$i" "$dir/x" && chmod 600 "$dir/x" && rm "$dir/x"
  (: </dev/null) 2>/dev/null
done
cat /etc/shadow >/dev/null
rm -r "$dir"
"#;

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Prints the benchmark tables. The `additions` argument selects only the first: the overhead of
/// correlations and Sigma rules.
fn run() -> anyhow::Result<()> {
    let temp_dir = tempfile::tempdir().context("failed to create a temporary directory")?;
    let recording = find_or_create_capture_file(temp_dir.path())?;
    if let Some(recording) = &recording {
        measure_additions(recording)?;
    }
    if env::args().any(|argument| argument == "additions") {
        return Ok(());
    }

    // Evaluation cost alone, for each event source and rule set.
    let sets = rule_sets()?;
    let mut sources = Vec::new();
    match &recording {
        Some(recording) => sources.push(("recorded", recorded_events(recording)?)),
        None => tiercel_skip::skip(
            "recorded events: no capture file, and none can be created (needs root and BPF)",
        ),
    }
    match scap_events()? {
        Some(events) => sources.push(("replayed", events)),
        None => tiercel_skip::skip("replayed events: no capture files in TIERCEL_COMPAT_DIR"),
    }
    println!(
        "\n{:<10} {:>6} {:>9} {:>9} {:>12} {:>16} {:>14} {:>8}",
        "events",
        "rules",
        "evaluated",
        "ns/event",
        "events/s",
        "allocs/no alert",
        "filtered",
        "alerts"
    );
    for (source, events) in &sources {
        for set in &sets {
            measure_evaluation(source, events, set);
        }
    }

    // The last two tables replay whole files against the official rules (the first two sets): stage
    // by stage, then on one and two cores.
    let official = &sets[..sets.len().min(2)];
    if let Some(recording) = &recording {
        println!(
            "\n{:<36} {:>12} {:>10} {:>13}",
            "recorded, 1 core", "events/s", "ns/event", "allocs/event"
        );
        official
            .iter()
            .try_for_each(|set| measure_stages(recording, set))?;
    }
    println!(
        "\n{:<22} {:>13} {:>13} {:>7} {:>21}",
        "replay", "1 core", "2 cores", "ratio", "two parallel replays"
    );
    for file in recording
        .into_iter()
        .chain(write_long_scap(temp_dir.path())?)
    {
        official
            .iter()
            .try_for_each(|set| measure_scaling(&file, set))?;
    }
    Ok(())
}

/// The rule set for one table row.
struct Rules {
    enabled: usize,
    set: RuleSet,
}

/// Returns the official rules that are enabled by default, all official rules, and all official
/// rules padded with generated ones.
fn rule_sets() -> anyhow::Result<Vec<Rules>> {
    let official = workload::official_rules(workload::ALL);
    if official.is_none() {
        tiercel_skip::skip("official rules: not found in TIERCEL_COMPAT_DIR");
    }
    let with_generated = |count: usize| {
        let mut files = official.clone().unwrap_or_default();
        files.push(workload::generated_rules(count));
        files
    };
    let stable = workload::official_rules(workload::STABLE);
    let files = [
        stable,
        official.clone(),
        Some(with_generated(907)),
        Some(with_generated(9_907)),
    ];
    files
        .into_iter()
        .flatten()
        .map(|files| compile_rules(&files))
        .collect()
}

fn compile_rules(files: &[RuleFile]) -> anyhow::Result<Rules> {
    let (set, report) = RuleSet::load(files, &LoadOptions::default());
    anyhow::ensure!(report.is_ok(), "invalid rules:\n{report}");
    Ok(Rules {
        enabled: report.rules_enabled,
        set,
    })
}

/// Evaluates only the event kinds that the rules need, as the agent does, and prints one table row.
fn measure_evaluation(source: &str, events: &[Event], Rules { enabled, set }: &Rules) {
    let kinds = set.required_kinds();
    let filters = set.value_filters();
    let mut engine = Engine::new(set.clone(), workload::context());
    let mut alerts = Vec::new();
    let mut unmatched = Vec::new();
    let mut evaluated = 0_u64;
    let mut filtered = 0_u64;
    let mut alert_count = 0_usize;

    // The first pass counts alerts and events that the kernel would filter out, and collects the
    // events that match no rule.
    for event in events.iter().filter(|event| kinds.contains(event.kind)) {
        evaluated += 1;
        filtered += u64::from(!filters.passes(event));
        engine.evaluate(event, &mut alerts);
        if alerts.is_empty() {
            unmatched.push(event);
        }
        alert_count += alerts.len();
        alerts.clear();
    }

    // The second pass counts allocations for the unmatched events.
    let before = counting::allocations();
    unmatched
        .iter()
        .for_each(|event| engine.evaluate(event, &mut alerts));
    let allocations = (counting::allocations() - before) as f64 / unmatched.len() as f64;

    // The remaining passes are timed.
    let required_events: Vec<&Event> = events
        .iter()
        .filter(|event| kinds.contains(event.kind))
        .collect();
    let ns = best_ns(required_events.len(), || {
        required_events
            .iter()
            .for_each(|event| engine.evaluate(event, &mut alerts));
        alerts.clear();
    });
    println!(
        "{source:<10} {enabled:>6} {evaluated:>9} {ns:>9.1} {:>12.0} {allocations:>16.3} {:>12.1} % {alert_count:>8}",
        1e9 / ns,
        filtered as f64 * 100.0 / evaluated as f64
    );
}

/// Measures how much the built-in correlations and SigmaHQ's rules slow down detection. Each round
/// runs every rule set once, so fluctuations in machine speed affect all sets equally. The printed
/// ratios are medians across rounds.
fn measure_additions(recording: &Path) -> anyhow::Result<()> {
    let sigma = rules::read_with_sigma(&[data_directory().join("correlation/sigmahq")]);
    let (Some(official), Ok(sigma)) = (workload::official_rules(workload::ALL), sigma) else {
        tiercel_skip::skip("correlations and Sigma rules: no rules in TIERCEL_COMPAT_DIR");
        return Ok(());
    };
    let builtin_files = rules::builtin::files();
    let builtin_rules = compile_rules(&builtin_files)?.set;
    println!(
        "\n{:<36} {:>6} {:>12} {:>16} {:>16}",
        "recorded, 1 core", "rules", "events/s", "speed: evaluate", "full replay"
    );

    // There are two base rule sets: Falco's official rules and our built-in rules. Each gets a
    // baseline row and four rows with additions.
    for (base, official) in [("official", &official[..]), ("built-in", &[])] {
        let mut rows = Vec::new();

        // Disable the Sigma rules that match the workload, except in the last row, so that only
        // that row includes the cost of their alerts.
        for (name, has_correlations, sigma, disabled_sigma) in [
            ("", false, &[][..], &[][..]),
            (" + correlations", true, &[], &[]),
            (" + Sigma", false, &sigma, &MATCHING_SIGMA_RULES),
            (" + both", true, &sigma, &MATCHING_SIGMA_RULES),
            (" + both, with alerts", true, &sigma, &[]),
        ] {
            // The built-in rules are always loaded, because they contain the correlations. Disable
            // the correlations unless the row includes them, and disable the other built-in rules
            // if the base is Falco's rule set.
            let should_disable = |rule: &&Rule| {
                if rule.correlation.is_some() {
                    !has_correlations
                } else {
                    !official.is_empty()
                }
            };
            let disabled = builtin_rules
                .rules()
                .iter()
                .filter(should_disable)
                .map(|rule| &*rule.name)
                .chain(disabled_sigma.iter().copied());
            let overrides = disabled
                .map(|name| RuleOverride {
                    selector: Selector::Name(name.to_owned()),
                    enabled: false,
                })
                .collect();
            let files = [&builtin_files[..], official, sigma].concat();
            let (set, report) = RuleSet::load(
                &files,
                &LoadOptions {
                    overrides,
                    ..LoadOptions::default()
                },
            );
            anyhow::ensure!(report.is_ok(), "invalid rules:\n{report}");
            rows.push((
                format!("{base}{name}"),
                Rules {
                    enabled: report.rules_enabled,
                    set,
                },
            ));
        }

        // Indexed by round, then by row.
        let round = |_| {
            rows.iter()
                .map(|(_, rules)| replay_stages(recording, &rules.set))
                .collect()
        };
        let rounds: Vec<Vec<_>> = (0..ADDITIONS_ROUNDS)
            .map(round)
            .collect::<anyhow::Result<_>>()?;
        let base_row = 0;
        for (row, (name, Rules { enabled, .. })) in rows.iter().enumerate() {
            // Compute the relative speed of detection alone (stage 1) and of decoding plus
            // detection (stages 0 and 1).
            let [evaluate, overall] = [1, 0].map(|first_stage| {
                let time = |(stages, _): &([Cost; 2], f64)| {
                    stages[first_stage..]
                        .iter()
                        .map(|cost| cost.time)
                        .sum::<Duration>()
                };
                let mut ratios: Vec<_> = rounds
                    .iter()
                    .map(|round| time(&round[base_row]).div_duration_f64(time(&round[row])))
                    .collect();
                ratios.sort_by(f64::total_cmp);
                ratios[ratios.len() / 2]
            });

            // Detection throughput in the best round, in events per second.
            let rate = rounds
                .iter()
                .map(|round| {
                    let ([_, detection], events) = &round[row];
                    *events / detection.time.as_secs_f64()
                })
                .fold(0.0, f64::max);
            println!("{name:<36} {enabled:>6} {rate:>12.0} {evaluate:>16.3} {overall:>16.3}");
        }
    }
    Ok(())
}

/// Replays batch by batch, as the agent does. Returns the decoding and detection costs and the
/// event count.
fn replay_stages(recording: &Path, set: &RuleSet) -> anyhow::Result<([Cost; 2], f64)> {
    let Input {
        mut source,
        enricher,
        context,
        ..
    } = Input::recording(recording)?;
    let mut detector = Detector::new(enricher, set.clone(), context);
    let [mut decode, mut detect] = [Cost::default(); 2];
    let mut batch = Vec::new();
    while decode.measure(|| source.next_batch(&mut batch))?.events > 0 {
        detect.measure(|| detector.handle(&batch));
        decode.measure(|| batch.clear());
    }
    Ok(([decode, detect], detector.counters().received as f64))
}

/// Measures decoding and detection separately, and prints a row for each from its fastest round:
/// events per second, nanoseconds per event, and allocations per event.
fn measure_stages(recording: &Path, Rules { enabled, set }: &Rules) -> anyhow::Result<()> {
    let rounds = (0..ROUNDS)
        .map(|_| replay_stages(recording, set))
        .collect::<anyhow::Result<Vec<_>>>()?;

    // The event count is the same in every round.
    let (_, events) = rounds[0];
    for (stage, name) in [
        "read and decode",
        &format!("enrich and evaluate, {enabled} rules"),
    ]
    .iter()
    .enumerate()
    {
        let best = rounds
            .iter()
            .map(|(round, _)| round[stage])
            .min_by_key(|cost| cost.time)
            .unwrap_or_default();
        let ns = best.time.as_nanos() as f64 / events;
        println!(
            "{name:<36} {:>12.0} {ns:>10.0} {:>13.1}",
            1e9 / ns,
            best.allocations as f64 / events
        );
    }
    Ok(())
}

/// Writes a long `.scap` file. Returns `None` if the source file is missing.
fn write_long_scap(directory: &Path) -> anyhow::Result<Option<PathBuf>> {
    let Ok(bytes) = std::fs::read(data_directory().join(SCAP.0)) else {
        return Ok(None);
    };
    let (header, events) = bytes
        .split_at_checked(SCAP.1)
        .with_context(|| format!("{} is too short", SCAP.0))?;
    let path = directory.join("bench.scap");
    std::fs::write(&path, [header, &events.repeat(SCAP_REPETITIONS)].concat())
        .context("failed to write a capture file")?;
    Ok(Some(path))
}

/// Measures a full replay and the speedup from a second core. The one-core and two-core runs are
/// interleaved so that background load affects them equally. Two independent replays in parallel
/// give the upper bound for the speedup on this machine.
fn measure_scaling(file: &Path, Rules { enabled, set }: &Rules) -> anyhow::Result<()> {
    let rate = |cores: &[usize]| on_cores(cores, || replay_rate(file, set.clone()));
    let [mut one_core, mut two_cores, mut independent] = [0.0_f64; 3];
    for _ in 0..SCALING_ROUNDS {
        one_core = one_core.max(rate(&[0])?);
        two_cores = two_cores.max(rate(&[0, 1])?);
        let [first, second] = thread::scope(|scope| {
            let threads = [0, 1].map(|core| scope.spawn(move || rate(&[core])));
            threads.map(|handle| handle.join().expect("a panic aborts the process"))
        });
        independent = independent.max(2.0 * first?.min(second?));
    }
    let name = format!(
        ".{}, {enabled} rules",
        file.extension().unwrap_or_default().display()
    );
    println!(
        "{name:<22} {one_core:>10.0} /s {two_cores:>10.0} /s {:>7.2} {:>21.2}",
        two_cores / one_core,
        independent / one_core
    );
    Ok(())
}

/// Runs `work` on a thread pinned to `cores`. Any threads that it spawns inherit the affinity.
fn on_cores<T: Send>(
    cores: &[usize],
    work: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<T> {
    let run_pinned = || {
        let mut set = CpuSet::new();
        cores.iter().try_for_each(|core| set.set(*core))?;
        sched_setaffinity(Pid::from_raw(0), &set).context("failed to set the CPU affinity")?;
        work()
    };
    thread::scope(|scope| {
        scope
            .spawn(run_pinned)
            .join()
            .expect("a panic aborts the process")
    })
}

/// Replays a capture file as `tiercel-agent replay` does. Returns the events per second.
fn replay_rate(file: &Path, rules: RuleSet) -> anyhow::Result<f64> {
    let started = Instant::now();
    let summary = replay(file, rules, default_threads(), |_| Ok(()))?;
    Ok(summary.events as f64 / started.elapsed().as_secs_f64())
}

fn recorded_events(recording: &Path) -> anyhow::Result<Vec<Event>> {
    let Input {
        mut source,
        mut enricher,
        ..
    } = Input::recording(recording)?;
    let mut records = Vec::new();
    while records.len() < EVALUATED_EVENTS_MAX
        && source.next_batch(&mut records)?.progress != Progress::Finished
    {}
    anyhow::ensure!(
        !records.is_empty(),
        "capture file {} is empty",
        recording.display()
    );
    Ok(records
        .iter()
        .filter_map(|record| enricher.handle(record))
        .collect())
}

/// Returns the events from all `.scap` files, reading corrupt files up to the first error.
fn scap_events() -> anyhow::Result<Option<Vec<Event>>> {
    let mut pending = vec![data_directory().join("scap")];
    if !pending[0].is_dir() {
        return Ok(None);
    }
    let mut events = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            let entries = path
                .read_dir()
                .with_context(|| format!("failed to read {}", path.display()))?;
            pending.extend(
                entries
                    .map(|entry| entry.map(|entry| entry.path()))
                    .collect::<io::Result<Vec<_>>>()?,
            );
        } else if path
            .extension()
            .is_some_and(|extension| extension == "scap")
        {
            let Ok((mut reader, metadata)) = Reader::open(&path) else {
                continue;
            };
            let mut state = CaptureState::new(&metadata);
            while let Ok(Some(captured)) = reader.next_event() {
                events.extend(state.handle(&captured));
            }
        }
    }
    Ok(Some(events))
}

/// Returns the time per item in nanoseconds, as the best of several rounds.
fn best_ns(count: usize, mut pass: impl FnMut()) -> f64 {
    let mut best = f64::INFINITY;
    for _ in 0..ROUNDS {
        let started = Instant::now();
        let mut passes = 0_usize;
        let mut cost = Cost::default();
        cost.measure(|| {
            while started.elapsed() < ROUND_TIME_MIN {
                pass();
                passes += 1;
            }
        });
        best = best.min(cost.time.as_nanos() as f64 / passes as f64 / count as f64);
    }
    best
}

/// CPU time and allocations on the current thread.
#[derive(Clone, Copy, Default)]
struct Cost {
    time: Duration,
    allocations: u64,
}

impl Cost {
    /// Runs `work` and adds its cost.
    fn measure<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let cpu_time = || {
            Duration::from(
                ClockId::CLOCK_THREAD_CPUTIME_ID
                    .now()
                    .expect("Linux supports the thread CPU clock"),
            )
        };
        let before = Self {
            time: cpu_time(),
            allocations: counting::allocations(),
        };
        let result = work();
        self.time += cpu_time() - before.time;
        self.allocations += counting::allocations() - before.allocations;
        result
    }
}

fn load_rules(files: Vec<PathBuf>) -> anyhow::Result<LoadedRules> {
    let config = RulesConfig {
        files,
        ..RulesConfig::default()
    };
    let loaded = rules::load(&config)?;
    anyhow::ensure!(loaded.report.is_ok(), "invalid rules:\n{}", loaded.report);
    Ok(loaded)
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn data_directory() -> PathBuf {
    env::var_os("TIERCEL_COMPAT_DIR")
        .map_or_else(|| workspace().join(".compat-data"), PathBuf::from)
}

fn find_or_create_capture_file(directory: &Path) -> anyhow::Result<Option<PathBuf>> {
    if let Some(path) = env::var_os("TIERCEL_BENCH_RECORDING") {
        return Ok(Some(path.into()));
    }
    if nix::unistd::geteuid().is_root() {
        let path = directory.join("bench.tcap");
        match record_workload(&path) {
            Ok(()) => return Ok(Some(path)),
            Err(error) => println!("failed to create a capture file: {error:#}"),
        }
    }
    Ok(Some(workspace().join("dev/demo/intrusion.tcap")).filter(|path| path.is_file()))
}

/// Runs [`WORKLOAD`] and records only its events to a capture file at `path`.
fn record_workload(path: &Path) -> anyhow::Result<()> {
    // The shell waits in `read` until its standard input is closed.
    let mut workload = Command::new("sh")
        .args(["-c", &format!("read go; {WORKLOAD}")])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .context("failed to start the workload")?;
    let mut start_pipe = workload.stdin.take();
    let recorder = Recorder {
        ring_buffer_size: KernelOptions::default().ring_buffer_size,
        scope: Scope::ProcessTree(workload.id()),
        environment: false,
        paths: load_rules(Vec::new())?.rules.literal_paths(),
        bytes_max: u64::MAX,
    };

    // The recorder polls the closure until it returns `true`.
    let summary = recorder.record(path, || {
        // The hooks are attached now. Closing the pipe starts the workload.
        drop(start_pipe.take());
        workload.try_wait().is_ok_and(|status| status.is_some())
    });
    if summary.is_err() {
        workload
            .kill()
            .or_else(ignore_already_exited)
            .context("failed to stop the workload")?;
    }
    let summary = summary?;
    println!(
        "recorded {} events ({} bytes), {} dropped",
        summary.events,
        summary.bytes,
        summary.drops.dropped()
    );
    Ok(())
}

fn ignore_already_exited(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::InvalidInput {
        Ok(())
    } else {
        Err(error)
    }
}
