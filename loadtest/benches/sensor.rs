//! Overhead of the agent: slowdown of other programs, CPU time, latency, memory and start-up time.
//! Only reports.
//!
//! Run with `make bench-sensor`; needs root, a kernel with BTF, and an agent built in the same
//! profile. The variants run alternately. `TIERCEL_BENCH_BASELINE` names another build of the agent
//! to compare with. The time of a load is the CPU time of its programs. The scope of the agent is
//! limited to the loads. The last rows are the kernel's own statistics of the BPF programs, which
//! vary less; the empty program shows what the statistics themselves cost.

#![cfg_attr(
    not(target_arch = "x86_64"),
    allow(unused, reason = "the loops are x86-64 programs")
)]
#![expect(clippy::print_stdout, reason = "output of the benchmark")]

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
    Agent, AgentSetup, EventCounts, Scope, Scratch, StaticProgram, binary, connect_loop,
    default_rules, exec_loop, idle_processes, missing_kernel_support, official_rules, open_loop,
    peak_resident_mib, processor_ns, resident_mib, skip, watch_for,
};

/// Default number of rounds; `TIERCEL_BENCH_ROUNDS` overrides it.
const ROUNDS: usize = 6;
/// Runs of a load in each round. The fastest counts, because other guests of a virtual machine's
/// host only add time.
const RUNS: u32 = 5;
/// Time limit of a load on a busy machine.
const LOOP_LIMIT: Duration = Duration::from_secs(120);
/// Number of idle processes in the last memory measurement.
const IDLE_PROCESSES: u64 = 10_000;
/// Alerts for the latency in each round, and the pause before each, in which the agent becomes
/// idle.
const ALERTS: usize = 100;
const ALERT_PAUSE: Duration = Duration::from_millis(23);

/// A rule that every variant loads. The variant with only this rule shows what the hooks cost when
/// no rule is about files or sockets.
const MARKER_RULE: &str = "- {rule: marker, desc: x, priority: CRITICAL, output: x, condition: evt.type = execve and proc.name = marker}";

const EVERYDAY: &str = r#"#!/bin/sh -e
cd "$(dirname "$0")"
printf '#include <%s.h>\n' stdio stdlib netdb pthread >hello.c
echo 'int main(void) { return !puts("hello"); }' >>hello.c
cc -O2 -o hello hello.c
grep -r -c ioctl /usr/include/linux | sort >counts
tar -C /usr/include -c linux | gzip -1 >headers.tar.gz
"#;

/// Falco 0.44.1 with its official rules, measured earlier on another machine with two CPUs and with
/// similar loads.
const FALCO: [(&str, &str); 10] = [
    ("open /dev/null, ratio", "1.58"),
    ("fork and exec, ratio", "1.08"),
    ("connect, ratio", "1.17"),
    ("compile, search, pack, ratio", "1.15"),
    ("start, s", "1.38"),
    ("exec to alert p50, ms", "2.9"),
    ("exec to alert p99, ms", "4.4"),
    ("memory idle, MiB", "65"),
    ("memory after the loads, MiB", "53"),
    ("memory peak, MiB", "65"),
];

/// A program that repeats an operation.
struct Load {
    name: &'static str,
    count: u64,
    path: PathBuf,
}

/// An agent and its rules.
struct Variant {
    name: &'static str,
    program: PathBuf,
    rules: Vec<PathBuf>,
}

/// The named results of one variant in one round. The part of a name up to a tab is not printed.
type Round = Vec<(String, f64)>;

struct Bench {
    scratch: Scratch,
    scope: Scope,
    loads: Vec<Load>,
}

fn main() -> anyhow::Result<()> {
    if let Some(why) = missing_kernel_support() {
        skip("sensor", &why);
        return Ok(());
    }
    let scratch = Scratch::new("bench")?;
    let variants = variants(&scratch)?;
    let bench = Bench {
        loads: loads(&scratch)?,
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
    print(&variants, &results);
    Ok(())
}

/// Writes the programs whose slowdown is measured. The first four repeat one operation in a loop.
fn loads(scratch: &Scratch) -> anyhow::Result<Vec<Load>> {
    let write = |name: &'static str, count, program: StaticProgram| {
        let path = scratch.join(&name.replace([' ', '/'], "-"));
        program.write(&path).map(|()| Load { name, count, path })
    };
    let everyday = scratch.join("everyday");
    fs::write(&everyday, EVERYDAY)?;
    fs::set_permissions(&everyday, fs::Permissions::from_mode(0o755))?;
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
        Load {
            name: "compile, search, pack",
            count: 1,
            path: everyday,
        },
    ])
}

fn variants(scratch: &Scratch) -> anyhow::Result<Vec<Variant>> {
    let marker = scratch.join("marker.yaml");
    fs::write(&marker, MARKER_RULE)?;
    let variant = |name, program: &Path, rules: &[PathBuf]| Variant {
        name,
        program: program.to_owned(),
        rules: std::iter::once(&marker).chain(rules).cloned().collect(),
    };
    let agent = binary("tiercel-agent")?;
    let mut variants = vec![
        variant("one exec rule", &agent, &[]),
        variant("default rules", &agent, &[default_rules()]),
    ];
    match official_rules() {
        Some(rules) => variants.push(variant("official rules", &agent, &rules)),
        None => skip("official rules", "TIERCEL_COMPAT_DIR has no `rules`"),
    }
    if let Some(baseline) = std::env::var_os("TIERCEL_BENCH_BASELINE") {
        let rules = official_rules().unwrap_or_else(|| vec![default_rules()]);
        variants.push(variant("the same, baseline", baseline.as_ref(), &rules));
    }
    Ok(variants)
}

impl Bench {
    /// Runs the loads without an agent ("bare"), and then all measurements with one. Returns the
    /// rows of the result, each with a name and a value.
    fn measure(&self, variant: &Variant, directory: &Path) -> anyhow::Result<Round> {
        let bare_times_ns = self
            .loads
            .iter()
            .map(|load| self.fastest_ns(load))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let setup = AgentSetup {
            rules: variant.rules.clone(),
            scope: self.scope.section(),
            uplink: None,
        };
        let started = Instant::now();
        let mut agent = Agent::start_program(&variant.program, directory, &setup, |_| ())?;
        let start = started.elapsed();
        let pid = agent.daemon().pid();
        let idle_mib = resident_mib(pid)?;

        // Each load adds three rows: its slowdown by the agent, its bare CPU time per operation,
        // and the agent's own CPU time. `fastest_ns` runs the load `RUNS` times. In a row's name,
        // the text before a tab only makes the name unique, and is not printed.
        let mut round = Round::new();
        for (load, bare_ns) in self.loads.iter().zip(bare_times_ns) {
            let before = processor_ns(pid)?;
            round.push((
                format!("{}, ratio", load.name),
                self.fastest_ns(load)? / bare_ns,
            ));
            let agent_ns = (processor_ns(pid)? - before) / f64::from(RUNS);
            round.push((
                format!("{}\t  without agent, µs", load.name),
                bare_ns / load.count as f64 / 1e3,
            ));
            round.push((
                format!("{}\t  CPU of the agent, % of that", load.name),
                100.0 * agent_ns / bare_ns,
            ));
        }

        let idle_percent = cpu_percent(pid)?;
        let latencies = self.latencies_ms(&agent)?;
        let others = [
            ("start, s", start.as_secs_f64()),
            ("idle CPU, %", idle_percent),
            ("exec to alert p50, ms", latencies[ALERTS / 2]),
            ("exec to alert p99, ms", latencies[ALERTS * 99 / 100 - 1]),
            ("memory idle, MiB", idle_mib),
            ("memory after the loads, MiB", resident_mib(pid)?),
            ("memory peak, MiB", peak_resident_mib(pid)?),
            (
                "with 10,000 processes, MiB",
                self.with_idle_processes(&agent)?,
            ),
            (
                "dropped events",
                EventCounts::settled(&agent)?.dropped() as f64,
            ),
        ];
        round.extend(others.map(|(name, value)| (name.to_owned(), value)));

        // The kernel measures the run time of BPF programs while `_counting` exists. The empty
        // program shows what that measuring itself costs. Only the first four loads, which repeat
        // one operation, are measured in this way.
        let _counting = (
            aya::sys::enable_stats(aya::sys::Stats::RunTime)?,
            attach_empty_program()?,
        );
        for load in &self.loads[..4] {
            round.extend(
                self.program_ns(load)?
                    .into_iter()
                    .map(|(name, ns)| (format!("{}: {name}, ns", load.name), ns)),
            );
        }
        agent.terminate().map(|()| round)
    }

    /// Returns the time that each BPF program takes for one operation of a load, in the fastest
    /// run. An open includes its close.
    fn program_ns(&self, load: &Load) -> anyhow::Result<BTreeMap<String, f64>> {
        let mut fastest = BTreeMap::new();
        for _ in 0..RUNS * 2 {
            let before = program_statistics();
            self.run(load)?;
            for (name, (runs, time)) in program_statistics() {
                let (runs_before, time_before) = before.get(&name).copied().unwrap_or_default();
                if runs - runs_before >= load.count {
                    let ns = fastest.entry(name).or_insert(f64::INFINITY);
                    *ns = ns.min((time - time_before) as f64 / load.count as f64);
                }
            }
        }
        Ok(fastest)
    }

    /// Returns the CPU time of the fastest run of a load.
    fn fastest_ns(&self, load: &Load) -> anyhow::Result<f64> {
        (0..RUNS).try_fold(f64::INFINITY, |fastest, _| {
            let before = children_ns()?;
            self.run(load)?;
            Ok(fastest.min(children_ns()? - before))
        })
    }

    fn run(&self, load: &Load) -> anyhow::Result<()> {
        let mut program = self.start(&load.path)?;
        program
            .stdin
            .take()
            .context("the load has no input")?
            .write_all(b"!")?;
        let status = watch_for(load.name, LOOP_LIMIT, || program.try_wait().transpose())??;
        anyhow::ensure!(status.success(), "{}: {status}", load.name);
        Ok(())
    }

    fn start(&self, path: &Path) -> std::io::Result<Child> {
        self.scope
            .command(path)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
    }

    /// Returns the sorted times from the timestamp of an event until its alert is in the file.
    fn latencies_ms(&self, agent: &Agent) -> anyhow::Result<Vec<f64>> {
        let marker = self.scratch.join("marker");
        StaticProgram::default().write(&marker)?;

        // Earlier alerts are skipped. Then each start of the marker program causes one alert.
        let mut alerts = BufReader::new(File::open(agent.alerts_file())?);
        std::io::copy(&mut alerts, &mut std::io::sink())?;
        let mut latencies = Vec::new();
        for _ in 0..ALERTS {
            sleep(ALERT_PAUSE);
            let mut program = self.start(&marker)?;
            let deadline = Instant::now() + LOOP_LIMIT;
            let mut line = String::new();

            // Poll the file until the agent has written a whole line.
            while alerts.read_line(&mut line)? == 0 || !line.ends_with('\n') {
                anyhow::ensure!(Instant::now() < deadline, "the alert is missing");
                sleep(Duration::from_micros(20));
            }
            let seen = Timestamp::now();
            let alert: serde_json::Value = serde_json::from_str(&line)?;
            anyhow::ensure!(alert["rule"] == "marker", "unexpected alert: {line}");
            let time = alert["time"]
                .as_str()
                .context("the alert has no time")?
                .parse()?;
            latencies.push(seen.duration_since(time).as_millis_f64());
            program.wait()?;
        }
        latencies.sort_by(f64::total_cmp);
        Ok(latencies)
    }

    /// Returns the resident memory of the agent in MiB while many idle processes are running.
    fn with_idle_processes(&self, agent: &Agent) -> anyhow::Result<f64> {
        let path = self.scratch.join("idle_processes");
        idle_processes(IDLE_PROCESSES).write(&path)?;
        let mut program = self.start(&path)?;
        program
            .stdout
            .as_mut()
            .context("the program has no output")?
            .read_exact(&mut [0])?;
        let result = EventCounts::settled(agent).and_then(|_| resident_mib(agent.daemon().pid()));
        drop(program.stdin.take());
        watch_for("the idle processes to exit", LOOP_LIMIT, || {
            program.try_wait().transpose()
        })??;
        result
    }
}

/// Returns the number of runs and their nanoseconds, by the name of the BPF program.
fn program_statistics() -> BTreeMap<String, (u64, u128)> {
    let mut all = BTreeMap::<_, (u64, u128)>::new();
    for program in aya::programs::loaded_programs().flatten() {
        let sum = all
            .entry(program.name_as_str().unwrap_or_default().to_owned())
            .or_default();
        *sum = (
            sum.0 + program.run_count(),
            sum.1 + program.run_time().as_nanos(),
        );
    }
    all
}

/// Attaches `return 0` to the end of each system call, until the result is dropped.
#[expect(unsafe_code, reason = "aya loads programs only from object files")]
fn attach_empty_program() -> anyhow::Result<OwnedFd> {
    const PROG_LOAD: i32 = 5;
    const RAW_TRACEPOINT_OPEN: i32 = 17;
    const TYPE_RAW_TRACEPOINT: u64 = 17;
    let bpf = |command: i32, attributes: &[u64]| {
        // SAFETY: the kernel reads the attributes and the memory that they point to, which outlives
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
        // SAFETY: the descriptor is new.
        anyhow::Ok(unsafe { OwnedFd::from_raw_fd(descriptor) })
    };

    // The two instructions are `r0 = 0` and `exit`.
    let code = [0xb7_u64, 0x95];
    let type_and_instruction_count = TYPE_RAW_TRACEPOINT | 2 << 32;
    let name = u64::from_le_bytes(*b"empty\0\0\0");

    // Each array is a `bpf_attr` as 64-bit words. The first has the type and the number of
    // instructions in one word, and then the code, the license, unused fields and the name.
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

/// Returns the share of one core that a process uses in the next second.
fn cpu_percent(pid: u32) -> anyhow::Result<f64> {
    let before = processor_ns(pid)?;
    sleep(Duration::from_secs(1));
    Ok((processor_ns(pid)? - before) / 1e7)
}

/// Returns the CPU time of all exited child processes.
fn children_ns() -> anyhow::Result<f64> {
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

/// Prints a table with a row per measurement and a column per variant. `results` has the rounds of
/// each variant.
fn print(variants: &[Variant], results: &[Vec<Round>]) {
    print!("{:<40}", "median (range)");
    variants
        .iter()
        .for_each(|variant| print!("{:>24}", variant.name));
    println!("   Falco 0.44.1, recorded");

    // The first round of the last variant provides the names of the rows. The text before a tab
    // only makes a name unique, and is not printed.
    let template = results.last().and_then(|rounds| rounds.first());
    for (name, _) in template.into_iter().flatten() {
        print!("{:<40}", name.rsplit('\t').next().unwrap_or_default());
        for rounds in results {
            let values: Vec<_> = rounds
                .iter()
                .flatten()
                .filter(|(measured, _)| measured == name)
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
            FALCO
                .iter()
                .find(|(known, _)| known == name)
                .map_or("", |(_, value)| value)
        );
    }
}
