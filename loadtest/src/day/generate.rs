//! Turns `activities.yaml` into the alerts of a day.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use serde::Deserialize;
use tiercel_alert::{Alert, FieldValue, Origin, Priority, ProcessSummary, Text, Timestamp};

/// The kinds of hosts with their numbers. Those of the last kind run Falco.
const FLEET: [(&str, u32); 5] = [
    ("web", 12),
    ("db", 8),
    ("node", 20),
    ("build", 4),
    ("falco", 6),
];

const DAY_MS: u64 = 86_400_000;

#[derive(Debug, Clone)]
pub struct DayAlert {
    pub alert: Alert,
    /// Whether Falco posts it. It has no processes then.
    pub is_from_falco: bool,
    /// 0 to 2.
    pub attack: Option<usize>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Activity {
    attack: bool,
    times: Option<usize>,
    /// Kinds, separated by spaces.
    hosts: String,
    logins: Vec<String>,
    from: String,
    service: Option<String>,
    /// Children of the service that take turns; each is a process tree.
    workers: Option<u32>,
    /// `NAMESPACE/NAME`.
    workload: Option<String>,
    user: Option<String>,
    below: Vec<String>,
    /// Only up to this number of the steps happen, in any order.
    pick: Option<usize>,
    steps: Vec<String>,
}

/// Returns at least `count` alerts of the 24 hours before `end_ms`, in the order of their times.
pub fn generate(seed: u64, count: usize, end_ms: u64) -> Vec<DayAlert> {
    let activities: Vec<Activity> =
        serde_saphyr::from_str(include_str!("activities.yaml")).expect("a test reads the file");
    let (random, mut alerts) = (&mut StdRng::seed_from_u64(seed), Vec::new());
    for (index, activity) in activities.iter().enumerate() {
        for _ in 0..activity.times.unwrap_or_default() {
            alerts.extend(activity.happen(random, end_ms, activity.attack.then_some(index)));
        }
    }
    let noise: Vec<_> = activities
        .iter()
        .filter(|activity| activity.times.is_none())
        .collect();
    while let Some(activity) = noise.choose(random).filter(|_| alerts.len() < count) {
        alerts.extend(activity.happen(random, end_ms, None));
    }
    alerts.sort_by_key(|it| it.alert.time);
    alerts
}

/// A line with the path of the program, as the agent reports a process.
fn process(pid: u32, started_ms: u64, line: &str, user: &str) -> ProcessSummary {
    let path = line.split(' ').next().unwrap_or_default();
    let command_line = line[path.rfind('/').map_or(0, |at| at + 1)..].into();
    let started_at = Timestamp(started_ms * 1_000_000);
    ProcessSummary {
        pid,
        started_at,
        exe_path: path.into(),
        command_line,
        user: user.into(),
        tree: None,
        origin: None,
    }
}

fn name(process: &ProcessSummary) -> Text {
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

impl Activity {
    fn happen(&self, random: &mut StdRng, end_ms: u64, attack: Option<usize>) -> Vec<DayAlert> {
        let kinds: Vec<_> = FLEET
            .iter()
            .filter(|(kind, _)| self.hosts.contains(kind))
            .collect();
        let (kind, hosts) = **kinds.choose(random).expect("an activity has hosts");
        let host = random.random_range(1..=hosts);
        let (start_ms, pid) = (
            end_ms - random.random_range(60_000..DAY_MS),
            random.random_range(2_000..4_000_000),
        );
        let login = self.logins.choose(random);
        let mut steps: Vec<&String> = self.steps.iter().collect();
        if let Some(count) = self.pick {
            steps.shuffle(random);
            steps.truncate(random.random_range(1..=count));
        }
        let mut at_ms = start_ms;
        let mut alerts = Vec::new();
        for (number, step) in (0..).zip(steps) {
            at_ms += random.random_range(200..3_500);
            let step = step.replace("{n}", &random.random_range(10_000..99_999).to_string());
            let step = step.replace("{time}", &format_time(start_ms, "%Y-%m-%dT%H:%M:%S"));
            let ancestors = self.ancestors(
                login,
                pid + 100 * (number % self.workers.unwrap_or(1)),
                start_ms,
            );
            let mut alert = self.alert(&step, (pid + 20 + number, at_ms), ancestors, host);
            alert.hostname = format!("{kind}-{host}").into();
            alert.processes.retain(|_| kind != "falco");
            alerts.push(DayAlert {
                alert,
                is_from_falco: kind == "falco",
                attack,
            });
        }
        alerts
    }

    /// Returns the processes above a command, parent first, the key of their tree, and their origin.
    fn ancestors(
        &self,
        login: Option<&String>,
        pid: u32,
        start_ms: u64,
    ) -> (Vec<ProcessSummary>, Text, Origin) {
        let user = self.user.as_deref().unwrap_or("root");
        let (service, first) = match (login, &self.service) {
            (Some(login), _) => ("/usr/sbin/sshd", format!("/usr/sbin/sshd {login}@pts/0")),
            (None, Some(service)) => (&**service, service.clone()),
            (None, None) => ("/usr/bin/containerd-shim", "/usr/bin/tini".to_owned()),
        };
        let mut processes = vec![
            process(1, 1, "/usr/lib/systemd/systemd", "root"),
            process(812, 2, service, "root"),
        ];
        let origin = match login {
            Some(login) => Origin::Login {
                user: login.as_str().into(),
                address: self.from.as_str().into(),
            },
            None => Origin::Service {
                key: service.into(),
                name: name(&processes[1]),
            },
        };
        let lines = std::iter::once(&first).chain(&self.below);
        processes.extend(
            (pid..)
                .zip(lines)
                .map(|(pid, line)| process(pid, start_ms, line, user)),
        );
        processes.reverse();
        (processes, format!("{pid}:{start_ms}").into(), origin)
    }

    fn alert(
        &self,
        step: &str,
        (pid, at_ms): (u32, u64),
        ancestors: (Vec<ProcessSummary>, Text, Origin),
        host: u32,
    ) -> Alert {
        let [rule, priority, tactics, rest] = step.splitn(4, " | ").collect::<Vec<_>>()[..] else {
            panic!("invalid step {step}")
        };
        let (line, object) = rest
            .rsplit_once(" | ")
            .filter(|(_, it)| it.contains(['/', ':']))
            .unwrap_or((rest, ""));
        let (mut processes, tree, origin) = ancestors;
        // The shell of a web server is the child of a worker.
        processes.drain(
            ..if rule.starts_with("Shell started") {
                self.below.len()
            } else {
                0
            },
        );
        let own = process(pid, at_ms, line, self.user.as_deref().unwrap_or("root"));
        let mut fields = vec![
            ("proc.cmdline", own.command_line.clone()),
            ("proc.exepath", own.exe_path.clone()),
            ("proc.name", name(&own)),
            ("proc.pname", name(&processes[0])),
            ("user.name", own.user.clone()),
        ];
        fields.extend(match object.strip_prefix('>') {
            Some(path) => Some(("fs.path.written", path.into())),
            None if object.contains(':') => Some((
                "fd.name",
                format!("10.0.0.{host}:{}->{object}", 32_768 + pid % 28_000).into(),
            )),
            None => (!object.is_empty()).then(|| ("fd.name", object.into())),
        });
        fields.extend(if let Origin::Login { user, .. } = &origin {
            Some(("user.loginname", user.clone()))
        } else {
            None
        });
        if let Some((namespace, workload)) =
            self.workload.as_ref().and_then(|it| it.split_once('/'))
        {
            let pod = format!("{workload}-7d9f6c5b8d-x2k{}{}", 4 + host % 5, 4 + host / 5);
            let image = format!("registry.example/{workload}");
            fields.extend([
                ("k8s.ns.name", namespace.into()),
                ("k8s.pod.name", pod.into()),
                ("container.image.repository", image.into()),
            ]);
        }
        fields.sort_unstable();
        let message: Vec<String> = fields
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let clock = format_time(at_ms, "%H:%M:%S.%9f");
        let mut tags: Vec<Text> = tactics
            .split(' ')
            .map(|tactic| format!("mitre_{tactic}").into())
            .collect();
        tags.sort_unstable();
        processes.insert(
            0,
            ProcessSummary {
                tree: Some(tree),
                origin: Some(origin.into()),
                ..own
            },
        );
        Alert {
            time: Timestamp(at_ms * 1_000_000),
            rule: rule.into(),
            priority: Priority::from_name(priority).expect("a step has a priority"),
            source: "syscall".into(),
            hostname: "".into(),
            output: format!("{clock}: {priority} {rule} | {}", message.join(" ")).into(),
            fields: fields
                .into_iter()
                .map(|(name, value)| (name.into(), FieldValue::Text(value)))
                .collect(),
            tags: tags.into(),
            processes,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn day_has_fifty_hosts_and_three_attacks_and_follows_from_its_seed() {
        let day = |seed| generate(seed, 5_000, 1_800_000_000_000);
        let alerts = |seed| Vec::from_iter(day(seed).into_iter().map(|it| it.alert));
        assert!(alerts(1) == alerts(1) && alerts(1) != alerts(2));
        assert_eq!(
            BTreeSet::from_iter(alerts(1).into_iter().map(|it| it.hostname)).len(),
            50
        );
        let attacks = BTreeSet::from_iter(
            day(1)
                .into_iter()
                .filter_map(|it| Some((it.attack?, it.is_from_falco))),
        );
        assert_eq!(Vec::from_iter(attacks), [(0, false), (1, false), (2, true)]);
        let workers = day(1)
            .into_iter()
            .filter(|it| it.attack == Some(0))
            .map(|it| it.alert.processes[0].tree.clone());
        assert_eq!(BTreeSet::from_iter(workers).len(), 3);
    }
}
