//! Converts the times, relations and containers that agents report to REST types.

use tiercel_alert::Alert;
use tiercel_proto::v1::{self, Relation};
use tiercel_rest::{self as rest, LineageRelation};
use tiercel_state::{UnixMillis, rfc3339};

/// The upper limit for timestamps from agents. This is the year 3000, well within the range that
/// RFC 3339 can represent.
pub const TIME_MAX: UnixMillis = UnixMillis(32_503_680_000_000);

/// Formats an untrusted timestamp from an agent, clamping it to a valid range.
pub fn format_time(unix_micros: u64) -> String {
    rfc3339(TIME_MAX.min(UnixMillis(unix_micros / 1_000)))
}

/// Converts a relation to its REST representation.
pub fn describe_relation(relation: Relation) -> LineageRelation {
    match relation {
        Relation::Unrelated => LineageRelation::Unrelated,
        Relation::Runtime => LineageRelation::Runtime,
        Relation::Probe => LineageRelation::Probe,
        Relation::Server => LineageRelation::Server,
        Relation::SessionStartup => LineageRelation::SessionStartup,
        Relation::Descendant => LineageRelation::Descendant,
        Relation::Inferred => LineageRelation::Inferred,
    }
}

/// Converts a container to its REST representation. An unnamed container goes by its ID.
pub fn describe_container(container: &v1::Container) -> rest::Container {
    let v1::Container {
        id,
        name,
        pod_namespace: namespace,
        pod_name: pod,
        image,
        image_digest,
    } = container.clone();
    rest::Container {
        name: if name.is_empty() { id } else { name },
        namespace,
        pod,
        image,
        image_digest,
    }
}

/// Returns the container that an alert's process ran in.
pub fn alert_container(alert: &Alert) -> Option<rest::Container> {
    let text = |name| alert.text(name).unwrap_or_default();
    let name = alert.first_text(&["container.name", "container.id"]);
    let is_container = alert
        .first_text(&["container.id", "container.name"])
        .is_some_and(|id| id != "host");
    let (namespace, pod) = alert.pod().unwrap_or_default();

    (is_container || !pod.is_empty()).then(|| rest::Container {
        name: name.unwrap_or_default().to_owned(),
        namespace: namespace.to_owned(),
        pod: pod.to_owned(),
        image: match (
            text("container.image.repository"),
            text("container.image.tag"),
        ) {
            ("", _) => text("container.image").to_owned(),
            (repository, "") => repository.to_owned(),
            (repository, tag) => format!("{repository}:{tag}"),
        },
        image_digest: text("container.image.digest").to_owned(),
    })
}
