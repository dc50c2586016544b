//! Compares events with what really happened.
//!
//! The workload makes random file, process and network calls through every syscall interface, often
//! while a second thread changes an argument in memory. After each call, it asks the kernel for the
//! outcome and writes down a [`Truth`]. Two sensors watch it, one with kernel filters.
//!
//! `TIERCEL_MODEL_CALLS` sets the number of calls, and `TIERCEL_MODEL_SEED` the first round's seed.

mod caller;
mod files;
mod sockets;
mod tree;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;

use nix::sched::{CloneFlags, unshare};
use rand::RngExt as _;
use serde::{Deserialize, Serialize};
use tiercel_agent_capture::kernel_event::{KernelEvent, KernelEventData};
use tiercel_agent_capture::{KernelOptions, KernelSource, Source as _};
use tiercel_agent_enrich::{Enricher, LinuxHost, Options};
use tiercel_detection::event::{Event, Trust, path};
use tiercel_detection::field::{EventView, FieldRef, Fields as _};

use self::caller::Caller;
use self::tree::Tree;
use crate::harness::{Workload, drain_until, is_process_exit};
use crate::on_demand::detector;
use crate::syscall_interfaces::context;
use crate::workload::call;

const CALLS_PER_ROUND: usize = 1_000;
const TRUTH_FILE: &str = "truth.json";

/// Before each call, the workload passes this descriptor and the call's index to `fchdir`.
const MARKER_FD: usize = 9_999;

/// The source of the kernel filters. [`Truth::matches_rules`] must agree with it.
const RULES: &str = "
- {rule: Secret, desc: d, priority: INFO, output: o,
   condition: 'evt.type in (open, openat, openat2) and fd.name contains /secret/ and evt.is_open_read = true'}
- {rule: Change, desc: d, priority: INFO, output: o,
   condition: 'evt.type in (open, openat, openat2) and fs.path.written contains /plain/
               and (evt.is_open_write = true or evt.is_open_truncate = true)'}
- {rule: Peer, desc: d, priority: INFO, output: o,
   condition: 'evt.type in (connect, bind, accept4, sendto, sendmsg, recvfrom) and fd.name_changed = true'}
- {rule: Other, desc: d, priority: INFO, output: o,
   condition: 'evt.type in (chmod, fchmodat, fchmodat2, lchown, fchownat, truncate, utimensat, mkdirat,
               unlink, unlinkat, rename, renameat2, linkat, symlinkat, execve)'}";

/// What one call did.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Truth {
    /// The event type.
    kind: String,
    /// How the call was made, for the failure message.
    description: String,
    /// The values that the event, or one of its aliases, must have.
    fields: BTreeMap<String, String>,
    /// Whether the event must pass the kernel filters.
    matches_rules: bool,
    /// Whether the manual lists one of `fields` as coming from process memory.
    is_forgeable: bool,
    was_raced: bool,
}

impl Truth {
    fn set(&mut self, field: &str, value: impl ToString) {
        self.fields.insert(field.to_owned(), value.to_string());
    }

    /// Describes how the event is wrong, if it is.
    fn difference(&self, event: Option<&Event>, is_filtered: bool) -> Option<String> {
        let may_be_forged = self.is_forgeable && self.was_raced;
        let Some(event) = event else {
            let may_be_missing = is_filtered && (may_be_forged || !self.matches_rules);
            return (!may_be_missing).then(|| "no event".to_owned());
        };
        if may_be_forged && event.trust == Trust::User {
            return None;
        }

        let context = context();
        let view = EventView::new(event, &context);
        for field in ["fs.path.name", "fs.path.source", "fs.path.target"] {
            let path = value(view, field);
            if path.starts_with('/') && path != path::normalize(&path) {
                return Some(format!("{field} is not normalized: {path}"));
            }
        }
        if self.matches_rules && !self.is_forgeable && event.trust == Trust::User {
            return Some("evt.trust is user".to_owned());
        }

        let wrong_fields = |view| {
            let fields = self.fields.iter();
            let wrong = fields.filter(|(field, truth)| value(view, field) != **truth);
            Vec::from_iter(wrong.map(|(field, _)| format!("{field} is {}", value(view, field))))
        };
        let views = view.aliases().chain([view]);
        let closest = views.map(wrong_fields).min_by_key(Vec::len)?;
        (!closest.is_empty()).then(|| closest.join(", "))
    }
}

fn value(view: EventView<'_>, field: &str) -> String {
    let value = view.value(&FieldRef::parse(field).unwrap());
    value.map_or_else(String::new, |value| value.to_field_value().to_string())
}

/// Runs the `model` workload: one round for each seed on stdin.
pub(crate) fn run(directory: &Path) {
    let mut tree = Tree::new(directory);
    for seed in io::stdin().lock().lines() {
        let mut caller = Caller::new(seed.unwrap().parse().unwrap());
        let listeners = sockets::Listeners::bind();
        tree.reset();

        let truths = (0..CALLS_PER_ROUND).map(|index| {
            caller.begin(index);
            let mut truth = match caller.random.random_range(0..20) {
                0..6 => files::open(&mut caller, &tree),
                6..12 => files::change(&mut caller, &tree),
                12..17 => sockets::call(&mut caller, &listeners),
                17 => files::change_directory(&mut caller, &mut tree),
                18 if !tree.is_chrooted() => files::execute(&mut caller, &tree),
                _ => change_group(&mut caller),
            };

            let pid_field = if truth.kind == "execve" {
                "proc.ppid"
            } else {
                "proc.pid"
            };
            truth.set(pid_field, std::process::id());
            truth.set("proc.cwd", tree.working_directory() + "/");
            truth.set("group.gid", nix::unistd::getegid());
            truth
        });
        let json = serde_json::to_vec(&Vec::from_iter(truths)).unwrap();

        tree.leave_chroot();
        fs::write(directory.join(TRUTH_FILE), json).unwrap();
        mark(CALLS_PER_ROUND);
    }
    tree.unmount();
}

fn change_group(caller: &mut Caller) -> Truth {
    let group = caller.random.random_range(0..3) * 4_242;
    let (_, truth) = caller.call("setresgid", libc::SYS_setresgid, 210, &[-1, group, -1]);
    truth
}

fn mark(index: usize) {
    call(libc::SYS_fchdir, &[MARKER_FD, index]);
}

fn marked_index(event: &KernelEvent) -> Option<usize> {
    let KernelEventData::Path(call) = &event.data else {
        return None;
    };
    let [fd, index, ..] = call.arguments.map(|word| usize::try_from(word).ok());
    index.filter(|_| fd == Some(MARKER_FD))
}

struct Sensor {
    source: KernelSource,
    enricher: Enricher,
    is_filtered: bool,
}

impl Sensor {
    fn open(workload: &Workload, is_filtered: bool) -> Self {
        let syscalls = detector(RULES).required_syscalls();
        let options = KernelOptions {
            syscalls: if is_filtered {
                syscalls
            } else {
                syscalls.unfiltered()
            },
            ..workload.options()
        };
        let mut host = LinuxHost::new();
        let snapshot = host.snapshot().unwrap();
        Self {
            source: KernelSource::open(&options).unwrap(),
            enricher: Enricher::new(&snapshot, Box::new(host), Options::default()),
            is_filtered,
        }
    }

    /// Waits for a round to end, and returns the events that follow each marker.
    fn read_round(&mut self, pid: u32) -> Vec<Vec<Event>> {
        let is_end = |event: &KernelEvent| {
            assert!(!is_process_exit(event, pid), "the workload failed");
            marked_index(event) == Some(CALLS_PER_ROUND)
        };
        let captured = drain_until(&mut self.source, |events| events.iter().rev().any(is_end));
        assert_eq!(self.source.drops().undelivered(), 0);

        let mut events_by_call: Vec<Vec<Event>> = Vec::new();
        for kernel_event in &captured {
            let event = self.enricher.handle(kernel_event);
            if marked_index(kernel_event).is_some() {
                events_by_call.push(Vec::new());
            } else if let Some(events) = events_by_call.last_mut() {
                events.extend(event);
            }
        }
        events_by_call
    }
}

#[test]
fn events_match_what_really_happened() {
    let setting = |name| Some(std::env::var(name).ok()?.parse().unwrap());
    let rounds = setting("TIERCEL_MODEL_CALLS").map_or(4, |calls: usize| calls / CALLS_PER_ROUND);
    let first_seed = setting("TIERCEL_MODEL_SEED").unwrap_or(0);

    let Some(mut workload) = Workload::start_with("model", |command| {
        // SAFETY: `unshare` is async-signal-safe.
        unsafe { command.pre_exec(|| Ok(unshare(CloneFlags::CLONE_NEWNS)?)) };
    }) else {
        return;
    };
    let mut sensors = [false, true].map(|is_filtered| Sensor::open(&workload, is_filtered));
    workload.send("go\n");

    // Keep one example of each wrong field in each event type.
    let mut differences = BTreeMap::new();
    let mut successes = BTreeMap::<String, usize>::new();
    for seed in (first_seed..).take(rounds) {
        workload.send(&format!("{seed}\n"));
        let events = sensors
            .each_mut()
            .map(|sensor| sensor.read_round(workload.pid()));
        let json = fs::read(workload.directory.path().join(TRUTH_FILE)).unwrap();
        let truths: Vec<Truth> = serde_json::from_slice(&json).unwrap();

        for (index, truth) in truths.iter().enumerate() {
            let has_succeeded = truth.fields["evt.failed"] == "false";
            *successes.entry(truth.kind.clone()).or_default() += usize::from(has_succeeded);

            for (sensor, events) in sensors.iter().zip(&events) {
                let event = events[index]
                    .iter()
                    .find(|event| event.kind.name() == truth.kind);
                if let Some(difference) = truth.difference(event, sensor.is_filtered) {
                    let field = difference.split(' ').next().unwrap().to_owned();
                    let example = format!(
                        "seed {seed}, filtered={}: {difference} for {truth:?}",
                        sensor.is_filtered
                    );
                    differences
                        .entry((truth.kind.clone(), field))
                        .or_insert(example);
                }
            }
        }
    }
    workload.finish();

    eprintln!("successful calls: {successes:?}");
    let examples = Vec::from_iter(differences.into_values());
    assert!(examples.is_empty(), "{}", examples.join("\n\n"));
    assert!(successes.values().sum::<usize>() > rounds * CALLS_PER_ROUND * 2 / 3);
    assert!(sensors[1].source.drops().filtered.path > 0);
}
