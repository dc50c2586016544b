//! The sentence that opens an incident's page and its messages, such as "PostgreSQL on db-1 started
//! a shell, which downloaded and ran walsync."
//!
//! The subject comes from the origin, and the verbs come from the alerts' output fields, so the
//! sentence works for any rule.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use tiercel_alert::{Alert, FieldValue, Origin, OriginKind, Timestamp};
use tiercel_linux::may_be_shell;

use super::markup::sanitize;
use super::shorten;

/// These limits keep the sentence readable at a glance.
const ACTIONS_MAX: usize = 3;
const NAME_CHARS_MAX: usize = 64;
/// On EKS, a Kubernetes user can be a long ARN that ends with the person's name.
const USER_CHARS_MAX: usize = 160;

/// An escalation has only a few steps, but a sender can make up any number.
const STEPS_MAX: usize = 8;

/// What one alert shows.
struct Action<'a> {
    kind: ActionKind,
    /// A phrase in the past tense, such as `changed /etc/hosts`.
    phrase: String,
    alert: &'a Alert,
}

/// Ordered from most to least informative.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ActionKind {
    Watched,
    Escape,
    Download,
    Upload,
    NetworkInput,
    Change,
    Access,
    Connection,
    Request,
    Program,
    Shell,
    /// Only the rule's name is known.
    Rule,
}

/// Describes what an origin did in one plain-text sentence. The alerts can be in any order. Returns
/// an empty string if there are none.
pub fn summarize(origin: &Origin, alerts: &[&Alert]) -> String {
    let mut alerts = alerts.to_vec();
    alerts.sort_by_key(|&alert| (alert.priority, alert.time, &alert.output));
    let Some(&most_severe) = alerts.first() else {
        return String::new();
    };

    // A workload's incident mixes its pods' activity with API requests by any number of users.
    let user = most_severe.kubernetes_user();
    alerts.retain(|alert| alert.kubernetes_user() == user);
    let subject = describe_subject(origin, most_severe, &alerts);

    // An escalation only repeats other alerts. If it comes alone, its steps stand in for them,
    // unless they're API requests, which have no command.
    let steps = steps_as_alerts(most_severe);
    let is_escalation = |alert: &Alert| alert.text("step1.alert.rule").is_some();
    if !alerts.iter().all(|alert| is_escalation(alert)) {
        alerts.retain(|alert| !is_escalation(alert));
    } else if !steps.is_empty() && user.is_none() {
        alerts = steps.iter().collect();
    }

    let mut actions = select_actions(&alerts);
    let always_has_shell = matches!(origin.kind, OriginKind::Login | OriginKind::Job);
    let mut shell = "";
    if !always_has_shell && happened_in_new_shell(&actions, &alerts) {
        actions.retain(|action| action.kind != ActionKind::Shell);
        shell = "started a shell, which ";
    }

    let phrases = Vec::from_iter(actions.iter().map(|action| action.phrase.as_str()));
    let has_download = actions
        .iter()
        .any(|action| action.kind == ActionKind::Download);
    let list = match phrases.as_slice() {
        [first, second, third] => format!("{first}, {second}, and {third}"),
        [first, second] if has_download => format!("{first}, then {second}"),
        _ => phrases.join(" and "),
    };
    format!("{subject} {shell}{list}.")
}

fn steps_as_alerts(escalation: &Alert) -> Vec<Alert> {
    let [objects, commands] = ["correlation.objects", "correlation.actors"].map(|name| {
        escalation
            .field(name)
            .map(FieldValue::to_strings)
            .unwrap_or_default()
    });

    let steps = objects.into_iter().zip(commands).take(STEPS_MAX);
    let alerts = steps.zip(0..).map(|((object, command), position)| Alert {
        time: Timestamp(position),
        fields: vec![
            ("fd.name".into(), FieldValue::Text(object.into())),
            ("proc.cmdline".into(), FieldValue::Text(command.into())),
        ],
        ..escalation.clone()
    });
    alerts.collect()
}

fn describe_subject(origin: &Origin, most_severe: &Alert, alerts: &[&Alert]) -> String {
    if let Some(user) = most_severe.kubernetes_user() {
        return format!("Kubernetes user {}", quote_up_to(&user, USER_CHARS_MAX));
    }

    let name = quote(&origin.name);
    let user = quote(&origin.user);
    let on_host = match &*origin.host {
        "" => String::new(),
        host => format!(" on {}", quote(host)),
    };
    let subject = match origin.kind {
        // A tmux session lists all of its user's logins, so the address doesn't identify one.
        OriginKind::Login if origin.shared_session().is_some() => {
            format!("User {user}'s {} session{on_host}", origin.name)
        }
        OriginKind::Login if origin.address.is_empty() => format!("User {user}{on_host}"),
        OriginKind::Login => {
            return format!(
                "User {user}, logged in{on_host} from {},",
                quote(&origin.address)
            );
        }
        OriginKind::Job => format!("Scheduled job {name}{on_host}"),
        OriginKind::Service => match product_name(&origin.name) {
            Some(product) => format!("{product}{on_host}"),
            None => format!("The {} service{on_host}", service_name(&origin.name)),
        },
        OriginKind::Workload => {
            let pods: BTreeSet<_> = alerts.iter().filter_map(|alert| alert.pod()).collect();
            match pods.len() {
                0 => format!("A client of workload {name}"),
                1 => format!("A pod of {name}"),
                _ => format!("Pods of {name}"),
            }
        }
        OriginKind::ExecSession if origin.user.is_empty() => {
            format!("An exec session in pod {name}")
        }
        OriginKind::ExecSession => {
            let users = origin.users.iter();
            let users = Vec::from_iter(users.map(|user| quote_up_to(user, USER_CHARS_MAX)));
            format!("An exec session by {} in pod {name}", users.join(" or "))
        }
        OriginKind::Container => format!("Container {name}{on_host}"),
        OriginKind::KubernetesUser => format!("Kubernetes user {user}"),
        OriginKind::CloudUser => {
            format!("Cloud user {}", quote_up_to(&origin.user, USER_CHARS_MAX))
        }
        OriginKind::Component => format!("Tiercel{on_host}"),
        OriginKind::Host if !origin.name.is_empty() => format!("The {name} event source{on_host}"),
        OriginKind::Host if alerts.len() == 1 => format!("A process{on_host}"),
        OriginKind::Host => format!("One or more processes{on_host}"),
        OriginKind::Overflow => "Processes in a flood of alerts".to_owned(),
    };
    subject + &describe_clients(alerts)
}

/// Names the client behind the most severe alert that has one.
fn describe_clients(alerts: &[&Alert]) -> String {
    let mut clients = alerts
        .iter()
        .filter_map(|alert| alert.text("proc.server.client")?.parse::<IpAddr>().ok());
    match clients.next() {
        None => String::new(),
        Some(first) if clients.all(|other| other == first) => format!(", serving client {first},"),
        Some(first) => format!(", serving {first} and other clients,"),
    }
}

/// Returns a systemd unit's name as people would say it.
pub(super) fn service_name(unit: &str) -> String {
    product_name(unit).map_or_else(|| quote(unit.trim_end_matches(".service")), str::to_owned)
}

fn product_name(unit: &str) -> Option<&'static str> {
    match unit.trim_end_matches(".service").split('@').next()? {
        "postgresql" => Some("PostgreSQL"),
        "mysql" | "mysqld" => Some("MySQL"),
        "mariadb" => Some("MariaDB"),
        "redis" | "redis-server" => Some("Redis"),
        "apache2" => Some("Apache"),
        _ => None,
    }
}

/// Picks the most severe actions, at most one of each kind, and returns them in time order.
fn select_actions<'a>(alerts: &[&'a Alert]) -> Vec<Action<'a>> {
    let commands: BTreeSet<&str> = alerts.iter().filter_map(|alert| alert.command()).collect();

    let mut candidates: Vec<Action<'_>> = alerts
        .iter()
        .map(|&alert| {
            let (kind, phrase) = describe_action(alert, &commands);
            Action {
                kind,
                phrase,
                alert,
            }
        })
        .collect();
    // One user's requests may be unrelated, and a message is about the latest.
    candidates.sort_by_key(|action| {
        let request_time = (action.kind == ActionKind::Request).then_some(action.alert.time);
        (action.alert.priority, action.kind, Reverse(request_time))
    });

    let mut selected: Vec<Action<'_>> = Vec::new();
    for candidate in candidates {
        if selected.len() < ACTIONS_MAX && !selected.iter().any(|action| action.covers(&candidate))
        {
            selected.push(candidate);
        }
    }
    selected.sort_by_key(|action| action.alert.time);
    selected
}

impl Action<'_> {
    /// Returns whether `other` adds too little to be mentioned next to this action.
    fn covers(&self, other: &Self) -> bool {
        let is_part_of_download = self.kind == ActionKind::Download
            && (matches!(other.kind, ActionKind::Program | ActionKind::Shell)
                || is_download_for(other.alert, self.alert));
        let is_part_of_upload = self.kind == ActionKind::Upload
            && other.kind == ActionKind::Access
            && self.alert.text("step1.fd.name") == other.alert.object();
        self.kind == other.kind || is_part_of_download || is_part_of_upload
    }
}

fn is_download_for(download: &Alert, execution: &Alert) -> bool {
    let command = execution.text("proc.download.cmdline");
    command.is_some() && command == download.command()
}

/// Returns whether an alert shows that a shell was started, and every other action comes from a
/// shell's child. Downloaded programs often detach, so their download counts instead.
fn happened_in_new_shell(actions: &[Action<'_>], alerts: &[&Alert]) -> bool {
    let has_shell_parent = |alert: &Alert| alert.text("proc.pname").is_some_and(may_be_shell);
    let is_from_shell = |action: &Action<'_>| {
        has_shell_parent(action.alert)
            || alerts
                .iter()
                .any(|alert| is_download_for(alert, action.alert) && has_shell_parent(alert))
    };
    let started_shell = alerts.iter().any(|alert| {
        program(alert).is_some_and(may_be_shell)
            || (has_shell_parent(alert) && alert.text("proc.server.program").is_some())
    });

    let mut others = actions
        .iter()
        .filter(|action| action.kind != ActionKind::Shell)
        .peekable();
    started_shell && others.peek().is_some() && others.all(is_from_shell)
}

/// `commands` has the command lines of all the alerts.
fn describe_action(alert: &Alert, commands: &BTreeSet<&str>) -> (ActionKind, String) {
    if let Some(indicator) = alert.text("watch.value") {
        return (
            ActionKind::Watched,
            format!("matched the watched indicator {}", quote(indicator)),
        );
    }

    // The other phrases would claim that the system call succeeded.
    let has_failed = alert
        .text("evt.res")
        .is_some_and(|result| !matches!(result, "SUCCESS" | "EINPROGRESS"));

    describe_request(alert)
        .or_else(|| describe_node_access(alert))
        .or_else(|| describe_download(alert, commands))
        .or_else(|| describe_upload(alert))
        .or_else(|| describe_object(alert))
        .or_else(|| describe_program(alert))
        .filter(|_| !has_failed)
        .unwrap_or_else(|| {
            (
                ActionKind::Rule,
                format!("triggered the rule {}", quote(&alert.rule)),
            )
        })
}

/// Says "asked", because the API server may have refused.
fn describe_request(alert: &Alert) -> Option<(ActionKind, String)> {
    let request = match alert.text("ka.target.subresource") {
        Some("exec") => "run a command in pod".to_owned(),
        Some("attach") => "attach to pod".to_owned(),
        Some("portforward") => "forward a port to pod".to_owned(),
        Some(_) => return None,
        None => format!(
            "{} {}",
            quote(alert.text("ka.verb")?),
            quote(alert.text("ka.target.resource")?)
        ),
    };
    let name = alert
        .text("ka.target.name")
        .map(|name| format!(" {}", quote(name)));
    let namespace = alert
        .text("ka.target.namespace")
        .map(|name| format!(" in namespace {}", quote(name)));

    let phrase = format!(
        "asked to {request}{}{}",
        name.unwrap_or_default(),
        namespace.unwrap_or_default()
    );
    Some((ActionKind::Request, phrase))
}

/// Describes what a container did outside of itself.
fn describe_node_access(alert: &Alert) -> Option<(ActionKind, String)> {
    let node = || {
        let noun = if alert.pod().is_some() {
            "node"
        } else {
            "host"
        };
        format!("{noun} {}", quote(&alert.hostname))
    };
    if alert.is_true("proc.has_entered_node") {
        return Some((ActionKind::Escape, format!("escaped to {}", node())));
    }

    let path = quote(alert.text("fs.node_path")?);
    Some(match alert.text("fs.path.written") {
        Some(_) => (ActionKind::Change, format!("changed {path} on {}", node())),
        None => (ActionKind::Access, format!("accessed {path} on {}", node())),
    })
}

fn describe_download(alert: &Alert, commands: &BTreeSet<&str>) -> Option<(ActionKind, String)> {
    // Unless the download alerted too, it may have come from another origin.
    let is_own_download = commands.contains(alert.text("proc.download.cmdline")?);
    let phrase = match alert
        .text("proc.download.path")
        .map(|path| quote(file_name(path)))
    {
        Some(file) if is_own_download => format!("downloaded and ran {file}"),
        Some(file) => format!("ran the downloaded file {file}"),
        None => "ran downloaded code".to_owned(),
    };
    Some((ActionKind::Download, phrase))
}

fn describe_upload(alert: &Alert) -> Option<(ActionKind, String)> {
    alert.tags.iter().find(|tag| &***tag == "upload")?;
    let server = quote(alert.object().or(alert.text("step2.fd.sip"))?);
    let phrase = match alert.text("step1.fd.name") {
        Some(secret) => format!("uploaded data to {server} after reading {}", quote(secret)),
        None => format!("uploaded data to {server}"),
    };
    Some((ActionKind::Upload, phrase))
}

/// Editors such as `sed -i` write a temporary file next to the one that they were given.
fn is_next_to_argument(path: &str, alert: &Alert) -> bool {
    let directory = |path| Path::parent(Path::new(path));
    let mut arguments = alert.command().unwrap_or_default().split(' ');
    arguments.clone().all(|argument| argument != path)
        && arguments.any(|argument| directory(argument) == directory(path))
}

fn describe_object(alert: &Alert) -> Option<(ActionKind, String)> {
    if let Some(change) = alert.text("fs.change") {
        let verb = match change {
            "rewritten" => "rewrote",
            "replaced" => "replaced",
            _ => "removed",
        };
        return Some((ActionKind::Change, format!("{verb} older files")));
    }
    if let Some(path) = alert.text("fs.path.written") {
        let phrase = if path.starts_with("/var/spool/cron/") {
            "changed a scheduled job".to_owned()
        } else if let Some((directory, _)) = path.rsplit_once('/')
            && is_next_to_argument(path, alert)
        {
            format!("changed a file in {}", quote(&format!("{directory}/")))
        } else {
            format!("changed {}", quote(path))
        };
        return Some((ActionKind::Change, phrase));
    }
    if let Some(path) = alert.text("fs.path.removed") {
        return Some((ActionKind::Change, format!("removed {}", quote(path))));
    }

    let object = alert.object()?;
    if object.starts_with('/') {
        return Some((ActionKind::Access, format!("accessed {}", quote(object))));
    }

    // The object is the server's end, and few alerts say which side opened the connection.
    let is_connection = alert
        .text("fd.name")
        .map_or(alert.text("fd.sip").is_some(), is_connection);
    is_connection.then(|| {
        (
            ActionKind::Connection,
            format!("used a connection to {}", quote(object)),
        )
    })
}

fn describe_program(alert: &Alert) -> Option<(ActionKind, String)> {
    let program = program(alert)?;
    Some(
        if alert.text("proc.stdin.name").is_some_and(is_connection) {
            (
                ActionKind::NetworkInput,
                format!("attached {} to a network connection", quote(program)),
            )
        } else if may_be_shell(program) {
            (ActionKind::Shell, "started a shell".to_owned())
        } else {
            (ActionKind::Program, format!("ran {}", quote(program)))
        },
    )
}

fn program(alert: &Alert) -> Option<&str> {
    let first_word = || alert.text("proc.cmdline")?.split_whitespace().next();
    alert.text("proc.name").or_else(first_word)
}

/// Unix sockets are also written as `client->server`, but have no port.
fn is_connection(descriptor: &str) -> bool {
    let client = descriptor
        .split_once("->")
        .and_then(|(client, _)| client.rsplit_once(':'));
    client.is_some_and(|(address, _)| address.trim_matches(['[', ']']).parse::<IpAddr>().is_ok())
}

fn file_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// Quotes a name unless it's a single plain word, so that a file named `x. It has stopped` can't
/// pass for part of the sentence. Symbols that could imitate the closing quote are replaced.
fn quote(name: &str) -> String {
    quote_up_to(name, NAME_CHARS_MAX)
}

fn quote_up_to(name: &str, chars_max: usize) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-:@+".contains(c);
    if !name.is_empty() && !name.ends_with('.') && name.chars().all(is_plain) {
        return shorten(name, chars_max);
    }

    let is_modifier_letter = |c| ('\u{2b0}'..='\u{2ff}').contains(&c);
    let is_unsafe = |c: char| !c.is_ascii() && (!c.is_alphanumeric() || is_modifier_letter(c));
    let text = sanitize(name).replace(is_unsafe, "?").replace('"', "'");
    format!("\"{}\"", shorten(&text, chars_max))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::{Value, json};

    use super::*;

    /// Summarizes one alert per set of output fields.
    #[track_caller]
    fn check(source: &str, fields: &[Value], expected: &str) {
        let alerts = Vec::from_iter(fields.iter().enumerate().map(|(second, fields)| {
            let alert = json!({
                "rule": "Custom rule", "priority": "Warning", "hostname": "db-1", "source": source,
                "time": format!("2026-11-23T10:33:{second:02}Z"), "output_fields": fields,
            });
            Alert::from_falco_value(&alert).unwrap()
        }));
        let origin = alerts[0].identity("agent", "db-1").origin;
        assert_eq!(summarize(&origin, &Vec::from_iter(&alerts)), expected);
        assert_eq!(
            summarize(&origin, &Vec::from_iter(alerts.iter().rev())),
            expected
        );
    }

    #[test]
    fn credits_a_download_only_to_the_origin_that_made_it() {
        let shell = json!({
            "origin.kind": "service", "origin.name": "postgresql@17-main.service",
            "proc.name": "sh", "proc.server.client": "198.51.100.30",
        });
        let download =
            json!({"proc.cmdline": "curl -O x", "proc.pname": "sh", "fd.sip": "192.0.2.1"});
        let run = json!({"proc.download.cmdline": "curl -O x", "proc.download.path": "/a/walsync"});

        check(
            "syscall",
            &[shell, download, run.clone()],
            "PostgreSQL on db-1, serving client 198.51.100.30, started a shell, which downloaded \
             and ran walsync.",
        );
        check(
            "syscall",
            &[run],
            "A process on db-1 ran the downloaded file walsync.",
        );
    }

    #[test]
    fn describes_pods_audit_events_and_unknown_sources() {
        let pod = json!({"k8s.ns.name": "shop", "k8s.pod.name": "cart-0", "proc.name": "bash"});
        check("syscall", &[pod], "A pod of shop/cart started a shell.");

        let exec = json!({
            "ka.user.name": "kim", "ka.target.subresource": "exec",
            "ka.target.namespace": "shop", "ka.target.name": "cart-0",
        });
        let mut earlier = exec.clone();
        earlier["ka.target.name"] = json!("db-0");
        check(
            "k8s_audit",
            &[earlier, exec.clone()],
            "Kubernetes user kim asked to run a command in pod cart-0 in namespace shop.",
        );

        let mut proxied = exec.clone();
        proxied["ka.impuser.name"] = json!("eve");
        check(
            "k8s_audit",
            &[
                proxied,
                json!({"ka.user.name": "kim", "ka.impuser.name": "ada"}),
            ],
            "Kubernetes user \"kim as eve\" asked to run a command in pod cart-0 in namespace shop.",
        );
        check(
            "k8s_audit",
            &[exec, json!({"ka.user.name": "ada"})],
            "Kubernetes user kim asked to run a command in pod cart-0 in namespace shop.",
        );
        check(
            "okta",
            &[json!({})],
            "The okta event source on db-1 triggered the rule \"Custom rule\".",
        );
    }

    #[test]
    fn names_the_node_that_a_container_reached() {
        let in_pod = |mut fields: serde_json::Value| {
            fields["k8s.ns.name"] = json!("shop");
            fields["k8s.pod.name"] = json!("cart-0");
            fields
        };
        let escape = json!({"proc.has_entered_node": true});
        let write = json!({"fs.path.written": "/data/x", "fs.node_path": "/etc/cron.d/x"});
        check(
            "syscall",
            &[in_pod(escape), in_pod(write)],
            "A pod of shop/cart escaped to node db-1 and changed /etc/cron.d/x on node db-1.",
        );
    }

    #[test]
    fn says_what_happened_to_older_files() {
        for (change, verb) in [("rewritten", "rewrote"), ("replaced", "replaced")] {
            let expected = format!("A process on db-1 {verb} older files.");
            check("syscall", &[json!({"fs.change": change})], &expected);
        }
    }

    #[test]
    fn does_not_name_an_editors_temporary_file() {
        let edit =
            |path| json!({"proc.cmdline": "sed -i s/a/b/ /etc/hosts", "fs.path.written": path});
        check(
            "syscall",
            &[edit("/etc/sedExO9OQ")],
            "A process on db-1 changed a file in /etc/.",
        );
        check(
            "syscall",
            &[edit("/etc/hosts")],
            "A process on db-1 changed /etc/hosts.",
        );
    }

    #[test]
    fn no_built_in_rule_falls_back_to_its_raw_output() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../detection/rules");
        let files = std::fs::read_dir(directory).unwrap();
        let rules = String::from_iter(
            files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap_or_default()),
        );
        let outputs = Vec::from_iter(
            rules
                .lines()
                .filter_map(|line| line.strip_prefix("  output: ")),
        );
        assert!(outputs.len() > 100);

        for output in outputs {
            let names = output
                .split('%')
                .skip(1)
                .filter_map(|rest| rest.split([' ', '"']).next());
            let source = if output.contains("ka.") {
                "k8s_audit"
            } else {
                "syscall"
            };
            let alert = json!({
                "rule": "Rule", "priority": "Warning", "source": source, "output": output,
                "time": "2026-11-23T10:33:00Z",
                "output_fields": BTreeMap::from_iter(names.map(|name| (name, "x"))),
            });
            let activity = Alert::from_falco_value(&alert).unwrap().activity();
            assert!(!activity.contains('='), "{output}");
        }
    }

    #[test]
    fn names_a_watched_indicator() {
        check(
            "syscall",
            &[json!({"proc.name": "curl", "watch.value": "203.0.113.80"})],
            "A process on db-1 matched the watched indicator 203.0.113.80.",
        );
    }

    #[test]
    fn lone_escalation_of_requests_is_described_by_its_rule() {
        let escalation = json!({
            "ka.user.name": "kim", "step1.alert.rule": "Secrets listed",
            "correlation.objects": ["secrets"], "correlation.actors": ["kim"],
        });
        check(
            "k8s_audit",
            &[escalation],
            "Kubernetes user kim triggered the rule \"Custom rule\".",
        );
    }

    #[test]
    fn lone_escalation_is_described_by_its_steps() {
        let escalation = json!({
            "step1.alert.rule": "Shell",
            "correlation.objects": ["", "10.0.0.2:4000->192.0.2.1:80"],
            "correlation.actors": ["sh -c echo by x", "curl -O x"],
        });
        check(
            "syscall",
            &[escalation],
            "A process on db-1 started a shell and used a connection to 192.0.2.1:80.",
        );
    }

    #[test]
    fn failed_call_is_not_described_as_successful() {
        check(
            "syscall",
            &[json!({"fd.name": "/etc/shadow", "evt.res": "EACCES"})],
            "A process on db-1 triggered the rule \"Custom rule\".",
        );
    }

    #[test]
    fn names_cannot_extend_the_sentence() {
        check(
            "syscall",
            &[json!({"proc.name": "x\"”.\nIt has\u{202e}stopped", "proc.server.client": "ada"})],
            "A process on db-1 ran \"x'?. It has stopped\".",
        );
        assert!(quote(&"é ".repeat(10_000)).chars().count() <= NAME_CHARS_MAX + 2);
    }

    #[test]
    fn describes_recorded_incidents() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../loadtest/src/recorded/alerts.jsonl"
        );
        let origin = |alert: &Alert| alert.identity("agent", &alert.hostname).origin;

        let mut incidents: BTreeMap<_, Vec<Alert>> = BTreeMap::new();
        for line in std::fs::read_to_string(path).unwrap().lines() {
            let line: Value = serde_json::from_str(line).unwrap();
            let alert = Alert::from_falco_value(&line["alert"]).unwrap();
            let key = (line["scenario"].to_string(), origin(&alert).key);
            incidents.entry(key).or_default().push(alert);
        }

        let sentences: BTreeSet<String> = incidents
            .values()
            .map(|alerts| summarize(&origin(&alerts[0]), &Vec::from_iter(alerts)) + "\n")
            .collect();
        expect_test::expect_file!["../../tests/sentences.txt"]
            .assert_eq(&String::from_iter(sentences));
    }
}
