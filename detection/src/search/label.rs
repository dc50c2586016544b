//! Checks label names and suggests corrections. A label is an alert property or output field that
//! is used for matching, grouping or inhibition.

use tiercel_config::MISSPELLING_BYTES_MAX;

use crate::field::{FieldFlags, FieldId, FieldRef};

/// The labels that every alert has. Any other label is an output field.
pub const COMMON: [&str; 5] = ["rule", "priority", "source", "hostname", "tags"];

/// Maps label names from other systems, such as Prometheus and Kubernetes, to our equivalents. The
/// keys have punctuation removed.
const SYNONYMS: [(&str, &str); 20] = [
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

const EDIT_DISTANCE_MAX: usize = 2;

/// Returns a hint for an unknown label. Returns `None` if `name` is known or looks like a
/// third-party field.
///
/// An unknown label isn't an error, because third-party senders can post alerts with arbitrary
/// fields.
pub fn hint(name: &str) -> Option<String> {
    if COMMON.contains(&name) || FieldRef::parse(name).is_ok() {
        return None;
    }
    match suggest(name) {
        Some(label) => Some(format!("did you mean `{label}`?")),
        None if name.contains('.') => None,
        None => Some(format!(
            "expected one of {} or an output field such as proc.name; only third-party alerts can \
             have this label",
            COMMON.join(", ")
        )),
    }
}

/// Returns the label that the user probably meant.
pub fn suggest(name: &str) -> Option<&'static str> {
    if name.len() > MISSPELLING_BYTES_MAX {
        return None;
    }

    let normalized = normalize(name);
    let common = COMMON.into_iter().map(|label| (label, label));
    let fields = FieldId::all()
        .map(FieldId::field)
        .filter(|field| !field.flags.has(FieldFlags::HIDDEN));
    let fields = fields.map(|field| (field.name, field.name));
    let candidates = common.chain(SYNONYMS).chain(fields);

    let (distance, label) = candidates
        .filter_map(|(known, label)| {
            let distance = strsim::osa_distance(&normalized, &normalize(known));
            (distance == 0 || could_be_typo(name, known)).then_some((distance, label))
        })
        .min_by_key(|(distance, _)| *distance)?;

    // Allow fewer edits in short names, where one or two edits often produce an unrelated word.
    (distance <= EDIT_DISTANCE_MAX.min(normalized.len() / 4)).then_some(label)
}

/// Returns whether `name` could be a typo for `known`. If `name` contains a dot, the two must be
/// identical either before or after the first dot. This rules out third-party fields that just
/// happen to look similar: `cgroup.id` isn't a misspelling of `group.gid`.
fn could_be_typo(name: &str, known: &str) -> bool {
    let Some((class, rest)) = name.split_once('.') else {
        return true;
    };
    known
        .split_once('.')
        .is_some_and(|known| known.0 == class || known.1 == rest)
}

/// Lowercases a name and strips punctuation. Alertmanager doesn't allow dots, so `k8s.ns.name` is
/// often written as `k8s_ns_name`.
fn normalize(name: &str) -> String {
    name.chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|character| character.to_ascii_lowercase())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_suggests_intended_label() {
        // Typos, and names borrowed from Alertmanager or Kubernetes.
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

        // With no close match, the hint lists the valid labels.
        for name in ["env", "team", "cluster", "region", "n_drops"] {
            assert!(
                hint(name).is_some_and(|hint| hint.starts_with("expected one of rule, ")),
                "{name}: {:?}",
                hint(name)
            );
        }
    }

    #[test]
    fn valid_labels_have_no_hint() {
        // Common properties, event fields, and dotted names that don't resemble a known field.
        for name in [
            "rule",
            "tags",
            "proc.aname[2]",
            "k8s.pod.label.app",
            "ka.user.name",
            // Tiercel's internal alerts.
            "agent.name",
            "agent.version",
            "agent.boot_id",
            "agent.last_heartbeat_at",
            "cgroup.id",
            "cgroup.path",
            "engine.kind",
            "syscall_event_drops.rate",
            // Falco plugins.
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
