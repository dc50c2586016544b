//! Cost of the BPF programs for monitored processes, in nanoseconds of CPU time per system call:
//! without the programs, for calls that no rule needs, for calls that are filtered by value or
//! path, and for captured calls. The variants alternate in one run; the best round counts.
//!
//! `cargo bench -p tiercel-agent --bench kernel_cost`; needs root and a kernel with BTF.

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

/// The environment variable that marks the worker process. A separate process makes the system
/// calls, because the sensor ignores those of its own process.
const WORKER: &str = "TIERCEL_BENCH_WORKER";
/// Number of rounds: enough to get one undisturbed round on a busy machine, within a few seconds.
const ROUNDS: usize = 5;

/// An operation that the worker repeats in a loop.
#[derive(Debug, Clone, Copy)]
enum Load {
    Getppid,
    OpenMissing,
    OpenClose,
    Exec,
}

const LOADS: [Load; 4] = [
    Load::Getppid,
    Load::OpenMissing,
    Load::OpenClose,
    Load::Exec,
];

impl Load {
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

    fn once(self) -> io::Result<()> {
        match self {
            Self::Getppid => {
                nix::unistd::getppid();
            }
            Self::OpenMissing => {
                fs::File::open("/no/such/file")
                    .map_or(Ok(()), |_| Err(io::Error::other("the missing file exists")))?;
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

/// The configuration of the sensor while a load runs.
#[derive(Debug, Clone, Copy)]
enum Variant {
    Bare,
    NotWanted,
    /// The rules match only files that are opened for writing.
    OtherValues,
    /// The rules match only files with another name.
    OtherPath,
    Recorded,
}

const VARIANTS: [Variant; 5] = [
    Variant::Bare,
    Variant::NotWanted,
    Variant::OtherValues,
    Variant::OtherPath,
    Variant::Recorded,
];

impl Variant {
    fn open(self) -> Result<Option<KernelSource>, OpenError> {
        let calls = match self {
            Self::Bare => return Ok(None),
            Self::NotWanted => RequiredSyscalls::state(),
            Self::OtherValues => wanted_by("evt.is_open_write = true and evt.failed = false"),
            Self::OtherPath => wanted_by("fd.name startswith /root/.ssh"),
            Self::Recorded => RequiredSyscalls::all(),
        };
        KernelSource::open(&KernelOptions {
            syscalls: calls,
            ..KernelOptions::default()
        })
        .map(Some)
    }
}

/// Returns the system calls and filters that a rule about opens with this condition needs.
fn wanted_by(condition: &str) -> RequiredSyscalls {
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

/// The process that makes the calls.
struct Worker {
    process: Child,
    orders: ChildStdin,
    results: BufReader<ChildStdout>,
}

impl Worker {
    fn start() -> io::Result<Self> {
        let mut process = Command::new(env::current_exe()?)
            .env(WORKER, "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (Some(orders), Some(results)) = (process.stdin.take(), process.stdout.take()) else {
            return Err(io::Error::other("the worker has no pipes"));
        };
        Ok(Self {
            process,
            orders,
            results: BufReader::new(results),
        })
    }

    /// Runs one load, and returns the nanoseconds per repetition.
    fn run(&mut self, load: usize) -> io::Result<f64> {
        writeln!(self.orders, "{load}")?;
        let mut line = String::new();
        self.results.read_line(&mut line)?;
        line.trim().parse().map_err(io::Error::other)
    }
}

/// Returns the CPU time of this process and its exited children, in nanoseconds. Unlike wall time,
/// it hardly depends on other load on the machine.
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

#[expect(
    clippy::print_stdout,
    reason = "the worker answers on its standard output"
)]
fn work() -> io::Result<()> {
    for line in io::stdin().lock().lines() {
        let load = LOADS[line?.parse::<usize>().map_err(io::Error::other)?];
        let start = cpu_ns()?;
        for _ in 0..load.repetitions() {
            load.once()?;
        }
        println!("{}", (cpu_ns()? - start) / f64::from(load.repetitions()));
    }
    Ok(())
}

/// Reads and discards the events of a source until `stop` is set.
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

/// Nanoseconds of each load under each variant.
type Times = [[f64; VARIANTS.len()]; LOADS.len()];

/// Returns the best of all rounds, by load and variant.
fn measure(worker: &mut Worker) -> Result<Times, Box<dyn std::error::Error>> {
    let mut best = [[f64::INFINITY; VARIANTS.len()]; LOADS.len()];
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
                .map_err(|_| "the reader of the rings panicked")?;
        }
    }
    Ok(best)
}

#[expect(clippy::print_stdout, reason = "the table is what a bench is for")]
fn print(best: &Times) {
    println!(
        "{:<22} {:>8} {:>16} {:>16} {:>16} {:>16}",
        "ns a call, best round", "bare", "not wanted", "other values", "other path", "recorded"
    );
    for (load, [bare, watched @ ..]) in LOADS.iter().zip(best) {
        print!("{:<22} {bare:>8.0}", load.name());
        watched
            .iter()
            .for_each(|time| print!(" {:>16}", format!("{time:.0} ({:.2}x)", time / bare)));
        println!();
    }
}

fn main() -> ExitCode {
    if env::var_os(WORKER).is_some() {
        return work().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    let measured = Worker::start().map_err(Into::into).and_then(|mut worker| {
        let best = measure(&mut worker);
        drop(worker.orders);
        worker.process.wait()?;
        best
    });
    match measured {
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
