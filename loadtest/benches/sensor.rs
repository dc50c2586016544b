//! Measures agent overhead: workload slowdown, CPU time, latency, memory and startup time. Results
//! are reported but not checked against thresholds.
//!
//! Run with `make bench-sensor`. Requires root, a kernel with BTF, and an agent built with the same
//! Cargo profile as the benchmark. To compare against another agent build, set
//! `TIERCEL_BENCH_BASELINE` to its path.
//!
//! The benchmark compares several *variants*, each of which is an agent binary with a set of rules.
//! To reduce noise, the variants take turns over several rounds, workloads are measured in CPU
//! time, and the agent monitors only the workloads. The last rows of the output come from the
//! kernel's BPF program statistics, which are even less noisy. The `empty` rows time a no-op BPF
//! program, to show the cost of collecting those statistics.

#![cfg_attr(
    not(target_arch = "x86_64"),
    allow(unused, reason = "the loops are x86-64 programs")
)]
#![expect(clippy::print_stdout, reason = "benchmark output")]

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use jiff::Timestamp;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use tiercel_tests::harness::{
    Agent, AgentSetup, EventCounts, Scope, Scratch, StaticProgram, binary, builtin_rules_dir,
    connect_loop, cpu_time_ns, exec_loop, falco_rule_files, idle_processes, missing_kernel_support,
    open_loop, peak_resident_mib, resident_mib, skip, watch_for,
};

/// Default number of rounds; `TIERCEL_BENCH_ROUNDS` overrides it.
const ROUNDS: usize = 6;
/// Runs per workload per round. The fastest is used, because noisy neighbors on a VM host can only
/// add time.
const RUNS: u32 = 5;
/// Generous enough for a busy machine.
const WORKLOAD_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of idle processes in the last memory measurement.
const IDLE_PROCESSES: u64 = 10_000;
/// The number of latency samples per round, and the delay before each sample, which lets the agent
/// go idle.
const LATENCY_SAMPLES: usize = 100;
const LATENCY_SAMPLE_DELAY: Duration = Duration::from_millis(23);

/// A rule that every variant loads. On its own, it shows what the hooks cost when there are no file
/// or socket rules.
const MARKER_RULE: &str = "- {rule: marker, desc: x, priority: CRITICAL, output: x, condition: evt.type = execve and proc.name = marker}";

const MIXED_WORKLOAD_SCRIPT: &str = r#"#!/bin/sh -e
cd "$(dirname "$0")"
printf '#include <%s.h>\n' stdio stdlib netdb pthread >hello.c
echo 'int main(void) { return !puts("hello"); }' >>hello.c
cc -O2 -o hello hello.c
grep -r -c ioctl /usr/include/linux | sort >counts
tar -C /usr/include -c linux | gzip -1 >headers.tar.gz
"#;

/// Reference results for Falco 0.44.1 with its official rules, recorded with similar workloads on a
/// different two-CPU machine.
const FALCO_RESULTS: [(&str, &str); 10] = [
    ("open /dev/null, ratio", "1.58"),
    ("fork and exec, ratio", "1.08"),
    ("connect, ratio", "1.17"),
    ("compile, search, pack, ratio", "1.15"),
    ("startup, s", "1.38"),
    ("exec to alert p50, ms", "2.9"),
    ("exec to alert p99, ms", "4.4"),
    ("memory idle, MiB", "65"),
    ("memory after workloads, MiB", "53"),
    ("memory peak, MiB", "65"),
];

/// A program that repeats an operation.
struct Workload {
    name: &'static str,
    iterations: u64,
    path: PathBuf,
}

/// An agent and its rules.
struct Variant {
    name: &'static str,
    executable: PathBuf,
    rules: Vec<PathBuf>,
}

/// The `(row name, value)` pairs from one round of one variant. If a name contains a tab, the text
/// before it only makes the name unique and isn't printed.
type Round = Vec<(String, f64)>;

struct Bench {
    scratch: Scratch,
    scope: Scope,
    workloads: Vec<Workload>,
}

fn main() -> anyhow::Result<()> {
    if let Some(reason) = missing_kernel_support() {
        skip("sensor", &reason);
        return Ok(());
    }
    let scratch = Scratch::new("bench")?;
    let variants = variants(&scratch)?;
    let bench = Bench {
        workloads: workloads(&scratch)?,
        scope: Scope::create("bench")?,
        scratch,
    };
    let mut results = vec![Vec::new(); variants.len()];
    for round in 0..std::env::var("TIERCEL_BENCH_ROUNDS").map_or(Ok(ROUNDS), |text| text.parse())? {
        for (index, (variant, rounds)) in variants.iter().zip(&mut results).enumerate() {
            let directory = bench.scratch.join(&format!("agent-{index}-{round}"));
            rounds.push(bench.measure(variant, &directory).context(variant.name)?);
        }
    }
    print_table(&variants, &results);
    Ok(())
}

/// Writes the programs whose slowdown is measured. The first four repeat one operation in a loop.
fn workloads(scratch: &Scratch) -> anyhow::Result<Vec<Workload>> {
    let write = |name: &'static str, iterations, program: StaticProgram| {
        let path = scratch.join(&name.replace([' ', '/'], "-"));
        program.write(&path).map(|()| Workload {
            name,
            iterations,
            path,
        })
    };
    let script = scratch.join("mixed-workload");
    fs::write(&script, MIXED_WORKLOAD_SCRIPT)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    let [opens, execs, connections] = [30_000, 400, 2_500];
    Ok(vec![
        write("open /dev/null", opens, open_loop(opens, "/dev/null"))?,
        write(
            "open a file",
            opens,
            open_loop(opens, "/usr/include/linux/types.h"),
        )?,
        write(
            "fork and exec",
            execs,
            exec_loop(execs, &scratch.join("nothing"))?,
        )?,
        write("connect", connections, connect_loop(connections)?)?,
        Workload {
            name: "compile, search, pack",
            iterations: 1,
            path: script,
        },
    ])
}

fn variants(scratch: &Scratch) -> anyhow::Result<Vec<Variant>> {
    let marker = scratch.join("marker.yaml");
    fs::write(&marker, MARKER_RULE)?;
    let variant = |name, executable: &Path, rules: &[PathBuf]| Variant {
        name,
        executable: executable.to_owned(),
        rules: std::iter::once(&marker).chain(rules).cloned().collect(),
    };
    let agent = binary("tiercel-agent")?;
    let mut variants = vec![
        variant("one exec rule", &agent, &[]),
        variant("built-in rules", &agent, &[builtin_rules_dir()]),
    ];
    match falco_rule_files() {
        Some(rules) => variants.push(variant("official rules", &agent, &rules)),
        None => skip("official rules", "TIERCEL_COMPAT_DIR has no `rules`"),
    }
    if let Some(baseline) = std::env::var_os("TIERCEL_BENCH_BASELINE") {
        let rules = falco_rule_files().unwrap_or_else(|| vec![builtin_rules_dir()]);
        variants.push(variant("baseline, same rules", baseline.as_ref(), &rules));
    }
    Ok(variants)
}

impl Bench {
    /// Runs the workloads without an agent, then takes all measurements with the agent running.
    fn measure(&self, variant: &Variant, directory: &Path) -> anyhow::Result<Round> {
        let bare_times_ns = self
            .workloads
            .iter()
            .map(|workload| self.fastest_ns(workload))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let setup = AgentSetup {
            rules: variant.rules.clone(),
            scope: self.scope.config_section(),
            uplink: None,
        };
        let started = Instant::now();
        let mut agent = Agent::start_binary(&variant.executable, directory, &setup, |_| ())?;
        let startup_time = started.elapsed();
        let pid = agent.daemon().pid();
        let idle_mib = resident_mib(pid)?;

        // Each workload adds three rows: its slowdown, its CPU time per operation without the
        // agent, and the agent's own CPU time.
        let mut round = Round::new();
        for (workload, bare_ns) in self.workloads.iter().zip(bare_times_ns) {
            let before = cpu_time_ns(pid)?;
            round.push((
                format!("{}, ratio", workload.name),
                self.fastest_ns(workload)? / bare_ns,
            ));
            let agent_ns = (cpu_time_ns(pid)? - before) / f64::from(RUNS);
            round.push((
                format!("{}\t  without agent, µs", workload.name),
                bare_ns / workload.iterations as f64 / 1e3,
            ));
            round.push((
                format!("{}\t  agent CPU, % of the above", workload.name),
                100.0 * agent_ns / bare_ns,
            ));
        }

        let idle_percent = cpu_percent(pid)?;
        let latencies = self.latencies_ms(&agent)?;
        let others = [
            ("startup, s", startup_time.as_secs_f64()),
            ("idle CPU, %", idle_percent),
            ("exec to alert p50, ms", latencies[LATENCY_SAMPLES / 2]),
            (
                "exec to alert p99, ms",
                latencies[LATENCY_SAMPLES * 99 / 100 - 1],
            ),
            ("memory idle, MiB", idle_mib),
            ("memory after workloads, MiB", resident_mib(pid)?),
            ("memory peak, MiB", peak_resident_mib(pid)?),
            (
                "with 10,000 processes, MiB",
                self.rss_with_idle_processes(&agent)?,
            ),
            (
                "dropped events",
                EventCounts::wait_until_settled(&agent)?.dropped() as f64,
            ),
        ];
        round.extend(others.map(|(name, value)| (name.to_owned(), value)));

        // The kernel tracks BPF run times while the guard is alive. Only the four single-operation
        // workloads are measured this way.
        let _stats_guard = (
            aya::sys::enable_stats(aya::sys::Stats::RunTime)?,
            attach_empty_program()?,
        );
        for workload in &self.workloads[..4] {
            round.extend(
                self.bpf_program_times_ns(workload)?
                    .into_iter()
                    .map(|(name, ns)| (format!("{}: {name}, ns", workload.name), ns)),
            );
        }
        agent.terminate().map(|()| round)
    }

    /// Returns each BPF program's time per workload operation in the fastest run. The time for an
    /// open includes the matching close.
    fn bpf_program_times_ns(&self, workload: &Workload) -> anyhow::Result<BTreeMap<String, f64>> {
        let mut fastest = BTreeMap::new();
        for _ in 0..RUNS * 2 {
            let before = bpf_program_statistics();
            self.run(workload)?;
            for (name, (runs, time)) in bpf_program_statistics() {
                let (runs_before, time_before) = before.get(&name).copied().unwrap_or_default();
                if runs - runs_before >= workload.iterations {
                    let ns = fastest.entry(name).or_insert(f64::INFINITY);
                    *ns = ns.min((time - time_before) as f64 / workload.iterations as f64);
                }
            }
        }
        Ok(fastest)
    }

    /// Returns the CPU time of a workload's fastest run.
    fn fastest_ns(&self, workload: &Workload) -> anyhow::Result<f64> {
        (0..RUNS).try_fold(f64::INFINITY, |fastest, _| {
            let before = children_cpu_time_ns()?;
            self.run(workload)?;
            Ok(fastest.min(children_cpu_time_ns()? - before))
        })
    }

    fn run(&self, workload: &Workload) -> anyhow::Result<()> {
        let mut program = self.start(&workload.path)?;
        program
            .stdin
            .take()
            .context("workload has no stdin")?
            .write_all(b"!")?;
        let status = watch_for(workload.name, WORKLOAD_TIMEOUT, || {
            program.try_wait().transpose()
        })??;
        anyhow::ensure!(status.success(), "{}: {status}", workload.name);
        Ok(())
    }

    fn start(&self, path: &Path) -> std::io::Result<Child> {
        self.scope
            .command(path)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
    }

    /// Returns the sorted latencies from an event's timestamp until its alert appears in the
    /// agent's alerts file.
    fn latencies_ms(&self, agent: &Agent) -> anyhow::Result<Vec<f64>> {
        let marker = self.scratch.join("marker");
        StaticProgram::default().write(&marker)?;

        // Skip earlier alerts. From here on, each run of the marker program triggers one alert.
        let mut alerts = BufReader::new(File::open(agent.alerts_file())?);
        std::io::copy(&mut alerts, &mut std::io::sink())?;
        let mut latencies = Vec::new();
        for _ in 0..LATENCY_SAMPLES {
            sleep(LATENCY_SAMPLE_DELAY);
            let mut program = self.start(&marker)?;
            let deadline = Instant::now() + WORKLOAD_TIMEOUT;
            let mut line = String::new();

            // Poll the file until the agent has written a whole line.
            while alerts.read_line(&mut line)? == 0 || !line.ends_with('\n') {
                anyhow::ensure!(Instant::now() < deadline, "timed out waiting for the alert");
                sleep(Duration::from_micros(20));
            }
            let seen_at = Timestamp::now();
            let alert: serde_json::Value = serde_json::from_str(&line)?;
            anyhow::ensure!(alert["rule"] == "marker", "unexpected alert: {line}");
            let time = alert["time"]
                .as_str()
                .context("alert has no timestamp")?
                .parse()?;
            latencies.push(seen_at.duration_since(time).as_millis_f64());
            program.wait()?;
        }
        latencies.sort_by(f64::total_cmp);
        Ok(latencies)
    }

    /// Returns the agent's RSS in MiB while many idle processes are running.
    fn rss_with_idle_processes(&self, agent: &Agent) -> anyhow::Result<f64> {
        let path = self.scratch.join("idle_processes");
        idle_processes(IDLE_PROCESSES).write(&path)?;
        let mut program = self.start(&path)?;
        program
            .stdout
            .as_mut()
            .context("child process has no stdout")?
            .read_exact(&mut [0])?;
        let result =
            EventCounts::wait_until_settled(agent).and_then(|_| resident_mib(agent.daemon().pid()));
        drop(program.stdin.take());
        watch_for("the idle processes to exit", WORKLOAD_TIMEOUT, || {
            program.try_wait().transpose()
        })??;
        result
    }
}

/// Returns the run count and total run time in nanoseconds, keyed by BPF program name.
fn bpf_program_statistics() -> BTreeMap<String, (u64, u128)> {
    let mut totals = BTreeMap::<_, (u64, u128)>::new();
    for program in aya::programs::loaded_programs().flatten() {
        let sum = totals
            .entry(program.name_as_str().unwrap_or_default().to_owned())
            .or_default();
        *sum = (
            sum.0 + program.run_count(),
            sum.1 + program.run_time().as_nanos(),
        );
    }
    totals
}

/// Attaches a no-op BPF program to `sys_exit`. Dropping the file descriptor detaches it.
#[expect(unsafe_code, reason = "aya loads programs only from object files")]
fn attach_empty_program() -> anyhow::Result<OwnedFd> {
    const PROG_LOAD: i32 = 5;
    const RAW_TRACEPOINT_OPEN: i32 = 17;
    const TYPE_RAW_TRACEPOINT: u64 = 17;
    let bpf = |command: i32, attributes: &[u64]| {
        // SAFETY: the kernel reads the attributes and the memory that they point to. Both outlive
        // the call.
        let result = unsafe {
            nix::libc::syscall(
                nix::libc::SYS_bpf,
                command,
                attributes.as_ptr(),
                size_of_val(attributes),
            )
        };
        let descriptor = nix::Error::result(result)?.try_into()?;
        // SAFETY: the file descriptor was just created, so nothing else owns it.
        anyhow::Ok(unsafe { OwnedFd::from_raw_fd(descriptor) })
    };

    // The two instructions are `r0 = 0` and `exit`.
    let code = [0xb7_u64, 0x95];
    let type_and_instruction_count = TYPE_RAW_TRACEPOINT | 2 << 32;
    let name = u64::from_le_bytes(*b"empty\0\0\0");

    // Each array is a `bpf_attr` laid out as 64-bit words. For `PROG_LOAD`: the type and
    // instruction count, the code, the license, unused fields and the name.
    let program = bpf(
        PROG_LOAD,
        &[
            type_and_instruction_count,
            code.as_ptr() as u64,
            c"GPL".as_ptr() as u64,
            0,
            0,
            0,
            name,
        ],
    )?;
    bpf(
        RAW_TRACEPOINT_OPEN,
        &[c"sys_exit".as_ptr() as u64, program.as_raw_fd() as u64],
    )
}

/// Samples a process's CPU usage for one second, as a percentage of one core.
fn cpu_percent(pid: u32) -> anyhow::Result<f64> {
    let before = cpu_time_ns(pid)?;
    sleep(Duration::from_secs(1));
    Ok((cpu_time_ns(pid)? - before) / 1e7)
}

/// Returns the CPU time of all exited child processes.
fn children_cpu_time_ns() -> anyhow::Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok(
        (usage.user_time().num_microseconds() + usage.system_time().num_microseconds()) as f64
            * 1e3,
    )
}

/// Formats the median and the range.
fn summary(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    let last = values.len() - 1;
    let median = values[last / 2].midpoint(values[values.len() / 2]);
    let digits = if median < 10.0 { 2 } else { 0 };
    format!(
        "{median:.digits$} ({:.digits$}-{:.digits$})",
        values[0], values[last]
    )
}

/// Prints a table with one row per measurement and one column per variant.
fn print_table(variants: &[Variant], results: &[Vec<Round>]) {
    print!("{:<40}", "median (range)");
    variants
        .iter()
        .for_each(|variant| print!("{:>24}", variant.name));
    println!("   Falco 0.44.1, recorded");

    // Take the row names from the last variant's first round.
    let template = results.last().and_then(|rounds| rounds.first());
    for (name, _) in template.into_iter().flatten() {
        print!("{:<40}", name.rsplit('\t').next().unwrap_or_default());
        for rounds in results {
            let values: Vec<_> = rounds
                .iter()
                .flatten()
                .filter(|(label, _)| label == name)
                .map(|(_, value)| *value)
                .collect();
            print!(
                "{:>24}",
                if values.is_empty() {
                    "-".to_owned()
                } else {
                    summary(values)
                }
            );
        }
        println!(
            "   {}",
            FALCO_RESULTS
                .iter()
                .find(|(label, _)| label == name)
                .map_or("", |(_, value)| value)
        );
    }
}
