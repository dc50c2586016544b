//! Describes an incident's entry point: the program and user behind its first alert.

use std::net::IpAddr;

use tiercel_alert::{Alert, Origin, OriginKind};
use tiercel_linux::may_be_shell;

/// Output fields that name a process's ancestors, nearest first.
const ANCESTOR_FIELDS: [&str; 4] = [
    "proc.pname",
    "proc.aname[2]",
    "proc.aname[3]",
    "proc.aname[4]",
];

/// Describes the entry point based on the incident's first alert, in parts such as `apache2`,
/// `CGI program lookup` and `as www-data`. For a login or job, the first part is the origin.
pub fn describe(origin: &Origin, alert: &Alert) -> Vec<String> {
    if &*alert.source == "k8s_audit" {
        let user = alert.kubernetes_user();
        return Vec::from_iter(user.map(|user| format!("Kubernetes API request by {user}")));
    }

    let mut parts: Vec<String> = Vec::new();
    match origin.kind {
        OriginKind::Service => parts.push(origin.name.trim_end_matches(".service").to_owned()),
        OriginKind::Login | OriginKind::Job => parts.push(origin.describe()),
        OriginKind::ExecSession if origin.user.is_empty() => parts.push("exec session".to_owned()),
        OriginKind::ExecSession => parts.push(format!("exec session by {}", origin.user)),
        OriginKind::Workload | OriginKind::Container | OriginKind::Host => {
            parts.extend(launcher(alert).map(str::to_owned));
        }
        OriginKind::KubernetesUser
        | OriginKind::CloudUser
        | OriginKind::Component
        | OriginKind::Overflow => {
            return Vec::new();
        }
    }
    parts.extend(alert.text("origin.entry").map(str::to_owned));

    // Login and job descriptions already include the user.
    let process_user = alert.processes.first().map(|process| &*process.user);
    let user = alert.text("user.name").or(process_user);
    if let Some(user) = user.filter(|user| !user.is_empty() && **user != *origin.user) {
        parts.push(format!("as {user}"));
    }

    if let Some((_, pod)) = alert.pod() {
        parts.push(format!("in pod {pod} on {}", alert.hostname));
    }
    parts
}

/// Returns the remote client for which a server ran the alert's command.
pub fn client(alert: &Alert) -> Option<IpAddr> {
    alert.text("proc.server.client")?.parse().ok()
}

/// Returns the name of the nearest non-shell ancestor of the alert's process. Falls back to the
/// most distant known ancestor, then to the process itself. Falco alerts have no process list, so
/// their output fields are used instead.
fn launcher(alert: &Alert) -> Option<&str> {
    let from_processes = alert.processes.iter().skip(1).filter_map(|ancestor| {
        let mut words = ancestor.command_line.split(' ');
        words.next()
    });
    let from_fields = ANCESTOR_FIELDS.iter().filter_map(|field| alert.text(field));

    let ancestors: Vec<&str> = from_processes
        .chain(from_fields)
        .filter(|name| !name.is_empty())
        .collect();
    let non_shell = ancestors.iter().find(|name| !may_be_shell(name));
    non_shell
        .or(ancestors.last())
        .copied()
        .or_else(|| alert.text("proc.name"))
}
