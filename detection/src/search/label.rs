//! Names of labels: the properties of alerts that matchers, groups and inhibition use.

use crate::field::{FieldFlags, FieldId, FieldRef};

/// The labels of every alert. All others are output fields.
pub const COMMON: [&str; 5] = ["rule", "priority", "source", "hostname", "tags"];

/// Pairs of a label name from another program, such as Prometheus or Kubernetes, and our label with
/// the same meaning. The foreign names are written without punctuation.
const OTHER_NAMES: [(&str, &str); 20] = [
    ("alertname", "rule"),
    ("rulename", "rule"),
    ("severity", "priority"),
    ("level", "priority"),
    ("host", "hostname"),
    ("instance", "hostname"),
    ("node", "hostname"),
    ("nodename", "hostname"),
    ("tag", "tags"),
    ("namespace", "k8s.ns.name"),
    ("k8snamespace", "k8s.ns.name"),
    ("k8snamespacename", "k8s.ns.name"),
    ("pod", "k8s.pod.name"),
    ("podname", "k8s.pod.name"),
    ("container", "container.name"),
    ("image", "container.image.repository"),
    ("process", "proc.name"),
    ("cmdline", "proc.cmdline"),
    ("user", "user.name"),
    ("file", "fd.name"),
];

/// Limit for the typing errors in a name.
const DIFFERENCES_MAX: usize = 2;

/// Returns a hint if agents and Falco send no alert with this label. The name is still valid,
/// because other programs can post alerts with any fields.
pub fn hint(name: &str) -> Option<String> {
    if COMMON.contains(&name) || FieldRef::parse(name).is_ok() {
        return None;
    }
    match similar(name) {
        Some(label) => Some(format!("did you mean `{label}`?")),
        None if name.contains('.') => None,
        None => Some(format!(
            "expected one of {} or an output field such as proc.name; only alerts of other programs can have this label",
            COMMON.join(", ")
        )),
    }
}

/// Returns the label that was probably meant.
pub fn similar(name: &str) -> Option<&'static str> {
    let written = simplify(name);
    let common = COMMON.into_iter().map(|label| (label, label));
    let fields = FieldId::all()
        .map(FieldId::field)
        .filter(|field| !field.flags.has(FieldFlags::HIDDEN));
    let fields = fields.map(|field| (field.name, field.name));
    let candidates = common.chain(OTHER_NAMES).chain(fields);

    let (differences, label) = candidates
        .filter_map(|(known, label)| {
            let differences = strsim::osa_distance(&written, &simplify(known));
            (differences == 0 || may_be_misspelt(name, known)).then_some((differences, label))
        })
        .min_by_key(|(differences, _)| *differences)?;

    // A short name tolerates fewer typing errors, because they soon turn it into another word.
    (differences <= DIFFERENCES_MAX.min(written.len() / 4)).then_some(label)
}

/// Returns whether `name` can be a typing error for `known`, which requires that the part before
/// or after the first dot is equal. Fields of other programs often only look similar: `cgroup.id`
/// is not a misspelt `group.gid`.
fn may_be_misspelt(name: &str, known: &str) -> bool {
    let Some((class, rest)) = name.split_once('.') else {
        return true;
    };
    known
        .split_once('.')
        .is_some_and(|known| known.0 == class || known.1 == rest)
}

/// Removes punctuation and case. Alertmanager does not allow dots, so `k8s.ns.name` is often
/// written `k8s_ns_name`.
fn simplify(name: &str) -> String {
    name.chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|letter| letter.to_ascii_lowercase())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_names_the_label_that_was_meant() {
        // Each case is a label that no alert has, and the label that its author has meant. The name
        // is misspelled, or is the one that Alertmanager or Kubernetes uses.
        for (name, label) in [
            ("severity", "priority"),
            ("Priority", "priority"),
            ("alertname", "rule"),
            ("rules", "rule"),
            ("hostnme", "hostname"),
            ("host_name", "hostname"),
            ("k8s_ns_name", "k8s.ns.name"),
            ("container_id", "container.id"),
            ("proc.nmae", "proc.name"),
            ("prco.name", "proc.name"),
            ("procname", "proc.name"),
            ("k8s.pod.nam", "k8s.pod.name"),
            ("proc.name[1]", "proc.name"),
            ("namespace", "k8s.ns.name"),
        ] {
            assert_eq!(
                hint(name),
                Some(format!("did you mean `{label}`?")),
                "{name}"
            );
        }

        // These names resemble no label, so the hint lists the valid labels.
        for name in ["env", "team", "cluster", "region", "n_drops"] {
            assert!(
                hint(name).is_some_and(|hint| hint.starts_with("expected one of rule, ")),
                "{name}: {:?}",
                hint(name)
            );
        }
    }

    #[test]
    fn labels_of_alerts_have_no_hint() {
        // `hint` warns about a label in a matcher that is probably a mistake. Alerts can have all
        // of these labels: properties of every alert, fields of events, and unknown names with a
        // dot that resemble no known field.
        for name in [
            "rule",
            "tags",
            "proc.aname[2]",
            "k8s.pod.label.app",
            "ka.user.name",
            // Alerts of Tiercel.
            "agent.name",
            "agent.version",
            "agent.boot_id",
            "agent.last_heartbeat_at",
            "cgroup.id",
            "cgroup.path",
            "engine.kind",
            "syscall_event_drops.rate",
            // Plugins of Falco.
            "ct.name",
            "ct.user",
            "ct.srcip",
            "ct.region",
            "okta.app",
            "okta.actor.name",
            "gcp.user",
            "github.repo",
        ] {
            assert_eq!(hint(name), None, "{name}");
        }
    }
}
