//! The entry point of an incident: through what, and as which user, its first alert came about.

use tiercel_alert::{Alert, Origin, OriginKind};

/// Programs that only pass a command on, and so say nothing about where it came from.
const SHELLS: [&str; 7] = ["sh", "bash", "dash", "ash", "zsh", "ksh", "busybox"];

/// The fields in which rules name the ancestors of a process, the parent first.
const ANCESTOR_FIELDS: [&str; 4] = [
    "proc.pname",
    "proc.aname[2]",
    "proc.aname[3]",
    "proc.aname[4]",
];

/// Describes the entry point, such as `apache2, CGI program lookup, as www-data`. `alert` is the
/// one with which the incident began.
pub(super) fn describe(origin: &Origin, alert: &Alert) -> String {
    if &*alert.source == "k8s_audit" {
        let user = alert.text("ka.user.name");
        return user.map_or_else(String::new, |user| {
            format!("request of {user} to Kubernetes")
        });
    }

    let mut parts: Vec<String> = Vec::new();
    match origin.kind {
        OriginKind::Service => parts.push(origin.name.trim_end_matches(".service").to_owned()),
        OriginKind::Login | OriginKind::Job => parts.push(origin.describe()),
        OriginKind::Workload | OriginKind::Container | OriginKind::Host => {
            parts.extend(starter(alert).map(str::to_owned));
        }
        OriginKind::KubernetesUser | OriginKind::Component | OriginKind::Overflow => {
            return String::new();
        }
    }
    parts.extend(alert.text("origin.entry").map(str::to_owned));

    // The description of a login or a job already names its user.
    let process_user = alert.processes.first().map(|process| &*process.user);
    let user = alert.text("user.name").or(process_user);
    if let Some(user) = user.filter(|user| !user.is_empty() && **user != *origin.user) {
        parts.push(format!("as {user}"));
    }

    if let Some((_, pod)) = alert.pod() {
        parts.push(format!("in pod {pod} on {}", alert.hostname));
    }
    if let Some(image) = alert.text("container.image.repository") {
        parts.push(format!("image {image}"));
    }
    parts.join(", ")
}

/// Returns the name of the nearest ancestor of the alert's process that is no shell, or else the
/// oldest process that is known. Alerts of Falco have no list of processes, so their fields are read
/// instead.
fn starter(alert: &Alert) -> Option<&str> {
    let in_processes = alert.processes.iter().skip(1).filter_map(|ancestor| {
        let mut words = ancestor.command_line.split(' ');
        words.next()
    });
    let in_fields = ANCESTOR_FIELDS.iter().filter_map(|field| alert.text(field));

    let ancestors: Vec<&str> = in_processes
        .chain(in_fields)
        .filter(|name| !name.is_empty())
        .collect();
    let no_shell = ancestors.iter().find(|name| !SHELLS.contains(name));
    no_shell
        .or(ancestors.last())
        .copied()
        .or_else(|| alert.text("proc.name"))
}
