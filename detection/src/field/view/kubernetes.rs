//! Extracts the `k8smeta.*` fields.

use super::super::{FieldRef, Value};
use super::container::{label, pod_labels};
use crate::event::Container;

/// Maps the `<kind>` in `k8smeta.<kind>.<attribute>` to the kind's full name in the Kubernetes API.
const KINDS: [(&str, &str); 9] = [
    ("cronjob", "CronJob"),
    ("daemonset", "DaemonSet"),
    ("deployment", "Deployment"),
    ("job", "Job"),
    ("ns", "Namespace"),
    ("pod", "Pod"),
    ("rc", "ReplicationController"),
    ("rs", "ReplicaSet"),
    ("statefulset", "StatefulSet"),
];

/// Extracts a `k8smeta.<kind>.<attribute>` field, such as `k8smeta.pod.name`.
pub(super) fn value<'a>(container: &'a Container, field: &FieldRef) -> Option<Value<'a>> {
    let (short_kind, attribute) = field
        .field()
        .name
        .strip_prefix("k8smeta.")?
        .split_once('.')?;

    let pod_object = container
        .pod_objects
        .iter()
        .find(|object| match short_kind {
            "workload" => object.is_workload,
            _ => KINDS.contains(&(short_kind, &object.kind)),
        });
    let labels = || match pod_object {
        Some(object) => Some(&*object.labels),
        None => pod_labels(container).filter(|_| short_kind == "pod"),
    };

    // The first four fields come from the container runtime, so they work without the Kubernetes
    // API.
    Some(Value::text(match (short_kind, attribute) {
        ("ns", "name") => container.pod_namespace.as_deref()?,
        ("pod", "name") => container.pod_name.as_deref()?,
        ("pod", "uid") => container.pod_uid.as_deref()?,
        ("pod", "ip") => container.pod_ip.as_deref().filter(|ip| !ip.is_empty())?,
        (_, "kind") => &pod_object?.kind,
        (_, "name") => &pod_object?.name,
        (_, "uid") => &pod_object?.uid,
        (_, "label") => return label(labels()?, &field.argument),
        // The remaining attribute is `labels`.
        _ => {
            let pairs = labels()?
                .iter()
                .map(|(key, value)| Value::owned(format!("{key}:{value}")));
            return Some(Value::List(pairs.collect()));
        }
    }))
}
