//! `rules profile`: measures each rule's evaluation time and match count against a capture file.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use jiff::tz::TimeZone;
use tiercel_agent::input::Input;
use tiercel_agent::{rules, scap};
use tiercel_agent_capture::Progress;
use tiercel_detection::{Engine, Event, LoadOptions, OutputContext, Rule, RuleSet};

use super::shared::stdout;

/// Events per measurement: enough to make the cost of reading the clock negligible.
const CHUNK_EVENTS: usize = 4096;

/// Arguments for `rules profile`.
#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Rule files and directories
    #[arg(long, required = true, num_args = 1.., value_name = "FILE")]
    rules: Vec<PathBuf>,
    /// Tiercel capture (.tcap), or Falco or sysdig capture (.scap)
    #[arg(value_name = "CAPTURE")]
    capture_file: Option<PathBuf>,
}

impl Arguments {
    /// Returns the rule files and the capture file. If `--rules` is the last flag, clap parses the
    /// capture file as one of its values.
    fn files(&self) -> anyhow::Result<(&[PathBuf], &Path)> {
        let (rules, capture_file) = match (&self.capture_file, self.rules.as_slice()) {
            (Some(capture_file), rules) => (rules, capture_file),
            (None, [rules @ .., capture_file]) if !rules.is_empty() => (rules, capture_file),
            (None, _) => {
                anyhow::bail!("missing capture file: rules profile --rules FILE... CAPTURE")
            }
        };
        Ok((rules, capture_file))
    }
}

/// The cost of evaluating events.
#[derive(Debug, Clone, Copy, Default)]
struct Cost {
    time: Duration,
    events: u64,
    matches: u64,
}

impl Cost {
    fn ns_per_event(self) -> f64 {
        if self.events == 0 {
            0.0
        } else {
            self.time.as_nanos() as f64 / self.events as f64
        }
    }
}

/// Prints a table of rules, most expensive first. Returns false if a rule is invalid.
pub(super) fn profile(arguments: &Arguments) -> anyhow::Result<bool> {
    let (files, path) = arguments.files()?;
    let (set, report) = RuleSet::load(&rules::read_with_sigma(files)?, &LoadOptions::default());
    if !report.is_ok() {
        eprintln!("{report}");
    }

    let mut profiler = Profiler::new(set);
    if scap::is_scap(path)? {
        read_scap(path, &mut profiler)?;
    } else {
        read_tcap(path, &mut profiler)?;
    }
    profiler.measure();
    profiler.print(&mut stdout())?;
    Ok(report.is_ok())
}

fn read_tcap(path: &Path, profiler: &mut Profiler) -> anyhow::Result<()> {
    let Input {
        mut source,
        mut enricher,
        ..
    } = Input::recording(path)?;
    enricher.set_event_kinds(profiler.engine.rules().required_kinds());
    enricher.set_required_fork_flags(profiler.engine.rules().required_fork_flags());
    enricher.set_paths(profiler.engine.rules().literal_paths());
    enricher.configure_provenance(|fields| profiler.engine.rules().uses_field(fields));

    let mut batch = Vec::new();
    loop {
        let drained = source.next_batch(&mut batch)?;
        batch
            .iter()
            .filter_map(|kernel_event| enricher.handle(kernel_event))
            .for_each(|event| profiler.add(event));
        batch.clear();
        if drained.progress == Progress::Finished {
            return Ok(());
        }
    }
}

fn read_scap(path: &Path, profiler: &mut Profiler) -> anyhow::Result<()> {
    let (_, records) = scap::read(path, profiler.engine.rules())?;
    for record in records {
        if let (_, Some(event)) = record? {
            profiler.add(event);
        }
    }
    Ok(())
}

/// Evaluates each rule separately, and all rules together as the agent does.
struct Profiler {
    engine: Engine,
    chunk: Vec<Event>,
    rule_costs: Vec<Cost>,
    combined_cost: Cost,
}

impl Profiler {
    fn new(rules: RuleSet) -> Self {
        let rule_costs = vec![Cost::default(); rules.rules().len()];
        let context = OutputContext::new("localhost".into(), TimeZone::UTC);
        Self {
            engine: Engine::new(rules, context),
            chunk: Vec::new(),
            rule_costs,
            combined_cost: Cost::default(),
        }
    }

    fn add(&mut self, event: Event) {
        self.chunk.push(event);
        if self.chunk.len() == CHUNK_EVENTS {
            self.measure();
        }
    }

    /// Profiles the buffered events and clears the buffer.
    fn measure(&mut self) {
        // Measure all rules together, the way the agent evaluates them.
        let mut alerts = Vec::new();
        let started = Instant::now();
        for event in &self.chunk {
            self.engine.evaluate(event, &mut alerts);
        }
        self.combined_cost.time += started.elapsed();
        self.combined_cost.events += self.chunk.len() as u64;
        self.combined_cost.matches += alerts.len() as u64;

        // Measure each rule separately, using only the event kinds that it can match.
        for (rule_index, cost) in self.rule_costs.iter_mut().enumerate() {
            let kinds = self.engine.rules().rules()[rule_index].kinds;
            let events: Vec<&Event> = self
                .chunk
                .iter()
                .filter(|event| kinds.contains(event.kind))
                .collect();
            let started = Instant::now();
            let matches = events
                .iter()
                .filter(|event| self.engine.would_fire(rule_index, event))
                .count();
            cost.time += started.elapsed();
            cost.matches += matches as u64;
            cost.events += events.len() as u64;
        }
        self.chunk.clear();
    }

    fn print(&self, out: &mut impl Write) -> std::io::Result<()> {
        let rules = self.engine.rules().rules();
        let mut rows: Vec<_> = rules
            .iter()
            .map(label)
            .zip(self.rule_costs.iter().copied())
            .collect();
        rows.sort_by_key(|(_, cost)| std::cmp::Reverse(cost.time));

        writeln!(
            out,
            "{:>10} {:>9} {:>9} {:>9}  rule (evaluated separately)",
            "total us", "ns/event", "events", "matches"
        )?;
        for (name, cost) in rows.iter().filter(|(_, cost)| cost.events > 0) {
            print_row(out, name, *cost)?;
        }
        print_row(
            out,
            "all rules together, as the agent evaluates them",
            self.combined_cost,
        )
    }
}

/// Returns a rule's display name for the table.
fn label(rule: &Rule) -> String {
    let suffix = if rule.correlation.is_some() {
        " (any step)"
    } else {
        ""
    };
    format!("{}{suffix}", rule.name)
}

fn print_row(out: &mut impl Write, name: &str, cost: Cost) -> std::io::Result<()> {
    let microseconds = cost.time.as_micros();
    writeln!(
        out,
        "{microseconds:>10} {:>9.0} {:>9} {:>9}  {name}",
        cost.ns_per_event(),
        cost.events,
        cost.matches
    )
}
