//! Builds a day of alerts from the handwritten `activities.yaml` and the alerts recorded in
//! `dev/lab`.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde::Deserialize;
use tiercel_alert::{Alert, FieldValue, Priority, ProcessSummary, Text, Timestamp};

use super::{DAY_MS, DayAlert, lab_activities};

/// The host kinds in `activities.yaml`, with the number of hosts of each kind. The `falco` hosts
/// run Falco.
const FLEET: [(&str, u32); 3] = [("node", 16), ("build", 4), ("falco", 6)];

/// An entry in `activities.yaml`: a series of commands run on one host.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Activity {
    /// The attack number, if this activity is an attack.
    attack: Option<usize>,
    /// Occurrences per day. If unset, the activity is background noise used to pad the day.
    times: Option<usize>,
    /// Space-separated host kinds that the activity can run on.
    hosts: String,
    /// The service's executable, for activities that don't run in a container.
    service: Option<String>,
    /// The Kubernetes workload, as `NAMESPACE/NAME`.
    workload: Option<String>,
    user: Option<String>,
    /// Command lines of the processes between the container or service and each step's command,
    /// outermost first.
    parents: Vec<String>,
    steps: Vec<String>,
}

/// One step of an activity: `rule | priority | tactics | command | object`.
struct Step<'a> {
    rule: &'a str,
    priority: &'a str,
    /// MITRE tactics, separated by spaces.
    tactics: &'a str,
    command: &'a str,
    /// What the command accesses: a file to read, `>` followed by a file to write, or a network
    /// address. Empty if the step has no object.
    object: &'a str,
}

/// A command's ancestor processes.
struct Ancestors {
    /// Ordered from the parent up to PID 1.
    processes: Vec<ProcessSummary>,
    /// The process tree key.
    tree: Text,
}

/// Returns at least `count` alerts for the 24 hours before `end_ms`, in chronological order.
pub fn generate(seed: u64, count: usize, end_ms: u64) -> Vec<DayAlert> {
    let activities: Vec<Activity> = serde_saphyr::from_str(include_str!("activities.yaml"))
        .expect("activities.yaml is validated by a test");
    let random = &mut StdRng::seed_from_u64(seed);

    let mut alerts = lab_activities::generate(random, end_ms);
    for activity in &activities {
        for _ in 0..activity.times.unwrap_or_default() {
            alerts.extend(activity.simulate(random, end_ms));
        }
    }

    let noise: Vec<_> = activities
        .iter()
        .filter(|activity| activity.times.is_none())
        .collect();
    while let Some(activity) = noise.choose(random).filter(|_| alerts.len() < count) {
        alerts.extend(activity.simulate(random, end_ms));
    }

    alerts.sort_by_key(|day_alert| day_alert.alert.time);
    alerts
}

/// Describes a process as the agent would. `line` is the command line, starting with the full
/// executable path.
fn process(pid: u32, started_ms: u64, line: &str, user: &str) -> ProcessSummary {
    let path = line.split(' ').next().unwrap_or_default();
    let directory = path.trim_end_matches(|character| character != '/');
    let command_line = line.strip_prefix(directory).unwrap_or(line).into();
    let started_at = Timestamp(started_ms * 1_000_000);
    ProcessSummary {
        pid,
        started_at,
        exe_path: path.into(),
        command_line,
        user: user.into(),
        tree: None,
    }
}

fn process_name(process: &ProcessSummary) -> Text {
    process
        .command_line
        .split(' ')
        .next()
        .unwrap_or_default()
        .into()
}

fn format_time(at_ms: u64, format: &str) -> String {
    jiff::Timestamp::from_millisecond(at_ms.cast_signed())
        .unwrap_or_default()
        .strftime(format)
        .to_string()
}

impl<'a> Step<'a> {
    fn parse(step: &'a str) -> Self {
        let [rule, priority, tactics, rest] = step.splitn(4, " | ").collect::<Vec<_>>()[..] else {
            panic!("invalid step {step}")
        };
        // A command can contain a pipe, so the last part is an object only if it looks like one.
        let (command, object) = rest
            .rsplit_once(" | ")
            .filter(|(_, last)| last.contains(['/', ':']))
            .unwrap_or((rest, ""));
        Self {
            rule,
            priority,
            tactics,
            command,
            object,
        }
    }

    /// Returns the output field for the step's object, if any.
    fn object_field(&self, pid: u32, host_number: u32) -> Option<(&'static str, Text)> {
        let object = self.object;
        if let Some(path) = object.strip_prefix('>') {
            Some(("fs.path.written", path.into()))
        } else if object.contains(':') {
            let local_port = 32_768 + pid % 28_000;
            Some((
                "fd.name",
                format!("10.0.0.{host_number}:{local_port}->{object}").into(),
            ))
        } else if object.is_empty() {
            None
        } else {
            Some(("fd.name", object.into()))
        }
    }

    fn tags(&self) -> Vec<Text> {
        let mut tags: Vec<Text> = self
            .tactics
            .split(' ')
            .map(|tactic| format!("mitre_{tactic}").into())
            .collect();
        tags.sort_unstable();
        tags
    }
}

impl Activity {
    /// Generates the alerts for one occurrence of the activity, on a random host at a random time
    /// in the 24 hours before `end_ms`.
    fn simulate(&self, random: &mut StdRng, end_ms: u64) -> Vec<DayAlert> {
        let kinds: Vec<_> = FLEET
            .iter()
            .filter(|(kind, _)| self.hosts.contains(kind))
            .collect();
        let (kind, host_count) = **kinds
            .choose(random)
            .expect("every activity has a host kind");
        let host_number = random.random_range(1..=host_count);
        let start_ms = end_ms - random.random_range(60_000..DAY_MS);
        let pid: u32 = random.random_range(2_000..4_000_000);

        // Each step produces one alert, a few seconds after the previous one. The PID offsets just
        // keep the PIDs distinct.
        let mut at_ms = start_ms;
        let mut alerts = Vec::new();
        for (number, step) in (0..).zip(&self.steps) {
            at_ms += random.random_range(200..3_500);

            // In a step, `{n}` stands for a random number.
            let step = step.replace("{n}", &random.random_range(10_000..99_999).to_string());
            let ancestors = self.ancestors(pid, start_ms);

            let mut alert = self.alert(
                &Step::parse(&step),
                pid + 20 + number,
                at_ms,
                ancestors,
                host_number,
            );
            alert.hostname = format!("{kind}-{host_number}").into();

            // Falco alerts have no process list.
            if kind == "falco" {
                alert.processes.clear();
            }
            alerts.push(DayAlert {
                alert,
                is_from_falco: kind == "falco",
                attack: self.attack,
            });
        }
        alerts
    }

    /// Returns a command's ancestors: systemd, a service, and a process tree rooted at `pid`. The
    /// service defaults to a container runtime.
    fn ancestors(&self, pid: u32, start_ms: u64) -> Ancestors {
        let user = self.user.as_deref().unwrap_or("root");
        let (service, root_command) = match &self.service {
            Some(service) => (&**service, service.clone()),
            None => ("/usr/bin/containerd-shim", "/usr/bin/tini".to_owned()),
        };

        // Build the list from systemd down, then reverse it. The service's PID and the start times
        // are arbitrary.
        let service_pid = 812;
        let systemd_started_ms = 1;
        let service_started_ms = 2;
        let mut processes = vec![
            process(1, systemd_started_ms, "/usr/lib/systemd/systemd", "root"),
            process(service_pid, service_started_ms, service, "root"),
        ];

        let lines = std::iter::once(&root_command).chain(&self.parents);
        for (pid, line) in (pid..).zip(lines) {
            processes.push(process(pid, start_ms, line, user));
        }
        processes.reverse();
        Ancestors {
            processes,
            tree: format!("{pid}:{start_ms}").into(),
        }
    }

    /// Builds the alert for a step run by process `pid`. The caller fills in the hostname.
    fn alert(
        &self,
        step: &Step<'_>,
        pid: u32,
        at_ms: u64,
        ancestors: Ancestors,
        host_number: u32,
    ) -> Alert {
        let Ancestors {
            mut processes,
            tree,
        } = ancestors;
        let actor = process(
            pid,
            at_ms,
            step.command,
            self.user.as_deref().unwrap_or("root"),
        );

        let mut fields = vec![
            ("proc.cmdline", actor.command_line.clone()),
            ("proc.exepath", actor.exe_path.clone()),
            ("proc.name", process_name(&actor)),
            ("proc.pname", process_name(&processes[0])),
            ("user.name", actor.user.clone()),
        ];
        fields.extend(step.object_field(pid, host_number));
        fields.extend(self.workload_fields(host_number).into_iter().flatten());
        fields.sort_unstable();

        let message: Vec<String> = fields
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let time_of_day = format_time(at_ms, "%H:%M:%S.%9f");
        let output = format!(
            "{time_of_day}: {} {} | {}",
            step.priority,
            step.rule,
            message.join(" ")
        );

        let actor = ProcessSummary {
            tree: Some(tree),
            ..actor
        };
        processes.insert(0, actor);
        Alert {
            time: Timestamp(at_ms * 1_000_000),
            rule: step.rule.into(),
            priority: Priority::from_name(step.priority).expect("every step has a valid priority"),
            source: "syscall".into(),
            hostname: "".into(),
            output: output.into(),
            fields: fields
                .into_iter()
                .map(|(name, value)| (name.into(), FieldValue::Text(value)))
                .collect(),
            tags: step.tags().into(),
            processes,
        }
    }

    /// Returns the Kubernetes fields if the activity runs in a workload. Each host has its own pod.
    fn workload_fields(&self, host_number: u32) -> Option<[(&'static str, Text); 3]> {
        let (namespace, workload) = self.workload.as_ref()?.split_once('/')?;
        let pod = format!(
            "{workload}-7d9f6c5b8d-x2k{}{}",
            4 + host_number % 5,
            4 + host_number / 5
        );
        let image = format!("registry.example/{workload}");
        Some([
            ("k8s.ns.name", namespace.into()),
            ("k8s.pod.name", pod.into()),
            ("container.image.repository", image.into()),
        ])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn day_is_deterministic_with_fifty_hosts_and_four_attacks() {
        let day = |seed| generate(seed, 5_000, 1_800_000_000_000);
        let alerts = |seed| Vec::from_iter(day(seed).into_iter().map(|day_alert| day_alert.alert));
        assert!(alerts(1) == alerts(1) && alerts(1) != alerts(2));
        assert_eq!(
            BTreeSet::from_iter(alerts(1).into_iter().map(|alert| alert.hostname)).len(),
            50
        );
        let attacks = BTreeSet::from_iter(
            day(1)
                .into_iter()
                .filter_map(|day_alert| Some((day_alert.attack?, day_alert.is_from_falco))),
        );
        assert_eq!(
            Vec::from_iter(attacks),
            [(0, false), (1, false), (2, true), (3, false)]
        );
    }

    #[test]
    fn day_includes_shared_backup_job_and_warning_only_attack() {
        let day = generate(1, 0, 1_800_000_000_000);

        let job = FieldValue::Text("/usr/local/sbin/backup-etc".into());
        let backups = day
            .iter()
            .filter(|day_alert| day_alert.alert.field("origin.name") == Some(&job));
        assert_eq!(
            BTreeSet::from_iter(backups.map(|day_alert| &day_alert.alert.hostname)).len(),
            24
        );

        let quiet = day.iter().filter(|day_alert| day_alert.attack == Some(3));
        let priorities = BTreeSet::from_iter(quiet.map(|day_alert| day_alert.alert.priority));
        assert_eq!(Vec::from_iter(priorities), [Priority::Warning]);
    }
}
