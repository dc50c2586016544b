//! Measures the BPF programs' overhead on monitored processes, in nanoseconds of CPU time per
//! syscall.
//!
//! Each workload runs without the programs as a baseline, and then with its syscalls not needed by
//! any rule, filtered by value, filtered by path, and captured. Every round runs all of these
//! variants, and the best time for each is reported.
//!
//! Run `cargo bench -p tiercel-agent --bench kernel_cost` as root on a kernel with BTF.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{env, fs, io, thread};

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use tiercel_agent_capture::{KernelOptions, KernelSource, OpenError, RequiredSyscalls, Source};
use tiercel_detection::{LoadOptions, RuleFile, RuleSet};

/// Set in the worker process, which makes the syscalls. A separate process is needed because the
/// BPF programs ignore the process that loaded them.
const WORKER_ENV_VAR: &str = "TIERCEL_BENCH_WORKER";
/// Number of rounds: enough to get one undisturbed round on a busy machine, within a few seconds.
const ROUNDS: usize = 5;

/// An operation that the worker repeats in a loop.
#[derive(Debug, Clone, Copy)]
enum Workload {
    Getppid,
    OpenMissing,
    OpenClose,
    Exec,
}

const WORKLOADS: [Workload; 4] = [
    Workload::Getppid,
    Workload::OpenMissing,
    Workload::OpenClose,
    Workload::Exec,
];

impl Workload {
    fn name(self) -> &'static str {
        match self {
            Self::Getppid => "getppid",
            Self::OpenMissing => "openat, no such file",
            Self::OpenClose => "openat and close",
            Self::Exec => "fork, exec, exit",
        }
    }

    fn repetitions(self) -> u32 {
        match self {
            Self::Getppid => 200_000,
            Self::OpenMissing | Self::OpenClose => 30_000,
            Self::Exec => 100,
        }
    }

    fn run_once(self) -> io::Result<()> {
        match self {
            Self::Getppid => {
                nix::unistd::getppid();
            }
            Self::OpenMissing => {
                fs::File::open("/no/such/file").map_or(Ok(()), |_| {
                    Err(io::Error::other("file unexpectedly exists"))
                })?;
            }
            Self::OpenClose => {
                fs::File::open("/etc/hostname").or_else(|_| fs::File::open("/proc/self/stat"))?;
            }
            Self::Exec => {
                Command::new("/usr/bin/true").status()?;
            }
        }
        Ok(())
    }
}

/// The capture configuration under test.
#[derive(Debug, Clone, Copy)]
enum Variant {
    Baseline,
    NotNeeded,
    /// The rules match only files that are opened for writing.
    FilteredByValue,
    /// The rules match only a different path.
    FilteredByPath,
    Captured,
}

const VARIANTS: [Variant; 5] = [
    Variant::Baseline,
    Variant::NotNeeded,
    Variant::FilteredByValue,
    Variant::FilteredByPath,
    Variant::Captured,
];

impl Variant {
    fn open(self) -> Result<Option<KernelSource>, OpenError> {
        let syscalls = match self {
            Self::Baseline => return Ok(None),
            Self::NotNeeded => RequiredSyscalls::for_process_table(),
            Self::FilteredByValue => required_by("evt.is_open_write = true and evt.failed = false"),
            Self::FilteredByPath => required_by("fd.name startswith /root/.ssh"),
            Self::Captured => RequiredSyscalls::all(),
        };
        KernelSource::open(&KernelOptions {
            syscalls,
            ..KernelOptions::default()
        })
        .map(Some)
    }
}

/// Returns the syscalls and filters required by a rule that matches `condition` when a file is
/// opened.
fn required_by(condition: &str) -> RequiredSyscalls {
    let condition = format!("evt.type in (open, openat) and {condition}");
    let text = format!("- {{rule: r, desc: x, priority: INFO, output: x, condition: {condition}}}");
    let (rules, _) = RuleSet::load(
        &[RuleFile {
            name: "bench.yaml".to_owned(),
            text,
        }],
        &LoadOptions::default(),
    );
    RequiredSyscalls::for_rules(&rules)
}

/// The process that makes the syscalls.
struct Worker {
    process: Child,
    commands: ChildStdin,
    results: BufReader<ChildStdout>,
}

impl Worker {
    fn start() -> io::Result<Self> {
        let mut process = Command::new(env::current_exe()?)
            .env(WORKER_ENV_VAR, "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (Some(commands), Some(results)) = (process.stdin.take(), process.stdout.take()) else {
            return Err(io::Error::other("the worker has no pipes"));
        };
        Ok(Self {
            process,
            commands,
            results: BufReader::new(results),
        })
    }

    /// Runs the workload at `index` in [`WORKLOADS`], and returns the nanoseconds per repetition.
    fn run(&mut self, index: usize) -> io::Result<f64> {
        writeln!(self.commands, "{index}")?;
        let mut line = String::new();
        self.results.read_line(&mut line)?;
        line.trim().parse().map_err(io::Error::other)
    }
}

/// Returns the CPU time of this process and its exited children, in nanoseconds. Unlike wall-clock
/// time, it is largely unaffected by other load on the machine.
fn cpu_ns() -> io::Result<f64> {
    let mut total = 0.0;
    for who in [UsageWho::RUSAGE_SELF, UsageWho::RUSAGE_CHILDREN] {
        let usage = getrusage(who)?;
        let microseconds =
            usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
        total += Duration::from_micros(microseconds.unsigned_abs()).as_secs_f64() * 1e9;
    }
    Ok(total)
}

#[expect(clippy::print_stdout, reason = "the worker reports results on stdout")]
fn run_worker() -> io::Result<()> {
    for line in io::stdin().lock().lines() {
        let workload = WORKLOADS[line?.parse::<usize>().map_err(io::Error::other)?];
        let start = cpu_ns()?;
        for _ in 0..workload.repetitions() {
            workload.run_once()?;
        }
        println!(
            "{}",
            (cpu_ns()? - start) / f64::from(workload.repetitions())
        );
    }
    Ok(())
}

/// Reads and discards events until `stop` is set.
fn drain(source: Option<KernelSource>, stop: &AtomicBool) {
    let Some(mut source) = source else { return };
    let mut batch = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        batch.clear();
        if source.next_batch(&mut batch).is_err() {
            return;
        }
        thread::sleep(source.poll_interval());
    }
}

/// Nanoseconds per repetition, indexed by workload and variant.
type Times = [[f64; VARIANTS.len()]; WORKLOADS.len()];

/// Returns the best times across all rounds.
fn measure(worker: &mut Worker) -> Result<Times, Box<dyn std::error::Error>> {
    let mut best = [[f64::INFINITY; VARIANTS.len()]; WORKLOADS.len()];
    for _ in 0..ROUNDS {
        for (column, variant) in VARIANTS.iter().enumerate() {
            let source = variant.open()?;
            let stop = Arc::new(AtomicBool::new(false));
            let drainer = thread::spawn({
                let stop = Arc::clone(&stop);
                move || drain(source, &stop)
            });
            for (row, times) in best.iter_mut().enumerate() {
                times[column] = times[column].min(worker.run(row)?);
            }
            stop.store(true, Ordering::Relaxed);
            drainer
                .join()
                .map_err(|_| "the ring buffer reader panicked")?;
        }
    }
    Ok(best)
}

#[expect(clippy::print_stdout, reason = "benchmark output")]
fn print(best: &Times) {
    println!(
        "{:<22} {:>8} {:>16} {:>16} {:>16} {:>16}",
        "ns/call, best round", "baseline", "not needed", "value filter", "path filter", "captured"
    );
    for (workload, [baseline, monitored @ ..]) in WORKLOADS.iter().zip(best) {
        print!("{:<22} {baseline:>8.0}", workload.name());
        monitored
            .iter()
            .for_each(|time| print!(" {:>16}", format!("{time:.0} ({:.2}x)", time / baseline)));
        println!();
    }
}

fn main() -> ExitCode {
    if env::var_os(WORKER_ENV_VAR).is_some() {
        return run_worker().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    let result = Worker::start().map_err(Into::into).and_then(|mut worker| {
        let best = measure(&mut worker);
        drop(worker.commands);
        worker.process.wait()?;
        best
    });
    match result {
        Ok(best) => {
            print(&best);
            ExitCode::SUCCESS
        }
        Err(error) => {
            tiercel_skip::skip(format!("kernel cost: {error}"));
            ExitCode::SUCCESS
        }
    }
}
